//! The server as the host of the service.

use raft::bootstrap::NextStep;
use raft::driver::Input;
use raft::node::{Change, Index, Member};
use raft::replica::Replica;

use super::local::{LocalMember, Phase};
use super::log::log_entries;
use super::state::Server;
use super::warnings::disk_space::no_space;
use super::warnings::new_cluster::missing_data_warning;
use crate::leader::lease_timers::LeaseTimers;
use crate::leader::quota::Quota;
use crate::peer_identity::KnownPeers;
use crate::service::{
    ForwardMessage, Host, Inspection, Machine, Report, SendError, ServiceError, ValueCheck,
};
use crate::store::{FeatureLevel, Leases, Store};
use crate::wire::admin::MemberChange;
use crate::wire::query::FeatureReport;
use crate::wire::response::LeaderHint;
use crate::wire::tls::CertificateReport;

impl Host for Server {
    type Machine = Machine;

    fn replica(&self) -> Option<&Replica<Machine>> {
        self.local.replica()
    }

    fn push(&mut self, input: Input) {
        self.inbox.push(input);
    }

    fn send(&mut self, to: Member, message: &ForwardMessage) -> Result<(), SendError> {
        self.peers.forward(to, message)
    }

    fn replica_mut(&mut self) -> Option<&mut Replica<Machine>> {
        let replica = self.local.replica_mut()?;
        self.inbox.require_turn();
        Some(replica)
    }

    fn machine_mut(&mut self) -> Option<&mut Machine> {
        self.local.running_mut()?.driver_mut().replica_mut().machine_mut()
    }

    fn lease_timers(&mut self) -> Option<(&Leases, &mut LeaseTimers)> {
        let Phase::Running(running) = &self.local.phase else { return None };
        let leases = running.replica().machine()?.store().leases();
        Some((leases, self.maintenance.lease_timers(running.node())?))
    }

    fn quota(&self) -> Option<Quota> {
        self.maintenance.quota()
    }

    fn known_peers(&self) -> &KnownPeers {
        &self.peers.known
    }

    fn leader_hint(&self) -> Option<LeaderHint> {
        self.peers.leader_hint(&self.local)
    }

    /// Why this server serves no client, if it is none of the cluster's. Requests must not wait for
    /// it to hear of a leader: other servers know one.
    fn unavailable_reason(&self) -> Option<String> {
        let id = self.local.me.id;
        match &self.local.phase {
            Phase::Bootstrapping(runner) => match runner.step() {
                NextStep::FindCluster | NextStep::RequestJoin(_) => {
                    let waits = || format!("{id} is waiting to be added to the cluster");
                    let cause =
                        self.membership_warning().or_else(|| missing_data_warning(&self.local));
                    Some(cause.unwrap_or_else(waits))
                }
                _ => None,
            },
            Phase::Running(_) => super::status::was_removed(&self.local)
                .then(|| format!("{id} is no longer a member of the cluster")),
            Phase::Stopped => None,
        }
    }

    fn unconfirmed_through(&self) -> Option<Index> {
        self.local.running()?.unconfirmed_through()
    }

    fn run_check(&mut self, check: ValueCheck) {
        self.value_checks.push(check);
    }

    fn purge(&mut self) {
        super::purge::request(&mut self.local);
    }

    fn on_lease_renewed(&mut self) {
        self.meter.on_lease_renewed();
    }

    fn no_space_message(&self) -> String {
        no_space(&self.local)
    }

    fn inspect(&mut self, inspection: Inspection) -> Result<Report, ServiceError> {
        Ok(match inspection {
            Inspection::Status => Report::Status(Box::new(self.status_report())),
            Inspection::Features => Report::Features(feature_report(&self.local)),
            Inspection::Certificates => {
                let expiries = self.tls.as_ref().map(|tls| tls.credentials().expiries.clone());
                Report::Certificates(CertificateReport(expiries.unwrap_or_default()))
            }
            Inspection::Details => {
                let mut report = self.detail_report();
                if !report.damaged_keys.is_empty() && self.local.check_auth_is_caught_up().is_err()
                {
                    report.damaged_keys.clear();
                }
                Report::Details(Box::new(report))
            }
            Inspection::Metrics => Report::Metrics(Box::new(self.metrics())),
            Inspection::Overview(reports) => Report::Overview(self.overview(reports)),
            Inspection::Activity(reports) => self.activity(reports)?,
            Inspection::Log { from, limit } => {
                Report::Log(log_entries(&mut self.local, from, limit)?)
            }
            Inspection::Feed { after, durable } => {
                Report::Feed(self.feed.page(&mut self.local, after, durable)?)
            }
        })
    }

    fn resolve_change(&self, change: &MemberChange) -> Result<Change, ServiceError> {
        self.change_for(change)
    }
}

fn feature_report(local: &LocalMember) -> FeatureReport {
    let history = local.store().and_then(Store::history_size);
    FeatureReport {
        supported: FeatureLevel::SUPPORTED,
        level: local.level(),
        compacted: history.map(|history| history.compacted),
        history_changes: history.map_or(0, |history| history.changes),
        history_bytes: history.map_or(0, |history| history.bytes),
    }
}
