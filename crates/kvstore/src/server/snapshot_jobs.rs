//! Runs the replica's jobs on other threads, so that the event loop never waits for a snapshot to
//! be written, read or checked, or for a slow command.

use std::rc::Rc;
use std::thread;
use std::time::{Duration, Instant};

use raft::node::StateMachineStatus;
use raft::replica::{Job, JobDone};
use raft::storage::SnapshotFindings;
use tokio::sync::oneshot::channel;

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
            self.warn_of_start("damage-at-start", format!("a snapshot is damaged: {damaged}"));
        }
        if state == StateMachineStatus::Missing {
            let text = "no usable snapshot is left: this server votes and stores the log, but \
                        serves no requests until the leader has sent it a snapshot";
            self.warn("no-snapshot", text.to_owned());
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
            let is_command = job.is_urgent();
            // One that panicked has told so; the server ends with it.
            if let Some((done, took)) = run_elsewhere(job).await {
                if is_command {
                    server.borrow_mut().meter.on_background_command(took);
                }
                server.borrow_mut().finish_job(done, took);
            }
        });
    }
}

/// Runs a job on a helper thread. Those have a low priority, so an urgent job gets a new thread.
async fn run_elsewhere(job: Job<Machine>) -> Option<(JobDone<Machine>, Duration)> {
    let run = |job: Job<Machine>| {
        let start = Instant::now();
        (job.run(), start.elapsed())
    };
    if job.is_urgent() {
        // The job is sent afterwards, so that it is not lost if no thread can be started.
        let ((job_sender, job_receiver), (done_sender, done)) = (channel(), channel());
        let work = move || job_receiver.blocking_recv().map(|job| drop(done_sender.send(run(job))));
        if thread::Builder::new().name("apply".to_owned()).spawn(work).is_ok() {
            job_sender.send(job).ok()?;
            return done.await.ok();
        }
    }
    tokio::task::spawn_blocking(move || run(job)).await.ok()
}
