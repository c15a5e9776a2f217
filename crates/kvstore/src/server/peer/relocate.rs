//! Lets a server come back whose address has changed. The others ignore a member at an address that
//! the log does not list, since it may be a copy of the directory. So the server takes another
//! incarnation, keeps its log, and replaces its previous incarnation:
//!
//! - If the others have a leader, it asks for that as an operator would whose server lost its disk.
//!   Before that the leader must have missed the previous incarnation for a while.
//! - If there is no leader, and the log lists too few servers where they are, all voters must be
//!   there. Each says that it is ready. When all are, each takes another incarnation, and together
//!   they elect a leader (`raft/src/node/membership/relocation.rs`).
//!
//! Servers ask each other for their status, as clients do, at the addresses of the log and of the
//! configuration file.

use std::collections::BTreeSet;
use std::path::Path;
use std::time::Duration;

use raft::bootstrap::ServerAddr;
use raft::node::{Configuration, ConfigurationParts, Incarnation, Learner, Member, NodeId, Voter};
use raft::storage::DataDir;
use tokio::task::spawn_blocking;
use tokio::time::{Instant, sleep};

use super::member_reports::{
    LeaderlessReport, incarnations_of, is_same_member, leaderless_reports, listed, newest_log,
    reports_of, voters_of,
};
use super::relocation::{Listing, Relocation};
use super::{Peers, server_addresses};
use crate::client::{
    Cause, Endpoint, Security, ServerCondition, ServerStatus, Settings, Transport,
};
use crate::config::Config;
use crate::server::error::ServeError;
use crate::server::events::Event;
use crate::server::events::event_log::EventLog;
use crate::server::inbox::Inbox;
use crate::server::local::LocalMember;
use crate::server::state::{Server, SharedServer};
use crate::server::tls::ServerTls;
use crate::server::warnings::current::warn_after_joining;
use crate::wire::admin::MemberChange;
use crate::wire::response::{Feed, ServerRole, StatusReport};

/// Between two questions to the others.
const ASK_EVERY: Duration = Duration::from_millis(300);

/// Between two looks into the configuration file.
const READ_EVERY: Duration = Duration::from_secs(1);

/// How long the leader must have missed a member before its directory may take another incarnation.
const MISSED_MIN: Duration = Duration::from_secs(5);

/// How long the voters must have been away from where the log says before this server takes another
/// incarnation for that: connections that a partition has ended come back in this time.
const READY_MIN: Duration = Duration::from_millis(1500);

/// How long a change of the members may take.
const CHANGE_TIMEOUT: Duration = Duration::from_secs(10);

/// Watches whether the cluster and this server find each other.
pub(crate) async fn run(server: SharedServer) {
    let (mut has_seen_leader, mut has_checked_file) = (false, false);
    loop {
        sleep(ASK_EVERY).await;
        let has_leader = server.borrow().local.has_leader();
        let result = match has_leader {
            true => {
                let is_first = !std::mem::replace(&mut has_seen_leader, true);
                step(&server, |it| it.on_leader(is_first))
            }
            false => search(&server).await,
        };
        if let Err(error) = result.and_then(|()| server.borrow_mut().continue_rejoin()) {
            server.borrow().failures.report(error);
            return;
        }
        if !has_checked_file && has_settled_members(&server.borrow().local) {
            has_checked_file = true;
            warn_after_joining(&server.borrow().local, &server.borrow().events);
        }
    }
}

