//! `quota`: the limits of prefixes.

use std::io::{self, Write};

use kvstore::Keys;
use kvstore::store::prefix_quota::{PrefixQuota, QuotaChange, QuotaStatus};
use serde_json::{Map, Value, json};

use crate::args::QuotaCommand;
use crate::context::CommandContext;
use crate::failure::Failure;
use crate::output::{self, Answer, Table, json_bytes, size};

/// `kvctl quota`.
pub(super) async fn run(context: &CommandContext, command: QuotaCommand) -> Result<(), Failure> {
    let change = match command {
        QuotaCommand::List => return context.answer(&Quotas(context.client().quotas(None).await?)),
        QuotaCommand::Remove { prefix } => QuotaChange::Remove(prefix),
        QuotaCommand::Set { prefix, bytes: bytes_max, keys: keys_max, warn: only_warns } => {
            QuotaChange::Set(PrefixQuota { prefix, bytes_max, keys_max, only_warns })
        }
    };
    let quotas = context.client().quotas(Some(&change)).await?;
    let status = quotas.into_iter().find(|status| status.quota.prefix == change.prefix());
    match &status {
        Some(status) if status.keys == 0 => context.note("no key has this prefix yet"),
        Some(status) if status.percent_used() >= 100 => {
            let prefix = Keys::Key(status.quota.prefix.clone());
            context.warn(&format!("the prefix {prefix} is full already; its keys are kept"));
        }
        _ => {}
    }
    context.confirm(&Changed(change, status))
}

/// A list of quotas.
pub(super) struct Quotas(pub(super) Vec<QuotaStatus>);

/// A change, and the quota that it has left.
struct Changed(QuotaChange, Option<QuotaStatus>);

fn label(prefix: &[u8]) -> String {
    if prefix.is_empty() { "(all keys)".to_owned() } else { output::visible(prefix) }
}

/// The number of keys, and their size, each with its limit.
fn amounts(QuotaStatus { quota, bytes, keys, .. }: &QuotaStatus) -> (String, String) {
    let of = |limit: Option<String>| limit.map(|limit| format!(" of {limit}")).unwrap_or_default();
    (
        keys.to_string() + &of(quota.keys_max.map(|it| it.to_string())),
        size(*bytes) + &of(quota.bytes_max.map(size)),
    )
}

fn mode(status: &QuotaStatus) -> &'static str {
    if status.quota.only_warns { "warn" } else { "enforce" }
}

fn status_json(status: &QuotaStatus) -> Value {
    let mut object = Map::new();
    json_bytes(&mut object, "prefix", &status.quota.prefix);
    let fields = [
        ("mode", json!(mode(status))),
        ("keys", json!(status.keys)),
        ("keys_max", json!(status.quota.keys_max)),
        ("bytes", json!(status.bytes)),
        ("bytes_max", json!(status.quota.bytes_max)),
        ("used_percent", json!(status.percent_used())),
    ];
    object.extend(fields.map(|(name, value)| (name.to_owned(), value)));
    object.into()
}

impl Answer for Quotas {
    fn text(&self, out: &mut dyn Write) -> io::Result<()> {
        if self.0.is_empty() {
            return writeln!(out, "no quotas");
        }
        let mut table =
            Table::new(&["quota of", "used", "keys", "size", "mode"]).data(&["quota of"]);
        for status in &self.0 {
            let ((keys, bytes), used) = (amounts(status), format!("{}%", status.percent_used()));
            table.row(vec![label(&status.quota.prefix), used, keys, bytes, mode(status).into()]);
        }
        writeln!(out, "{table}")
    }

    fn json(&self) -> Value {
        json!({ "quotas": self.json_lines() })
    }

    fn json_lines(&self) -> Vec<Value> {
        self.0.iter().map(status_json).collect()
    }
}

impl Answer for Changed {
    fn text(&self, out: &mut dyn Write) -> io::Result<()> {
        let prefix = label(self.0.prefix());
        let Some(status) = &self.1 else { return writeln!(out, "quota of {prefix} removed") };
        let (keys, bytes) = amounts(status);
        let unlimited = match (status.quota.keys_max, status.quota.bytes_max) {
            (None, _) => "; the number of keys is not limited",
            (_, None) => "; the size is not limited",
            _ => "",
        };
        writeln!(out, "quota of {prefix} set; it has {keys} keys and {bytes}{unlimited}")
    }

    fn json(&self) -> Value {
        let mut removed = Map::from_iter([("removed".to_owned(), true.into())]);
        json_bytes(&mut removed, "prefix", self.0.prefix());
        self.1.as_ref().map_or(removed.into(), status_json)
    }
}
