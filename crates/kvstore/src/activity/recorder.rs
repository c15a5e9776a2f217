//! Takes the descriptions of all workers, and reports on them.

use std::collections::VecDeque;
use std::net::SocketAddr;
use std::sync::atomic::Ordering::Relaxed;
use std::sync::atomic::{AtomicBool, AtomicU32};
use std::sync::{Arc, Mutex, MutexGuard, OnceLock, PoisonError};
use std::time::{Duration, Instant};

use bytes::Bytes;

use super::audit::AuditLog;
use super::description::{Description, Outcome};
use super::holders::{Holders, Identity};
use super::tables::{RowKey, Tables, prefix_of};
use crate::clock;
use crate::escape::{visible, visible_short};
use crate::metrics::RequestType;
use crate::service::Caller;
use crate::store::auth::Auth;
use crate::store::{Keys, Store};
use crate::wire::activity::{Activity, Load, SlowRequest};

/// The number of slow requests that are kept. Of those that end in the same second, only the
/// slowest of each user and IP address is kept, so that one stall does not replace all others.
const SLOW_REQUESTS_MAX: usize = 64;

/// The user of the requests that a server makes for itself.
const SERVER_USER: &str = "(server)";

/// The activity of one server.
#[derive(Debug)]
pub(crate) struct Recorder {
    started: Instant,
    slow_us: u32,
    connections: AtomicU32,
    /// The users as of the latest turn of the event loop.
    auth: Mutex<Arc<Auth>>,
    tables: Mutex<Tables>,
    holders: Mutex<Holders>,
    slow: Mutex<Slow>,
    has_unlogged: AtomicBool,
    audit: OnceLock<AuditLog>,
}

#[derive(Debug, Default)]
struct Slow {
    /// Each request with its client, whose port is 0.
    recent: VecDeque<(Identity, SlowRequest)>,
    /// The slowest one that the event loop has not logged.
    unlogged: Option<Recorded>,
}

/// A slow request, for the log.
#[derive(Debug)]
pub(crate) struct Recorded {
    pub(crate) request: SlowRequest,
    pub(crate) request_type: RequestType,
    /// When it arrived, on the clock of the service, and how long it then waited for the service.
    pub(crate) arrived: Duration,
    pub(crate) waited: Duration,
}

fn locked<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}

impl Recorder {
    /// `started` is the origin of the service's clock.
    pub(crate) fn new(started: Instant, slow_request: Duration) -> Recorder {
        Recorder {
            started,
            slow_us: u32::try_from(slow_request.as_micros()).unwrap_or(u32::MAX),
            connections: AtomicU32::new(1),
            auth: Mutex::default(),
            tables: Mutex::default(),
            holders: Mutex::default(),
            slow: Mutex::default(),
            has_unlogged: AtomicBool::new(false),
            audit: OnceLock::new(),
        }
    }

    /// Call this before the first client connects.
    pub(crate) fn start_audit(&self, log: AuditLog) {
        self.audit.get_or_init(|| log);
    }

    /// Waits briefly until the audit log has all lines.
    pub(crate) fn flush_audit(&self) {
        self.audit.get().into_iter().for_each(AuditLog::flush);
    }

    /// The number of lines that the audit log has lost since the start.
    pub(crate) fn lost_audit_lines(&self) -> u64 {
        self.audit.get().map_or(0, AuditLog::lost_lines)
    }

    /// The warning while the audit log cannot be written.
    pub(crate) fn audit_problem(&self) -> Option<String> {
        let text =
            "the audit log cannot be written, and loses lines; this server's log has the cause";
        self.audit.get()?.is_failing().then(|| text.to_owned())
    }

    pub(crate) fn set_auth(&self, auth: Arc<Auth>) {
        *locked(&self.auth) = auth;
    }

    /// The number of watches of all front ends.
    pub(crate) fn watch_count(&self) -> u64 {
        self.holders().watch_count()
    }

    #[inline]
    pub(crate) fn now_us(&self) -> u32 {
        super::timestamp(self.started.elapsed())
    }

    pub(super) fn slow_us(&self) -> u32 {
        self.slow_us
    }

    pub(super) fn is_audited(&self) -> bool {
        self.audit.get().is_some()
    }

    pub(super) fn next_connection(&self) -> u32 {
        self.connections.fetch_add(1, Relaxed)
    }

