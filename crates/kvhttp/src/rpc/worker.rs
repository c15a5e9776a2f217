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

/// The default limit on a request message: etcd's request limit of 1.5 MiB, plus the margin.
const MESSAGE_BYTES_DEFAULT: usize = 2 << 20;

/// As in etcd, a message may exceed the request limit by this much. Its handler then rejects it.
const MESSAGE_MARGIN_BYTES: usize = 512 << 10;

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
    /// The largest request message, as uncompressed protobuf.
    pub(crate) message_bytes_max: usize,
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
        let message_bytes_max = match handle.limits().command_bytes_max as usize {
            ..=MESSAGE_BYTES_DEFAULT => MESSAGE_BYTES_DEFAULT,
            raised => raised + MESSAGE_MARGIN_BYTES,
        };
        Worker { handle, shared, pacer: Rc::default(), message_bytes_max }
    }
}
