//! Sends the clients of an [isolated](Isolation) server to the other members.
//!
//! A server cannot know whether a client has other endpoints. It therefore refuses only calls of
//! etcd's Go client, which retries them on its next endpoint, or on this one if it has no other.
//! The calls of other libraries wait for the end of the partition, as they do in etcd.

use std::future::pending;
use std::time::Duration;

use bytes::Bytes;
use kvstore::frontend::{Handle, ServerState};
use kvstore::service::Isolation;
use tokio::time::timeout;
use tonic::Status;

use super::call::request_timeout;
use super::dispatch::Metadata;
use super::refusals::Refusals;
use super::routes::Checked;
use super::worker::Worker;
use crate::errors;

/// The number of attempts that the Go client makes by default.
const CLIENT_ATTEMPTS: u32 = 100;

/// The delay before a stream is refused. `KeepAliveOnce` retries without any pause.
const STREAM_DELAY: Duration = Duration::from_millis(10);

/// What an isolated server does with a call.
#[derive(Clone, Copy, Debug)]
pub(crate) enum WhenIsolated {
    /// It serves the call from its own state, or lets it wait.
    Serve,
    /// It refuses a new call. One that has started may be applied, and continues.
    Refuse,
    /// The same, unless the function finds that the request is serializable.
    RefuseUnless(fn(Bytes) -> bool),
    /// The same, and it also ends a call that has started, because the client retries a read.
    RefuseRead(fn(Bytes) -> bool),
    /// It refuses a login, which the client makes before it opens a stream.
    RefuseLogin,
    /// It refuses a new stream of keep-alives, and ends an open one at once.
    EndKeepAlive,
    /// It ends a stream of watches after a delay. A new stream first gets the events that this
    /// server has, because a client with one endpoint waits until its watch is created.
    EndWatch,
}

/// Whether [`refuse`] must decide on a new call.
#[inline]
pub(crate) fn applies(handle: &Handle, metadata: Metadata) -> bool {
    metadata.is_go_client && handle.state().is_isolated()
}

/// Fails unless a new call can be served here. It must run before the call's handler, because the
/// client retries even a write after this error.
pub(crate) async fn refuse(
    worker: &Worker,
    policy: WhenIsolated,
    metadata: Metadata,
    request: Option<&Checked>,
) -> Result<(), Status> {
    let handle = &worker.handle;
    // The delay makes the client's attempts last as long as the call would have waited.
    let retry_delay = request_timeout(handle) / CLIENT_ATTEMPTS;
    let is_lasting = handle.state().isolation == Isolation::Lasting;
    let (delay, gives_up) = match (policy, request) {
        (WhenIsolated::Serve, _) => return Ok(()),
        (WhenIsolated::EndWatch, _) if !metadata.requires_leader => return Ok(()),
        (WhenIsolated::RefuseLogin, _) => (retry_delay, is_lasting),
        (WhenIsolated::EndWatch | WhenIsolated::EndKeepAlive, _) | (_, None) => {
            (STREAM_DELAY, is_lasting)
        }
        (WhenIsolated::RefuseUnless(is_local) | WhenIsolated::RefuseRead(is_local), Some(it))
            // Decoding a large request would delay the event loop.
            if !matches!(it, Checked::Small(message) if !is_local(message.clone())) =>
        {
            return Ok(());
        }
        (_, Some(Checked::Small(message) | Checked::Large(message))) => {
            let refusals = worker.shared.state::<Refusals>();
            match metadata.requires_leader {
                true => {
                    let is_one_call = refusals.is_one_call(message, metadata.timeout, handle.now());
                    (Duration::ZERO, is_one_call)
                }
                false if refusals.is_frequent(message) => (retry_delay, false),
                false => (Duration::ZERO, false),
            }
        }
    };
    if gives_up && metadata.requires_leader {
        // The call fails with `no leader`, as its client has requested.
        return Ok(());
    }
    if delay.is_zero() || !reconnects_within(handle, delay).await {
        return Err(errors::not_started());
    }
    Ok(())
}

/// Completes when an open stream must move to another server.
pub(super) async fn ends_stream(handle: &Handle, policy: WhenIsolated, metadata: Metadata) {
    let delay = match policy {
        _ if !metadata.is_go_client => pending().await,
        WhenIsolated::EndKeepAlive => Duration::ZERO,
        // The other members must have elected a leader, or they would end the watches.
        WhenIsolated::EndWatch if metadata.requires_leader => handle.election_timeout(),
        WhenIsolated::EndWatch => handle.election_timeout() / 4,
        _ => pending().await,
    };
    // Later, a stream that requires a leader ends with `no leader` instead.
    let must_move = |state: &ServerState| match metadata.requires_leader {
        true => state.isolation == Isolation::Recent,
        false => state.is_isolated(),
    };
    loop {
        handle.wait_until(must_move).await;
        if !reconnects_within(handle, delay).await {
            return;
        }
    }
}

async fn reconnects_within(handle: &Handle, delay: Duration) -> bool {
    timeout(delay, handle.wait_until(|state| !state.is_isolated())).await.is_ok()
}
