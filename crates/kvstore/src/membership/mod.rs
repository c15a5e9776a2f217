//! Whether this server is a member, and how a server that is none becomes one again.
//!
//! [`Membership`] is a state machine without sockets or clocks. It takes reports and the time, and
//! returns [`Action`]s. The server executes them in `server/membership/`, and the simulator
//! executes them on its own disks and network.
//!
//! # When a process counts
//!
//! Raft assumes that a member never forgets a vote or an acknowledged entry. A member is therefore
//! a server ID together with an *incarnation*, which is a random number in its data directory. A
//! quorum is a majority of the incarnations that the configuration lists.
//!
//! A process speaks for its incarnation unless there is evidence against it, and
//! [`peer_identity`](crate::peer_identity) applies that rule to each connection. A process that
//! cannot speak for a listed incarnation is an *applicant*: its directory is empty, damaged, rolled
//! back or at another address, or it has an incarnation that was replaced.
//!
//! # How an applicant returns
//!
//! An applicant never continues the listed incarnation. It takes a new one, which has made no
//! promises, and so cannot break any. There are two ways to get that one listed.
//!
//! **A leader replaces the listed incarnation** (`leader.rs`, `applicant.rs`). The applicant
//! becomes a learner, and then a voter by joint consensus. Each step needs a quorum of the old
//! configuration, in which the applicant does not count. Every committed entry is on a quorum, so
//! the leader has it, and the applicant has it before it is promoted. No write is lost, even if the
//! leader was wrong about the listed incarnation, because replacing a healthy voter is safe too.
//!
//! **If no quorum is left, all voters elect a leader unanimously** (`unanimity.rs`). This is the
//! only exception to the quorum rule. Each voter takes a new incarnation and keeps its log. Every
//! voter takes part, so the old configuration can commit nothing more, and the winner has the
//! newest log. That log has every committed entry, unless directories were rolled back. In that
//! case, the term and the revision jump, so that those of the lost writes are not used again.
//!
//! # Two histories
//!
//! If a majority of the directories is rolled back unnoticed, the history forks. Every connection
//! begins with the [`Standing`] of the server that has dialed, and is closed if the histories
//! contradict each other. A server without a leader stops taking part once it finds a leader with
//! another history. `new_cluster.rs` keeps one snapshot from becoming several clusters.
//!
//! # Evidence
//!
//! All decisions about other servers rest on *probes* (`probes.rs`): this server dials an address,
//! and the process there reports its [`Standing`]. A process that merely claims an address is never
//! given a place.

mod applicant;
mod leader;
mod new_cluster;
mod probes;
mod standing;
#[cfg(test)]
mod tests;
mod unanimity;

use std::collections::BTreeSet;
use std::time::Duration;

use raft::bootstrap::ServerAddr;
use raft::node::{Configuration, Index, Member, Node, NodeId, Payload, RoleName};
use raft::storage::{Predecessor, SuccessionCause};

pub use self::new_cluster::Verdict;
use self::probes::Probes;
use crate::peer_identity::LocalServer;
use crate::store::{self, Extension, FeatureLevel, Revision};
pub use crate::wire::standing::{Cause, Standing, State};

/// How often the owner of a [`Membership`] should call [`step`](Membership::step).
pub const STEP_INTERVAL: Duration = Duration::from_millis(300);

/// What does not change while a process runs.
#[derive(Clone, Copy, Debug, Default)]
pub struct Options {
    /// Empty and damaged servers wait for `kvctl member replace`.
    pub is_replacement_manual: bool,
    /// The feature level at which this server holds the cluster.
    pub level_hold: Option<FeatureLevel>,
}

/// What this server knows about itself at one moment.
#[derive(Clone, Copy, Debug)]
pub struct Own<'a> {
    /// Its identity and its Raft node.
    pub server: LocalServer<'a>,
    /// The address at which other servers reach it.
    pub address: &'a str,
    /// The incarnation that its directory has given up.
    pub predecessor: Option<Predecessor>,
    /// Its data directory, if that is damaged beyond repair.
    pub damaged: Option<DamagedDirectory>,
    /// It has no log, and peers have reported different clusters.
    pub sees_two_clusters: bool,
    /// Its cluster began with one voter, as after a restore or a recovery.
    pub has_sole_founder: bool,
}

