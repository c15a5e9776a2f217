//! A forwarded write is applied at most once, and its client is told the truth about it.

use std::collections::{BTreeMap, BTreeSet};

use bytes::Bytes;
use kvstore::store::command::{Decoded, describe};
use kvstore::store::{Applied, Refusal, SessionId};
use raft::node::{Index, Member};

use super::Broken;
use super::model::refusal_of;

const ONCE: &str = "a forwarded write is applied once";
const TRUTH: &str = "a forwarded write is reported truthfully";

/// A byte that every forwarded write contains, so that most other commands need not be decoded.
pub(crate) const MARK: u8 = b'#';

/// What the client of a forwarded write was told.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Told {
    Applied(Index, Applied),
    NotApplied,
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
    /// The numbers of the writes, by their descriptions, which leave out the session.
    writes: BTreeMap<String, u64>,
    told: BTreeMap<u64, Told>,
    /// How many writes are in the log more than once, and how many entries met an evicted session.
    repeated: u64,
    expired: u64,
}

impl Forwarding {
    pub(crate) fn on_submitted(&mut self, write: u64, command: &[u8]) {
        self.writes.insert(describe(command), write);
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
        let mut entries: BTreeMap<u64, Entries> = BTreeMap::new();
        for (index, command, reply) in applied.filter(|(_, command, _)| command.contains(&MARK)) {
            let Some(write) = self.writes.get(&describe(command)) else { continue };
            if let Some(refusal) = refusal_of(reply) {
                self.expired += u64::from(matches!(refusal, Refusal::SessionExpired { .. }));
                continue;
            }
            let tag = Decoded::from_bytes(command).expect("the store has decoded it").session;
            let of_write = entries.entry(*write).or_default();
            of_write.tags.insert(tag.map(|tag| (tag.session, tag.sequence)));
            of_write.replies.push((index, reply));
        }
        for (write, Entries { tags, replies }) in &entries {
            self.repeated += u64::from(replies.len() > 1);
            if tags.len() > 1 || tags.contains(&None) {
                return Err(Broken::new(ONCE, format!("write {write} as {tags:?}: {replies:?}")));
            }
        }
        for (write, told) in &self.told {
            let replies = entries.get(write).map_or(&[][..], |it| &it.replies);
            let is_true = match *told {
                Told::Applied(index, reply) => replies.contains(&(index, reply)),
                Told::NotApplied => replies.is_empty(),
                Told::Unknown => true,
            };
            if !is_true {
                let what =
                    format!("write {write} was reported as {told:?}; the log has {replies:?}");
                return Err(Broken::new(TRUTH, what));
            }
        }
        Ok(())
    }

    /// How often each case came about.
    pub(crate) fn named(&self) -> [(&'static str, u64); 5] {
        let count = |is_it: fn(&Told) -> bool| self.told.values().filter(|it| is_it(it)).count();
        [
            ("forwarded_write_applied", count(|it| matches!(it, Told::Applied(..))) as u64),
            ("forwarded_write_not_applied", count(|it| *it == Told::NotApplied) as u64),
            ("forwarded_write_unknown", count(|it| *it == Told::Unknown) as u64),
            ("forwarded_write_twice_in_the_log", self.repeated),
            ("forwarded_write_in_an_evicted_session", self.expired),
        ]
    }
}