    pub(super) fn holders(&self) -> MutexGuard<'_, Holders> {
        locked(&self.holders)
    }

    /// The caller to record when a request ends. For the audit log it is named at once, because the
    /// request may delete its own user or change its password.
    #[inline]
    pub(crate) fn for_later(&self, caller: &Caller) -> Caller {
        let name = self.audit.get().and_then(|_| locked(&self.auth).name_of(caller));
        name.map_or_else(|| caller.clone(), Caller::Certificate)
    }

    fn identity(&self, (caller, address): (&Caller, Option<SocketAddr>)) -> Identity {
        match caller {
            Caller::Server => (SERVER_USER.into(), address),
            _ => (locked(&self.auth).name_of(caller).unwrap_or_default(), address),
        }
    }

    pub(super) fn add_watches(&self, client: (&Caller, Option<SocketAddr>), count: u64) -> usize {
        let identity = self.identity(client);
        self.holders().add_watches(identity, count)
    }

    pub(super) fn record(
        &self,
        client: (&Caller, Option<SocketAddr>),
        mut description: Description,
        weight: u32,
    ) {
        if description.outcome.is_redirect() {
            return;
        }
        let (identity, now, weight) =
            (self.identity(client), self.started.elapsed(), weight.into());
        // The audit log keeps the key of a probe, because a client can store a value there.
        self.audit.get().into_iter().for_each(|audit| audit.add(&identity, &description));
        description.recognize_probe();
        let Description { subject, outcome, bytes, took_us, .. } = &description;
        let first_key = subject.keys.first().map_or(&[][..], |(_, keys)| keys.lowest());
        let key = RowKey {
            operation: Some(subject.operation),
            address: Some(identity.1.map(|address| address.ip())),
            user: Some(Arc::clone(&identity.0)),
            prefix: Some(Bytes::copy_from_slice(prefix_of(first_key))),
        };
        let load = Load {
            requests: weight,
            failures: if let Outcome::Failed(_) = outcome { weight } else { 0 },
            bytes: weight * bytes,
            total_us: weight * u64::from(*took_us),
            max_us: u64::from(*took_us),
        };
        locked(&self.tables).add(now, key, (load, identity.1.map_or(0, |it| it.port())));
        if let ("keep-alive", Some(lease), Outcome::Ok(_)) =
            (subject.operation, subject.lease, outcome)
        {
            self.holders().on_renewal(lease, identity.clone(), now);
        }
        // A membership change waits for the new member to catch up, and a login for bcrypt.
        if *took_us >= self.slow_us && subject.request_type != RequestType::Admin {
            self.on_slow(&identity, &description, now);
        }
    }

    fn on_slow(&self, (user, address): &Identity, description: &Description, now: Duration) {
        let (time_ms, took_us) =
            (clock::unix_time().as_millis() as u64, description.took_us.into());
        let client = (Arc::clone(user), address.map(|it| SocketAddr::new(it.ip(), 0)));
        let Slow { recent, unlogged } = &mut *locked(&self.slow);
        let same = recent.iter().rposition(|(other, _)| *other == client);
        let same = same.and_then(|at| Some((at, &recent.get(at)?.1)));
        match same.filter(|(_, request)| request.time_ms / 1000 == time_ms / 1000) {
            Some((_, slower)) if slower.took_us >= took_us => return,
            Some((at, _)) => drop(recent.remove(at)),
            None if recent.len() == SLOW_REQUESTS_MAX => drop(recent.pop_front()),
            None => {}
        }
        let subject = &description.subject;
        let request = SlowRequest {
            time_ms,
            user: visible(user.as_bytes()),
            address: address.map(|it| it.to_string()).unwrap_or_default(),
            operation: subject.operation.to_owned(),
            keys: subject.keys.first().map(|(_, keys)| keys_text(keys)).unwrap_or_default(),
            bytes: description.bytes,
            took_us,
            result: description.outcome.name().to_owned(),
        };
        recent.push_back((client, request.clone()));
        if unlogged.as_ref().is_none_or(|slowest| slowest.request.took_us < took_us) {
            let arrived = now.saturating_sub(Duration::from_micros(took_us));
            let waited = Duration::from_micros(description.waited_us.into());
            *unlogged =
                Some(Recorded { request, request_type: subject.request_type, arrived, waited });
            self.has_unlogged.store(true, Relaxed);
        }
    }

    /// The slowest request since the last call.
    #[inline]
    pub(crate) fn take_slow_request(&self) -> Option<Recorded> {
        if !self.has_unlogged.load(Relaxed) {
            return None;
        }
        self.has_unlogged.store(false, Relaxed);
        locked(&self.slow).unlogged.take()
    }

    /// Reports on this server, whose store says which leases still exist.
    pub(crate) fn report(&self, store: Option<&Store>) -> Activity {
        let now = self.started.elapsed();
        let is_current = |id, renewed: Duration| {
            let lease = store.and_then(|store| store.leases().get(id));
            lease.is_some_and(|it| now.saturating_sub(renewed).as_secs() < it.ttl.0.get().into())
        };
        let mut report = Activity {
            is_auth_enabled: store.is_some_and(|store| store.auth().is_enabled()),
            slow: locked(&self.slow).recent.iter().map(|(_, request)| request.clone()).collect(),
            ..Activity::default()
        };
        report.watches = self.holders().watch_holders();
        report.leases = self.holders().lease_holders(is_current);
        locked(&self.tables).report(now, &mut report);
        report
    }
}

fn keys_text(keys: &Keys) -> String {
    match keys.as_prefix_if_possible() {
        Keys::Key(key) => visible_short(&key),
        Keys::Prefix(prefix) => format!("--prefix {}", visible_short(&prefix)),
        Keys::Range(from, to) => {
            let to = to.map_or_else(|| "(no end)".to_owned(), |to| visible_short(&to));
            format!("--range {} {to}", visible_short(&from))
        }
    }
}