/// A data directory that cannot be opened.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct DamagedDirectory {
    /// The cluster to which it belongs, if that can be read.
    pub cluster_id: Option<[u8; 16]>,
    /// Whether it may be set aside without an operator.
    pub may_set_aside: bool,
}

/// Where the files of the data directory come from.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Origin {
    /// The member has run on these files before, or a dial has found it on them.
    #[default]
    Original,
    /// They were copied, for example to a new disk.
    Copied,
    /// They have been in use at the same time as their original.
    Duplicate,
}

/// The other servers that this one knows of.
#[derive(Clone, Copy, Debug)]
pub struct Others<'a> {
    /// The servers that it dials; see
    /// [`KnownPeers::peers`](crate::peer_identity::KnownPeers::peers).
    pub peers: &'a BTreeSet<ServerAddr>,
    /// The servers of its configuration file, as that was read last.
    pub configured: &'a [ServerAddr],
    /// The servers that request to join, with the addresses that they claim.
    pub applicants: &'a [ServerAddr],
}

/// What the owner of a [`Membership`] must do, in the given order.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Action {
    /// Dial this address, and pass the result to [`Membership::on_probed`].
    Probe(String),
    /// Accept and dial this member, which the log does not list.
    AddPeer(Member, String),
    /// Tell all peers again whether this server is a member or requests to join.
    Announce,
    /// Durably take a new incarnation, keep the log, and close all connections.
    Reincarnate(SuccessionCause),
    /// Warn that a peer has seen a later epoch of this directory.
    ReportRollback(String),
    /// Durably mark this directory as unusable because of that report, and stop.
    Retire(String),
    /// Record that this directory is a copy whose original has run at the same time.
    MarkAsCopy,
    /// Remove the predecessor from the identity.
    ForgetPredecessor,
    /// Set the damaged directory aside, and continue with an empty one in the same incarnation.
    SetAside,
    /// As the leader, begin to replace the listed incarnation of this member's ID.
    Replace {
        /// The applicant.
        member: Member,
        /// Where a probe has found it.
        address: String,
        /// Why it is an applicant.
        cause: Cause,
    },
    /// As the leader, remove this learner, because the voter that it should replace is back.
    CancelReplacement(Member),
    /// As the leader, remove the starts that release 0.2.0 has recorded.
    RemoveRecordedStarts,
    /// Let these members elect a leader unanimously.
    Elect(Configuration, SuccessionCause),
    /// Make the node ignore all messages, because this leader has another history.
    RefuseFork(Member),
    /// Use this address, which an operator has given to this member.
    AdoptAddress(String),
    /// Stop serving clients, because the cluster has removed this server.
    Leave,
}

/// Why this server waits.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Obstacle {
    /// The cluster has removed this server with this entry.
    Removed(Index),
    /// The original of this directory runs at this address.
    Copy(String),
    /// The leader must first miss the listed incarnation.
    AwaitsLeader(Cause),
    /// A leader exists, but only an operator may give this server the place of the listed one.
    AwaitsOperator,
    /// No quorum is left, and these servers keep the others from a unanimous election.
    NoQuorum(Blocker, Vec<NodeId>),
}

/// What prevents a unanimous election.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Blocker {
    /// The servers have committed entries that others lack.
    Forked,
    /// Their directories are empty or damaged.
    Lost,
    /// They run on directories that were replaced, so a mount may hide the listed ones.
    Hidden,
    /// This server has seen later epochs of their incarnations.
    Outdated,
    /// More than one process claims each of these voters.
    Duplicate,
    /// They do not respond at any known address.
    Absent,
    /// The only voter was rolled back. The cluster may have grown since its copy was made.
    SoleVoter,
    /// They are no voters, but have entries that all voters lack.
    Ahead,
    /// They hold the feature level below the one that can skip revisions.
    HoldLevel,
    /// They respond, but have not found all other voters.
    Unready,
}

