//! A command that is applied to a copy of the store, on another thread.
//!
//! A large delete must be one atomic revision, but on the event loop it would cause an election.
//! Both threads run the same code and get the same result, so each server chooses the thread by
//! itself. Applying a command in slices would need a resumable form of every command.

use std::io;

use bytes::Bytes;
use raft::SlowCommand;
use raft::node::Index;
use wal::disk::{is_exhaustion, is_no_space};

use super::observed::Machine;
use crate::store::{LoadError, LogCommand, Store, TreePath, WriteOutcome, WriteResult};

/// The work that the event loop does for one portion of entries: a few milliseconds.
pub(crate) const INLINE_WORK_MAX: u64 = 2048;

/// A command that would delay heartbeats if the event loop applied it, because it touches many keys
/// or reads values from disk, or because it must wait until pending values are written.
#[derive(Debug)]
pub struct BackgroundCommand {
    /// The copy. After `finish` it is the replaced store, which is slow to drop.
    store: Store,
    index: Index,
    command: Bytes,
    reply: Option<Result<WriteResult, LoadError>>,
    /// How often it may still run, while it waits for the repair of a value.
    attempts_left: u32,
    /// The number of repaired values at the last attempt.
    repairs: u64,
    flush_error: Option<io::Error>,
}

impl BackgroundCommand {
    pub(super) fn new(store: Store, (index, command): (Index, &Bytes)) -> BackgroundCommand {
        let attempts_left = store.value_files().map_or(1, |it| it.options().load_attempts_max);
        let repairs = store.value_files().map_or(0, |it| it.repair_count());
        let command = command.clone();
        BackgroundCommand {
            store,
            index,
            command,
            reply: None,
            attempts_left,
            repairs,
            flush_error: None,
        }
    }

    /// The index and the bytes of the command.
    pub fn entry(&self) -> (Index, &Bytes) {
        (self.index, &self.command)
    }
}

impl SlowCommand<Machine> for BackgroundCommand {
    fn run(&mut self) {
        let files = self.store.writable_files().cloned();
        if let Some(files) = files.as_ref().filter(|files| files.must_flush()) {
            // On a full disk the replica accepts no further values, which bounds the pending ones.
            let is_temporary = |error: &io::Error| is_no_space(error) || is_exhaustion(error);
            let flushed = files.flush_before(self.store.checkpoint_bytes_max());
            self.flush_error = flushed.err().filter(|error| !is_temporary(error));
        }
        let mut store = self.store.clone();
        let reply = LogCommand::with_entry(&self.command, |command| {
            store.apply_decoded(self.index.0, command, &TreePath::default())
        });
        self.reply = reply.ok();
        // The repair of its value may be queued behind those of a whole file.
        let repairs = files.as_ref().map_or(self.repairs, |files| files.repair_count());
        if std::mem::replace(&mut self.repairs, repairs) == repairs {
            self.attempts_left = self.attempts_left.saturating_sub(1);
        }
        match (&self.reply, files) {
            (Some(Ok(_)), _) => self.store = store,
            // If this fails, the next start reaches the same command and tries again.
            (_, Some(files)) if self.attempts_left == 0 => drop(files.set_aside_unreadable()),
            _ => {}
        }
    }

    fn must_run_again(&self) -> bool {
        matches!(self.reply, Some(Err(_))) && self.attempts_left > 0
    }

    fn failure(&self) -> Option<io::Error> {
        match &self.flush_error {
            Some(error) => Some(io::Error::new(error.kind(), error.to_string())),
            None => self.reply.clone()?.err().map(io::Error::from),
        }
    }

    fn finish(&mut self, machine: &mut Machine) -> WriteResult {
        let reply = self.reply.take().and_then(Result::ok);
        let swapped = LogCommand::with_entry(&self.command, |command| {
            let reply = reply?;
            machine.swap_store(&mut self.store, command, reply);
            Some(reply)
        });
        let done = swapped.ok().flatten();
        assert!(done.is_some(), "a background command was decoded before, and has run");
        done.unwrap_or(Ok(WriteOutcome::Recorded))
    }
}

#[cfg(test)]
mod tests {
    use raft::StateMachine;

    use super::*;
    use crate::inline::InlineStore;
    use crate::store::command::Command;
    use crate::store::txn::{Transaction, TxnOperation};
    use crate::store::{
        Action, FeatureLevel, Keys, LeaseId, Operation, SetLease, StoreLimits, Ttl,
    };

    fn lease() -> LeaseId {
        LeaseId::new(7).unwrap()
    }

    fn txn(operation: TxnOperation) -> Bytes {
        Action::Txn(Transaction { then: vec![operation], ..Transaction::default() }).to_bytes(None)
    }

    fn delete_prefix(prefix: &[u8]) -> Bytes {
        Command { session: None, operation: Operation::DeletePrefix { prefix } }.to_bytes()
    }

    /// The commands that create `keys` keys under `b/`, all on one lease.
    fn fill(keys: u64, value_bytes: usize) -> Vec<Bytes> {
        let (lease, value) = (SetLease::Existing(lease()), Bytes::from(vec![0; value_bytes]));
        let set = |number| {
            let key = format!("b/{number:04}").into();
            txn(TxnOperation::Set { key, value: value.clone(), lease })
        };
        let ttl = Ttl(60.try_into().unwrap());
        let first =
            [Action::RaiseLevel(FeatureLevel::SUPPORTED), Action::Grant(Some(self::lease()), ttl)];
        first.map(|action| action.to_bytes(None)).into_iter().chain((0..keys).map(set)).collect()
    }

    /// Applies the commands as a replica does, compares the results with those of a plain store,
    /// and returns how many ran in the background.
    fn count_slow(commands: &[Bytes]) -> usize {
        let mut plain = Store::new(StoreLimits::default());
        let mut machine = Machine::new(plain.clone());
        let (mut replies, mut slow) = (Vec::new(), 0);
        loop {
            let rest = (1..).map(Index).zip(commands).skip(replies.len());
            let command = machine.apply_until_slow(rest, |reply| replies.push(reply)).unwrap();
            let Some(mut command) = command else { break };
            let before = machine.store().hash();
            command.run();
            assert_eq!(machine.store().hash(), before, "reads see no part of a slow command");
            replies.push(command.finish(&mut machine));
            slow += 1;
        }
        let expected = (1..).zip(commands).map(|(index, it)| plain.execute(index, it).unwrap());
        assert_eq!(replies, expected.collect::<Vec<_>>());
        assert_eq!(machine.store().hash(), plain.hash());
        slow
    }

    #[test]
    fn every_kind_of_large_delete_runs_in_the_background() {
        let deletes = [
            delete_prefix(b"b/"),
            txn(TxnOperation::Delete(Keys::Range("b".into(), None))),
            Action::Revoke(lease()).to_bytes(None),
        ];
        for (keys, value_bytes, slow) in [(2000, 1, 0), (2100, 1, 1), (9, 1 << 20, 1)] {
            for delete in &deletes {
                let mut commands = fill(keys, value_bytes);
                commands.extend([delete.clone(), delete_prefix(b"c/")]);
                assert_eq!(count_slow(&commands), slow, "{keys} keys of {value_bytes} bytes");
            }
        }
    }

    #[test]
    fn many_small_deletes_interrupt_a_portion() {
        let mut commands = fill(5000, 1);
        commands.extend((0..50).map(|number| delete_prefix(format!("b/{number:02}").as_bytes())));
        assert_eq!(count_slow(&commands), 2);
    }
}
