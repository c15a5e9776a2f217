//! Loops that wait for the log to do something, and fail the test if it never does.

use std::panic::Location;

use wal::{Append, Wal};

/// This is far more than any test needs, and takes little time and memory.
const ATTEMPTS_MAX: u64 = 10_000;

/// Counts from zero like `0..`, but panics if the caller does not leave its loop in time.
#[track_caller]
pub(crate) fn attempts() -> impl Iterator<Item = u64> {
    let caller = Location::caller();
    (0..).inspect(move |&attempt| {
        assert!(attempt < ATTEMPTS_MAX, "the loop at {caller} did not end in {attempt} attempts");
    })
}

/// Calls `step` until it fails.
#[track_caller]
pub(crate) fn until_error<T, E>(mut step: impl FnMut() -> Result<T, E>) {
    attempts().find(|_| step().is_err());
}

/// Commits single entries until the log refuses to stage one. Returns the last committed index.
#[track_caller]
pub(crate) fn append_until_refused(wal: &mut Wal, entry: impl Fn(u64) -> Append) -> u64 {
    let mut index = wal.last().index;
    for _ in attempts() {
        let Ok(_) = wal.stage(entry(index + 1)) else { break };
        let _ = wal.commit().unwrap();
        index += 1;
    }
    index
}

/// Runs the log's jobs until it offers no more.
#[track_caller]
pub(crate) fn run_jobs(wal: &mut Wal) {
    for _ in attempts() {
        let Some(job) = wal.take_job() else { break };
        wal.finish_job(job.run()).unwrap();
    }
}

#[test]
#[should_panic(expected = "did not end in 10000 attempts")]
fn waiting_for_an_error_that_never_occurs_fails() {
    until_error(|| Ok::<(), ()>(()));
}