/// A committed configuration that lacks this server.
#[derive(Clone, Copy, Debug)]
enum Exclusion {
    /// It does not list this server's ID at its address, since this entry.
    Removed(Index),
    /// It lists another incarnation there.
    Replaced,
}

/// A peer's report that it has seen a later epoch of this directory.
#[derive(Debug)]
struct Accusation {
    by: ServerAddr,
    text: String,
}

/// The state of one process; see the [module](self). All times are durations since its start.
#[derive(Debug, Default)]
pub struct Membership {
    options: Options,
    probes: Probes,
    /// When this server last had a leader.
    led_at: Duration,
    is_searching: bool,
    /// Where the log listed this member when the members last changed.
    listed_address: Option<String>,
    exclusion: Option<Exclusion>,
    accusation: Option<Accusation>,
    /// The peers that have another history. The epochs that they know are no evidence.
    forked_peers: BTreeSet<NodeId>,
    origin: Origin,
    /// Since when a leader hears this incarnation from another process.
    original_heard_since: Option<Duration>,
    /// The log lists the present incarnation, but the leader lists its predecessor.
    is_unlisted: bool,
    /// Since when all voters have been present for a unanimous election.
    all_present_since: Option<Duration>,
    is_ready: bool,
    obstacle: Option<Obstacle>,
}

impl Membership {
    /// The state of a process that has just started.
    #[must_use]
    pub fn new(options: Options) -> Membership {
        Membership { options, ..Membership::default() }
    }

    /// Decides what to do next. Call it every [`STEP_INTERVAL`], and after each report.
    pub fn step(&mut self, own: &Own<'_>, others: &Others<'_>, now: Duration) -> Vec<Action> {
        let mut actions = Vec::new();
        let has_leader = own.server.node.is_some_and(|node| node.leader().is_some());
        if has_leader {
            (self.led_at, self.is_unlisted, self.original_heard_since) = (now, false, None);
            // A leader sends its log only to the incarnations that it lists.
            self.exclusion.take_if(|it| matches!(it, Exclusion::Replaced));
        }
        self.is_searching = self.should_search(own, now);
        let targets = self.probe_targets(own, others);
        actions.extend(self.probes.start(targets, now).into_iter().map(Action::Probe));
        let all_present_since = self.all_present_since.take();
        (self.obstacle, self.is_ready) = (None, false);
        if self.judge_accusation(own, &mut actions) {
            // This incarnation ends, so it decides nothing more.
        } else if let Some(successors) = self.move_sole_voter(own) {
            actions.push(successors);
        } else if has_leader {
            if own.predecessor.is_some() && own.is_listed_for_good() {
                actions.push(Action::ForgetPredecessor);
            }
            actions.extend(own.leader_node().and_then(|node| self.step_as_leader(own, node)));
        } else if self.is_searching {
            match self.probes.leader(own).cloned() {
                Some(leader) => self.step_with_leader(own, &leader, now, &mut actions),
                None => {
                    self.step_without_leader(own, others, (all_present_since, now), &mut actions);
                }
            }
        }
        if actions.iter().any(|action| matches!(action, Action::Reincarnate(_))) {
            (self.exclusion, self.listed_address, self.is_unlisted) = (None, None, false);
        }
        actions
    }

    /// Reports the result of an [`Action::Probe`]: `None` if no server has sent its standing. If
    /// this server knows a later epoch of a moved process, its state must be [`Cause::RolledBack`].
    pub fn on_probed(&mut self, address: &str, standing: Option<Standing>, now: Duration) {
        self.probes.finish(address, standing, now);
    }

    /// Reports that the server `by` has refused a dial of this incarnation, because it has seen a
    /// later epoch of it. Returns whether that is news.
    pub fn on_accused(&mut self, by: &ServerAddr, text: &str) -> bool {
        let is_news = self.accusation.is_none() && !self.forked_peers.contains(&by.id);
        if is_news {
            self.probes.forget(&by.address);
            self.accusation = Some(Accusation { by: by.clone(), text: text.to_owned() });
        }
        is_news
    }

    /// Reports what is known about the files of the data directory.
    pub fn set_origin(&mut self, origin: Origin) {
        self.origin = origin;
    }

