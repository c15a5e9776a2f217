//! `du`: what fills the store, as a tree of prefixes.

use std::io::{self, Write};

use kvstore::store::usage::{RowKind, UsageQuery, UsageReport, UsageRow};
use kvstore::wire::Consistency;
use serde_json::{Value, json};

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
    output::print_stdout(&Tree(report), context.format())
}

struct Tree(UsageReport);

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
        })
    }

    fn json(&self) -> Value {
        json!({ "revision": self.0.revision.0, "rows": self.json_lines() })
    }

    fn json_lines(&self) -> Vec<Value> {
        self.0.rows.iter().map(|row| kvhttp::json::usage_row(row).into()).collect()
    }
}