/// Asks the others who leads, if this server has had no leader for long and a member may have
/// moved.
async fn search(server: &SharedServer) -> Result<(), ServeError> {
    read_file_again(server).await;
    let is_removed = server.borrow().removal.is_reported();
    let client = if is_removed { None } else { step(server, |it| it.client_for_search()) };
    let Some(client) = client else {
        step(server, |it| it.stop());
        return Ok(());
    };
    let status = client.cluster_status().await;
    let clients_at_addr = server.borrow().settings.config.node.clients_at_addr;
    let is_denied = |server: &ServerStatus| match &server.report {
        Err(ServerCondition::Refused(cause)) => {
            !clients_at_addr || matches!(cause, Cause::Access(_))
        }
        _ => false,
    };
    server.borrow_mut().relocation.is_denied = status.servers.iter().any(is_denied);
    let ours = server.borrow().local.cluster_id();
    // This server's own term may be later than that of the leader, which does not hear it.
    let leaders = status.reports().filter(|it| it.role == ServerRole::Leader);
    let leader = leaders.filter(|it| it.cluster_id == ours).max_by_key(|it| it.term);
    let Some(leader) = leader else {
        let reports = leaderless_reports(&client, &status, ours).await;
        let result = step(server, |it| it.continue_without_leader(&reports));
        step(server, |it| it.report_warning());
        return result;
    };
    let change = step(server, |it| it.continue_with_leader(leader))?;
    if let Some(change) = change
        && let Err(error) = client.change_members(change).await
    {
        // It is asked for again.
        let (id, has_leader) = (server.borrow().local.me.id, server.borrow().local.has_leader());
        if !has_leader {
            let text = format!("{id} cannot rejoin the cluster yet: {error}");
            step(server, |it| it.emit_warning(text));
        }
    }
    step(server, |it| it.report_warning());
    Ok(())
}

/// Reads the configuration file again if this server has had no leader for long: the others may
/// have moved since it was started.
async fn read_file_again(server: &SharedServer) {
    let path = {
        let server = server.borrow();
        let is_due = server.relocation.file_read.is_none_or(|at| at.elapsed() > READ_EVERY);
        let file = server.settings.config.file().filter(|_| server.settings.join.is_none());
        file.filter(|_| is_due && is_long_without_leader(&server.local)).map(Path::to_owned)
    };
    let Some(path) = path else { return };
    // On another thread: the disk may be a slow one.
    let read = spawn_blocking(move || Config::load(&path)).await;
    let mut server = server.borrow_mut();
    let relocation = &mut server.relocation;
    relocation.file_read = Some(Instant::now());
    // While it is being written it may be wrong for a moment.
    if let Ok(Ok(config)) = read {
        relocation.servers_in_file = Some(server_addresses(&config));
    }
}

/// Whether the member list can be compared with the configuration file. A server that is still
/// catching up has an earlier list.
fn has_settled_members(local: &LocalMember) -> bool {
    is_listed_for_good(local)
        && local.node().is_some_and(|node| {
            node.term_at(node.commit()) == Some(node.term()) && !node.configuration().is_joint()
        })
}

/// Whether this server is in the newest configuration, and that is committed.
fn is_listed_for_good(local: &LocalMember) -> bool {
    local.is_member(local.me)
        && local.node().is_some_and(|node| node.configuration_index() <= node.commit())
}

fn is_long_without_leader(local: &LocalMember) -> bool {
    local.leaderless_since.elapsed() > local.settings.election_timeout_max()
}

/// Why a server gives up its incarnation.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Reincarnation {
    /// It has moved, or other servers have.
    Move,
    /// Its directory was rolled back, or too many others were.
    Rollback,
}

/// Takes another incarnation and keeps the log. Every connection on which this server spoke in its
/// previous one is closed.
pub(super) fn reincarnate(
    local: &mut LocalMember,
    peers: &mut Peers,
    inbox: &Inbox,
    cause: Reincarnation,
) -> Result<(), ServeError> {
    let (own, random) = (local.me.incarnation, getrandom::u64()?);
    let was_rolled_back =
        local.previous().is_some_and(|it| own.follows_rollback_of(it.incarnation));
    let incarnation = match cause == Reincarnation::Rollback || was_rolled_back {
        true => own.after_rollback(random),
        false => Incarnation(random),
    };
    let Some(running) = local.running_mut() else { return Ok(()) };
    running.data_dir_mut().reincarnate(incarnation)?;
    running.driver_mut().replica_mut().reincarnate(incarnation);
    local.me.incarnation = incarnation;
    peers.close_connections();
    inbox.wake();
    Ok(())
}