    /// Reports that a peer has reached this process at the listed address of its member. Returns
    /// true if the files were a copy, and must be recorded as the original now.
    pub fn on_dialed(&mut self) -> bool {
        std::mem::take(&mut self.origin) != Origin::Original
    }

    /// Reports that the log was loaded, or that its newest configuration has changed.
    ///
    /// Only an operator changes the address of a member without giving it a new incarnation. The
    /// server must adopt that address, or it would conclude that it has moved, and undo the update.
    pub fn on_members_changed(&mut self, own: &Own<'_>) -> Option<Action> {
        let listed = own.listed_address().map(str::to_owned);
        let before = std::mem::replace(&mut self.listed_address, listed.clone())?;
        listed.filter(|to| *to != before && to != own.address).map(Action::AdoptAddress)
    }

    /// Reports that the node has committed the configuration at `index`, which lacks this server.
    #[must_use]
    pub fn on_removal_committed(own: &Own<'_>, index: Index) -> Option<Action> {
        (own.removal_in_log() == Some(index)).then_some(Action::Leave)
    }

    /// Reports the members that a peer has committed at `index`. A server that was away during its
    /// removal or replacement learns of it only in this way, because no leader sends it the log.
    pub fn on_committed_members(
        &mut self,
        own: &Own<'_>,
        members: &Configuration,
        index: Index,
    ) -> Option<Action> {
        if own.damaged.is_some() {
            // Once the successor is a learner, the cluster no longer depends on the damaged files.
            return members.contains(own.server.me).then_some(Action::SetAside);
        }
        // Until the log of a new server lists it, a later list may still precede its addition.
        let listed = own.server.node.filter(|node| !own.is_removed_from(node.configuration()));
        let earliest = listed.map(|node| node.configuration_index().next());
        let is_later = earliest.or(own.removal_in_log()).is_some_and(|earliest| index >= earliest);
        let is_known = matches!(self.exclusion, Some(Exclusion::Removed(_)));
        if !is_later || !own.is_removed_from(members) || is_known {
            return None;
        }
        if members.address_of(own.server.me.id) == Some(own.address) {
            self.exclusion = Some(Exclusion::Replaced);
            return None;
        }
        self.exclusion = Some(Exclusion::Removed(index));
        Some(Action::Leave)
    }

    /// Whether this process knows of a reason why it cannot speak for its member.
    #[must_use]
    pub fn state(&self, own: &Own<'_>) -> State {
        let Some(node) = own.server.node else {
            return State::Applicant(own.damaged.map_or(Cause::Empty, |_| Cause::Damaged));
        };
        let successor_of = own.predecessor.filter(|_| self.requests_to_join(own));
        match (self.exclusion, successor_of.map(|it| it.cause)) {
            _ if node.is_forked() => State::Forked,
            (Some(Exclusion::Removed(_)), _) => State::Removed,
            _ if self.origin == Origin::Duplicate && own.has_moved() => State::Copy,
            (_, Some(SuccessionCause::Rollback)) => State::Applicant(Cause::RolledBack),
            (_, Some(SuccessionCause::Move)) => State::Applicant(Cause::Moved),
            (Some(Exclusion::Replaced), None) => State::Applicant(Cause::Replaced),
            (None, None) if own.listed_address().is_some_and(|listed| listed != own.address) => {
                State::Applicant(Cause::Moved)
            }
            (None, None) => State::Member,
        }
    }

    /// Whether this server has given up its incarnation, and the cluster does not list the new one.
    #[must_use]
    pub fn requests_to_join(&self, own: &Own<'_>) -> bool {
        own.predecessor.is_some() && (self.is_unlisted || !own.server.contains(own.server.me))
    }

    /// Whether peers may hear this process even if they cannot dial it. A process on copied files
    /// or at another address must be found by a dial, because the original may still run.
    #[must_use]
    pub fn may_count_undialed(&self, own: &Own<'_>) -> bool {
        self.origin == Origin::Original && !own.has_moved()
    }

    /// Whether this server has been without a leader for long, and probes the other servers.
    #[must_use]
    pub fn is_searching(&self) -> bool {
        self.is_searching
    }

