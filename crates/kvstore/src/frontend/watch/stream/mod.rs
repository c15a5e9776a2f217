//! Watch streams: many watches that share one ordered sequence of notices, as in etcd.
//!
//! A front end sends [`Command`]s to its stream and reads [`Notice`]s from the stream's outbox. The
//! stream hub of the worker decides the order of all notices, so that a watch is announced before
//! its events, and a progress notice never overtakes an event.
//!
//! | file | contents |
//! |---|---|
//! | `message.rs` | commands and notices |
//! | `hub.rs`, `rounds.rs` | the hub, and the task that runs its rounds |
//! | `registry.rs`, `watch_index.rs` | all streams of a worker, and all their watches |
//! | `state.rs`, `watch.rs` | what a round does with one stream, and with one watch |
//! | `access.rs` | whether the caller of a stream may still read its watches |
//! | `page.rs` | encoded events that watches share |

mod access;
pub(in crate::frontend) mod hub;
mod message;
mod page;
mod registry;
pub(in crate::frontend) mod rounds;
mod state;
mod watch;
mod watch_index;

use std::sync::Arc;
use std::task::{Context, Poll};

use self::hub::StreamHub;
pub use self::message::{Command, Events, Notice, Part, Refused, WatchId, WatchOptions};
pub use self::page::{EventFormat, Page};
use crate::frontend::handle::Handle;
use crate::service::{Caller, ServiceError};

/// A set of watches. Dropping it cancels them.
#[derive(Debug)]
pub struct WatchStream {
    hub: Arc<StreamHub>,
    key: usize,
}

impl WatchStream {
    /// Opens a stream whose events are encoded in `format`. It ends with an auth error when
    /// `caller` stops being a user, or may no longer read the keys of one of its watches.
    #[must_use]
    pub fn open(handle: &Handle, caller: Caller, format: &'static EventFormat) -> WatchStream {
        let hub = Arc::clone(handle.stream_hub());
        let key = hub.update(|registry| registry.open(caller, format));
        WatchStream { hub, key }
    }

    /// Whether the stream can take another command. If it cannot, the task that waits in
    /// [`poll_front`](Self::poll_front) is woken when that may have changed.
    #[must_use]
    pub fn is_ready(&self) -> bool {
        self.hub.update(|registry| registry.stream(self.key).is_some_and(|it| it.is_ready()))
    }

    /// Queues a command. It is executed on a state of the store that is read after this call.
    pub fn send(&self, command: Command) {
        self.hub.update(|registry| registry.send(self.key, command));
    }

    /// Returns the oldest notice, which stays in the outbox until [`pop`](Self::pop) is called. Do
    /// not keep it while waiting for the client: the hub must be able to free its page.
    ///
    /// # Errors
    /// The stream has ended, because this server cannot serve it or its client does not read.
    pub fn poll_front(&self, context: &Context<'_>) -> Poll<Result<Notice, ServiceError>> {
        self.hub.update(|registry| match registry.stream(self.key) {
            Some(stream) => stream.poll_front(context),
            None => Poll::Ready(Err(ServiceError::shutting_down())),
        })
    }

    /// Removes the oldest notice.
    pub fn pop(&self) {
        self.hub.update(|registry| registry.pop(self.key));
    }
}

impl Drop for WatchStream {
    fn drop(&mut self) {
        self.hub.update(|registry| registry.close(self.key));
    }
}
