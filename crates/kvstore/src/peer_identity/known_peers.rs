//! Which process speaks for each member, and where peers listen. A peer's address comes from the
//! log, or from the peer itself while the log does not list it yet.

use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::time::Duration;

use raft::bootstrap::{ClusterInfo, ServerAddr};
use raft::node::{COUNTER_MAX, Configuration, Index, Member, Node, NodeId, Term};
use raft::storage::{BootId, DirEpoch, EpochCheck, PeerEpochs};

use super::{LocalServer, PeerSession};
use crate::store::FeatureLevel;
use crate::wire::handshake::Welcome;

/// With so many peers reached, [`KnownPeers`] forgets those that this server has in no list.
const REACHED_MAX: usize = 128;

/// Addresses that are believed though the log does not list their servers.
const LEARNED_ADDRESSES_MAX: usize = 64;

/// A server that has not been heard for so long need not be answered.
pub const SILENCE_MAX: Duration = Duration::from_secs(10);

/// How long a peer that connected is looked for at the address where it should listen.
pub const VERIFY_TIMEOUT: Duration = Duration::from_secs(2);

/// A peer that a dial of this server has reached, or that is heard without one.
#[derive(Debug)]
struct ReachedPeer {
    is_dialed: bool,
    /// Its start at that time.
    boot_id: BootId,
    /// The cluster that it said it belongs to.
    cluster: Option<[u8; 16]>,
    /// Where the dial went.
    address: String,
    /// The highest feature level that its program can apply.
    level: FeatureLevel,
    /// The lower level at which it holds the cluster.
    hold: Option<FeatureLevel>,
}

impl ReachedPeer {
    fn dialed(peer: &PeerSession, address: &str) -> ReachedPeer {
        let PeerSession { epoch, cluster, level, hold, .. } = *peer;
        let (boot_id, address) = (epoch.boot_id, address.to_owned());
        ReachedPeer { is_dialed: true, boot_id, cluster, address, level, hold }
    }
}

/// What a process knows of its peers beside their epochs.
#[derive(Debug, Default)]
pub struct KnownPeers {
    reached: BTreeMap<Member, ReachedPeer>,
    /// The members for which another process speaks now, until the node has been told.
    changed_processes: BTreeSet<Member>,
    /// The members of which two processes have run at the same time. Only a dial admits them.
    contested: BTreeSet<Member>,
    /// The members that each listed peer has in its newest configuration, committed or not.
    vouched: BTreeMap<Member, Vec<Member>>,
    /// The feature level at which this server holds the cluster.
    own_hold: Option<FeatureLevel>,
    /// Where peers listen that the log does not list, or lists at an outdated address.
    learned_addresses: BTreeMap<Member, String>,
    /// The newest committed member list that a peer has reported, and its index.
    reported_members: Option<(Index, Configuration)>,
    /// An address was learned since [`take_new_addresses`](Self::take_new_addresses) was called.
    has_new_addresses: bool,
}

/// Which peers were reached.
impl KnownPeers {
    /// A dial to `address` has reached a peer: compares how far its data directory has come with
    /// how far it was ever seen to be, and records it, a later start durably.
    ///
    /// Only peers of this cluster are recorded, or those that may come to be in it. The log need
    /// not list them, since this server may have been away when they became members.
    ///
    /// # Errors
    /// The own disk failed. That says nothing of the peer: this server must stop, and act on
    /// nothing that comes over the connection.
    pub fn record_dial(
        &mut self,
        local: &LocalServer<'_>,
        epochs: &mut PeerEpochs,
        peer: &PeerSession,
        address: &str,
    ) -> io::Result<EpochCheck> {
        let PeerSession { member, epoch, cluster, .. } = *peer;
        let is_ours = local.cluster_id.is_none() || cluster == local.cluster_id;
        if !is_ours {
            // One that says that it is in no cluster may have forgotten that it is.
            let is_foreign = cluster.is_some();
            return Ok(if is_foreign { EpochCheck::Current } else { epochs.check(member, epoch) });
        }
        let check = epochs.record(member, epoch, |member| local.is_known(member))?;
        if check == EpochCheck::Restarted && !self.reached.contains_key(&member) {
            self.changed_processes.insert(member);
        }
        if let EpochCheck::Current | EpochCheck::Restarted = check {
            self.insert(local, ReachedPeer::dialed(peer, address), member);
        }
        Ok(check)
    }

