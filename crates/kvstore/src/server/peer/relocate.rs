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
use std::time::Duration;

use raft::bootstrap::ServerAddr;
use raft::node::{Configuration, ConfigurationParts, Incarnation, Learner, Member, NodeId, Voter};
use raft::storage::DataDir;
use tokio::task::spawn_blocking;
use tokio::time::{Instant, sleep};

use super::member_reports::{incarnations_of, is_same_member, listed, reports_of, voters_of};
use crate::client::{
    ClusterStatus, Endpoint, Security, ServerCondition, ServerStatus, Settings, Transport,
    access_error,
};
use crate::config::Config;
use crate::server::error::ServeError;
use crate::server::events::Event;
use crate::server::state::{Server, SharedServer};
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

/// How long the others may take to become ready before this server says whom it waits for.
const READY_WITHIN: Duration = Duration::from_secs(5);

/// How long a warning holds after its cause was seen last.
const WARNING_HOLDS: Duration = Duration::from_secs(5);

/// How long a change of the members may take.
const CHANGE_TIMEOUT: Duration = Duration::from_secs(10);

/// Where a list of members has this server.
#[derive(Clone, Debug, PartialEq, Eq)]
enum Listing {
    /// At its address.
    Current,
    /// At this other address.
    Moved(String),
    /// In this previous incarnation.
    Previous(Member),
    /// Nowhere.
    Unlisted,
}

/// Watches whether the cluster and this server find each other.
pub(crate) async fn run(server: SharedServer) {
    let (mut has_seen_leader, mut has_checked_file) = (false, false);
    loop {
        sleep(ASK_EVERY).await;
        let has_leader = server.borrow().has_leader();
        let result = match has_leader {
            true => {
                let is_first = !std::mem::replace(&mut has_seen_leader, true);
                server.borrow_mut().on_leader(is_first)
            }
            false => search(&server).await,
        };
        if let Err(error) = result {
            server.borrow().failures.report(error);
            return;
        }
        if !has_checked_file && server.borrow().has_settled_members() {
            has_checked_file = true;
            server.borrow().warn_after_joining();
        }
    }
}

/// Asks the others who leads, if this server has had no leader for long and a member may have
/// moved.
async fn search(server: &SharedServer) -> Result<(), ServeError> {
    read_file_again(server).await;
    let client = server.borrow_mut().client_for_search();
    let Some(client) = client else {
        server.borrow_mut().peers.relocation.stop();
        return Ok(());
    };
    let status = client.cluster_status().await;
    server.borrow_mut().peers.relocation.is_denied = status.servers.iter().any(requires_login);
    let ours = server.borrow().cluster_id();
    // This server's own term may be later than that of the leader, which does not hear it.
    let leaders = status.reports().filter(|it| it.role == ServerRole::Leader);
    let leader = leaders.filter(|it| it.cluster_id == ours).max_by_key(|it| it.term);
    let Some(leader) = leader else {
        let result = server.borrow_mut().continue_without_leader(&status);
        server.borrow_mut().report_relocation_warning();
        return result;
    };
    let change = server.borrow_mut().continue_with_leader(leader)?;
    if let Some(change) = change
        && let Err(error) = client.change_members(change).await
    {
        // It is asked for again.
        let (id, has_leader) = (server.borrow().me.id, server.borrow().has_leader());
        if !has_leader {
            let text = format!("{id} cannot rejoin the cluster yet: {error}");
            server.borrow_mut().emit_relocation_warning(text);
        }
    }
    server.borrow_mut().report_relocation_warning();
    Ok(())
}

fn requires_login(server: &ServerStatus) -> bool {
    matches!(&server.report, Err(ServerCondition::Refused(text)) if access_error(text).is_some())
}

/// Reads the configuration file again if this server has had no leader for long: the others may
/// have moved since it was started.
async fn read_file_again(server: &SharedServer) {
    let path = {
        let server = server.borrow();
        let is_due = server.peers.relocation.file_read.is_none_or(|at| at.elapsed() > READ_EVERY);
        server.settings.file.clone().filter(|_| is_due && server.is_long_without_leader())
    };
    let Some(path) = path else { return };
    // On another thread: the disk may be a slow one.
    let read = spawn_blocking(move || Config::load(&path)).await;
    let mut server = server.borrow_mut();
    let relocation = &mut server.peers.relocation;
    relocation.file_read = Some(Instant::now());
    // While it is being written it may be wrong for a moment.
    if let Ok(Ok(config)) = read {
        let servers = config.servers.into_iter().filter_map(|server| {
            Some(ServerAddr { id: NodeId::new(&server.id).ok()?, address: server.address })
        });
        relocation.servers_in_file = Some(servers.collect());
    }
}