/// One step of the search, with the parts of the server that it uses.
struct Search<'a> {
    state: &'a mut Relocation,
    local: &'a mut LocalMember,
    peers: &'a mut Peers,
    inbox: &'a Inbox,
    tls: Option<&'a ServerTls>,
    events: &'a EventLog,
}

/// Takes a step. The server is not borrowed while the search waits for responses.
fn step<T>(server: &SharedServer, step: impl FnOnce(&mut Search<'_>) -> T) -> T {
    let Server { relocation, local, peers, inbox, tls, events, .. } = &mut *server.borrow_mut();
    step(&mut Search { state: relocation, local, peers, inbox, tls: tls.as_deref(), events })
}

impl Search<'_> {
    /// There is a leader, or no reason to search.
    fn stop(&mut self) {
        self.state.set_unready(None);
        (self.state.is_searching, self.state.missed_since) = (false, None);
        self.local.is_unlisted = false;
    }

    fn report_warning(&mut self) {
        if let Some(text) = self.state.warning(self.local, self.tls) {
            self.emit_warning(text);
        }
    }

    /// Emits a warning unless it is the last one again.
    fn emit_warning(&mut self, text: String) {
        if self.state.last_warning.as_ref() != Some(&text) {
            // Warning `relocation`: A change of address cannot be completed yet.
            self.events.warn("relocation", text.clone());
            self.state.last_warning = Some(text);
        }
    }

    /// This server has a leader, which confirms who the members are.
    fn on_leader(&mut self, is_first: bool) -> Result<(), ServeError> {
        self.stop();
        if self.local.previous().is_some() && is_listed_for_good(self.local) {
            let data_dir = self.local.data_dir_mut();
            return Ok(data_dir.map_or(Ok(()), DataDir::forget_previous_incarnation)?);
        }
        if !is_first {
            return Ok(());
        }
        if self.has_moved_alone() {
            self.reincarnate()?;
            let address = self.local.address.clone();
            self.elect_replacements(vec![Voter { member: self.local.me, address }]);
        }
        Ok(())
    }

    /// Whether it is the only voter, so that no other has to take another incarnation.
    fn has_moved_alone(&self) -> bool {
        let is_alone =
            |members: &Configuration| members.voting().all(|it| it.member == self.local.me);
        matches!(Listing::of(self.local), Listing::Moved(_))
            && self.local.members().is_some_and(is_alone)
    }

    /// A client for the search, if there is a reason to search.
    fn client_for_search(&mut self) -> Option<Transport> {
        let may_search = is_long_without_leader(self.local)
            && (Listing::of(self.local) != Listing::Unlisted || self.local.previous().is_some());
        if !may_search || !self.has_anybody_moved() {
            return None;
        }
        self.state.is_searching = true;
        let listed = self.local.members()?.addresses().map(|(_, address)| address.to_owned());
        let in_file = self.servers_in_file().iter().map(|server| server.address.clone());
        let own = self.local.address.clone();
        let addresses: BTreeSet<String> = listed.chain(in_file).chain([own]).collect();
        let endpoints = addresses.into_iter().map(|address| Endpoint { id: None, address });
        let tls = self.tls.and_then(ServerTls::client_config_for_peers);
        let security = tls.map(Security::with_connector);
        let options = Settings {
            endpoints: endpoints.collect(),
            cluster: Some(self.local.cluster.clone()),
            timeout: CHANGE_TIMEOUT,
            security: security.unwrap_or_default(),
            ..Settings::default()
        };
        // Not kept for the next search: it would expect at each address the server that it found.
        Transport::new(options).ok()
    }

    /// The servers of the configuration file, as it was read last.
    fn servers_in_file(&self) -> &[ServerAddr] {
        let read = self.state.servers_in_file.as_deref();
        read.unwrap_or(&self.local.settings.initial_servers)
    }

    /// Whether this server, or one of its configuration file, is elsewhere than the log says.
    fn has_anybody_moved(&self) -> bool {
        let Some(members) = self.local.members() else { return false };
        let mut in_file = self.servers_in_file().iter();
        Listing::of(self.local) != Listing::Current
            || self.local.previous().is_some()
            || in_file
                .any(|it| members.address_of(it.id).is_some_and(|listed| listed != it.address))
    }

    /// Another server leads. Returns the change to ask it for, if it is time for that.
    fn continue_with_leader(
        &mut self,
        leader: &StatusReport,
    ) -> Result<Option<MemberChange>, ServeError> {
        self.state.set_unready(None);
        if self.local.has_leader() {
            return Ok(None);
        }
        match Listing::among(self.local, listed(leader)) {
            // While the list is not committed, no member can be replaced.
            Listing::Moved(_)
                if self.is_missed_by(leader, self.local.me) && leader.members_committed =>
            {
                self.reincarnate()?;
                Ok(None)
            }
            Listing::Previous(previous) => {
                self.learn_members(leader);
                if !std::mem::replace(&mut self.local.is_unlisted, true) {
                    // The others are to hear that this server asks to be added.
                    self.peers.connections.reconnect();
                }
                let (id, address) = (self.local.me.id.to_string(), self.local.address.clone());
                let (old, new) = (id.clone(), id);
                let change = MemberChange::Replace { old, new, address: Some(address) };
                // At its listed address, the leader finds this server by itself.
                let has_moved =
                    listed(leader).any(|it| it.0 == previous && it.1 != self.local.address);
                Ok((has_moved && self.is_missed_by(leader, previous)).then_some(change))
            }
            Listing::Moved(_) | Listing::Current | Listing::Unlisted => Ok(None),
        }
    }

    /// Whether the leader has not heard from this member for so long that the original of this
    /// directory, if this is a copy, would be back.
    fn is_missed_by(&mut self, leader: &StatusReport, member: Member) -> bool {
        let heard_min = 2 * self.local.settings.election_timeout_max();
        let is_previous = member != self.local.me;
        let relocation = &mut self.state;
        let now = Instant::now();
        let Some(listed) = leader.members.iter().find(|it| is_same_member(it, member)) else {
            return false;
        };
        let is_silent = match listed.feed {
            Some(Feed::Heartbeats) => true,
            // A member that is sent a snapshot is not told apart from a silent one. What is heard
            // of its id may come from this very server in its present incarnation.
            Some(Feed::Snapshot) => {
                let heard = listed.heard_ms_ago.map(Duration::from_millis);
                is_previous || heard.is_none_or(|heard| heard > heard_min)
            }
            _ => false,
        };
        if is_silent {
            relocation.original_heard = None;
            let since = *relocation.missed_since.get_or_insert(now);
            return since.elapsed() >= MISSED_MIN && !relocation.is_copy;
        }
        relocation.missed_since = None;
        let same_leader = relocation.original_heard.filter(|(term, ..)| *term == leader.term);
        let since = same_leader.map_or(now, |(_, since, _)| since);
        relocation.original_heard = Some((leader.term, since, now));
        // A new leader needs a while to miss a member.
        relocation.is_copy |= since.elapsed() >= heard_min;
        false
    }

    /// The leader knows of members that this server's log does not list.
    fn learn_members(&mut self, leader: &StatusReport) {
        listed(leader).for_each(|(member, address)| self.learn_member(member, address));
    }

    fn learn_member(&mut self, member: Member, address: &str) {
        if member != self.local.me && !self.local.is_member(member) {
            self.peers.known.add_address(member, address);
            self.peers.dial_new_addresses();
        }
    }

    fn reincarnate(&mut self) -> Result<(), ServeError> {
        let from =
            self.local.members().and_then(|members| members.address_of_member(self.local.me));
        let from = from.unwrap_or_default().to_owned();
        reincarnate(self.local, self.peers, self.inbox, Reincarnation::Move)?;
        self.events.emit(&Event::Relocated { from, to: self.local.address.clone() });
        Ok(())
    }

    /// No server leads. If the log lists too few voters where they are, all take another
    /// incarnation as soon as all are ready, and elect a leader.
    fn continue_without_leader(&mut self, all: &[LeaderlessReport<'_>]) -> Result<(), ServeError> {
        let answers: Vec<&StatusReport> = all.iter().map(|it| it.status).collect();
        let voters = newest_log(all).map(voters_of).unwrap_or_default();
        let known = incarnations_of(&voters, &answers);
        let is_listed =
            known.iter().any(|it| *it == self.local.me || Some(*it) == self.local.previous());
        let reports = reports_of(&voters, &known, &answers);
        // If no server has moved, they were rolled back, and `rollback.rs` continues.
        let has_moved = |(id, report): &(NodeId, &StatusReport)| {
            listed(report).any(|(member, address)| member.id == *id && address != report.address)
        };
        let reports = reports
            .filter(|reports| reports.iter().any(has_moved))
            .filter(|_| is_listed && !self.local.has_leader() && !self.has_quorum_in_place());
        let Some(reports) = reports else {
            self.state.set_unready(None);
            return Ok(());
        };
        let is_unready = |(id, report): &&(NodeId, &StatusReport)| {
            *id != self.local.me.id && report.role != ServerRole::Joining
        };
        let unready: Vec<NodeId> = reports.iter().filter(is_unready).map(|(id, _)| *id).collect();
        let is_certain = self.state.ready_since.is_some_and(|since| since.elapsed() > READY_MIN);
        let are_all_ready = unready.is_empty() && is_certain;
        self.state.set_unready(Some(unready));
        if !are_all_ready {
            return Ok(());
        }
        // Also one that only learns, since it was to replace another when the others moved.
        if known.contains(&self.local.me) {
            return self.reincarnate();
        }
        let voter = |(id, report): &(NodeId, &StatusReport)| Voter {
            member: Member { id: *id, incarnation: Incarnation(report.incarnation) },
            address: report.address.clone(),
        };
        let replacements: Vec<Voter> = reports.iter().map(voter).collect();
        if replacements.iter().any(|it| known.contains(&it.member)) {
            return Ok(());
        }
        let was_rolled_back = |new: &Voter| {
            let mut earlier = known.iter().filter(|it| it.id == new.member.id);
            earlier.any(|it| new.member.incarnation.follows_rollback_of(it.incarnation))
        };
        if replacements.iter().any(was_rolled_back) {
            replacements.iter().for_each(|it| self.learn_member(it.member, &it.address));
            self.state.rolled_back_voters = Configuration::new(replacements).ok();
        } else {
            self.elect_replacements(replacements);
        }
        Ok(())
    }

    /// Whether enough voters for a leader are where the log lists them.
    fn has_quorum_in_place(&self) -> bool {
        let is_in_place = |voter: &Voter| match voter.member == self.local.me {
            true => voter.address == self.local.address,
            false => self.peers.is_connected_to(voter.member),
        };
        self.local.node().is_some_and(|node| node.can_decide(is_in_place))
    }

    /// These are the new incarnations of all voters.
    fn elect_replacements(&mut self, voters: Vec<Voter>) {
        for Voter { member, address } in &voters {
            self.learn_member(*member, address);
        }
        let is_voter =
            |learner: &Learner| voters.iter().any(|it| it.member.id == learner.member.id);
        let learners = self.local.members().map(|members| members.learners().to_vec());
        let mut learners = learners.unwrap_or_default();
        learners.retain(|learner| !is_voter(learner));
        let parts = ConfigurationParts { voters, outgoing: Vec::new(), learners };
        // No id is in it twice, and the log lists as many.
        if let Ok(replacements) = Configuration::from_parts(parts)
            && let Some(running) = self.local.running_mut()
        {
            running.driver_mut().replica_mut().set_replacements(replacements);
            self.inbox.wake();
        }
    }
}
