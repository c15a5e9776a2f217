//! Blocking calls, for programs without a tokio runtime. Import [`Wait`], and write `.wait()`
//! instead of `.await`.
//!
//! ```no_run
//! use kvstore::Client;
//! use kvstore::blocking::Wait;
//!
//! fn main() -> Result<(), kvstore::Error> {
//!     let kv = Client::connect("127.0.0.1:10000")?;
//!     kv.set("flags/dark", "on").wait()?;
//!     let flag = kv.get("flags/dark").wait()?;
//!     println!("{flag:?}");
//!     Ok(())
//! }
//! ```
//!
//! One background thread performs the I/O and the keep-alives of all blocking calls in the process.

use super::error::Error;
use std::sync::{Mutex, PoisonError};
use std::{future, io, thread};
use tokio::runtime::{Builder, Handle};

/// Adds the [`wait`](Wait::wait) method to every call.
pub trait Wait<T>: IntoFuture<Output = Result<T, Error>> {
    /// Runs the call and blocks the current thread until it completes.
    ///
    /// # Errors
    /// The call failed, or a thread could not be started.
    fn wait(self) -> Result<T, Error>;
}

impl<C, T> Wait<T> for C
where
    C: IntoFuture<Output = Result<T, Error>>,
    C::IntoFuture: Send,
    T: Send,
{
    fn wait(self) -> Result<T, Error> {
        block_on(self)?
    }
}

/// Runs any future on the client's runtime, and blocks the current thread until it completes. Use
/// it to limit the wait for a watch event, or to wait for several things at once.
///
/// ```no_run
/// # use std::time::Duration;
/// # fn example(mut watcher: kvstore::Watcher) -> Result<(), kvstore::Error> {
/// // A tokio timer must be created inside the `async` block.
/// let next = async { tokio::time::timeout(Duration::from_secs(1), watcher.next()).await };
/// if let Ok(events) = kvstore::blocking::block_on(next)? {
///     println!("{:?}", events?.changes);
/// }
/// # Ok(())
/// # }
/// ```
///
/// # Errors
/// A thread could not be started.
pub fn block_on<F>(future: F) -> Result<F::Output, Error>
where
    F: IntoFuture<IntoFuture: Send, Output: Send>,
{
    let runtime = shared_runtime()?;
    let future = future.into_future();
    if Handle::try_current().is_err() {
        return Ok(runtime.block_on(future));
    }
    // Inside a runtime only another thread may wait.
    thread::scope(|scope| {
        let waiting = thread::Builder::new().spawn_scoped(scope, || runtime.block_on(future));
        match waiting.map_err(cannot_wait)?.join() {
            Ok(output) => Ok(output),
            Err(panic) => std::panic::resume_unwind(panic),
        }
    })
}

/// The runtime on which connections are served.
fn shared_runtime() -> Result<Handle, Error> {
    static RUNTIME: Mutex<Option<Handle>> = Mutex::new(None);
    let mut shared = RUNTIME.lock().unwrap_or_else(PoisonError::into_inner);
    if let Some(runtime) = &*shared {
        return Ok(runtime.clone());
    }
    let runtime = Builder::new_current_thread().enable_all().build().map_err(cannot_wait)?;
    let handle = runtime.handle().clone();
    let serve = move || runtime.block_on(future::pending::<()>());
    thread::Builder::new().name("kvstore".to_owned()).spawn(serve).map_err(cannot_wait)?;
    Ok(shared.insert(handle).clone())
}

fn cannot_wait(error: io::Error) -> Error {
    Error::unexpected(format!("cannot start the client's thread or runtime: {error}"))
}
