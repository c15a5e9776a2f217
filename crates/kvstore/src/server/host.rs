//! The server as the host of the service.

use raft::driver::Input;
use raft::node::{Change, Index, Member};
use raft::replica::Replica;

use super::state::{Phase, Server};
use crate::leader::lease_timers::LeaseTimers;
use crate::leader::quota::Quota;
use crate::peer_identity::KnownPeers;
use crate::service::{ForwardMessage, Host, Inspection, Machine, Report, SendError, ServiceError};
use crate::store::{FeatureLevel, Leases, Store};
use crate::wire::admin::MemberChange;
use crate::wire::query::FeatureReport;
use crate::wire::response::LeaderHint;
use crate::wire::tls::CertificateReport;

impl Host for Server {
    type Machine = Machine;

    fn replica(&self) -> Option<&Replica<Machine>> {
        Server::replica(self)
    }

    fn push(&mut self, input: Input) {
        self.inbox.push(input);
    }

    fn send(&mut self, to: Member, message: &ForwardMessage) -> Result<(), SendError> {
        self.peers.forward(to, message)
    }

    fn replica_mut(&mut self) -> Option<&mut Replica<Machine>> {
        let Phase::Running(running) = &mut self.phase else { return None };
        self.inbox.require_turn();
        Some(running.driver_mut().replica_mut())
    }

    fn machine_mut(&mut self) -> Option<&mut Machine> {
        self.running_mut()?.driver_mut().replica_mut().machine_mut()
    }

    fn lease_timers(&mut self) -> Option<(&Leases, &mut LeaseTimers)> {
        let Phase::Running(running) = &self.phase else { return None };
        let leases = running.replica().machine()?.store().leases();
        Some((leases, self.maintenance.lease_timers(running.node())?))
    }

    fn quota(&self) -> Option<Quota> {
        self.maintenance.quota()
    }

    fn known_peers(&self) -> &KnownPeers {
        self.peers.known()
    }

    fn leader_hint(&self) -> Option<LeaderHint> {
        Server::leader_hint(self)
    }

    fn unavailable_reason(&self) -> Option<String> {
        self.not_serving_reason()
    }

    fn unconfirmed_through(&self) -> Option<Index> {
        self.running()?.unconfirmed_through()
    }

    fn on_lease_renewed(&mut self) {
        self.meter.on_lease_renewed();
    }

    fn no_space_message(&self) -> String {
        self.no_space()
    }

    fn inspect(&mut self, inspection: Inspection) -> Result<Report, ServiceError> {
        Ok(match inspection {
            Inspection::Status => Report::Status(Box::new(self.status_report())),
            Inspection::Features => Report::Features(self.feature_report()),
            Inspection::Certificates => {
                let expiries = self.tls.as_ref().map(|tls| tls.credentials().expiries.clone());
                Report::Certificates(CertificateReport(expiries.unwrap_or_default()))
            }
            Inspection::Details => Report::Details(Box::new(self.detail_report())),
            Inspection::Metrics => Report::Metrics(Box::new(self.metrics())),
            Inspection::Overview(reports) => Report::Overview(self.overview(reports)),
            Inspection::Log { from, limit } => Report::Log(self.log_entries(from, limit)?),
        })
    }

    fn resolve_change(&self, change: &MemberChange) -> Result<Change, ServiceError> {
        self.change_for(change)
    }
}

impl Server {
    fn feature_report(&self) -> FeatureReport {
        let history = self.store().and_then(Store::history_size);
        FeatureReport {
            supported: FeatureLevel::SUPPORTED,
            level: self.level(),
            compacted: history.map(|history| history.compacted),
            history_changes: history.map_or(0, |history| history.changes),
            history_bytes: history.map_or(0, |history| history.bytes),
        }
    }
}
