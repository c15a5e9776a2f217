//! The commands in the last entries of this server's own log, as short texts for `GET /v1/cluster`.
//!
//! An index and a term identify an entry permanently, so each entry is read and described only
//! once, however many clients poll. The service authorizes every request nonetheless.

use std::collections::BTreeMap;
use std::sync::{Mutex, PoisonError};

use kvstore::service::{Inspection, Report};
use kvstore::wire::server_report::ServerReport;

use super::context::Context;

/// Longer texts are cut.
const TEXT_CHARS_MAX: usize = 120;

/// Texts by the index and term of their entries.
pub(super) type Commands = BTreeMap<(u64, u64), String>;

#[derive(Default)]
struct Cache(Mutex<Commands>);

/// Describes the entries of `own.log`. Returns nothing if the caller may not read the log. One call
/// reads a limited number of bytes, so large entries get their texts over several calls.
pub(super) async fn describe(context: &Context, own: &ServerReport) -> Commands {
    let cache = context.call.shared::<Cache>();
    let lock = || cache.0.lock().unwrap_or_else(PoisonError::into_inner);
    let shown: Vec<(u64, u64)> = own.log.iter().map(|it| (it.index.0, it.term.0)).collect();
    let (from, limit) = {
        let known = lock();
        let mut missing = shown.iter().skip_while(|entry| known.contains_key(entry)).peekable();
        (missing.peek().map_or(0, |(index, _)| *index), missing.count() as u32)
    };
    let Ok(Report::Log(log)) = context.inspect(Inspection::Log { from, limit }).await else {
        return Commands::new();
    };
    let mut known = lock();
    known.extend(log.entries.into_iter().map(|it| ((it.index, it.term), shortened(it.text))));
    known.retain(|entry, _| shown.contains(entry));
    known.clone()
}

fn shortened(text: String) -> String {
    match text.chars().nth(TEXT_CHARS_MAX) {
        Some(_) => text.chars().take(TEXT_CHARS_MAX).chain("...".chars()).collect(),
        None => text,
    }
}
