//! Passes committed entries to the state machine. A slow command runs as a job, and the entries
//! after it wait. Meanwhile the replica sends heartbeats, replicates and commits as usual.

use super::job::JobKind;
use super::proposals::take_proposed;
use super::{Completion, Fatal, Replica};
use crate::node::{Config, Entries, Entry, EntryKind};
use crate::storage::state_machine::{SlowCommand, StateMachine};

/// The batch of committed entries that the node has released for applying.
///
/// Invariant: the state machine has applied the first `applied_count` entries. The node learns of
/// that only when all are applied, and takes or installs no snapshot until then.
pub(super) struct Unapplied<M: StateMachine> {
    entries: Entries,
    applied_count: usize,
    /// The state of the next entry, if that is a slow command.
    slow: Option<Slow<M>>,
}

enum Slow<M: StateMachine> {
    Running,
    /// The command runs again after this many ticks.
    Paused(Box<dyn SlowCommand<M>>, u32),
    Done(Box<dyn SlowCommand<M>>),
}

impl<M: StateMachine> Unapplied<M> {
    pub(super) fn new(entries: Entries) -> Self {
        Self { entries, applied_count: 0, slow: None }
    }

    pub(super) fn is_empty(&self) -> bool {
        self.entries.is_empty()
    }

    /// Whether there are entries that do not wait for a job.
    pub(super) fn is_ready(&self) -> bool {
        !self.is_empty() && !matches!(self.slow, Some(Slow::Running | Slow::Paused(..)))
    }

    pub(super) fn is_paused(&self) -> bool {
        matches!(self.slow, Some(Slow::Paused(..)))
    }

    pub(super) fn on_slow_command_done(&mut self, command: Box<dyn SlowCommand<M>>) {
        self.slow = Some(match command.must_run_again() {
            true => Slow::Paused(command, Config::TICKS_PER_HEARTBEAT),
            false => Slow::Done(command),
        });
    }

    /// Returns a paused command when it is to run again.
    pub(super) fn tick(&mut self) -> Option<Box<dyn SlowCommand<M>>> {
        let Some(Slow::Paused(_, ticks)) = &mut self.slow else { return None };
        *ticks -= 1;
        if *ticks == 0
            && let Some(Slow::Paused(command, _)) = self.slow.replace(Slow::Running)
        {
            return Some(command);
        }
        None
    }
}

impl<M: StateMachine> Replica<M> {
    /// Applies the committed entries up to the next slow command.
    pub(super) fn apply_deferred(&mut self) -> Result<(), Fatal> {
        if !self.unapplied.is_ready() {
            return Ok(());
        }
        let Self { unapplied, machine, proposed, completions, snapshots, .. } = self;
        assert!(machine.is_some(), "nothing is applied where there is no state machine");
        let Some(machine) = machine else { return Ok(()) };
        let Unapplied { entries, applied_count, slow } = unapplied;
        let mut complete = |applied_count: &mut usize, reply| {
            let Some(entry) = entries.get(*applied_count) else { return };
            *applied_count += 1;
            if let Some(token) = take_proposed(proposed, entry.position()) {
                completions.push(Completion::Applied(token, entry.index, reply));
            }
        };
        if let Some(Slow::Done(mut command)) = slow.take() {
            if let Some(error) = command.failure() {
                let entry = format!("entry {}", machine.applied().next());
                let failure = wal::Failure::new("applying", entry, error);
                return Err(Fatal::Log(wal::WalError::Job(failure).into()));
            }
            complete(applied_count, command.finish(machine));
            snapshots.jobs.push_back(JobKind::DropCommand(command));
        }
        let is_command = |entry: &Entry| entry.kind == EntryKind::Command;
        let rest = entries.get(*applied_count..).unwrap_or_default();
        for run in rest.chunk_by(|one, next| is_command(one) == is_command(next)) {
            if !run.iter().all(is_command) {
                run.iter().for_each(|entry| machine.advance(entry.index));
                *applied_count += run.len();
                continue;
            }
            let commands = run.iter().map(|entry| (entry.index, &entry.payload.bytes));
            let answer = |reply| complete(applied_count, reply);
            if let Some(command) = machine.apply_until_slow(commands, answer)? {
                *slow = Some(Slow::Running);
                snapshots.jobs.push_front(JobKind::RunCommand(command));
                return Ok(());
            }
        }
        *applied_count = 0;
        if let Some(last) = std::mem::take(entries).last() {
            self.node.on_applied(last.index);
        }
        Ok(())
    }
}
