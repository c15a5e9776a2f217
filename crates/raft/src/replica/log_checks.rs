//! Detects changes to the log on disk: a lost tail, removed files and corrupt contents. The owner
//! of the replica decides how often the checks run.

use super::job::JobKind;
use super::{Completion, Fatal, Replica};
use crate::node::Position;
use crate::storage::state_machine::StateMachine;
use crate::storage::{Floor, FloorWrite, LogError};

impl<M: StateMachine> Replica<M> {
    /// Checks that the files of the data directory exist, and returns the write that raises the
    /// [`Floor`] if the log has grown. Call it about once a second, and run the write on any
    /// thread. A snapshot that was removed is written again.
    ///
    /// # Errors
    /// Another file was removed, and the cluster has other voters: the replica must stop.
    pub fn check_log(&mut self) -> Result<Option<FloorWrite>, Fatal> {
        self.check_running()?;
        if let Err(error) = self.log.check_all_files() {
            self.on_log_error(error).inspect_err(|error| self.fail(error))?;
            return Ok(None);
        }
        // The snapshot that is being written will replace a missing one.
        for snapshot in self.node.needed_snapshots() {
            if !self.snapshots.space.is_unsettled && self.snapshots.store.is_removed(snapshot) {
                self.snapshots.check(snapshot);
            }
        }
        Ok(self.floor_write().filter(FloorWrite::is_due))
    }

    /// The removed path, if its removal prevents the only voter from accepting proposals.
    #[must_use]
    pub fn removed_path(&self) -> Option<&str> {
        self.log.removed_path().filter(|_| self.node.is_log_removed())
    }

    fn floor_write(&self) -> Option<FloorWrite> {
        let index = self.node.commit().min(self.node.durable());
        self.log.floor_write(match self.node.is_singleton() {
            true => Floor::OnlyCopy(index),
            false => Floor::Replicated(Position { index, term: self.node.term_at(index)? }),
        })
    }

    /// An error of the log stops the replica, unless the log of the only voter was removed. That
    /// server has the only copy of the data in its memory, so it continues to serve reads.
    #[cold]
    pub(super) fn on_log_error(&mut self, error: LogError) -> Result<(), Fatal> {
        if !self.node.is_singleton() || self.log.check_all_files().is_ok() {
            return Err(error.into());
        }
        self.node.on_log_removed();
        let durable = self.node.durable();
        while let Some((.., token)) = self.proposed.pop_back_if(|(_, index, _)| *index > durable) {
            self.completions.push(Completion::Unknown(token));
        }
        Ok(())
    }

    /// After a removal, the path of the data directory may belong to another server.
    pub(super) fn drop_disk_jobs_if_removed(&mut self) {
        use JobKind::{Drop, DropCommand, RunCommand};
        if self.log.is_removed() {
            self.snapshots.jobs.retain(|it| matches!(it, RunCommand(_) | DropCommand(_) | Drop(_)));
        }
    }

    /// Returns a task that verifies the next full segment of the log, so that corruption is found
    /// while other servers still have the entries. The task may run on any thread. Returns `None`
    /// at the end of a pass; the next call starts again with the oldest segment.
    pub fn scrub(&mut self) -> Option<wal::Scrub> {
        self.log.scrub()
    }

    /// Handles the result of a [`scrub`](Self::scrub), and requests any corrupt entries from the
    /// other servers.
    ///
    /// # Errors
    /// The corruption is not limited to entry payloads, or the segment could not be read. The
    /// replica must stop.
    pub fn on_scrubbed(&mut self, scrubbed: wal::Scrubbed) -> Result<(), Fatal> {
        self.check_running()?;
        if self.log.is_removed() {
            return Ok(());
        }
        match self.log.finish_scrub(scrubbed) {
            Ok(lost) => self.node.on_corrupt_entries(&lost),
            Err(error) => self.on_log_error(error).inspect_err(|error| self.fail(error))?,
        }
        Ok(())
    }

    /// Stops the replica and closes the log cleanly, so that the next start can verify that no
    /// entries were lost.
    ///
    /// # Errors
    /// The disk failed, or the log was removed.
    pub fn close(mut self) -> Result<(), LogError> {
        self.snapshots.stop();
        self.log.check_all_files()?;
        self.floor_write().into_iter().for_each(FloorWrite::run_at_stop);
        self.log.close()
    }
}
