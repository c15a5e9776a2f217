//! A job queue that survives `kill -9` and power failures. Each line of the input is a job.
//!
//! ```text
//! printf 'resize a.png\nmail bob\n' | cargo run -p wal --example jobs -- add queue
//! cargo run -p wal --example jobs -- list queue
//! echo 'mail eve' | cargo run -p wal --example jobs -- run queue
//! ```
//!
//! A job is acknowledged only when it is durable, and removed only when it is done. A crash between
//! doing a job and removing it repeats that job, so every job is done at least once.

use std::error::Error;
use std::io::{self, BufRead, Write};
use std::path::Path;
use std::time::Duration;
use std::{env, process, thread};

use wal::{Committer, EntriesError, LogEnd, Options};

type Result<T> = std::result::Result<T, Box<dyn Error + Send + Sync>>;

const USAGE: &str = "usage: jobs add|list|run DIRECTORY";

fn main() {
    let result = match &env::args_os().collect::<Vec<_>>()[..] {
        [_, command, directory] => execute(&command.to_string_lossy(), Path::new(directory)),
        _ => Err(USAGE.into()),
    };
    result.unwrap_or_else(|error| exit(&*error));
}

/// The queue is safe to abandon at any moment, so an error need not wait for other threads.
fn exit(error: &dyn Error) -> ! {
    eprintln!("jobs: {error}");
    process::exit(1)
}

pub(crate) fn execute(command: &str, directory: &Path) -> Result<()> {
    let command = match command {
        _ if directory.to_string_lossy().starts_with('-') => return Err(USAGE.into()),
        "list" if !directory.exists() => {
            return Err(format!("{} does not exist", directory.display()).into());
        }
        "add" => add,
        "list" => list,
        "run" => run,
        _ => return Err(USAGE.into()),
    };
    // Small segments keep the queue at 2 MiB of disk space, and limit a job to 256 KiB.
    let queue = Committer::open(directory, Options::with_segment_bytes(1 << 20))?;
    if let Some(LogEnd::Torn(tail)) = queue.recovery().map(|recovery| &recovery.ending) {
        eprintln!("jobs: removed an incomplete write after job {}", tail.after.index);
    }
    command(&queue)?;
    Ok(queue.stop()?.close()?)
}

fn print(state: &str, number: u64, job: &[u8]) -> Result<()> {
    Ok(writeln!(io::stdout(), "{state} {number} {}", String::from_utf8_lossy(job))?)
}

/// Queues the lines of the input. The index of an entry is the number of its job.
fn add(queue: &Committer) -> Result<()> {
    for job in io::stdin().lock().split(b'\n') {
        let job = job?;
        let number = queue.append_durable(job.clone())?;
        print("queued", number, &job)?;
    }
    Ok(())
}

/// Prints the jobs that are not done.
fn list(queue: &Committer) -> Result<()> {
    let mut jobs = queue.reader().entries();
    loop {
        match jobs.next() {
            Some(Ok(job)) => print("pending", job.index, job.payload())?,
            Some(Err(EntriesError::CorruptPayload { index, .. })) => {
                eprintln!("jobs: job {index} is corrupt");
                jobs = queue.reader().entries_from(index + 1);
            }
            Some(Err(error)) => return Err(error.into()),
            None => return Ok(()),
        }
    }
}

/// Does the jobs while another thread queues more.
fn run(queue: &Committer) -> Result<()> {
    thread::scope(|scope| {
        let producer = scope.spawn(|| add(queue).unwrap_or_else(|error| exit(&*error)));
        work(queue, || producer.is_finished()).unwrap_or_else(|error| exit(&*error));
    });
    Ok(())
}

/// Does jobs until the input has ended and none is left.
fn work(queue: &Committer, is_input_over: impl Fn() -> bool) -> Result<()> {
    let mut jobs = queue.reader().entries();
    loop {
        let wait = if is_input_over() { Duration::ZERO } else { Duration::from_millis(100) };
        match jobs.wait_next_timeout(wait) {
            Ok(Some(job)) => print("done", job.index, job.payload())?,
            Ok(None) if wait.is_zero() => return Ok(()),
            Ok(None) => continue,
            Err(EntriesError::CorruptPayload { index, .. }) => {
                eprintln!("jobs: skipped job {index}, which is corrupt");
                jobs = queue.reader().entries_from(index + 1);
            }
            Err(error) => return Err(error.into()),
        }
        queue.drop_prefix_durable(jobs.next_index() - 1)?;
    }
}
