//! Watch streams: many watches that share one ordered sequence of notices, as in etcd.
//!
//! A front end sends [`Command`]s to its stream and reads [`Notice`]s from the stream's outbox. The
//! hub of the worker decides the order of all notices, so that a watch is announced before its
//! events, and a progress notice never overtakes an event.
//!
//! Long polls cannot provide this order, because the server does not know the position of a watcher
//! between two polls.

use std::sync::Arc;
use std::task::{Context, Poll};

pub use super::message::{Command, Events, Notice, Part, Refused, WatchId, WatchOptions};
pub use super::page::{EventFormat, Page};
use super::registry::SharedRegistry;
use super::stream_state::Stream;
use crate::frontend::handle::Handle;
use crate::service::{Caller, ServiceError};

/// A set of watches. Dropping it cancels them.
#[derive(Debug)]
pub struct WatchStream {
    registry: Arc<SharedRegistry>,
    key: usize,
}

impl WatchStream {
    /// Opens a stream whose events are encoded in `format`. It ends with an auth error when
    /// `caller` stops being a user, or may no longer read the keys of one of its watches.
    #[must_use]
    pub fn open(handle: &Handle, caller: Caller, format: &'static EventFormat) -> WatchStream {
        let registry = Arc::clone(handle.watches());
        let key =
            registry.update(|registry| registry.open(Stream::new(handle.client(), caller, format)));
        WatchStream { registry, key }
    }

    /// Whether the stream can take another command. If it cannot, the task that waits in
    /// [`poll_front`](Self::poll_front) is woken when that may have changed.
    #[must_use]
    pub fn is_ready(&self) -> bool {
        self.registry.update(|registry| registry.stream(self.key).is_some_and(|it| it.is_ready()))
    }

    /// Queues a command. It is executed on a state of the store that is read after this call.
    pub fn send(&self, command: Command) {
        self.registry.update(|registry| registry.send(self.key, command));
    }

    /// Returns the oldest notice, which stays in the outbox until [`pop`](Self::pop) is called. Do
    /// not keep it while waiting for the client: the hub must be able to free its page.
    ///
    /// # Errors
    /// The stream has ended, because this server cannot serve it or its client does not read.
    pub fn poll_front(&self, context: &Context<'_>) -> Poll<Result<Notice, ServiceError>> {
        self.registry.update(|registry| match registry.stream(self.key) {
            Some(stream) => stream.poll_front(context),
            None => Poll::Ready(Err(ServiceError::shutting_down())),
        })
    }

    /// Removes the oldest notice.
    pub fn pop(&self) {
        self.registry.update(|registry| registry.pop(self.key));
    }
}

impl Drop for WatchStream {
    fn drop(&mut self) {
        self.registry.update(|registry| registry.close(self.key));
    }
}
