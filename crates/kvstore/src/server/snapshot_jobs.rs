//! Runs the replica's jobs on other threads, so that the event loop never waits for a snapshot to
//! be written, read or checked, or for a slow command.

use std::rc::Rc;
use std::thread;
use std::time::{Duration, Instant};

use raft::replica::{Job, JobDone};
use tokio::sync::oneshot::channel;

use super::free_memory;
use super::state::SharedServer;
use crate::service::Machine;

/// Has helper threads do the long work that there is.
pub(super) fn run_all(server: &SharedServer) {
    loop {
        let job = server.borrow_mut().local.running_mut().and_then(|it| it.driver_mut().take_job());
        let Some(job) = job else { return };
        let server = Rc::clone(server);
        tokio::task::spawn_local(async move {
            let is_command = job.is_urgent();
            // One that panicked has told so; the server ends with it.
            if let Some((done, took)) = run_elsewhere(job).await {
                let mut server = server.borrow_mut();
                if is_command {
                    server.meter.on_background_command(took);
                }
                if let Some(running) = server.local.running_mut() {
                    running.driver_mut().finish_job(done, took);
                }
                server.inbox.wake();
            }
        });
    }
}

/// Runs a job on a helper thread. Those have a low priority, so an urgent job gets a new thread.
async fn run_elsewhere(job: Job<Machine>) -> Option<(JobDone<Machine>, Duration)> {
    let run = |job: Job<Machine>| {
        let start = Instant::now();
        let timed = (job.run(), start.elapsed());
        free_memory::release_own_pages();
        timed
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
