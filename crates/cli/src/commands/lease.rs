//! `lease`: makes, renews, ends and shows leases.

use std::io::{self, Write};
use std::time::Duration;

use kvstore::{Deleted, Error, ErrorKind, LeaseId, LeaseInfo};
use serde_json::{Map, Value, json};

use super::write::keys_in_words;
use crate::args::LeaseCommand;
use crate::context::CommandContext;
use crate::exit::Exit;
use crate::failure::Failure;
use crate::output::{self, Answer, Format, Table};

/// `kvctl lease`.
pub(super) async fn run(context: &CommandContext, command: LeaseCommand) -> Result<(), Failure> {
    let client = context.client();
    match command {
        LeaseCommand::Grant { ttl, request } => {
            let call = client.grant_lease(ttl);
            let id =
                if let Some(request) = request { call.request_id(request) } else { call }.await?;
            match context.is_quiet() && context.format() == Format::Text {
                true => context.print(&format!("{id}\n")),
                false => context.answer(&FreshLease { id, ttl, verb: "granted" }),
            }
        }
        LeaseCommand::KeepAlive { id, once: true } => {
            let LeaseInfo { ttl, .. } = client.keep_alive_once(id).await?;
            context.confirm(&FreshLease { id, ttl, verb: "renewed" })
        }
        LeaseCommand::KeepAlive { id, once: false } => {
            let guard = client.keep_alive(id).await?;
            context.note(&format!("keeping lease {id} alive; press Ctrl-C to stop renewing it"));
            Err(guard.lost().await.into())
        }
        LeaseCommand::Revoke { id, request, .. } => {
            let call = client.revoke_lease(id);
            let call = if let Some(request) = request { call.request_id(request) } else { call };
            let revoked = call.await;
            let is_lost = revoked.as_ref().is_err_and(|it| it.kind() == ErrorKind::LeaseLost);
            if is_lost && !context.fences().is_empty() {
                // An empty transaction tells a lost lock from a missing lease.
                let _ = client.txn().await?;
            }
            let deleted = revoked.map_err(not_found)?;
            if deleted.keys > 0 {
                super::write::warn_if_oversized(context, deleted.revision).await;
            }
            context.confirm(&Revoked { id, deleted })
        }
        LeaseCommand::Show { id, .. } => {
            context.answer(&client.lease_info(id).await.map_err(not_found)?)
        }
        LeaseCommand::List => context.answer(&LeaseList(client.list_leases().await?)),
    }
}

/// A lease that is not there ends `show` and `revoke` as a missing key ends `get` and `del`.
fn not_found(error: Error) -> Failure {
    match error.kind() {
        ErrorKind::LeaseLost => Failure::new(Exit::NotFound, error.to_string())
            .hint("list the leases: kvctl lease list"),
        _ => error.into(),
    }
}

/// A lease that was just granted or renewed.
struct FreshLease {
    id: LeaseId,
    ttl: Duration,
    verb: &'static str,
}

impl Answer for FreshLease {
    fn text(&self, out: &mut dyn Write) -> io::Result<()> {
        writeln!(
            out,
            "lease {} {} with TTL {}",
            self.id,
            self.verb,
            output::whole_seconds(self.ttl)
        )
    }

    fn json(&self) -> Value {
        json!({ "lease": self.id.to_string(), "ttl_seconds": self.ttl.as_secs() })
    }

    fn value(&self, out: &mut dyn Write) -> io::Result<()> {
        writeln!(out, "{}", self.id)
    }
}

struct Revoked {
    id: LeaseId,
    deleted: Deleted,
}

impl Answer for Revoked {
    fn text(&self, out: &mut dyn Write) -> io::Result<()> {
        writeln!(out, "lease {} revoked, {} deleted", self.id, keys_in_words(self.deleted.keys))
    }

    fn json(&self) -> Value {
        let Deleted { keys, revision, .. } = self.deleted;
        json!({ "lease": self.id.to_string(), "revision": revision.0, "deleted": keys })
    }

    fn value(&self, out: &mut dyn Write) -> io::Result<()> {
        writeln!(out, "{}", self.deleted.revision)
    }
}

fn lease_json(lease: &LeaseInfo) -> Map<String, Value> {
    Map::from_iter([
        ("lease".to_owned(), json!(lease.id.to_string())),
        ("ttl_seconds".to_owned(), json!(lease.ttl.as_secs())),
        ("remaining_seconds".to_owned(), json!(lease.remaining.as_secs())),
    ])
}

impl Answer for LeaseInfo {
    fn text(&self, out: &mut dyn Write) -> io::Result<()> {
        let [left, ttl] = [self.remaining, self.ttl].map(output::whole_seconds);
        let keys = keys_in_words(self.keys.len() as u64);
        writeln!(out, "lease {} has {left} left of {ttl}, and {keys}", self.id)?;
        self.keys.iter().try_for_each(|key| writeln!(out, "{}", output::visible(key)))
    }

    fn json(&self) -> Value {
        let keys = self.keys.iter().map(|key| {
            let mut object = Map::new();
            output::json_key(&mut object, key);
            object
        });
        let mut object = lease_json(self);
        object.insert("keys".to_owned(), keys.collect());
        object.into()
    }

    fn value(&self, out: &mut dyn Write) -> io::Result<()> {
        writeln!(out, "{}", self.remaining.as_secs())
    }
}

struct LeaseList(Vec<LeaseInfo>);

impl Answer for LeaseList {
    fn text(&self, out: &mut dyn Write) -> io::Result<()> {
        let mut table = Table::new(&["lease", "ttl", "left"]);
        for lease in &self.0 {
            let [ttl, left] = [lease.ttl, lease.remaining].map(output::whole_seconds);
            table.row(vec![lease.id.to_string(), ttl, left]);
        }
        writeln!(out, "{table}")
    }

    fn json(&self) -> Value {
        json!({ "leases": self.json_lines() })
    }

    fn json_lines(&self) -> Vec<Value> {
        self.0.iter().map(|lease| lease_json(lease).into()).collect()
    }

    fn value(&self, out: &mut dyn Write) -> io::Result<()> {
        self.0.iter().try_for_each(|lease| writeln!(out, "{}", lease.id))
    }
}
