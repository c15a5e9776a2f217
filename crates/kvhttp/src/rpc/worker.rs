//! The state that calls share: with all workers of the server, or with their own worker.

use std::any::Any;
use std::cell::{Cell, RefCell};
use std::rc::Rc;
use std::sync::{Arc, Mutex, PoisonError};

use kvstore::config::HttpConfig;
use kvstore::frontend::Handle;

use super::budget::Budget;

/// The memory for calls in flight and their requests, on all workers together.
const REQUEST_BYTES_MAX: usize = 256 << 20;

/// The memory for responses that have been encoded and not yet sent, on all workers together.
const RESPONSE_BYTES_MAX: usize = 512 << 20;

/// The bytes of large messages that a worker decodes or encodes before its other work gets a turn.
pub(super) const BYTES_PER_TURN: usize = 256 << 10;

/// Smaller messages are paced only by the number of tasks that run in a turn.
const PACED_BYTES_MIN: usize = 4 << 10;

/// What all workers of a server share.
#[derive(Debug)]
pub(crate) struct Shared {
    pub(crate) settings: HttpConfig,
    pub(crate) requests: Budget,
    pub(super) responses: Budget,
    /// The state of the services, at most one value of each type.
    states: Mutex<Vec<Arc<dyn Any + Send + Sync>>>,
}

/// What the calls of one worker share.
#[derive(Debug)]
pub(crate) struct Worker {
    pub(crate) handle: Handle,
    pub(crate) shared: Arc<Shared>,
    /// The bytes processed since the last pause.
    paced_bytes: Cell<usize>,
    /// Queues the tasks that wait for the next turn.
    pause: tokio::sync::Mutex<()>,
    /// The state of the services, at most one value of each type.
    states: RefCell<Vec<Rc<dyn Any>>>,
}

impl Shared {
    pub(crate) fn new(settings: HttpConfig) -> Shared {
        let (requests, responses) =
            (Budget::new(REQUEST_BYTES_MAX), Budget::new(RESPONSE_BYTES_MAX));
        Shared { settings, requests, responses, states: Mutex::default() }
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
        let (paced_bytes, pause, states) = Default::default();
        Worker { handle, shared, paced_bytes, pause, states }
    }

    /// Accounts for work on `bytes` bytes, and waits for a later turn if this one has had enough.
    /// If every task yielded by itself, all of them would still run between two heartbeats.
    pub(crate) async fn pace(&self, bytes: usize) {
        if bytes < PACED_BYTES_MIN {
            return;
        }
        let fits = || self.paced_bytes.get() + bytes < BYTES_PER_TURN;
        if !fits() {
            let _first_in_queue = self.pause.lock().await;
            if !fits() {
                tokio::task::yield_now().await;
                self.paced_bytes.set(0);
            }
        }
        self.paced_bytes.set(self.paced_bytes.get() + bytes);
    }

    pub(super) fn state<T: Default + 'static>(&self) -> Rc<T> {
        let found = self.states.borrow().iter().find_map(|state| Rc::clone(state).downcast().ok());
        found.unwrap_or_else(|| {
            let state = Rc::new(T::default());
            self.states.borrow_mut().push(state.clone());
            state
        })
    }
}
