//! Runs a call: admits it, passes its requests to the handler, and ends it at its deadline, without
//! a leader, or at shutdown.

use std::future::pending;
use std::rc::Rc;
use std::task::Poll;
use std::time::Duration;

use bytes::Bytes;
use futures_util::future::LocalBoxFuture;
use futures_util::{StreamExt, TryFutureExt, stream};
use http::HeaderValue;
use kvstore::frontend::{Handle, ServerState};
use kvstore::store::FeatureLevel;
use tokio::time::{Instant, sleep, sleep_until, timeout};
use tonic::Status;

use super::budget::Reservation;
use super::call::Call;
use super::credentials::Credentials;
use super::isolation::{self, WhenIsolated};
use super::reply::{Encoded, Encoding};
use super::routes::{Checked, Handler, Replies, Requests, Route};
use super::shape;
use super::worker::Worker;
use crate::errors;

/// The memory that a call is assumed to use in addition to its requests.
const CALL_BYTES: usize = 4 << 10;

/// How long a new call that requires a leader waits for one. It covers a failover after a crash.
const FAILOVER_WAIT: Duration = Duration::from_millis(250);

/// How long a call that ends by itself may continue after the server has begun to shut down.
const STOP_GRACE: Duration = Duration::from_millis(1500);

/// The request messages of a call, as protobuf.
pub(crate) trait RequestSource: 'static {
    const ENCODING: Encoding;

    /// Returns the message of a call that has only one.
    async fn only(self) -> Result<Bytes, Status>;

    /// Returns the next message, or `None` when the client has closed its side.
    async fn next(&mut self) -> Result<Option<Bytes>, Status>;
}

/// What the headers of a call request.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Metadata {
    pub(crate) timeout: Option<Duration>,
    pub(crate) requires_leader: bool,
    /// Whether the call has the header `client-api-version`, which only etcd's Go client sends.
    pub(crate) is_go_client: bool,
}

/// The responses of a call.
pub(crate) enum Output {
    One(Encoded),
    Many(Replies),
}

impl Metadata {
    /// Reads the values of `grpc-timeout` and `hasleader`. Returns `None` if the first is invalid.
    pub(crate) fn parse(
        timeout: Option<&HeaderValue>,
        has_leader: Option<&HeaderValue>,
    ) -> Option<Metadata> {
        let timeout = match timeout {
            Some(timeout) => Some(parse_timeout(timeout.to_str().ok()?)?),
            None => None,
        };
        let requires_leader = has_leader.is_some_and(|value| value == "true");
        Some(Metadata { timeout, requires_leader, is_go_client: false })
    }
}

fn parse_timeout(text: &str) -> Option<Duration> {
    let (number, unit) = text.split_at_checked(text.len().checked_sub(1)?)?;
    let unit = match unit {
        "H" => Duration::from_hours(1),
        "M" => Duration::from_mins(1),
        "S" => Duration::from_secs(1),
        "m" => Duration::from_millis(1),
        "u" => Duration::from_micros(1),
        "n" => Duration::from_nanos(1),
        _ => return None,
    };
    unit.checked_mul(number.parse().ok()?)
}

