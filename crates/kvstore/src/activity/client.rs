//! A client's connection, through which its requests are recorded.
//!
//! Describing a request costs as much as serving a small one in a batch. A busy connection is
//! therefore sampled, and each sample stands for several requests. Large, slow and failed requests
//! are always described, and so is every request while there is an audit log.

use std::net::SocketAddr;
use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;
use std::sync::atomic::{AtomicBool, AtomicU32};
use std::time::Duration;

use super::description::{BACKUP, Description, Outcome, Subject};
use super::recorder::Recorder;
use crate::service::{Caller, Operation, Response, Scope, ServiceError};

/// This many requests of a connection are described in each second. Of each further doubling of
/// their number, half as many are.
const EXACT_REQUESTS: u32 = 128;

/// A request of this size is always described.
const LARGE_BYTES: u64 = 16 << 10;

/// 2^32 divided by the golden ratio. Its multiples select evenly, and without a period that could
/// match a pattern in the requests.
const GOLDEN_RATIO: u32 = 0x9e37_79b9;

/// A time in microseconds. It wraps around after 71 minutes, which is far longer than a request can
/// take.
#[inline]
pub(crate) fn timestamp(now: Duration) -> u32 {
    now.as_micros() as u32
}

/// One connection. It is cheap to clone.
#[derive(Clone, Debug)]
pub(crate) struct Client(Arc<Connection>);

#[derive(Debug)]
struct Connection {
    recorder: Arc<Recorder>,
    number: u32,
    address: Option<SocketAddr>,
    /// Requests that take this many microseconds are always described.
    exact_from_us: u32,
    /// The current second, and the number of its requests. Only one worker uses a connection.
    second: AtomicU32,
    count: AtomicU32,
    /// Whether the audit log has a line for its continuous backup.
    has_backed_up: AtomicBool,
}

impl Client {
    /// `address` is `None` for a Unix socket, and for the server itself.
    pub(crate) fn new(recorder: &Arc<Recorder>, address: Option<SocketAddr>) -> Client {
        Client(Arc::new(Connection {
            recorder: Arc::clone(recorder),
            number: recorder.next_connection(),
            address: address.map(|it| SocketAddr::new(it.ip().to_canonical(), it.port())),
            exact_from_us: if recorder.is_audited() { 0 } else { recorder.slow_us() },
            second: AtomicU32::new(0),
            count: AtomicU32::new(0),
            has_backed_up: AtomicBool::new(false),
        }))
    }

    #[inline]
    pub(crate) fn number(&self) -> u32 {
        self.0.number
    }

    #[inline]
    pub(crate) fn recorder(&self) -> &Arc<Recorder> {
        &self.0.recorder
    }

    /// The number of requests that a successful one stands for. If that is 0, it is not described.
    #[inline]
    pub(crate) fn sample(&self, (began_us, now_us): (u32, u32), bytes: u64) -> u32 {
        let Connection { exact_from_us, second, count, .. } = &*self.0;
        if now_us.wrapping_sub(began_us) >= *exact_from_us || bytes >= LARGE_BYTES {
            return 1;
        }
        let earlier = if second.load(Relaxed) == now_us >> 20 { count.load(Relaxed) } else { 0 };
        second.store(now_us >> 20, Relaxed);
        count.store(earlier + 1, Relaxed);
        let halvings = u32::BITS - (earlier / EXACT_REQUESTS).leading_zeros();
        let position = earlier.wrapping_add(now_us >> 20).wrapping_mul(GOLDEN_RATIO);
        if position.leading_zeros() >= halvings { 1 << halvings } else { 0 }
    }

    /// Records a request that stands for `weight` requests.
    pub(crate) fn record(&self, caller: &Caller, mut description: Description, weight: u32) {
        if let (BACKUP, Outcome::Ok(_)) = (description.subject.operation, &description.outcome) {
            description.subject.is_audited = !self.0.has_backed_up.swap(true, Relaxed);
        }
        self.0.recorder.record((caller, self.0.address), description, weight);
    }

    /// Registers a stream or a long poll that has this many watches.
    pub(crate) fn hold_watches(&self, caller: &Caller, count: u64) -> WatchHolder {
        let key = self.0.recorder.add_watches((caller, self.0.address), count);
        WatchHolder { recorder: Arc::clone(&self.0.recorder), key }
    }
}