    /// Accepts the messages of a peer that no dial has found at `address`, unless there is evidence
    /// against it. The caller must have no connection to another process of that member.
    pub fn admit_undialed(
        &mut self,
        local: &LocalServer<'_>,
        peer: &PeerSession,
        address: &str,
    ) -> bool {
        let is_ours = local.cluster_id.is_none() || peer.cluster == local.cluster_id;
        let is_admitted = peer.is_duplex && is_ours && !self.contested.contains(&peer.member);
        if is_admitted {
            // A hello does not name the hold, so that of the last dial remains.
            let hold = self.reached.get(&peer.member).and_then(|it| it.hold);
            let reached =
                ReachedPeer { is_dialed: false, hold, ..ReachedPeer::dialed(peer, address) };
            self.insert(local, reached, peer.member);
        }
        is_admitted
    }

    /// Compares a peer that has connected with the process that responded to a later dial. Returns
    /// all contested members if there is a new one. The caller must then record them durably.
    ///
    /// A process starts only after its predecessor on the same directory has exited, and has a
    /// higher boot number. If the dialed process is not the later one, both ran at the same time.
    pub fn note_rival(
        &mut self,
        local: &LocalServer<'_>,
        caller: &PeerSession,
        dialed: &PeerSession,
    ) -> Option<&BTreeSet<Member>> {
        let (one, other) = (caller.epoch.boot_id, dialed.epoch.boot_id);
        let are_rivals = caller.member == dialed.member && one != other && one.boot >= other.boot;
        if !are_rivals || !local.contains(caller.member) || !self.contested.insert(caller.member) {
            return None;
        }
        self.contested.retain(|member| local.contains(*member));
        Some(&self.contested)
    }

    /// Restores the members that [`note_rival`](Self::note_rival) has returned in an earlier run.
    pub fn set_contested(&mut self, members: BTreeSet<Member>) {
        self.contested = members;
    }

    fn insert(&mut self, local: &LocalServer<'_>, reached: ReachedPeer, member: Member) {
        if !self.reached.contains_key(&member) && self.reached.len() >= REACHED_MAX {
            self.reached.retain(|reached, _| local.is_known(*reached));
            // Before there is a log, any number of incarnations of a server may be known.
            if self.reached.len() >= REACHED_MAX {
                self.reached.clear();
            }
        }
        let boot_id = reached.boot_id;
        if self.reached.insert(member, reached).is_some_and(|before| before.boot_id != boot_id) {
            self.changed_processes.insert(member);
        }
    }

    /// Takes a member for which another process speaks now. The node must be told of it before it
    /// gets any further message. Call this after every dial and every admission.
    pub fn take_changed_process(&mut self) -> Option<Member> {
        self.changed_processes.pop_first()
    }

    /// Whether `peer` claims to succeed a listed incarnation that this server still `reaches`, and
    /// no listed member confirms that. Copies of all voters can elect a leader among themselves,
    /// and the original cluster must not follow it.
    pub(super) fn is_false_successor(
        &self,
        local: &LocalServer<'_>,
        peer: Member,
        reaches: impl Fn(Member) -> bool,
    ) -> bool {
        let Some(members) = local.members().filter(|it| !it.contains(peer)) else { return false };
        members
            .members()
            .any(|listed| listed.id == peer.id && (listed == local.me || reaches(listed)))
            && !self.vouched.values().any(|members| members.contains(&peer))
    }

    /// Whether the start of a peer that its connection names is the one that is heard, as one of
    /// the cluster `ours`.
    #[must_use]
    pub fn is_verified(&self, ours: Option<[u8; 16]>, peer: &PeerSession) -> bool {
        let Some(reached) = self.reached.get(&peer.member) else { return peer.is_verified.get() };
        let is_ours = ours.is_none() || reached.cluster == ours;
        let is_same = is_ours && reached.boot_id == peer.epoch.boot_id;
        // Among dialed starts, the epochs reject all but the latest.
        peer.is_verified.set(reached.is_dialed && (is_same || peer.is_verified.get()));
        is_same || peer.is_verified.get()
    }

    /// Whether this member is heard although no dial has reached its present start.
    #[must_use]
    pub fn is_undialed(&self, member: Member) -> bool {
        self.reached.get(&member).is_some_and(|it| !it.is_dialed)
    }

    /// The other members that are not known to have a feature level, each with the level that it
    /// had when a dial last reached it.
    pub fn members_below(
        &self,
        node: &Node,
        needed: FeatureLevel,
    ) -> impl Iterator<Item = (Member, Option<FeatureLevel>)> {
        let others = node.configuration().members().filter(|member| *member != node.me());
        let levels = others.map(|member| (member, self.reached.get(&member).map(|it| it.level)));
        levels.filter(move |(_, level)| *level < Some(needed))
    }

