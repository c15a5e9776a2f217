//! etcd's Watch service. It translates requests into commands of a [`WatchStream`], which orders
//! all responses. A call reads requests and notices only while its client takes responses.

mod denied;
mod event;
mod request;
mod response;

use std::pin::Pin;
use std::task::{Context, Poll};
use std::time::Duration;

use futures_util::stream::{self, Fuse, Stream, StreamExt, TryStreamExt};
use kvstore::frontend::stream::{Command, Refused, WatchStream};
use kvstore::service::{ErrorKind, Scope, ServiceError};
use kvstore::wire::request::Consistency;
use tokio::time::{Instant, Interval, MissedTickBehavior, interval_at};
use tonic::Status;

use self::response::Writer;
use crate::errors;
use crate::pb::etcdserverpb::WatchRequest;
use crate::rpc::{Call, Encoded, Reply, Requests, Routes};

/// The shortest interval of periodic progress notifications, as in etcd.
const PROGRESS_INTERVAL_MIN: Duration = Duration::from_millis(100);

/// One poll takes at most this many requests. Those without a command would not fill any queue.
const REQUESTS_PER_POLL_MAX: usize = 256;

pub(crate) fn routes(routes: &mut Routes) {
    routes.bidirectional("/etcdserverpb.Watch/Watch", &["/v3/watch"], watch);
}

async fn watch(
    call: Call,
    requests: Requests<WatchRequest>,
) -> Result<impl Stream<Item = Result<Encoded, Status>>, Status> {
    // This also waits for a server that has just restarted, which may be far behind what it has
    // already told its clients.
    match authorize(&call).await {
        Ok(()) => {}
        Err(denial) if errors::is_denial(&denial) => {
            let refusals = denied::refuse_all(requests, denial);
            return Ok(refusals
                .map(move |it| it?.encode(call.encoding()))
                .boxed_local()
                .left_stream());
        }
        Err(error) => return Err(errors::resumable(error)),
    }
    let stream = WatchStream::open(call.handle(), call.caller(), event::format(call.encoding()));
    let writer = Writer::new(call.clone());
    let mut requests = commands(call.clone(), requests);
    if call.is_go_client {
        requests = stream::select(requests, resume_preparations(call.clone())).boxed_local();
    }
    Ok(WatchCall { call, requests: requests.fuse(), stream, writer, progress: None }.right_stream())
}

/// Translates the requests. As in etcd, a JWT that has ended creates no further watches.
fn commands(call: Call, requests: Requests<WatchRequest>) -> Requests<Option<Command>> {
    const REASON: &str = "rpc error: code = Unauthenticated desc = etcdserver: invalid auth token";
    let translate = async |call: Call, request| {
        let command = request::command(request, call.handle().limits());
        let Some(Command::Create(_)) = command else { return Ok(command) };
        match call.check_jwt().await {
            Ok(()) => Ok(command),
            Err(error) if matches!(error.kind, ErrorKind::Auth(_)) => {
                Ok(Some(Command::Refuse(Refused::Invalid(REASON), None)))
            }
            Err(error) => Err(stream_error(error)),
        }
    };
    requests.and_then(move |request| translate(call.clone(), request)).boxed_local()
}

/// A command for each time that this server becomes isolated, and is about to end the stream.
fn resume_preparations(call: Call) -> impl Stream<Item = Result<Option<Command>, Status>> {
    stream::unfold(call, async |call| {
        call.handle().wait_until(|state| !state.is_isolated()).await;
        call.handle().wait_until(|state| state.is_isolated()).await;
        Some((Ok(Some(Command::PrepareResume)), call))
    })
}

/// A denial ends the client's watches, so a leader must confirm that a token is invalid. A
/// partitioned server does not know the tokens that the others have issued meanwhile.
async fn authorize(call: &Call) -> Result<(), Status> {
    match call.authorize(Scope::AnyUser).await {
        Err(status) if errors::is_one_of(&status, &[errors::invalid_token]) => {
            call.read(Consistency::Linearizable, Scope::AnyUser).await.map(drop)
        }
        result => result,
    }
}

/// A stream that has lost its authorization ends with Unavailable, after which clients log in again
/// and resume their watches. Only those that are still denied then fail, with the reason. The Go
/// client would close a cancelled watch without an error, and gives up after other codes.
fn stream_error(error: ServiceError) -> Status {
    match error.kind {
        ErrorKind::Auth(cause) => Status::unavailable(format!(
            "a watch is no longer authorized ({}); log in again and resume the watches",
            errors::auth(cause).message()
        )),
        _ => errors::resumable(errors::service(error)),
    }
}

/// The responses of one call. It continues after the client has closed its side.
struct WatchCall {
    call: Call,
    requests: Fuse<Requests<Option<Command>>>,
    stream: WatchStream,
    writer: Writer,
    /// Started by the first watch that asks for periodic progress.
    progress: Option<Interval>,
}

impl WatchCall {
    fn send_commands(&mut self, context: &mut Context<'_>) -> Result<(), Status> {
        if let Some(progress) = &mut self.progress {
            while self.stream.is_ready() && progress.poll_tick(context).is_ready() {
                self.stream.send(Command::Tick);
            }
        }
        for _ in 0..REQUESTS_PER_POLL_MAX {
            if !self.stream.is_ready() {
                return Ok(());
            }
            let Poll::Ready(Some(request)) = self.requests.poll_next_unpin(context) else {
                return Ok(());
            };
            let Some(command) = request? else {
                continue;
            };
            if matches!(&command, Command::Create(options) if options.wants_ticks) {
                self.start_progress();
            }
            self.stream.send(command);
        }
        context.waker().wake_by_ref();
        Ok(())
    }

    fn start_progress(&mut self) {
        let period = self.call.settings().watch_progress.max(PROGRESS_INTERVAL_MIN);
        self.progress.get_or_insert_with(|| {
            let mut progress = interval_at(Instant::now() + period, period);
            progress.set_missed_tick_behavior(MissedTickBehavior::Delay);
            progress
        });
    }
}

impl Stream for WatchCall {
    type Item = Result<Encoded, Status>;

    fn poll_next(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<Option<Self::Item>> {
        self.send_commands(context).map_err(errors::resumable)?;
        while !self.writer.is_full() {
            match self.stream.poll_front(context) {
                Poll::Ready(Ok(notice)) => {
                    if self.writer.write(&notice)? {
                        self.stream.pop();
                    }
                }
                Poll::Ready(Err(error)) if self.writer.is_empty() => {
                    return Poll::Ready(Some(Err(stream_error(error))));
                }
                Poll::Pending if self.writer.is_empty() => return Poll::Pending,
                Poll::Ready(Err(_)) | Poll::Pending => break,
            }
        }
        Poll::Ready(Some(Ok(self.writer.take())))
    }
}
