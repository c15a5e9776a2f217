//! `/livez` and `/readyz`, in the format of etcd and Kubernetes.
//!
//! Anyone can request them, so a reason never contains names, addresses or log positions.

use std::time::Duration;

use http::StatusCode;
use kvstore::frontend::Handle;
use kvstore::service::{Admin, Caller, ErrorKind, Inspection, Scope, ServiceError};
use kvstore::store::{AlarmKind, FeatureLevel};
use kvstore::wire::request::Consistency;

use crate::metrics::{self, HealthCounts};

/// The time that one check may take.
const TIMEOUT: Duration = Duration::from_secs(3);

/// Liveness must not depend on other servers: a restart does not bring a quorum back.
const LIVENESS: &[Check] = &[Check::EventLoop, Check::LocalState];

const READINESS: &[Check] = &[
    Check::Shutdown,
    Check::DataCorruption,
    Check::NonLearner,
    Check::SerializableRead,
    Check::LinearizableRead,
];

#[derive(Clone, Copy, Debug)]
enum Check {
    EventLoop,
    /// etcd's liveness check. A stale read would wait for a leader after a restart, so this reads
    /// only the store's feature level.
    LocalState,
    Shutdown,
    DataCorruption,
    NonLearner,
    /// Like `LocalState`, but it fails until the cluster has been bootstrapped.
    SerializableRead,
    LinearizableRead,
}

/// The checks that a path requests.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Probe {
    name: &'static str,
    checks: &'static [Check],
}

impl Probe {
    /// Recognizes `/livez`, `/readyz`, and a single check such as `/readyz/non_learner`.
    pub(crate) fn at(path: &str) -> Option<Probe> {
        let (name, checks, rest) = match path.strip_prefix("/livez") {
            Some(rest) => ("livez", LIVENESS, rest),
            None => ("readyz", READINESS, path.strip_prefix("/readyz")?),
        };
        if rest.is_empty() {
            return Some(Probe { name, checks });
        }
        let wanted = rest.strip_prefix('/')?;
        let check = checks.iter().find(|check| check.name() == wanted)?;
        Some(Probe { name, checks: std::slice::from_ref(check) })
    }

    /// Returns the status and the body. The query may contain `verbose` and `exclude=NAME`.
    pub(crate) async fn run(
        self,
        handle: &Handle,
        counts: &HealthCounts,
        query: &str,
    ) -> (StatusCode, String) {
        let parameters = || query.split('&').map(|it| it.split_once('=').unwrap_or((it, "")));
        let (mut lines, mut has_failed) = (String::new(), false);
        for check in self.checks {
            let name = check.name();
            // As in etcd, the check that a path names cannot be excluded.
            if self.checks.len() > 1 && parameters().any(|it| it == ("exclude", name)) {
                continue;
            }
            // A stalled event loop does not enforce the timeouts of its requests.
            let result = tokio::time::timeout(TIMEOUT, check.run(handle)).await;
            let result = result.unwrap_or(Err("no response in time"));
            counts.count_check((self.name, name), &result);
            match result {
                Ok(()) => lines += &format!("[+]{name} ok\n"),
                Err(reason) => {
                    lines += &format!("[-]{name} failed: {reason}\n");
                    has_failed = true;
                }
            }
        }
        match (has_failed, parameters().any(|(name, _)| name == "verbose")) {
            (true, _) => (StatusCode::SERVICE_UNAVAILABLE, lines),
            (false, true) => (StatusCode::OK, lines + "ok\n"),
            (false, false) => (StatusCode::OK, "ok\n".to_owned()),
        }
    }
}

impl Check {
    fn name(self) -> &'static str {
        match self {
            Check::EventLoop => "event_loop",
            Check::Shutdown => "shutdown",
            Check::NonLearner => "non_learner",
            Check::DataCorruption => "data_corruption",
            Check::LocalState | Check::SerializableRead => "serializable_read",
            Check::LinearizableRead => "linearizable_read",
        }
    }

    async fn run(self, handle: &Handle) -> Result<(), &'static str> {
        match self {
            Check::SerializableRead if handle.cluster_id().is_none() => Err(NOT_READY),
            Check::EventLoop | Check::LocalState | Check::SerializableRead => {
                let inspection = Admin::Inspect(Inspection::Features);
                handle.admin(Caller::Server, inspection, TIMEOUT).await.map(drop).map_err(reason)
            }
            Check::Shutdown if handle.state().is_stopping => Err(SHUTTING_DOWN),
            Check::Shutdown => Ok(()),
            Check::DataCorruption => match metrics::of_server(handle).await {
                Some(server) if server.has_mismatch => Err("data differs from other members"),
                Some(server) if server.raft.is_corrupt => Err("corrupt data awaits repair"),
                Some(server) if server.alarms.iter().any(|it| it.kind == AlarmKind::Corrupt) => {
                    Err("alarm activated: CORRUPT")
                }
                Some(_) => Ok(()),
                None => Err("no response in time"),
            },
            Check::NonLearner => {
                let report = handle.cluster(Caller::Server, Consistency::Stale, TIMEOUT).await;
                let report = report.map_err(reason)?;
                let is_voter =
                    report.members.iter().any(|it| it.member == report.me && !it.is_learner);
                is_voter.then_some(()).ok_or("this server is not a voting member")
            }
            Check::LinearizableRead if !handle.state().has_leader => Err(NO_LEADER),
            Check::LinearizableRead => {
                // The base level, so that a server is ready while older members hold it back.
                let needs = (Consistency::Linearizable, FeatureLevel::BASE);
                let view = handle.read(Caller::Anonymous, needs, Scope::Public, TIMEOUT).await;
                view.map(drop).map_err(reason)
            }
        }
    }
}

const NO_LEADER: &str = "no leader";
const NOT_READY: &str = "this server is catching up, or is in no cluster; see `kvctl status`";
const SHUTTING_DOWN: &str = "this server is shutting down";

fn reason(error: ServiceError) -> &'static str {
    match error.kind {
        ErrorKind::NoLeader => NO_LEADER,
        ErrorKind::Timeout => "no response in time",
        ErrorKind::Overloaded => "this server is overloaded",
        ErrorKind::ShuttingDown => SHUTTING_DOWN,
        _ => NOT_READY,
    }
}
