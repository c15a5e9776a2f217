//! What a server says of itself and of its cluster. It answers whether there is a leader or not.

use raft::node::{self, Configuration, LearnerPlan, RoleName, SnapshotId};

use super::local::LocalMember;
use super::peer::Peers;
use super::state::Server;
use crate::membership::State;
use crate::service::role_of;
use crate::store::Revision;
use crate::wire::response::{
    self, Feed, Member, MemberKind, ServerRole, SnapshotProgress, StatusReport,
};

impl Server {
    pub(super) fn status_report(&self) -> StatusReport {
        let uptime = u64::try_from(self.local.started.elapsed().as_millis()).unwrap_or(u64::MAX);
        let mut report = StatusReport {
            node: self.local.me.id.to_string(),
            address: self.local.address.clone(),
            cluster: self.local.cluster.clone(),
            cluster_id: self.local.cluster_id(),
            incarnation: self.local.me.incarnation.0,
            boot: self.local.boot_id.boot.0,
            uptime_ms: uptime,
            role: ServerRole::Joining,
            term: 0,
            leader: None,
            revision: Revision(0),
            keys: 0,
            live_bytes: 0,
            sessions: 0,
            commit: 0,
            applied: 0,
            durable: 0,
            last: 0,
            snapshot: 0,
            timing: self.settings.timing,
            members: Vec::new(),
            joint: false,
            members_committed: false,
            receiving: None,
            warnings: self.current_warnings(),
        };
        let Some(replica) = self.local.replica() else { return report };
        let status = replica.status();
        let configuration = replica.node().configuration();
        report.role = match role_of(status.role) {
            _ if status.leader.is_none() && self.local.awaits_replacement() => ServerRole::Joining,
            ServerRole::Follower if configuration.learner(self.local.me).is_some() => {
                ServerRole::Learner
            }
            ServerRole::Follower | ServerRole::PreCandidate if was_removed(&self.local) => {
                ServerRole::Removed
            }
            ServerRole::Follower if !configuration.contains(self.local.me) => ServerRole::Joining,
            role => role,
        };
        report.term = status.term.0;
        report.leader = self.peers.leader_hint(&self.local).filter(|_| status.leader.is_some());
        if let Some(store) = self.local.store() {
            let size = store.size();
            report.revision = store.revision();
            (report.keys, report.live_bytes, report.sessions) =
                (size.keys, size.live_bytes, size.sessions);
        }
        (report.commit, report.applied) = (status.commit.0, status.applied.0);
        (report.durable, report.last) = (status.durable.0, status.last.0);
        report.snapshot = status.snapshot.0;
        report.members = members_report(&self.local, &self.peers, &status);
        report.joint = configuration.is_joint();
        let since = replica.node().configuration_index();
        report.members_committed = since <= status.commit;
        let receiving = replica.receiving();
        report.receiving = receiving.map(|(from, snapshot, done_bytes)| response::Receiving {
            from: from.id.to_string(),
            progress: progress_of(snapshot, done_bytes),
        });
        report
    }
}

/// Whether this server was a member, and is none any more. A server that was just added, and has
/// not reached that entry of its log, has a leader.
pub(super) fn was_removed(local: &LocalMember) -> bool {
    let is_unlisted =
        local.knows_members() && !local.is_member(local.me) && !local.awaits_replacement();
    !local.has_leader() && (is_unlisted || local.membership.state(&local.own()) == State::Removed)
}

/// The members, and those that wait to be.
fn members_report(local: &LocalMember, peers: &Peers, status: &node::Status) -> Vec<Member> {
    let Some(replica) = local.replica() else { return Vec::new() };
    let configuration = replica.node().configuration();
    let sending = replica.sending();
    let listed = configuration.addresses().map(|(member, address)| {
        let matched = status.followers.iter().find(|other| other.member == member);
        let leads = member == local.me && status.role == RoleName::Leader;
        let sending = sending.iter().find(|it| it.to == member);
        Member {
            feed: matched.map(|it| feed_of(it.state)),
            sending: sending.map(|it| progress_of(it.snapshot, it.sent_bytes)),
            matched: matched.map(|it| it.matched.0).or(leads.then_some(status.durable.0)),
            ..seen(peers, member, address, kind_of(configuration, member))
        }
    });
    let waiting = peers.join_requests().filter(|it| !configuration.contains(it.member));
    let waiting =
        waiting.map(|request| seen(peers, request.member, &request.address, MemberKind::Joining));
    let mut members: Vec<Member> = listed.chain(waiting).collect();
    members.sort_by(|left, right| left.id.cmp(&right.id));
    members
}

pub(super) fn seen(peers: &Peers, member: node::Member, address: &str, kind: MemberKind) -> Member {
    let last_contact = peers.last_contact(member.id).map(|at| at.elapsed());
    Member {
        id: member.id.to_string(),
        address: address.to_string(),
        incarnation: member.incarnation.0,
        kind,
        matched: None,
        feed: None,
        sending: None,
        heard_ms_ago: last_contact.and_then(|ago| u64::try_from(ago.as_millis()).ok()),
    }
}

fn progress_of(snapshot: SnapshotId, done_bytes: u64) -> SnapshotProgress {
    SnapshotProgress { index: snapshot.position.index.0, bytes: snapshot.bytes, done_bytes }
}

fn feed_of(state: node::ProgressState) -> Feed {
    match state {
        node::ProgressState::Probe => Feed::Probes,
        node::ProgressState::Replicate => Feed::Entries,
        node::ProgressState::Inactive => Feed::Heartbeats,
        node::ProgressState::Snapshot => Feed::Snapshot,
    }
}

/// What part a member has in its cluster.
fn kind_of(configuration: &Configuration, member: node::Member) -> MemberKind {
    if configuration.is_incoming_voter(member) {
        return MemberKind::Voter;
    }
    match configuration.learner(member).map(|learner| learner.plan) {
        None => MemberKind::Outgoing,
        Some(LearnerPlan::Stay) => MemberKind::Learner,
        Some(LearnerPlan::Promote { replaces }) => {
            MemberKind::Promoting { replaces: replaces.map(|old| old.id.to_string()) }
        }
    }
}
