//! The overview of a cluster: this server's own report, and those that it has requested from the
//! other members. Nothing here waits or reads the disk, and reports are sent only on request.

use std::sync::Arc;
use std::time::Duration;

use raft::node::{Incarnation, Index, Member, Node, NodeId, Position};

use super::Peers;
use super::report_cache::{Exchange, REPORT_AGE_MAX};
use crate::server::local::{LocalMember, Phase};
use crate::server::state::Server;
use crate::server::status::seen;
use crate::service::{MemberOverview, MemberState, Overview, PeerReports};
use crate::store::FeatureLevel;
use crate::wire::response::{self, MemberKind, StatusReport};
use crate::wire::server_report::{ENTRIES_MAX, ReportMessage, ServerReport, WARNINGS_MAX};

impl Server {
    pub(crate) fn overview(&mut self, reports: PeerReports) -> Overview {
        if reports == PeerReports::Request {
            self.peers.request_reports(&self.local);
        }
        let status = self.status_report();
        let mut listed = status.members.clone();
        if !listed.iter().any(|member| identity_of(member) == Some(self.local.me)) {
            listed.push(seen(&self.peers, self.local.me, &self.local.address, MemberKind::Joining));
            listed.sort_by(|left, right| left.id.cmp(&right.id));
        }
        let own = Arc::new(self.own_report(status));
        let members = listed.into_iter().filter_map(|listed| {
            let member = identity_of(&listed)?;
            if member != self.local.me {
                return Some(self.peers.peer_overview(&self.local, member, listed, reports, &own));
            }
            let report = Some((Duration::ZERO, Arc::clone(&own)));
            Some(MemberOverview { listed, state: MemberState::Up, is_awaited: false, report })
        });
        Overview { members: members.collect(), own }
    }

    fn own_report(&self, mut status: StatusReport) -> ServerReport {
        status.members.retain(|member| member.feed.is_some());
        status.warnings.truncate(WARNINGS_MAX);
        ServerReport {
            status,
            is_auth_enabled: self.local.store().is_some_and(|store| store.auth().is_enabled()),
            log: self.local.node().map(last_entries).unwrap_or_default(),
            events: self.events.logger().recent_events(),
            latency: Some(self.latency_report()),
        }
    }

    /// Handles a message from a verified server. Only members get or give reports.
    pub(super) fn on_report_message(&mut self, from: Member, message: ReportMessage) {
        let Some(exchange) = self.peers.exchange_with(&self.local, from) else { return };
        match message {
            ReportMessage::ActivityRequest => self.on_activity_message(from, None),
            ReportMessage::Activity(report) => self.on_activity_message(from, Some(report)),
            ReportMessage::Report(report) => exchange.on_report(report),
            ReportMessage::ReportWithLatency(mut report, latency) => {
                Arc::make_mut(&mut report).latency = Some(latency);
                exchange.on_report(report);
            }
            ReportMessage::Request => {
                if exchange.admit_response() {
                    let report = Arc::new(self.own_report(self.status_report()));
                    let message = match self.peers.decodes_latency(from) {
                        true => ReportMessage::ReportWithLatency(report, self.latency_report()),
                        false => ReportMessage::Report(report),
                    };
                    self.peers.connections.send_report_message(from, &message);
                }
            }
        }
    }
}

fn identity_of(listed: &response::Member) -> Option<Member> {
    Some(Member { id: NodeId::new(&listed.id).ok()?, incarnation: Incarnation(listed.incarnation) })
}

impl Peers {
    /// A session has the level of its protocol version, also while the peer holds a lower one.
    fn decodes_latency(&self, member: Member) -> bool {
        self.connections.to_member(member).is_some_and(|connection| {
            let open = connection.open.borrow();
            open.as_ref().is_some_and(|open| open.session.level >= FeatureLevel::FENCES)
        })
    }

    fn peer_overview(
        &self,
        local: &LocalMember,
        member: Member,
        listed: response::Member,
        reports: PeerReports,
        own: &ServerReport,
    ) -> MemberOverview {
        let is_local = reports == PeerReports::Omit;
        let exchange = self.reports.get(member).filter(|_| !is_local);
        let report = exchange.and_then(Exchange::report);
        let is_recent = report.as_ref().is_some_and(|(age, _)| *age <= REPORT_AGE_MAX);
        let is_up = match local.is_member(member) {
            true => self.connections.is_open_to(member) && (is_recent || is_local),
            // A server that is not a member yet sends no reports.
            false => self.join_requests().any(|it| it.member == member),
        };
        let state = if is_up { MemberState::Up } else { MemberState::Unreachable };
        // A server that has not yet applied the entry that enables auth has not checked its caller.
        let is_unchecked = |report: &ServerReport| {
            let is_behind = own.status.applied < report.status.applied || local.store().is_none();
            report.is_auth_enabled && !own.is_auth_enabled && is_behind
        };
        let report = report.filter(|(_, report)| !is_unchecked(report));
        let is_awaited = exchange.is_some_and(Exchange::is_awaited);
        MemberOverview { listed, state, is_awaited, report }
    }

    fn request_reports(&mut self, local: &LocalMember) {
        let Some(node) = local.node() else { return };
        let members: Vec<Member> = node.configuration().members().collect();
        for member in members {
            if self.connections.is_open_to(member)
                && self.exchange_with(local, member).is_some_and(Exchange::admit_request)
            {
                self.connections.send_report_message(member, &ReportMessage::Request);
            }
        }
    }

    fn exchange_with(
        &mut self,
        local: &LocalMember,
        member: Member,
    ) -> Option<&mut Exchange<ServerReport>> {
        let Phase::Running(running) = &local.phase else { return None };
        let configuration = running.node().configuration();
        self.reports.entry(member, |it| configuration.contains(it))
    }
}

fn last_entries(node: &Node) -> Vec<Position> {
    let last = node.last().index.0;
    let before = last.saturating_sub(ENTRIES_MAX as u64).max(node.log_start().index.0);
    let position = |index| Some(Position { index, term: node.term_at(index)? });
    (before + 1..=last).map(Index).filter_map(position).collect()
}
