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
use std::io;
use std::process::ExitCode;
use std::thread;
use std::time::Duration;

use wal::{Committer, LogEnd, Options};

type Result<T> = std::result::Result<T, Box<dyn Error + Send + Sync>>;

const USAGE: &str = "usage: jobs add|list|run DIRECTORY";

fn main() -> ExitCode {
    let result = match &std::env::args().collect::<Vec<_>>()[..] {
        [_, command, directory] => execute(command, directory),
        _ => Err(USAGE.into()),
    };
    if let Err(error) = result {
        eprintln!("jobs: {error}");
        return ExitCode::FAILURE;
    }
    ExitCode::SUCCESS
}

pub(crate) fn execute(command: &str, directory: &str) -> Result<()> {
    let command = match command {
        "add" => add,
        "list" => list,
        "run" => run,
        _ => return Err(USAGE.into()),
    };
    // Small segments keep the queue at 2 MiB of disk space, and limit a job to 256 KiB.
    let queue = Committer::open(directory, Options::with_segment_bytes(1 << 20))?;
    if let Some(recovery) = queue.recovery() {
        if let LogEnd::Torn(tail) = &recovery.ending {
            eprintln!("jobs: removed an incomplete write after job {}", tail.after.index);
        }
        for job in &recovery.lost {
            eprintln!("jobs: job {} is corrupt", job.index);
        }
    }
    command(&queue)?;
    Ok(queue.stop()?.close()?)
}

/// Queues the lines of the input. The index of an entry is the number of its job.
fn add(queue: &Committer) -> Result<()> {
    for job in io::stdin().lines() {
        let job = job?;
        let number = queue.append_durable(job.clone())?;
        println!("queued {number} {job}");
    }
    Ok(())
}

/// Prints the jobs that are not done.
fn list(queue: &Committer) -> Result<()> {
    for job in queue.reader().entries() {
        let job = job?;
        println!("pending {} {}", job.index, String::from_utf8_lossy(job.payload()));
    }
    Ok(())
}

/// Does the jobs while another thread queues more, until the input has ended and none is left.
fn run(queue: &Committer) -> Result<()> {
    thread::scope(|scope| {
        let producer = scope.spawn(|| add(queue));
        let mut jobs = queue.reader().entries();
        loop {
            let is_input_over = producer.is_finished();
            let wait = if is_input_over { Duration::ZERO } else { Duration::from_millis(100) };
            match jobs.wait_next_timeout(wait)? {
                Some(job) => {
                    println!("done {} {}", job.index, String::from_utf8_lossy(job.payload()));
                    queue.drop_prefix_durable(job.index)?;
                }
                None if is_input_over => break,
                None => {}
            }
        }
        producer.join().map_err(|_| "the producer panicked")?
    })
}