    /// A peer of this cluster speaks in a term. False if it does not count. One that was reached
    /// before it was a member is recorded again, durably, as one that is: a copy of its directory
    /// from before has forgotten its votes.
    pub(super) fn record_term(
        &mut self,
        local: &LocalServer<'_>,
        epochs: &mut PeerEpochs,
        peer: &PeerSession,
        term: Term,
    ) -> io::Result<bool> {
        // No election can have reached such a term. The node refuses the message for it.
        // An undialed start may be a copy, whose terms say nothing about the original.
        if term.0 > COUNTER_MAX || self.is_undialed(peer.member) {
            return Ok(true);
        }
        let member = peer.member;
        let epoch = epochs.record_term(member, term);
        if term != Term(0) && !peer.is_recorded_as_member.get() {
            // Among many peers it may have been forgotten since it was reached.
            let epoch = epoch.unwrap_or(DirEpoch { term: peer.epoch.term.max(term), ..peer.epoch });
            let check = epochs.record(member, epoch, |member| local.is_known(member))?;
            if check != EpochCheck::Current {
                return Ok(false);
            }
            // There may be no place for it until the log lists it.
            let recorded = epochs.recorded(member);
            peer.is_recorded_as_member.set(recorded.is_some_and(|epoch| epoch.term > Term(0)));
        }
        self.keep_address(local, member);
        Ok(true)
    }
}

/// Which members hold the feature level. A hold is not replicated state: a member names it in its
/// welcome, so that leaders of earlier releases respect it too.
impl KnownPeers {
    /// For a server that keeps the feature level of its cluster from rising above `hold`.
    #[must_use]
    pub fn with_hold(hold: Option<FeatureLevel>) -> KnownPeers {
        KnownPeers { own_hold: hold, ..KnownPeers::default() }
    }

    /// The welcome for another server. Clients get [`LocalServer::welcome`], because they avoid a
    /// server that names a low level.
    #[must_use]
    pub fn welcome_to_peer(&self, local: &LocalServer<'_>, version: u16) -> Welcome {
        let welcome = local.welcome(version);
        let held = self.own_hold.unwrap_or(welcome.level);
        Welcome { level: welcome.level.min(held), ..welcome }
    }

    /// The members that hold the feature level below `needed`, including this server.
    pub(crate) fn holders_below(
        &self,
        node: &Node,
        needed: FeatureLevel,
    ) -> impl Iterator<Item = Member> {
        node.configuration().members().filter(move |member| {
            let of_peer = || self.reached.get(member)?.hold;
            let hold = if *member == node.me() { self.own_hold } else { of_peer() };
            hold.is_some_and(|hold| hold < needed)
        })
    }
}

/// Where peers listen.
impl KnownPeers {
    /// Where a member listens: as the log says, or as it said itself if the log does not list it.
    #[must_use]
    pub fn address_of<'a>(&'a self, local: &LocalServer<'a>, member: Member) -> Option<&'a str> {
        let listed = local.members().and_then(|members| members.address_of_member(member));
        listed.or_else(|| self.learned_addresses.get(&member).map(String::as_str))
    }

    /// The servers that this one may have to send something to: the members of the cluster, or,
    /// while it does not know them, the servers of its configuration file and those that it asks to
    /// be added. A server that was away may have to answer a leader that its log does not list, so
    /// the addresses that peers said themselves are among them.
    ///
    /// Two incarnations of one server may be members at the same time, each at its own address, and
    /// this server may be one of them: until the change in which one replaces the other is
    /// finished, both are needed.
    #[must_use]
    pub fn peers(&self, local: &LocalServer<'_>) -> BTreeSet<ServerAddr> {
        let me = local.me;
        let members = local.members().into_iter().flat_map(Configuration::addresses);
        let learned = self.learned_addresses.iter().map(|(member, at)| (*member, at.as_str()));
        let known = members.chain(learned).chain(self.added_members(local));
        let known = known.filter(|(member, _)| *member != me);
        let mut peers: BTreeSet<ServerAddr> = known
            .map(|(member, address)| ServerAddr { id: member.id, address: address.to_owned() })
            .collect();
        if !local.knows_members() {
            let named: Vec<NodeId> = peers.iter().map(|peer| peer.id).collect();
            let configured = local.initial_servers.iter().filter(|it| !named.contains(&it.id));
            // A learned address may be that of a replaced incarnation, so it hides no join target.
            let servers = configured.chain(local.join_targets);
            peers.extend(servers.filter(|server| server.id != me.id).cloned());
        }
        peers
    }

    /// Where a peer that connected must be reached by a dial before more of its messages count;
    /// `None` if it was reached, if this server does not know where it listens, or if it is of
    /// another cluster.
    /// Before the members are known that is where the server of its name listens, which may be
    /// another incarnation of it.
    ///
    /// This server reads on from a peer whose address it does not know, and counts nothing that the
    /// peer says before it has said where it listens. In the end it does so too with another
    /// incarnation of a server, at another address.
    #[must_use]
    pub fn address_to_verify(
        &self,
        local: &LocalServer<'_>,
        peer: &PeerSession,
    ) -> Option<ServerAddr> {
        let is_foreign = local.cluster_id.is_some() && peer.cluster != local.cluster_id;
        if is_foreign || self.is_verified(local.cluster_id, peer) {
            return None;
        }
        let id = peer.member.id;
        let address = match self.address_of(local, peer.member) {
            Some(address) => Some(ServerAddr { id, address: address.to_owned() }),
            None if local.knows_members() => None,
            None => self.peers(local).into_iter().find(|server| server.id == id),
        };
        address.filter(|address| peer.failed_address.borrow().as_ref() != Some(address))
    }