/// Runs a call until it has its response or its stream of responses.
pub(crate) async fn dispatch<S: RequestSource>(
    worker: &Rc<Worker>,
    route: &Rc<Route>,
    (metadata, caller): (Metadata, Credentials),
    source: S,
) -> Result<Output, Status> {
    let overloaded = |status| match route.handler {
        Handler::Bidirectional(_) => errors::resumable(status),
        _ => status,
    };
    let mut reservation = worker.shared.requests.reserve(CALL_BYTES).map_err(overloaded)?;
    let deadline = metadata.timeout.and_then(|timeout| Instant::now().checked_add(timeout));
    let mut call = Call::new(Rc::clone(worker), S::ENCODING, metadata.timeout).with_caller(caller);
    call.is_go_client = metadata.is_go_client;
    let policy = route.when_isolated.get();
    let mut check = async |message: Bytes| {
        route.counts.count_request(&message);
        let Ok(decoded_bytes) = shape::check(&route.request, &message) else {
            return Box::pin(check_large(worker, route, message, &mut reservation)).await;
        };
        reservation.resize(CALL_BYTES + message.len() + decoded_bytes)?;
        Ok(Checked::Small(message))
    };
    // A handler does nothing until its future is polled.
    let start = match &route.handler {
        Handler::Unary(handler) => {
            let request = check(source.only().await?).await?;
            let is_isolated = isolation::applies(&worker.handle, metadata);
            if is_isolated {
                Box::pin(isolation::refuse(worker, policy, metadata, Some(&request))).await?;
            }
            let is_read = matches!(policy, WhenIsolated::RefuseRead(_));
            let moves = is_read && metadata.is_go_client && !is_isolated;
            let must_end = |it: &ServerState| it.is_leaving() || moves && it.is_isolated();
            let response = handler(call, request);
            let response = async {
                admit(&worker.handle, route, metadata).await?;
                response.await.inspect(|it| count_response::<S>(route, it))
            };
            return tokio::select! {
                biased;
                response = response => response.map(Output::One),
                status = expired(deadline) => Err(status),
                status = abandoned(&worker.handle, must_end) => Err(status),
            };
        }
        Handler::ServerStream(handler) => {
            let request = check(source.only().await?).await?;
            handler(call.lasting().await, request)
        }
        Handler::Bidirectional(handler) => {
            if isolation::applies(&worker.handle, metadata) {
                Box::pin(isolation::refuse(worker, policy, metadata, None)).await?;
            }
            handler(call.lasting().await, requests(route, source))
        }
    };
    Ok(Output::Many(run_stream::<S>(worker, route, (metadata, deadline), start, reservation)))
}

/// Runs the handler of a streaming call, until it ends or the call is interrupted.
fn run_stream<S: RequestSource>(
    worker: &Worker,
    route: &Rc<Route>,
    (metadata, deadline): (Metadata, Option<Instant>),
    start: LocalBoxFuture<'static, Result<Replies, Status>>,
    reservation: Reservation,
) -> Replies {
    let counted_route = Rc::clone(route);
    let (handle, route) = (worker.handle.clone(), Rc::clone(route));
    let interrupted = interrupted(handle.clone(), Rc::clone(&route), metadata, deadline);
    let start = async move {
        admit(&handle, &route, metadata).await?;
        start.await
    };
    let mut running =
        Some((Box::pin(start.try_flatten_stream()), Box::pin(interrupted), reservation));
    let mut is_in_message = false;
    let replies = stream::poll_fn(move |context| {
        let Some((replies, interrupted, _)) = &mut running else { return Poll::Ready(None) };
        // A status cannot be sent in the middle of a message.
        let interruption =
            if is_in_message { Poll::Pending } else { interrupted.as_mut().poll(context) };
        let reply = match interruption {
            Poll::Ready(status) => Some(Err(status)),
            Poll::Pending => std::task::ready!(replies.poll_next_unpin(context)),
        };
        is_in_message = matches!(reply, Some(Ok(Encoded::Framed { is_complete: false, .. })));
        match &reply {
            Some(Ok(reply)) => count_response::<S>(&counted_route, reply),
            _ => running = None,
        }
        Poll::Ready(reply)
    });
    replies.boxed_local()
}

/// Checks a request that is invalid, or too large for a worker's own thread.
async fn check_large(
    worker: &Worker,
    route: &Route,
    message: Bytes,
    reservation: &mut Reservation,
) -> Result<Checked, Status> {
    reservation.resize(CALL_BYTES + message.len())?;
    let (descriptor, checked) = (route.request.clone(), message.clone());
    let txn_ops_max = worker.shared.settings.txn_ops_max;
    let check = move || shape::check_large(&descriptor, &checked, txn_ops_max);
    let decoded_bytes = worker.shared.off_thread(check).await?;
    reservation.resize(CALL_BYTES + message.len() + decoded_bytes)?;
    Ok(Checked::Large(message))
}

