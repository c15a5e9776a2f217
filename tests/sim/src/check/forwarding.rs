//! A forwarded write is applied at most once, and its client is told the truth about it.

use std::collections::{BTreeMap, BTreeSet};

use bytes::Bytes;
use kvstore::store::command::{EncodedCommand, describe, level_of};
use kvstore::store::{Applied, FeatureLevel, Refusal, SessionId};
use raft::node::{Index, Member};

use super::Broken;
use super::selections::KEEPS_RESULTS;
use model::refusal_of;

pub(crate) const ONCE: &str = "a forwarded write is applied once";
pub(crate) const TRUTH: &str = "a forwarded write is reported truthfully";

/// A byte that every forwarded write except a compaction contains, so that most other commands
/// need not be decoded.
pub(crate) const MARK: u8 = b'#';

/// Identifies a command regardless of its session.
type Name = (FeatureLevel, String);

/// What the client of a forwarded write was told.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Told {
    Applied(Index, Applied),
    NotApplied,
    /// The outcome is unknown, because a compaction has removed the transaction's results.
    ResultsLost,
    Unknown,
}

/// The entries of one write that its session did not refuse.
#[derive(Debug, Default)]
struct Entries {
    /// The store applies a write once for each session and sequence number that it has.
    tags: BTreeSet<Option<(SessionId, u64)>>,
    replies: Vec<(Index, Applied)>,
}

#[derive(Clone, Debug, Default)]
pub(crate) struct Forwarding {
    /// The numbers of the writes, by their commands. Only compactions share a command.
    writes: BTreeMap<Name, Vec<u64>>,
    told: BTreeMap<u64, Told>,
    /// How many writes are in the log more than once, and how many entries met an evicted session.
    repeated: u64,
    expired: u64,
}

impl Forwarding {
    pub(crate) fn on_submitted(&mut self, write: u64, command: &[u8]) {
        self.writes.entry(name_of(command)).or_default().push(write);
    }

    /// The server `me`, whose store has applied the log up to `applied`, responds to a write.
    pub(crate) fn on_told(
        &mut self,
        write: u64,
        told: Told,
        (me, applied): (Member, Index),
    ) -> Result<(), Broken> {
        if let Some(before) = self.told.insert(write, told) {
            let what = format!("forwarded write {write}: {before:?}, and then {told:?}");
            return Err(Broken::new("a request ends once", what));
        }
        match told {
            Told::Applied(index, _) if applied < index => {
                let what = format!("{me} reports {write} before it has applied {index}");
                Err(Broken::new(TRUTH, what))
            }
            _ => Ok(()),
        }
    }

    pub(crate) fn is_applied(&self, write: u64) -> bool {
        matches!(self.told.get(&write), Some(Told::Applied(..)))
    }

    /// Compares what the clients were told with all commands that were applied.
    pub(crate) fn check<'a>(
        &mut self,
        applied: impl Iterator<Item = (Index, &'a Bytes, Applied)>,
    ) -> Result<(), Broken> {
        let mut entries: BTreeMap<Name, Entries> = BTreeMap::new();
        let may_be_forwarded = |it: &[u8]| it.contains(&MARK) || level_of(it) >= FeatureLevel::ETCD;
        for (index, command, reply) in applied.filter(|(_, command, _)| may_be_forwarded(command)) {
            let name = name_of(command);
            if !self.writes.contains_key(&name) {
                continue;
            }
            // A full store is a result, which the session keeps.
            let refusal = refusal_of(reply).filter(|it| !matches!(it, Refusal::Full { .. }));
            if let Some(refusal) = refusal {
                self.expired += u64::from(matches!(refusal, Refusal::SessionExpired { .. }));
                continue;
            }
            let tag =
                EncodedCommand::from_bytes(command).expect("the store has decoded it").session;
            let of_write = entries.entry(name).or_default();
            of_write.tags.insert(tag.map(|tag| (tag.session, tag.sequence)));
            of_write.replies.push((index, reply));
        }
        for (name, writes) in &self.writes {
            let entries = entries.remove(name).unwrap_or_default();
            self.repeated += u64::from(entries.replies.len() > entries.tags.len());
            self.check_writes(writes, &entries)?;
        }
        Ok(())
    }

    /// Checks the writes that have the same command against their entries.
    fn check_writes(&self, writes: &[u64], entries: &Entries) -> Result<(), Broken> {
        let Entries { tags, replies } = entries;
        if tags.len() > writes.len() || tags.contains(&None) {
            return Err(Broken::new(ONCE, format!("write {writes:?} as {tags:?}: {replies:?}")));
        }
        let told = || writes.iter().filter_map(|write| Some((write, *self.told.get(write)?)));
        let not_applied = told().filter(|(_, told)| *told == Told::NotApplied).count();
        for (write, told) in told() {
            let (invariant, is_true) = match told {
                Told::Applied(index, reply) => (TRUTH, replies.contains(&(index, reply))),
                Told::NotApplied => (TRUTH, tags.len() + not_applied <= writes.len()),
                // A server that applies the first entry itself always has the results.
                Told::ResultsLost => (KEEPS_RESULTS, replies.len() > 1),
                Told::Unknown => continue,
            };
            if !is_true {
                let what =
                    format!("write {write} was reported as {told:?}; the log has {replies:?}");
                return Err(Broken::new(invariant, what));
            }
        }
        Ok(())
    }

    /// How often each case came about.
    pub(crate) fn named(&self) -> [(&'static str, u64); 5] {
        let is_unknown = |told: &Told| matches!(told, Told::Unknown | Told::ResultsLost);
        let count = |is_it: fn(&Told) -> bool| self.told.values().filter(|it| is_it(it)).count();
        [
            ("forwarded_write_applied", count(|it| matches!(it, Told::Applied(..))) as u64),
            ("forwarded_write_not_applied", count(|it| *it == Told::NotApplied) as u64),
            ("forwarded_write_unknown", count(is_unknown) as u64),
            ("forwarded_write_twice_in_the_log", self.repeated),
            ("forwarded_write_in_an_evicted_session", self.expired),
        ]
    }
}

/// The level separates a strict compaction from the other kind, which has the same description.
fn name_of(command: &[u8]) -> Name {
    (level_of(command), describe(command))
}
