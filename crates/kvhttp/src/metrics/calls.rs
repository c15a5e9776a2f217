//! Counts the gRPC calls and the HTTP requests of all workers.

use std::collections::BTreeMap;
use std::fmt;
use std::sync::atomic::AtomicU64;
use std::sync::atomic::Ordering::Relaxed;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use http::StatusCode;
use tonic::Code;

use super::family::Sample::Counter;
use super::family::{Families, Labels};

/// The names of gRPC's status codes in Go, which etcd's metrics use, in numerical order.
const CODE_NAMES: [&str; 17] = [
    "OK",
    "Canceled",
    "Unknown",
    "InvalidArgument",
    "DeadlineExceeded",
    "NotFound",
    "AlreadyExists",
    "PermissionDenied",
    "ResourceExhausted",
    "FailedPrecondition",
    "Aborted",
    "OutOfRange",
    "Unimplemented",
    "Internal",
    "Unavailable",
    "DataLoss",
    "Unauthenticated",
];

/// The calls of one gRPC method on one worker. Only that worker writes the counters, so workers do
/// not contend for them.
#[derive(Debug)]
pub(crate) struct CallCounts {
    /// The path of the method, and its `grpc_type`.
    method: (&'static str, &'static str),
    started: AtomicU64,
    handled: [AtomicU64; CODE_NAMES.len()],
}

/// Counts the end of a call when it is dropped.
pub(crate) struct CountedCall<'a> {
    counts: &'a CallCounts,
    /// A call whose code was never set has been canceled.
    pub(crate) code: Code,
}

/// The APIs that are served over plain HTTP requests.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Api {
    Gateway,
    Rest,
}

/// The counters of a server.
#[derive(Debug, Default)]
pub(crate) struct RequestCounts {
    calls: Mutex<Vec<Arc<CallCounts>>>,
    responses: Mutex<BTreeMap<(Api, StatusCode), u64>>,
}

impl CallCounts {
    pub(crate) fn new(path: &'static str, grpc_type: &'static str) -> CallCounts {
        let (started, handled) = Default::default();
        CallCounts { method: (path, grpc_type), started, handled }
    }

    pub(crate) fn start(&self) -> CountedCall<'_> {
        self.started.fetch_add(1, Relaxed);
        CountedCall { counts: self, code: Code::Cancelled }
    }
}

impl Drop for CountedCall<'_> {
    fn drop(&mut self) {
        if let Some(count) = self.counts.handled.get(self.code as usize) {
            count.fetch_add(1, Relaxed);
        }
    }
}

impl RequestCounts {
    /// Adds the counters of a worker.
    pub(crate) fn register(&self, calls: impl Iterator<Item = Arc<CallCounts>>) {
        lock(&self.calls).extend(calls);
    }

    pub(crate) fn count_response(&self, api: Api, status: StatusCode) {
        *lock(&self.responses).entry((api, status)).or_default() += 1;
    }

    pub(super) fn encode(&self, out: &mut Families<'_>) -> fmt::Result {
        let (mut started, mut handled) = (BTreeMap::new(), BTreeMap::new());
        for calls in lock(&self.calls).iter() {
            *started.entry(calls.method).or_default() += calls.started.load(Relaxed);
            for (code, count) in CODE_NAMES.into_iter().zip(&calls.handled) {
                // Most combinations of a method and an error never occur.
                let count = count.load(Relaxed);
                if count > 0 || code == "OK" {
                    *handled.entry((calls.method, code)).or_default() += count;
                }
            }
        }
        let started = started.into_iter().map(|(method, it)| (labels(method, None), Counter(it)));
        out.many("grpc_server_started", "gRPC calls that have started.", started)?;
        let handled = handled.into_iter();
        let handled = handled.map(|((method, code), it)| (labels(method, Some(code)), Counter(it)));
        out.many("grpc_server_handled", "gRPC calls that have ended.", handled)?;
        let mut responses = lock(&self.responses).clone();
        for api in [Api::Gateway, Api::Rest] {
            responses.entry((api, StatusCode::OK)).or_default();
        }
        let responses = responses.into_iter().map(|((api, status), count)| {
            let api = if api == Api::Rest { "rest" } else { "gateway" };
            (vec![("api", api.to_owned()), ("code", status.as_str().to_owned())], Counter(count))
        });
        out.many("kvctl_http_requests", "Responses of the REST API and the gateway.", responses)
    }
}

/// The labels are in etcd's order, because some clients' tests search for the text of a series.
fn labels((path, grpc_type): (&str, &str), code: Option<&str>) -> Labels {
    let (service, method) = path.trim_start_matches('/').split_once('/').unwrap_or_default();
    let labels = [("grpc_method", method), ("grpc_service", service), ("grpc_type", grpc_type)];
    let labels = code.map(|code| ("grpc_code", code)).into_iter().chain(labels);
    labels.map(|(name, value)| (name, value.to_owned())).collect()
}

fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}
