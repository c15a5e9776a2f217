//! Counts the gRPC calls and the HTTP requests of all workers.

use std::collections::BTreeMap;
use std::fmt;
use std::sync::atomic::AtomicU64;
use std::sync::atomic::Ordering::Relaxed;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Instant;

use http::StatusCode;
use kvstore::metrics::Histogram;
use tonic::Code;

use super::family::Sample::{self, Counter};
use super::family::{Families, Labels, NO_SUFFIX};
use super::health::HealthCounts;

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

/// Clients of the versions 3.0 to 3.9 are counted separately. Other values of the header must not
/// add series.
const MINOR_VERSIONS: usize = 10;

/// The methods in `etcd_server_request_duration_seconds`, with their `type` there.
const REQUEST_TYPES: [(&str, &str); 8] = [
    ("KV/Range", "Range"),
    ("KV/Put", "Put"),
    ("KV/DeleteRange", "DeleteRange"),
    ("KV/Txn", "Txn"),
    ("KV/Compact", "Compaction"),
    ("Lease/LeaseGrant", "LeaseGrant"),
    ("Lease/LeaseRevoke", "LeaseRevoke"),
    ("Auth/Authenticate", "Authenticate"),
];

/// The path of a method, and its `grpc_type`.
type Method = (&'static str, &'static str);

/// The calls of one gRPC method on one worker. Only that worker writes the counters, so workers do
/// not contend for them.
#[derive(Debug, Default)]
pub(crate) struct CallCounts {
    method: Method,
    started: AtomicU64,
    handled: [AtomicU64; CODE_NAMES.len()],
    by_client_version: [AtomicU64; MINOR_VERSIONS],
    unknown_clients: AtomicU64,
    received_messages: AtomicU64,
    received_bytes: AtomicU64,
    sent_messages: AtomicU64,
    sent_bytes: AtomicU64,
    succeeded: Mutex<Histogram>,
    failed: Mutex<Histogram>,
}

/// The counts of all workers, by method.
struct Methods(BTreeMap<Method, Vec<Arc<CallCounts>>>);

/// Counts the end of a call when it is dropped.
pub(crate) struct CountedCall {
    counts: Arc<CallCounts>,
    started: Instant,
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
    pub(crate) health: HealthCounts,
}

impl CallCounts {
    pub(crate) fn new(path: &'static str, grpc_type: &'static str) -> CallCounts {
        CallCounts { method: (path, grpc_type), ..CallCounts::default() }
    }

    pub(crate) fn start(self: &Arc<Self>) -> CountedCall {
        add(&self.started, 1);
        CountedCall { counts: Arc::clone(self), started: Instant::now(), code: Code::Cancelled }
    }

    /// Counts the header `client-api-version`. Call it once for each call.
    pub(crate) fn count_client(&self, version: Option<&[u8]>) {
        let known = match version {
            Some([b'3', b'.', minor @ b'0'..=b'9']) => {
                self.by_client_version.get(usize::from(minor - b'0'))
            }
            _ => None,
        };
        add(known.unwrap_or(&self.unknown_clients), 1);
    }

    pub(crate) fn count_request(&self, message: &[u8]) {
        add(&self.received_messages, 1);
        add(&self.received_bytes, message.len());
    }

    pub(crate) fn count_responses(&self, messages: usize) {
        add(&self.sent_messages, messages);
    }

    pub(crate) fn count_sent_bytes(&self, bytes: usize) {
        add(&self.sent_bytes, bytes);
    }
}

/// Each counter has one writer, so it needs no locked instruction.
#[inline]
fn add(counter: &AtomicU64, amount: usize) {
    counter.store(counter.load(Relaxed).wrapping_add(amount as u64), Relaxed);
}