/// What this server is to its cluster.
impl Server {
    fn has_leader(&self) -> bool {
        self.node().is_some_and(|node| node.leader().is_some())
    }

    /// Where the log has this server.
    fn listing(&self) -> Listing {
        self.listing_in(self.members().into_iter().flat_map(Configuration::addresses))
    }

    fn listing_in<'a>(&self, members: impl Iterator<Item = (Member, &'a str)>) -> Listing {
        let (mut listing, previous) = (Listing::Unlisted, self.previous());
        for (member, address) in members {
            if member == self.me && address == self.settings.address {
                return Listing::Current;
            } else if member == self.me {
                return Listing::Moved(address.to_owned());
            } else if Some(member) == previous {
                listing = Listing::Previous(member);
            }
        }
        listing
    }

    /// This server in its previous incarnation, if it has taken another one with the same log.
    pub(crate) fn previous(&self) -> Option<Member> {
        let incarnation = self.data_dir()?.identity().previous?;
        Some(Member { id: self.me.id, incarnation })
    }

    /// Whether the cluster lists this server in its previous incarnation, which it is to replace.
    pub(crate) fn awaits_replacement(&self) -> bool {
        self.previous().is_some() && (self.peers.relocation.is_unlisted || !self.is_member(self.me))
    }

    /// Whether it waits for the cluster to list it, or is ready to.
    pub(crate) fn awaits_listing(&self) -> bool {
        self.peers.relocation.ready_since.is_some() || self.awaits_replacement()
    }

    /// Whether these members list this server in no incarnation that it has had.
    pub(super) fn is_removed_from(&self, members: &Configuration) -> bool {
        !members.contains(self.me) && !self.previous().is_some_and(|it| members.contains(it))
    }

    /// What a person should know of the search.
    pub(crate) fn relocation_warning(&self) -> Option<String> {
        let (id, relocation) = (self.me.id, &self.peers.relocation);
        let is_original_heard =
            relocation.original_heard.is_some_and(|(_, _, last)| last.elapsed() < WARNING_HOLDS);
        if let (true, true, Listing::Moved(from)) =
            (relocation.is_copy, is_original_heard, self.listing())
        {
            return Some(format!(
                "{id} is also running at {from}; this data directory is a copy and does not count \
                 toward a quorum; stop one of the two servers"
            ));
        }
        if relocation.is_searching && self.listing() != Listing::Current && self.is_anonymous() {
            return Some(format!(
                "{id} has moved, but cannot update the membership, because authentication is \
                 enabled and servers cannot identify themselves without TLS; start {id} at its \
                 previous address, or with an empty directory and run `kvctl member replace {id}`"
            ));
        }
        if relocation.missed_since.is_some() && !relocation.is_copy {
            let address = &self.settings.address;
            return Some(format!(
                "{id} has moved to {address}; the membership will be updated within seconds"
            ));
        }
        let is_late = relocation.ready_since.is_some_and(|since| since.elapsed() > READY_WITHIN);
        let unready: Vec<&str> = relocation.unready.iter().map(NodeId::as_str).collect();
        (is_late && !unready.is_empty()).then(|| {
            let unready = unready.join(", ");
            format!(
                "servers have moved, and {unready} cannot reach them; put all new addresses in \
                 the configuration file of {unready}, then restart {unready}"
            )
        })
    }

    /// Whether the other servers refuse the requests of a search.
    fn is_anonymous(&self) -> bool {
        self.tls.as_ref().and_then(|tls| tls.client_config_for_peers()).is_none()
            && self.peers.relocation.is_denied
    }

    fn report_relocation_warning(&mut self) {
        if let Some(text) = self.relocation_warning() {
            self.emit_relocation_warning(text);
        }
    }

    /// Emits a warning unless it is the last one again.
    fn emit_relocation_warning(&mut self, text: String) {
        if self.peers.relocation.last_warning.as_ref() != Some(&text) {
            self.warn("relocation", text.clone());
            self.peers.relocation.last_warning = Some(text);
        }
    }
}

/// The search.
impl Server {
    /// This server has a leader, which confirms who the members are.
    fn on_leader(&mut self, is_first: bool) -> Result<(), ServeError> {
        self.peers.relocation.stop();
        if self.previous().is_some() && self.is_listed_for_good() {
            return Ok(self.data_dir_mut().map_or(Ok(()), DataDir::forget_previous_incarnation)?);
        }
        if !is_first {
            return Ok(());
        }
        if self.has_moved_alone() {
            self.reincarnate()?;
            let address = self.settings.address.clone();
            self.elect_replacements(vec![Voter { member: self.me, address }]);
        }
        Ok(())
    }

