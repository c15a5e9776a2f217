//! Exchanges the reports on what the clients of each member do. They are sent only on request.

use std::sync::Arc;

use raft::node::Member;

use super::report_cache::{Exchange, REPORT_AGE_MAX};
use crate::server::state::Server;
use crate::service::{PeerReports, Report, ServiceError};
use crate::wire::activity::{Activity, ClusterActivity};
use crate::wire::server_report::ReportMessage;

impl Server {
    pub(crate) fn activity(&mut self, reports: PeerReports) -> Result<Report, ServiceError> {
        self.local.check_auth_is_caught_up()?;
        let members = self.local.node().map(|node| node.configuration().members());
        let mut others = Vec::from_iter(members.into_iter().flatten());
        others.retain(|member| *member != self.local.me);
        for member in others.iter().filter(|_| reports == PeerReports::Request) {
            if self.peers.connections.is_open_to(*member)
                && self.activity_exchange(*member).is_some_and(Exchange::admit_request)
            {
                self.peers
                    .connections
                    .send_report_message(*member, &ReportMessage::ActivityRequest);
            }
        }
        let exchange = |member| self.peers.activities.get(member);
        let is_awaited = others.iter().any(|it| exchange(*it).is_some_and(Exchange::is_awaited));
        let own = self.own_activity();
        // A server that has not yet applied the entry that enables auth has not checked its caller.
        let is_shown = |it: &Activity| own.is_auth_enabled || !it.is_auth_enabled;
        let report_of = |member: Member| {
            let report = exchange(member).and_then(Exchange::report);
            let report = report.filter(|(age, it)| *age <= REPORT_AGE_MAX && is_shown(it));
            (member.id.to_string(), report.map(|(_, report)| report))
        };
        let mut all = Vec::from_iter(others.into_iter().map(report_of));
        all.push((self.local.me.id.to_string(), Some(own)));
        all.sort_by(|one, other| one.0.cmp(&other.0));
        Ok(Report::Activity { report: ClusterActivity(all), is_awaited })
    }

    /// Handles the report of a member, or its request for one.
    pub(super) fn on_activity_message(&mut self, from: Member, report: Option<Arc<Activity>>) {
        let Some(exchange) = self.activity_exchange(from) else { return };
        match report {
            Some(report) => exchange.on_report(report),
            None if exchange.admit_response() => {
                let message = ReportMessage::Activity(self.own_activity());
                self.peers.connections.send_report_message(from, &message);
            }
            None => {}
        }
    }

    fn own_activity(&self) -> Arc<Activity> {
        let report = self.recorder.report(self.local.store());
        Arc::new(Activity { queued_writes: self.meter.queued_writes, ..report })
    }

    fn activity_exchange(&mut self, member: Member) -> Option<&mut Exchange<Activity>> {
        let configuration = self.local.node()?.configuration();
        self.peers.activities.entry(member, |it| configuration.contains(it))
    }
}