    /// Why this server waits, if an operator should know.
    #[must_use]
    pub fn obstacle(&self) -> Option<Obstacle> {
        match self.exclusion {
            Some(Exclusion::Removed(index)) => Some(Obstacle::Removed(index)),
            _ => self.obstacle.clone(),
        }
    }

    fn should_search(&self, own: &Own<'_>, now: Duration) -> bool {
        let knows_cluster = own.server.node.is_some() || !own.server.join_targets.is_empty();
        knows_cluster
            && !matches!(self.state(own), State::Removed | State::Forked)
            && now.saturating_sub(self.led_at) > own.election_timeout()
    }

    fn probe_targets(&self, own: &Own<'_>, others: &Others<'_>) -> BTreeSet<String> {
        let mut targets = BTreeSet::from_iter(self.accusation.iter().map(|it| &*it.by.address));
        if let Some(node) = own.leader_node() {
            let is_listed = |it: &&ServerAddr| node.configuration().address_of(it.id).is_some();
            targets.extend(others.applicants.iter().filter(is_listed).map(|it| &*it.address));
            // An applicant that cannot dial the leader may be unable to request to join.
            let listed = node.configuration().addresses();
            targets.extend(listed.filter(|it| leader::is_missed(own, node, it.0)).map(|it| it.1));
        } else if self.is_searching {
            let servers = others.peers.iter().chain(others.configured);
            targets.extend(servers.map(|server| &*server.address));
            targets.extend(own.listed_address());
            targets.extend(self.probes.reported_addresses(own));
        }
        targets.remove(own.address);
        targets.into_iter().map(str::to_owned).collect()
    }
}

/// The commands with which the leader of a unanimous election begins after a rollback. They raise
/// the level themselves, because the cluster had no leader that could have raised it.
#[must_use]
pub fn commands_after_rollback(revision: Revision) -> Vec<Payload> {
    let raise = store::Action::RaiseLevel(FeatureLevel::FENCES).to_bytes(None);
    vec![Payload::new(raise), Payload::new(Extension::SkipTo(revision).to_bytes(None))]
}

impl<'a> Own<'a> {
    /// This server in the incarnation that it has given up.
    #[must_use]
    pub fn previous(&self) -> Option<Member> {
        Some(Member { incarnation: self.predecessor?.incarnation, ..self.server.me })
    }

    /// Whether `members` lists this server neither in its present nor in its previous incarnation.
    #[must_use]
    pub fn is_removed_from(&self, members: &Configuration) -> bool {
        !members.contains(self.server.me) && !self.previous().is_some_and(|it| members.contains(it))
    }

    /// Whether the newest configuration lists this incarnation, and is committed.
    #[must_use]
    pub fn is_listed_for_good(&self) -> bool {
        self.server.contains(self.server.me)
            && self.server.node.is_some_and(|node| node.configuration_index() <= node.commit())
    }

    /// Where the log lists this incarnation.
    #[must_use]
    pub fn listed_address(&self) -> Option<&'a str> {
        self.server.members()?.address_of_member(self.server.me)
    }

    /// Whether the log lists the latest incarnation of this server's ID at another address.
    fn has_moved(&self) -> bool {
        let listed = self.server.members().and_then(|it| it.address_of(self.server.me.id));
        listed.is_some_and(|listed| listed != self.address)
    }

    /// The index of the entry that removes this server, if its log has one. A configuration that
    /// merely lacks the server is no proof, because a new member replays those before its addition.
    fn removal_in_log(&self) -> Option<Index> {
        self.server.node.filter(|node| node.is_leaving()).map(Node::configuration_index)
    }

    fn leader_node(&self) -> Option<&'a Node> {
        self.server.node.filter(|node| node.role() == RoleName::Leader)
    }

    fn cluster_id(&self) -> Option<[u8; 16]> {
        self.server.cluster_id.or(self.damaged.and_then(|it| it.cluster_id))
    }

    fn election_timeout(&self) -> Duration {
        Duration::from_millis(self.server.timing.election_max_ms.into())
    }
}
