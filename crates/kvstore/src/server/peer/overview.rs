//! The overview of a cluster: this server's own report, and those that it has requested from the
//! other members. Nothing here waits or reads the disk, and reports are sent only on request.

use std::sync::Arc;
use std::time::Duration;

use raft::node::{Incarnation, Index, Member, Node, NodeId, Position};

use super::report_cache::{Exchange, REPORT_AGE_MAX};
use crate::server::state::{Phase, Server};
use crate::service::{MemberOverview, MemberState, Overview, PeerReports};
use crate::wire::response::{self, MemberKind, StatusReport};
use crate::wire::server_report::{ENTRIES_MAX, ReportMessage, ServerReport, WARNINGS_MAX};

impl Server {
    pub(crate) fn overview(&mut self, reports: PeerReports) -> Overview {
        if reports == PeerReports::Request {
            self.request_reports();
        }
        let status = self.status_report();
        let mut listed = status.members.clone();
        if !listed.iter().any(|member| identity_of(member) == Some(self.me)) {
            listed.push(self.seen(self.me, &self.settings.address, MemberKind::Joining));
            listed.sort_by(|left, right| left.id.cmp(&right.id));
        }
        let own = Arc::new(self.own_report(status));
        let members = listed.into_iter().filter_map(|listed| {
            let member = identity_of(&listed)?;
            if member != self.me {
                return Some(self.peer_overview(member, listed, reports, &own));
            }
            let report = Some((Duration::ZERO, Arc::clone(&own)));
            Some(MemberOverview { listed, state: MemberState::Up, is_awaited: false, report })
        });
        Overview { members: members.collect(), own }
    }

    fn peer_overview(
        &self,
        member: Member,
        listed: response::Member,
        reports: PeerReports,
        own: &ServerReport,
    ) -> MemberOverview {
        let is_local = reports == PeerReports::Omit;
        let exchange = self.peers.reports.get(member).filter(|_| !is_local);
        let report = exchange.and_then(Exchange::report);
        let is_recent = report.as_ref().is_some_and(|(age, _)| *age <= REPORT_AGE_MAX);
        let state = match self.peers.connections.accepts_reports(member) {
            // A server that is not a member yet sends no reports.
            _ if !self.is_member(member) => {
                let is_waiting = self.peers.join_requests().any(|it| it.member == member);
                if is_waiting { MemberState::Up } else { MemberState::Unreachable }
            }
            Some(false) => MemberState::Unsupported,
            Some(true) if is_recent || is_local => MemberState::Up,
            Some(true) | None => MemberState::Unreachable,
        };
        // A server that has not yet applied the entry that enables auth has not checked its caller.
        let is_unchecked = |report: &ServerReport| {
            let is_behind = own.status.applied < report.status.applied || self.store().is_none();
            report.is_auth_enabled && !own.is_auth_enabled && is_behind
        };
        let report = report.filter(|(_, report)| !is_unchecked(report));
        let is_awaited = exchange.is_some_and(Exchange::is_awaited);
        MemberOverview { listed, state, is_awaited, report }
    }

    fn own_report(&self, mut status: StatusReport) -> ServerReport {
        status.members.retain(|member| member.feed.is_some());
        status.warnings.truncate(WARNINGS_MAX);
        ServerReport {
            status,
            is_auth_enabled: self.store().is_some_and(|store| store.auth().is_enabled()),
            log: self.node().map(last_entries).unwrap_or_default(),
            events: self.logger.recent_events(),
        }
    }

    fn request_reports(&mut self) {
        let Some(node) = self.node().filter(|_| !self.is_reported_rolled_back()) else { return };
        let members: Vec<Member> = node.configuration().members().collect();
        for member in members {
            if self.peers.connections.accepts_reports(member) == Some(true)
                && self.exchange_with(member).is_some_and(Exchange::admit_request)
            {
                self.peers.connections.send_report_message(member, &ReportMessage::Request);
            }
        }
    }

    /// Handles a message from a verified server. Only members get or give reports.
    pub(super) fn on_report_message(&mut self, from: Member, message: ReportMessage) {
        let Some(exchange) = self.exchange_with(from) else { return };
        match message {
            ReportMessage::Report(report) => exchange.on_report(report),
            ReportMessage::Request => {
                if exchange.admit_response() {
                    let report = Arc::new(self.own_report(self.status_report()));
                    let message = ReportMessage::Report(report);
                    self.peers.connections.send_report_message(from, &message);
                }
            }
        }
    }

    fn exchange_with(&mut self, member: Member) -> Option<&mut Exchange> {
        let Phase::Running(running) = &self.phase else { return None };
        let configuration = running.node().configuration();
        self.peers.reports.entry(member, |it| configuration.contains(it))
    }
}

fn identity_of(listed: &response::Member) -> Option<Member> {
    Some(Member { id: NodeId::new(&listed.id).ok()?, incarnation: Incarnation(listed.incarnation) })
}

fn last_entries(node: &Node) -> Vec<Position> {
    let last = node.last().index.0;
    let before = last.saturating_sub(ENTRIES_MAX as u64).max(node.log_start().index.0);
    let position = |index| Some(Position { index, term: node.term_at(index)? });
    (before + 1..=last).map(Index).filter_map(position).collect()
}
