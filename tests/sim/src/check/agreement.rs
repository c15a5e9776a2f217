//! State machine safety (dissertation 3.6.3): no two servers apply different commands at one index,
//! and to the same commands they answer the same. What is applied once is so for good, also where a
//! snapshot brought it.

use std::collections::BTreeMap;

use bytes::Bytes;
use kvstore::store::command::EncodedCommand;
use kvstore::store::compression::expand;
use kvstore::store::{Applied, SessionTag};
use raft::node::Index;

use super::Broken;
use model::{Verdict, refusal_of};

const INVARIANT: &str = "state machine safety";

#[derive(Clone, Debug)]
struct Entry {
    /// The bytes in the log.
    bytes: Bytes,
    /// The same, not compressed.
    expanded: Bytes,
    /// The same without an envelope, as the client or its server has encoded them.
    command: Bytes,
    verdict: Verdict,
}

impl Entry {
    fn new(bytes: &Bytes, verdict: Verdict) -> Entry {
        let expanded = expand(bytes).map_or(bytes.clone(), |it| Bytes::copy_from_slice(&it));
        let envelope = EncodedCommand::from_bytes(&expanded).ok().and_then(|it| it.envelope);
        let command = expanded.slice(envelope.map_or(0, |it| it.wrap(&[]).len())..);
        Entry { bytes: bytes.clone(), expanded, command, verdict }
    }
}

/// What was first applied at each index, and what states came of it.
#[derive(Clone, Debug, Default)]
pub struct Agreement {
    applied: BTreeMap<Index, Entry>,
    hashes: BTreeMap<Index, u64>,
    /// How often it was checked.
    pub checked: u64,
}

impl Agreement {
    /// Somebody applied this.
    ///
    /// # Errors
    /// Somebody else applied something else there, or answered otherwise.
    pub fn on_applied(
        &mut self,
        index: Index,
        command: &Bytes,
        reply: Verdict,
    ) -> Result<(), Broken> {
        self.checked += 1;
        let Entry { bytes: first, verdict: answer, .. } =
            self.applied.entry(index).or_insert_with(|| Entry::new(command, reply));
        if first != command {
            let what = format!("two servers applied different commands at {index}");
            return Err(Broken::new(INVARIANT, what));
        }
        if *answer != reply {
            let what = format!("one command at {index}, two answers: {answer:?} and {reply:?}");
            return Err(Broken::new(INVARIANT, what));
        }
        Ok(())
    }

    /// Somebody who has applied everything up to `index` is in a state with this hash.
    ///
    /// # Errors
    /// Somebody else was in another.
    pub fn on_state(&mut self, index: Index, hash: u64) -> Result<(), Broken> {
        self.checked += 1;
        let first = *self.hashes.entry(index).or_insert(hash);
        if first == hash {
            return Ok(());
        }
        let what = format!("two states at {index}: {first:016x} and {hash:016x}");
        Err(Broken::new(INVARIANT, what))
    }

    /// A client is told that what was applied here gave this answer. Returns the checksum of the
    /// command.
    ///
    /// # Errors
    /// Something else was applied, or nothing.
    pub fn on_acknowledged(&mut self, index: Index, reply: Applied) -> Result<u32, Broken> {
        self.checked += 1;
        match self.applied.get(&index) {
            Some(entry) if entry.verdict == Ok(reply) => Ok(crc32fast::hash(&entry.bytes)),
            other => {
                let what = format!("the answer {reply:?} of {index}, where {other:?} was applied");
                Err(Broken::new(INVARIANT, what))
            }
        }
    }

    /// Every command that was carried out, in order, without its envelope and with its result. A
    /// command that was denied, or that its session refused, has changed nothing.
    pub fn commands(&self) -> impl Iterator<Item = (Index, &Bytes, Applied)> {
        self.all_commands().filter(|(.., reply)| refusal_of(*reply).is_none())
    }

    /// The same, including the commands that a session refused.
    pub fn all_commands(&self) -> impl Iterator<Item = (Index, &Bytes, Applied)> {
        self.applied.iter().filter_map(|(index, it)| Some((*index, &it.command, it.verdict.ok()?)))
    }

    /// The session tag of the entry that was applied at `index`.
    pub fn session_at(&self, index: Index) -> Option<SessionTag> {
        EncodedCommand::from_bytes(&self.applied.get(&index)?.command).ok()?.session
    }

    /// The applied entries after `index`, as they are in the log but not compressed.
    pub fn entries_after(&self, index: Index) -> impl Iterator<Item = (Index, &Bytes)> {
        self.applied.range(index.next()..).map(|(index, entry)| (*index, &entry.expanded))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use kvstore::store::{Outcome, Refusal, Reply, Revision};

    #[test]
    fn what_was_turned_away_was_applied_and_not_carried_out() {
        let mut agreement = Agreement::default();
        let refusal = Refusal::BelowMark { sequence: 1, lowest_unanswered: 2 };
        let outcomes = [Outcome::Deleted { keys: 1 }, Outcome::Refused(refusal)];
        for (index, outcome) in (1..).zip(outcomes) {
            let reply = Applied::Reply(Reply { revision: Revision(1), outcome });
            let command = Bytes::from(vec![1]);
            assert!(agreement.on_applied(Index(index), &command, Ok(reply)).is_ok());
        }
        let carried_out: Vec<Index> = agreement.commands().map(|(index, ..)| index).collect();
        assert_eq!(carried_out, [Index(1)]);
    }
}