/// The watches of a stream or a long poll count until this is dropped.
#[derive(Debug)]
pub(crate) struct WatchHolder {
    recorder: Arc<Recorder>,
    key: usize,
}

impl WatchHolder {
    pub(crate) fn set_count(&self, count: usize) {
        self.recorder.holders().set_watches(self.key, count as u64);
    }
}

impl Drop for WatchHolder {
    fn drop(&mut self) {
        self.recorder.holders().remove_watches(self.key);
    }
}

/// A request of a task. It is recorded when this is dropped, also if the task is cancelled.
#[derive(Debug)]
pub struct InFlight {
    client: Client,
    caller: Caller,
    what: What,
    began_us: u32,
    waited_us: Option<u32>,
    outcome: Outcome,
    bytes: u64,
}

/// An operation is decoded only if its request is described.
#[derive(Debug)]
enum What {
    Operation(Operation),
    Subject(Option<Box<Subject>>),
}

impl InFlight {
    #[inline]
    pub(crate) fn new(
        client: &Client,
        caller: &Caller,
        operation: &Operation,
        now: Duration,
    ) -> Self {
        let what = What::Operation(match operation {
            Operation::Propose(proposal) => Operation::Propose(proposal.outline()),
            other => other.clone(),
        });
        InFlight::begin(client, caller, what, (timestamp(now), operation.command_bytes()))
    }

    /// A request that begins now, and that is not one operation of the service.
    pub(crate) fn of(client: &Client, caller: &Caller, subject: Subject) -> InFlight {
        let what = What::Subject(Some(Box::new(subject)));
        InFlight::begin(client, caller, what, (client.recorder().now_us(), 0))
    }

    #[inline]
    fn begin(client: &Client, caller: &Caller, what: What, (began_us, bytes): (u32, u64)) -> Self {
        let (caller, outcome) = (client.recorder().for_later(caller), Outcome::Cancelled);
        InFlight { client: client.clone(), caller, what, began_us, waited_us: None, outcome, bytes }
    }

    /// The request has arrived at this timestamp.
    pub(crate) fn since(mut self, began_us: u32) -> InFlight {
        self.began_us = began_us;
        self
    }

    pub(crate) fn set_outcome(&mut self, error: Option<&ServiceError>) {
        self.outcome = error.map_or(Outcome::Ok(None), |error| Outcome::Failed(error.clone()));
    }

    #[inline]
    pub(crate) fn on_result(&mut self, result: &Result<Response, ServiceError>) {
        self.outcome = Outcome::of(result);
    }

    /// The front end begins to build a response that may be large.
    pub(crate) fn on_view(&mut self) {
        self.waited_us = Some(self.client.recorder().now_us().wrapping_sub(self.began_us));
    }

    /// Adds the size of what the request reads, or of what it has uploaded.
    pub fn add_bytes(&mut self, bytes: usize) {
        self.bytes += bytes as u64;
    }
}

impl Drop for InFlight {
    fn drop(&mut self) {
        let recorder = self.client.recorder();
        let now_us = recorder.now_us();
        let took_us = now_us.wrapping_sub(self.began_us);
        let is_routine =
            matches!(self.outcome, Outcome::Ok(_) | Outcome::Granted(_) | Outcome::Unchanged);
        let weight = match &self.what {
            What::Operation(operation) if is_auxiliary(&self.caller, operation) => {
                u32::from(self.outcome.is_denial() || took_us >= recorder.slow_us())
            }
            What::Operation(Operation::Read { .. } | Operation::Propose(_)) if is_routine => {
                self.client.sample((self.began_us, now_us), self.bytes)
            }
            _ => 1,
        };
        let subject = match &mut self.what {
            _ if weight == 0 => return,
            What::Operation(operation) => Some(Subject::of(operation)),
            What::Subject(subject) => subject.take().map(|it| *it),
        };
        let outcome = std::mem::replace(&mut self.outcome, Outcome::Cancelled);
        let (bytes, waited_us) = (self.bytes, self.waited_us.unwrap_or(took_us));
        if let Some(subject) = subject {
            let description = Description { subject, outcome, bytes, took_us, waited_us };
            self.client.record(&self.caller, description, weight);
        }
    }
}

/// Whether a front end makes the request on the way to another one, or the server for itself.
fn is_auxiliary(caller: &Caller, operation: &Operation) -> bool {
    match operation {
        Operation::Read { scope, .. } => !matches!(scope, Scope::Keys(_)),
        _ => *caller == Caller::Server,
    }
}
