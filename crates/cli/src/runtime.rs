//! The runtime that commands run on: one thread, since a client has little to do, and a demo must
//! start its servers on the thread that lives longest.

use std::future::Future;

use tokio::runtime::{Builder, Runtime};

use crate::exit::Exit;
use crate::failure::Failure;

/// Runs a future to its end.
pub(crate) fn block_on<T>(future: impl Future<Output = Result<T, Failure>>) -> Result<T, Failure> {
    let runtime = build()?;
    let result = runtime.block_on(future);
    // A thread that waits for standard input would hold up the end of the process for ever.
    runtime.shutdown_background();
    result
}

/// Like [`block_on`], for a command whose threads may use the runtime until the process exits. A
/// shutdown would make their timers panic.
pub(crate) fn block_on_until_exit(
    future: impl Future<Output = Result<(), Failure>>,
) -> Result<(), Failure> {
    std::mem::ManuallyDrop::new(build()?).block_on(future)
}

fn build() -> Result<Runtime, Failure> {
    Builder::new_current_thread().enable_all().build().map_err(cannot_start)
}

fn cannot_start(error: std::io::Error) -> Failure {
    Failure::new(Exit::Unexpected, format!("cannot start the runtime: {error}"))
}
