//! The state that calls share: with all workers of the server, or with their own worker.

use std::any::Any;
use std::rc::Rc;
use std::sync::{Arc, Mutex, PoisonError};

use kvstore::config::HttpConfig;
use kvstore::frontend::Handle;

use super::budget::Budget;
use super::pacer::Pacer;
use crate::metrics::RequestCounts;

/// The memory for calls in flight and their requests, on all workers together.
const REQUEST_BYTES_MAX: usize = 256 << 20;

/// The memory for responses that have been encoded and not yet sent, on all workers together.
const RESPONSE_BYTES_MAX: usize = 512 << 20;

/// What all workers of a server share.
#[derive(Debug)]
pub(crate) struct Shared {
    pub(crate) settings: HttpConfig,
    pub(crate) requests: Budget,
    pub(crate) responses: Budget,
    pub(crate) counts: Arc<RequestCounts>,
    /// The state of the services, at most one value of each type.
    states: Mutex<Vec<Arc<dyn Any + Send + Sync>>>,
}

/// What the calls of one worker share.
#[derive(Debug)]
pub(crate) struct Worker {
    pub(crate) handle: Handle,
    pub(crate) shared: Arc<Shared>,
    pub(crate) pacer: Rc<Pacer>,
}

impl Shared {
    pub(crate) fn new(settings: HttpConfig) -> Shared {
        let (requests, responses) =
            (Budget::new(REQUEST_BYTES_MAX), Budget::new(RESPONSE_BYTES_MAX));
        Shared { settings, requests, responses, counts: Arc::default(), states: Mutex::default() }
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
        Worker { handle, shared, pacer: Rc::default() }
    }
}