    /// Whether the member list can be compared with the configuration file. A server that is still
    /// catching up has an earlier list.
    fn has_settled_members(&self) -> bool {
        self.is_listed_for_good()
            && self.node().is_some_and(|node| {
                node.term_at(node.commit()) == Some(node.term()) && !node.configuration().is_joint()
            })
    }

    /// Whether this server is in the newest configuration, and that is committed.
    fn is_listed_for_good(&self) -> bool {
        self.is_member(self.me)
            && self.node().is_some_and(|node| node.configuration_index() <= node.commit())
    }

    /// Whether it is the only voter, so that no other has to take another incarnation.
    fn has_moved_alone(&self) -> bool {
        let is_alone = |members: &Configuration| members.voting().all(|it| it.member == self.me);
        matches!(self.listing(), Listing::Moved(_)) && self.members().is_some_and(is_alone)
    }

    fn is_long_without_leader(&self) -> bool {
        self.leaderless_since.elapsed() > self.settings.election_timeout_max()
    }

    /// A client for the search, if there is a reason to search.
    fn client_for_search(&mut self) -> Option<Transport> {
        let may_search = self.is_long_without_leader()
            && !self.is_reported_rolled_back()
            && self.warnings.removed_since().is_none()
            && (self.listing() != Listing::Unlisted || self.previous().is_some());
        if !may_search || !self.has_anybody_moved() {
            return None;
        }
        self.peers.relocation.is_searching = true;
        let listed = self.members()?.addresses().map(|(_, address)| address.to_owned());
        let in_file = self.servers_in_file().iter().map(|server| server.address.clone());
        let own = self.settings.address.clone();
        let addresses: BTreeSet<String> = listed.chain(in_file).chain([own]).collect();
        let endpoints = addresses.into_iter().map(|address| Endpoint { id: None, address });
        let tls = self.tls.as_ref().and_then(|tls| tls.client_config_for_peers());
        let security = tls.map(Security::with_connector);
        let options = Settings {
            endpoints: endpoints.collect(),
            cluster: Some(self.settings.cluster.clone()),
            timeout: CHANGE_TIMEOUT,
            security: security.unwrap_or_default(),
            ..Settings::default()
        };
        // Not kept for the next search: it would expect at each address the server that it found.
        Transport::new(options).ok()
    }

    /// The servers of the configuration file, as it was read last.
    fn servers_in_file(&self) -> &[ServerAddr] {
        let read = self.peers.relocation.servers_in_file.as_deref();
        read.unwrap_or(&self.settings.initial_servers)
    }

    /// Whether this server, or one of its configuration file, is elsewhere than the log says.
    fn has_anybody_moved(&self) -> bool {
        let Some(members) = self.members() else { return false };
        let mut in_file = self.servers_in_file().iter();
        self.listing() != Listing::Current
            || self.previous().is_some()
            || in_file
                .any(|it| members.address_of(it.id).is_some_and(|listed| listed != it.address))
    }

    /// Another server leads. Returns the change to ask it for, if it is time for that.
    fn continue_with_leader(
        &mut self,
        leader: &StatusReport,
    ) -> Result<Option<MemberChange>, ServeError> {
        self.peers.relocation.set_unready(None);
        if self.has_leader() {
            return Ok(None);
        }
        match self.listing_in(listed(leader)) {
            // While the list is not committed, no member can be replaced.
            Listing::Moved(_) if self.is_missed_by(leader, self.me) && leader.members_committed => {
                self.reincarnate()?;
                Ok(None)
            }
            Listing::Previous(previous) => {
                self.learn_members(leader);
                if !std::mem::replace(&mut self.peers.relocation.is_unlisted, true) {
                    // The others are to hear that this server asks to be added.
                    self.peers.reconnect();
                }
                let (id, address) = (self.me.id.to_string(), self.settings.address.clone());
                let (old, new) = (id.clone(), id);
                let change = MemberChange::Replace { old, new, address: Some(address) };
                Ok(self.is_missed_by(leader, previous).then_some(change))
            }
            Listing::Moved(_) | Listing::Current | Listing::Unlisted => Ok(None),
        }
    }

    /// Whether the leader has not heard from this member for so long that the original of this
    /// directory, if this is a copy, would be back.
    fn is_missed_by(&mut self, leader: &StatusReport, member: Member) -> bool {
        let heard_min = 2 * self.settings.election_timeout_max();
        let is_previous = member != self.me;
        let relocation = &mut self.peers.relocation;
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
        if member != self.me && !self.is_member(member) {
            self.peers.known.add_address(member, address);
            if self.peers.known.take_new_addresses() {
                self.peers.on_members_changed();
            }
        }
    }

