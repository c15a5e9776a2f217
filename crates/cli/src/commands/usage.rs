//! `du`: what fills the store, as a tree of prefixes.

use std::io::{self, Write};

use kvstore::store::prefix_quota::QuotaStatus;
use kvstore::store::usage::{RowKind, UsageQuery, UsageReport, UsageRow};
use kvstore::wire::Consistency;
use serde_json::{Value, json};

use super::quota::Quotas;
use crate::args::DuArgs;
use crate::context::CommandContext;
use crate::failure::Failure;
use crate::output::{self, Answer, size};
use crate::requests::Selection;

/// `kvctl du`.
pub(super) async fn run(context: &CommandContext, args: DuArgs) -> Result<(), Failure> {
    let DuArgs { prefix, depth, limit, delimiter, stale } = args;
    let query = UsageQuery { prefix: prefix.unwrap_or_default(), delimiter, depth, limit };
    query.validate().map_err(Failure::usage)?;
    let consistency = if stale { Consistency::Stale } else { Consistency::Linearizable };
    let report = context.client().usage(&query, consistency).await;
    let report = report.map_err(|error| context.read_failed(&Selection::Other, error))?;
    // A stale read must work without a leader.
    let quotas = if stale { None } else { context.client().quotas(None).await.ok() };
    let mut quotas = quotas.unwrap_or_default();
    quotas.retain(|QuotaStatus { quota, .. }| {
        quota.prefix.starts_with(&query.prefix) || query.prefix.starts_with(&quota.prefix)
    });
    output::print_stdout(&Tree(report, Quotas(quotas)), context.format())
}

/// The tree, and the quotas that cover some of its keys.
struct Tree(UsageReport, Quotas);

fn label(row: &UsageRow) -> String {
    let name = match row.kind {
        RowKind::Others => "(others)".to_owned(),
        _ if row.name.is_empty() => "(all keys)".to_owned(),
        _ => output::visible(&row.name),
    };
    "  ".repeat(row.depth as usize) + &name
}

impl Answer for Tree {
    fn text(&self, out: &mut dyn Write) -> io::Result<()> {
        writeln!(out, "{:>10} {:>10} {:>10}  prefix", "keys", "live", "history")?;
        self.0.rows.iter().try_for_each(|row| {
            let (live, history) = (size(row.usage.live_bytes), size(row.usage.history_bytes));
            writeln!(out, "{:>10} {live:>10} {history:>10}  {}", row.usage.keys, label(row))
        })?;
        match self.1.0.is_empty() {
            true => Ok(()),
            false => writeln!(out).and_then(|()| self.1.text(out)),
        }
    }

    fn json(&self) -> Value {
        let mut object = json!({ "revision": self.0.revision.0, "rows": self.json_lines() });
        if let Some(object) = object.as_object_mut().filter(|_| !self.1.0.is_empty()) {
            object.insert("quotas".to_owned(), self.1.json_lines().into());
        }
        object
    }

    fn json_lines(&self) -> Vec<Value> {
        self.0.rows.iter().map(|row| kvhttp::json::usage_row(row).into()).collect()
    }
}