impl Drop for CountedCall {
    fn drop(&mut self) {
        let CallCounts { handled, succeeded, failed, .. } = &*self.counts;
        if let Some(count) = handled.get(self.code as usize) {
            add(count, 1);
        }
        let times = if self.code == Code::Ok { succeeded } else { failed };
        lock(times).record(self.started.elapsed().as_micros() as u64);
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

    fn methods(&self) -> Methods {
        let mut methods = BTreeMap::<Method, Vec<_>>::new();
        for calls in lock(&self.calls).iter() {
            methods.entry(calls.method).or_default().push(Arc::clone(calls));
        }
        Methods(methods)
    }

    pub(super) fn encode_histograms(&self, out: &mut Families<'_>) -> fmt::Result {
        let mut times = Vec::new();
        for (method, calls) in self.methods().0 {
            times.push((method, merged(calls.iter().flat_map(|it| [&it.succeeded, &it.failed]))));
        }
        let series =
            times.iter().map(|(method, it)| (labels(*method, None), Sample::Histogram(it)));
        let help = "The duration of gRPC calls. It requires `grpc_histograms`.";
        out.many("grpc_server_handling_seconds", help, series)
    }

    pub(super) fn encode(&self, out: &mut Families<'_>) -> fmt::Result {
        let methods = self.methods();
        methods.encode_calls(out)?;
        methods.encode_clients(out)?;
        methods.encode_durations(out)?;
        methods.encode_promotions(out)?;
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

impl Methods {
    fn all(&self) -> impl Iterator<Item = &Arc<CallCounts>> {
        self.0.values().flatten()
    }

    /// The counts of a method such as `KV/Put`.
    fn named(&self, name: &str) -> &[Arc<CallCounts>] {
        let found = self.0.iter().find(|((path, _), _)| path.ends_with(name));
        found.map_or(&[], |(_, calls)| calls)
    }

    fn encode_calls(&self, out: &mut Families<'_>) -> fmt::Result {
        let mut per_method = |name, help, count: fn(&Arc<CallCounts>) -> &AtomicU64| {
            let series = self.0.iter().map(|(method, calls)| {
                (labels(*method, None), Counter(sum(calls.iter().map(count))))
            });
            out.many(name, help, series)
        };
        per_method("grpc_server_started", "gRPC calls that have started.", |it| &it.started)?;
        per_method("grpc_server_msg_received", "Request messages.", |it| &it.received_messages)?;
        per_method("grpc_server_msg_sent", "Response messages.", |it| &it.sent_messages)?;
        // Every series starts at 0. Otherwise `rate` would miss the first errors.
        let handled = self.0.iter().flat_map(|(method, calls)| {
            by_code(calls).map(|(code, count)| (labels(*method, Some(code)), Counter(count)))
        });
        out.many("grpc_server_handled", "gRPC calls that have ended.", handled)
    }

    fn encode_clients(&self, out: &mut Families<'_>) -> fmt::Result {
        let received = Counter(sum(self.all().map(|it| &it.received_bytes)));
        out.one("etcd_network_client_grpc_received_bytes", "Bytes of gRPC requests.", received)?;
        let sent = Counter(sum(self.all().map(|it| &it.sent_bytes)));
        out.one("etcd_network_client_grpc_sent_bytes", "Bytes of gRPC responses.", sent)?;
        let mut series = Vec::new();
        for (call_type, is_unary) in [("stream", false), ("unary", true)] {
            let calls = || self.all().filter(|it| (it.method.1 == "unary") == is_unary);
            let known = (0..MINOR_VERSIONS).map(|minor| {
                (
                    format!("3.{minor}"),
                    sum(calls().filter_map(|it| it.by_client_version.get(minor))),
                )
            });
            let unknown = ("unknown".to_owned(), sum(calls().map(|it| &it.unknown_clients)));
            for (version, count) in known.filter(|(_, count)| *count > 0).chain([unknown]) {
                let labels = vec![("client_api_version", version), ("type", call_type.to_owned())];
                series.push((labels, Counter(count)));
            }
        }
        out.many("etcd_server_client_requests", "Calls of etcd's API, by client version.", series)
    }

    fn encode_durations(&self, out: &mut Families<'_>) -> fmt::Result {
        let succeeded = |name: &str| merged(self.named(name).iter().map(|it| &it.succeeded));
        let by_success = |name| {
            let failed = merged(self.named(name).iter().map(|it| &it.failed));
            [("true", succeeded(name)), ("false", failed)]
                .map(|(success, times)| (("success", success.to_owned()), times))
        };
        let requests =
            REQUEST_TYPES.map(|(name, label)| (("type", label.to_owned()), by_success(name)));
        let requests = requests.iter().flat_map(|(label, results)| {
            let used = results.iter().filter(|(_, times)| times.count() > 0);
            used.map(|(success, it)| (vec![success.clone(), label.clone()], Sample::Histogram(it)))
        });
        let help = "The duration of key-value, lease and login calls.";
        out.many("etcd_server_request_duration_seconds", help, requests)?;
        let ranges = by_success("KV/Range");
        let ranges = ranges.iter().map(|(label, it)| (vec![label.clone()], Sample::Histogram(it)));
        out.many("etcd_server_range_duration_seconds", "The duration of Range calls.", ranges)?;
        for (name, method) in [
            ("etcd_mvcc_hash_duration_seconds", "Hash"),
            ("etcd_mvcc_hash_rev_duration_seconds", "HashKV"),
            ("etcd_disk_backend_snapshot_duration_seconds", "Snapshot"),
        ] {
            let help = format!("The duration of successful {method} calls.");
            let times = succeeded(&format!("Maintenance/{method}"));
            out.one(name, &help, Sample::Histogram(&times))?;
        }
        Ok(())
    }

    fn encode_promotions(&self, out: &mut Families<'_>) -> fmt::Result {
        let name = |result| format!("etcd_server_learner_promote_{result}{NO_SUFFIX}");
        let mut codes = by_code(self.named("Cluster/MemberPromote"));
        let successes = codes.next().map_or(0, |(_, count)| count);
        out.one(&name("successes"), "Promotions of learners.", Counter(successes))?;
        let failures = codes.filter(|(_, count)| *count > 0);
        let failures = failures.map(|(code, it)| (vec![("Reason", code.to_owned())], Counter(it)));
        out.many(&name("failures"), "Failed promotions, by gRPC status code.", failures)
    }
}

/// The name of each status code, starting with `OK`, and the calls that have ended with it.
fn by_code(calls: &[Arc<CallCounts>]) -> impl Iterator<Item = (&'static str, u64)> {
    let count = |code: usize| sum(calls.iter().filter_map(|it| it.handled.get(code)));
    CODE_NAMES.into_iter().zip((0..).map(count))
}

fn sum<'a>(counters: impl Iterator<Item = &'a AtomicU64>) -> u64 {
    counters.map(|counter| counter.load(Relaxed)).sum()
}

fn merged<'a>(histograms: impl Iterator<Item = &'a Mutex<Histogram>>) -> Histogram {
    let mut total = Histogram::default();
    histograms.for_each(|histogram| total.merge(&lock(histogram)));
    total
}

/// The labels are in etcd's order, because some clients' tests search for the text of a series.
fn labels((path, grpc_type): (&str, &str), code: Option<&str>) -> Labels {
    let (service, method) = path.trim_start_matches('/').split_once('/').unwrap_or_default();
    let labels = [("grpc_method", method), ("grpc_service", service), ("grpc_type", grpc_type)];
    let labels = code.map(|code| ("grpc_code", code)).into_iter().chain(labels);
    labels.map(|(name, value)| (name, value.to_owned())).collect()
}

pub(super) fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}
