//! The state that calls share: with all workers of the server, or with their own worker.

use std::any::Any;
use std::rc::Rc;
use std::sync::{Arc, Mutex, PoisonError};

use futures_util::future::LocalBoxFuture;
use kvstore::config::HttpConfig;
use kvstore::frontend::Handle;
use kvstore::memory_limit;
use tokio::sync::Semaphore;
use tokio::task::spawn_blocking;
use tonic::Status;

use super::budget::Budget;
use super::gzip::Gzip;
use super::pacer::Pacer;
use crate::errors;
use crate::metrics::RequestCounts;
use crate::trace::Tracer;

/// The memory for calls in flight and their requests, on all workers together, before scaling.
const REQUEST_BYTES_MAX: usize = 256 << 20;

/// The same for responses that have been encoded and not yet sent.
const RESPONSE_BYTES_MAX: usize = 512 << 20;

/// The number of large requests that are parsed or validated at a time, each on a thread.
const HELPER_THREADS_MAX: usize = 2;

/// What all workers of a server share.
#[derive(Debug)]
pub(crate) struct Shared {
    pub(crate) settings: HttpConfig,
    pub(crate) requests: Budget,
    pub(crate) responses: Budget,
    pub(crate) counts: Arc<RequestCounts>,
    helper_threads: Arc<Semaphore>,
    /// The state of the services, at most one value of each type.
    states: Mutex<Vec<Arc<dyn Any + Send + Sync>>>,
}

/// What the calls of one worker share. Each connection has a copy with its own handle.
#[derive(Clone, Debug)]
pub(crate) struct Worker {
    pub(crate) handle: Handle,
    pub(crate) shared: Arc<Shared>,
    pub(crate) pacer: Rc<Pacer>,
    pub(crate) gzip: Gzip,
    pub(crate) tracer: Option<Rc<Tracer>>,
    /// The largest request message, as uncompressed protobuf.
    pub(crate) message_bytes_max: usize,
}

impl Shared {
    pub(crate) fn new(settings: HttpConfig) -> Shared {
        let scale = memory_limit::scale() as usize;
        let [requests, responses] =
            [REQUEST_BYTES_MAX, RESPONSE_BYTES_MAX].map(|it| Budget::new(it.saturating_mul(scale)));
        let helper_threads = Arc::new(Semaphore::new(HELPER_THREADS_MAX));
        let (counts, states) = Default::default();
        Shared { settings, requests, responses, counts, helper_threads, states }
    }

    /// Runs work on a large request on another thread, because a worker may share its thread with
    /// the event loop. The future is boxed to keep that of every call small.
    pub(crate) fn off_thread<T: Send + 'static>(
        &self,
        work: impl FnOnce() -> Result<T, Status> + Send + 'static,
    ) -> LocalBoxFuture<'static, Result<T, Status>> {
        let permit = Arc::clone(&self.helper_threads).acquire_owned();
        Box::pin(async move {
            // The permit stays with the thread, which goes on if the call is cancelled.
            let permit = permit.await.map_err(|_| errors::stopped())?;
            let running = spawn_blocking(move || (work(), permit).0);
            running.await.map_err(|_| errors::stopped())?
        })
    }

    pub(super) fn state<T: Default + Send + Sync + 'static>(&self) -> Arc<T> {
        let mut states = self.states.lock().unwrap_or_else(PoisonError::into_inner);
        let found = states.iter().find_map(|state| Arc::clone(state).downcast().ok());
        found.unwrap_or_else(|| {
            let state = Arc::new(T::default());
            states.push(state.clone());
            state
        })
    }
}

impl Worker {
    pub(crate) fn new(handle: Handle, shared: Arc<Shared>) -> Worker {
        let message_bytes_max = shared.settings.message_bytes_max();
        let (tracer, gzip) = (Tracer::new(&shared.settings.tracing), Gzip::default());
        Worker { handle, shared, pacer: Rc::default(), gzip, tracer, message_bytes_max }
    }
}