    /// Takes another incarnation and keeps the log. Every connection on which this server spoke in
    /// its previous one is closed.
    fn reincarnate(&mut self) -> Result<(), ServeError> {
        let drawn = getrandom::u64()?;
        let incarnation = Incarnation(drawn);
        let from = self.members().and_then(|members| members.address_of_member(self.me));
        let from = from.unwrap_or_default().to_owned();
        let Some(running) = self.running_mut() else { return Ok(()) };
        running.data_dir_mut().reincarnate(incarnation)?;
        running.driver_mut().replica_mut().reincarnate(incarnation);
        self.me.incarnation = incarnation;
        self.peers.close_connections();
        self.emit(&Event::Relocated { from, to: self.settings.address.clone() });
        self.inbox.wake();
        Ok(())
    }

    /// No server leads. If the log lists too few voters where they are, all take another
    /// incarnation as soon as all are ready, and elect a leader.
    fn continue_without_leader(&mut self, status: &ClusterStatus) -> Result<(), ServeError> {
        let answers = self.answers_of_members(status);
        let newest = answers.iter().copied().max_by_key(|report| (report.last, report.commit));
        let voters = newest.map(voters_of).unwrap_or_default();
        let known = incarnations_of(&voters, &answers);
        let is_listed = known.iter().any(|it| *it == self.me || Some(*it) == self.previous());
        let reports = reports_of(&voters, &known, &answers);
        let reports =
            reports.filter(|_| is_listed && !self.has_leader() && !self.has_quorum_in_place());
        let Some(reports) = reports else {
            self.peers.relocation.set_unready(None);
            return Ok(());
        };
        let is_unready = |(id, report): &&(NodeId, &StatusReport)| {
            *id != self.me.id && report.role != ServerRole::Joining
        };
        let unready: Vec<NodeId> = reports.iter().filter(is_unready).map(|(id, _)| *id).collect();
        let is_certain =
            self.peers.relocation.ready_since.is_some_and(|since| since.elapsed() > READY_MIN);
        let are_all_ready = unready.is_empty() && is_certain;
        self.peers.relocation.set_unready(Some(unready));
        if !are_all_ready {
            return Ok(());
        }
        // Also one that only learns, since it was to replace another when the others moved.
        if known.contains(&self.me) {
            return self.reincarnate();
        }
        let voter = |(id, report): &(NodeId, &StatusReport)| Voter {
            member: Member { id: *id, incarnation: Incarnation(report.incarnation) },
            address: report.address.clone(),
        };
        let replacements: Vec<Voter> = reports.iter().map(voter).collect();
        if !replacements.iter().any(|it| known.contains(&it.member)) {
            self.elect_replacements(replacements);
        }
        Ok(())
    }

    /// What the servers of this cluster say of themselves that have a log and no leader.
    fn answers_of_members<'a>(&self, status: &'a ClusterStatus) -> Vec<&'a StatusReport> {
        let is_leaderless_member = |report: &&StatusReport| {
            report.cluster_id == self.cluster_id()
                && report.leader.is_none()
                && report.last > 0
                && report.role != ServerRole::Removed
        };
        status.reports().filter(is_leaderless_member).collect()
    }

    /// Whether enough voters for a leader are where the log lists them.
    fn has_quorum_in_place(&self) -> bool {
        let is_in_place = |voter: &Voter| match voter.member == self.me {
            true => voter.address == self.settings.address,
            false => self.peers.is_connected_to(voter.member),
        };
        self.node().is_some_and(|node| node.can_decide(is_in_place))
    }

    /// These are the new incarnations of all voters.
    fn elect_replacements(&mut self, voters: Vec<Voter>) {
        for Voter { member, address } in &voters {
            self.learn_member(*member, address);
        }
        let is_voter =
            |learner: &Learner| voters.iter().any(|it| it.member.id == learner.member.id);
        let learners = self.members().map(|members| members.learners().to_vec());
        let mut learners = learners.unwrap_or_default();
        learners.retain(|learner| !is_voter(learner));
        let parts = ConfigurationParts { voters, outgoing: Vec::new(), learners };
        // No id is in it twice, and the log lists as many.
        if let Ok(replacements) = Configuration::from_parts(parts)
            && let Some(running) = self.running_mut()
        {
            running.driver_mut().replica_mut().set_replacements(replacements);
            self.inbox.wake();
        }
    }
}