fn count_response<S: RequestSource>(route: &Route, response: &Encoded) {
    let messages = if let Encoded::Framed { messages, .. } = response { *messages } else { 1 };
    route.counts.count_responses(messages);
    // The length of JSON is known only when the gateway has produced it.
    if S::ENCODING == Encoding::Protobuf {
        route.counts.count_sent_bytes(response.protobuf_length());
    }
}

/// The checked requests of a bidirectional call. An error is the last item.
fn requests(route: &Rc<Route>, source: impl RequestSource) -> Requests<Bytes> {
    let requests = stream::try_unfold((source, Rc::clone(route)), async |(mut source, route)| {
        let Some(message) = source.next().await? else { return Ok(None) };
        route.counts.count_request(&message);
        shape::check(&route.request, &message)?;
        Ok(Some((message, (source, route))))
    });
    requests.fuse().boxed_local()
}

/// Waits until the server can serve a new call, or fails.
async fn admit(handle: &Handle, route: &Route, metadata: Metadata) -> Result<(), Status> {
    let has_level = |state: &ServerState| state.level >= FeatureLevel::ETCD || !route.needs_level;
    let has_leader = |state: &ServerState| state.has_leader || !metadata.requires_leader;
    let state = handle.state();
    if has_leader(&state) && has_level(&state) {
        return Ok(());
    }
    // The waits are boxed to keep the future of every call small.
    let waits = Box::pin(async {
        // etcd serves nothing before its first leader. The error would make Kubernetes list again.
        let wait = if state.has_had_leader { FAILOVER_WAIT } else { 2 * handle.election_timeout() };
        let leader = timeout(wait, handle.wait_until(has_leader));
        leader.await.map_err(|_| errors::no_leader())?;
        // A server that has just started learns the level when it applies its log.
        let level = timeout(2 * handle.election_timeout(), handle.wait_until(has_level));
        level.await.map(drop).map_err(|_| errors::below_level(&handle.state()))
    });
    waits.await
}

/// Completes when a stream must end, with the reason.
async fn interrupted(
    handle: Handle,
    route: Rc<Route>,
    metadata: Metadata,
    deadline: Option<Instant>,
) -> Status {
    let policy = route.when_isolated.get();
    let stopped = async {
        handle.wait_until(ServerState::is_leaving).await;
        if route.is_brief_stream {
            sleep(STOP_GRACE).await;
        }
    };
    tokio::select! {
        biased;
        () = stopped => errors::stopped(),
        status = expired(deadline) => status,
        () = isolation::ends_stream(&handle, policy, metadata) => errors::isolated(),
        () = leader_lost(&handle), if metadata.requires_leader => errors::no_leader(),
    }
}

async fn expired(deadline: Option<Instant>) -> Status {
    match deadline {
        Some(deadline) => sleep_until(deadline).await,
        None => pending().await,
    }
    Status::deadline_exceeded("context deadline exceeded")
}

/// Completes when a call with one response must end without it, with the reason.
async fn abandoned(handle: &Handle, must_end: impl Fn(&ServerState) -> bool) -> Status {
    if !handle.wait_until(must_end).await.is_leaving() {
        return errors::isolated();
    }
    sleep(STOP_GRACE).await;
    // The handler may have proposed a write.
    errors::timed_out()
}

/// Completes when the server has had no leader for two election timeouts. Restarting a watch can
/// cost its client a full list, so a stream outlasts an election that needs a second round.
async fn leader_lost(handle: &Handle) {
    loop {
        handle.wait_until(|state| !state.has_leader).await;
        let elected = handle.wait_until(|state| state.has_leader);
        if timeout(2 * handle.election_timeout(), elected).await.is_err() {
            return;
        }
    }
}
