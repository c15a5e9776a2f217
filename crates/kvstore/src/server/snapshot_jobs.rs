//! Snapshots at this server: long work on them runs on helper threads, so that the event loop never
//! waits for a state to be written, read or checked.

use std::rc::Rc;
use std::time::{Duration, Instant};

use raft::node::StateMachineStatus;
use raft::replica::{Job, JobDone};
use raft::storage::SnapshotFindings;

use super::events::Event;
use super::state::{Server, SharedServer};
use crate::service::Machine;

impl Server {
    /// Warns of snapshots that the start found damaged.
    pub(super) fn report_found_snapshots(
        &mut self,
        found: &SnapshotFindings,
        state: StateMachineStatus,
    ) {
        for damaged in &found.damaged {
            self.warn_of_start(format!("a snapshot is damaged: {damaged}"));
        }
        if state == StateMachineStatus::Missing {
            let text = "no usable snapshot is left: this server votes and stores the log, but \
                        serves no requests until the leader has sent it a snapshot";
            self.emit(&Event::Warning { text: text.to_owned() });
        }
    }

    fn take_job(&mut self) -> Option<Job<Machine>> {
        self.running_mut()?.driver_mut().take_job()
    }

    fn finish_job(&mut self, done: JobDone<Machine>, took: Duration) {
        if let Some(running) = self.running_mut() {
            running.driver_mut().finish_job(done, took);
        }
        self.inbox.wake();
    }
}

/// Has helper threads do the long work that there is.
pub(super) fn run_all(server: &SharedServer) {
    loop {
        let Some(job) = server.borrow_mut().take_job() else { return };
        let server = Rc::clone(server);
        tokio::task::spawn_local(async move {
            let timed = tokio::task::spawn_blocking(move || {
                let start = Instant::now();
                (job.run(), start.elapsed())
            });
            // One that panicked has told so; the server ends with it.
            if let Ok((done, took)) = timed.await {
                server.borrow_mut().finish_job(done, took);
            }
        });
    }
}