    /// A peer that connected was not reached at the address [to verify](Self::address_to_verify)
    /// within [`VERIFY_TIMEOUT`]. False if it must listen there: then its connection is to be
    /// closed. Otherwise its messages are read on, and it is looked for again only at another
    /// address.
    #[must_use]
    pub fn verification_failed(
        &self,
        local: &LocalServer<'_>,
        peer: &PeerSession,
        address: ServerAddr,
    ) -> bool {
        peer.failed_address.replace(Some(address));
        self.address_of(local, peer.member).is_none()
    }

    /// A peer of this cluster has said who the members are, and so where it listens itself.
    pub fn learn_address(&mut self, from: Member, members: &Configuration) {
        if let Some(address) = members.address_of_member(from) {
            self.add_address(from, address);
        }
    }

    /// Keeps the committed member list of a peer that the log lists, if it is the newest so far.
    pub fn learn_members(&mut self, local: &LocalServer<'_>, from: Member, cluster: &ClusterInfo) {
        self.vouched.insert(from, cluster.members.members().collect());
        self.vouched.retain(|reporter, _| local.contains(*reporter));
        let newest = self.reported_members.as_ref().map(|(index, _)| *index);
        if let Some(index) = cluster.config_index.filter(|index| Some(*index) > newest)
            && local.contains(from)
        {
            self.reported_members = Some((index, cluster.members.clone()));
            self.has_new_addresses = true;
        }
    }

    /// The members that were added while this server was away. One of them may lead, and may be
    /// unable to dial this server.
    fn added_members<'a>(
        &'a self,
        local: &'a LocalServer<'_>,
    ) -> impl Iterator<Item = (Member, &'a str)> {
        let is_newer = |(index, members): &&(Index, Configuration)| {
            local.knows_members()
                && local.node.is_some_and(|node| *index > node.configuration_index())
                && members.contains(local.me)
        };
        let reported = self.reported_members.iter().filter(is_newer);
        reported.flat_map(|(_, members)| members.addresses()).filter(|it| !local.contains(it.0))
    }

    /// A peer speaks that may have to be answered: keeps the address at which it was reached, if
    /// neither the log nor the peer itself says where it listens.
    fn keep_address(&mut self, local: &LocalServer<'_>, member: Member) {
        if local.contains(member) || self.learned_addresses.contains_key(&member) {
            return;
        }
        if let Some(reached) = self.reached.get(&member) {
            let address = reached.address.clone();
            self.add_address(member, &address);
        }
    }

    /// A peer listens there that the log does not list.
    pub fn add_address(&mut self, member: Member, address: &str) {
        let is_known = self.learned_addresses.get(&member).is_some_and(|known| known == address);
        let has_place = self.learned_addresses.contains_key(&member)
            || self.learned_addresses.len() < LEARNED_ADDRESSES_MAX;
        if !is_known && has_place {
            self.learned_addresses.insert(member, address.to_owned());
            self.has_new_addresses = true;
        }
    }

    /// A member was not found at the address in this server's log, and its own log lists it at
    /// another one. This server may have missed an update, so it dials that address too.
    pub fn add_updated_address(&mut self, member: Member, address: &str) {
        self.reached.remove(&member);
        self.add_address(member, address);
    }

    /// Whether an address was learned since the last call, so that there is another peer to dial.
    #[must_use]
    pub fn take_new_addresses(&mut self) -> bool {
        std::mem::take(&mut self.has_new_addresses)
    }

    /// Forgets the addresses of peers that are where the log lists them, and of those that are not
    /// heard any more.
    pub fn forget_learned_addresses(
        &mut self,
        local: &LocalServer<'_>,
        is_heard: impl Fn(NodeId) -> bool,
    ) {
        self.learned_addresses.retain(|member, learned| {
            let listed = local.members().and_then(|members| members.address_of_member(*member));
            let reached = self.reached.get(member).filter(|it| it.is_dialed);
            let reached = reached.map(|it| it.address.as_str());
            listed.is_none_or(|listed| listed != learned.as_str() && Some(listed) != reached)
                && is_heard(member.id)
        });
    }

    /// Whether there is a peer to dial that the log does not list.
    #[must_use]
    pub fn has_learned_addresses(&self) -> bool {
        !self.learned_addresses.is_empty()
    }
}
