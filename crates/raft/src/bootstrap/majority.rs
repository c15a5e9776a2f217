//! A bootstrap that needs only a majority of the listed servers. The others get reservations.
//!
//! **Safety.** A cluster is created only after all its voters have agreed to it. Any two majorities
//! share a server, and a server keeps its agreement until it learns that another cluster has been
//! created. So at most one cluster is created, as long as no server loses its directory.
//!
//! **Progress.** Servers may see different majorities, and propose different clusters. The voters
//! of a proposal agree in the order of their IDs, which prevents deadlock in the same way as
//! acquiring locks in a fixed order. The proposal with the highest agreed server waits for no other
//! proposal, so one proposal completes.
//!
//! This is not the default, because a majority of empty servers could replace a cluster whose only
//! remaining copy is unreachable.

use std::collections::BTreeMap;

use super::{Bootstrap, BootstrapError, BootstrapStatus, InitialCluster, NextStep, ServerAddr};
use crate::node::{Configuration, Member, NodeId, Reservation, ReservedRole, Voter, majority};

/// Whether a listed server responds.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum Presence {
    /// This server has a connection to it.
    Connected,
    /// There is no connection, but it is too early to proceed without the server, or it may have
    /// data.
    Awaited,
    /// Nothing has responded at its address for long enough.
    Absent,
}

/// The additional state of a bootstrap by a majority.
#[derive(Clone, Debug)]
pub(super) struct Majority {
    /// Recorded in the reservations.
    has_tls: bool,
    presence: BTreeMap<NodeId, Presence>,
}

impl Bootstrap {
    /// Lets a majority of the list bootstrap the cluster once the other servers are
    /// [absent](Presence::Absent). `has_tls` is recorded in their reservations.
    #[must_use]
    pub fn by_majority(mut self, has_tls: bool) -> Self {
        self.majority = Some(Majority { has_tls, presence: BTreeMap::new() });
        self
    }

    /// Records whether a listed server responds. Until then, it is awaited.
    pub fn set_presence(&mut self, id: NodeId, presence: Presence) {
        if let Some(state) = &mut self.majority {
            state.presence.insert(id, presence);
        }
    }

    /// Whether the cluster that this server has agreed to can never be created, because one of its
    /// voters has created another without this server.
    pub(crate) fn is_agreement_superseded(&self) -> bool {
        let Some((agreed, (_, existing))) = self.agreed.as_ref().zip(self.existing_cluster())
        else {
            return false;
        };
        let created = &existing.initial_cluster.configuration;
        created.reservation_at(&self.address).is_some()
            && !created.contains(self.me)
            && agreed.configuration.members().any(|voter| created.contains(voter))
    }

    pub(super) fn step_by_majority(&self, state: &Majority) -> Result<NextStep, BootstrapError> {
        self.check_statuses()?;
        if let Some(agreed) = &self.agreed {
            return self.await_agreement(agreed);
        }
        match self.proposal_of_predecessor() {
            Some(proposal) => Ok(NextStep::Agree(proposal.clone())),
            None => self.propose(state),
        }
    }

    fn check_statuses(&self) -> Result<(), BootstrapError> {
        for (peer, (_, status)) in &self.peer_statuses {
            let has_same_list = match status {
                BootstrapStatus::New { name, initial_servers } => {
                    Some(name) == self.name.as_ref() && *initial_servers == self.initial_servers
                }
                BootstrapStatus::Agreed(proposal) => self.is_majority_of_list(proposal),
                BootstrapStatus::Joining { .. } | BootstrapStatus::Member(_) => true,
            };
            if !has_same_list {
                return Err(BootstrapError::ServerListDiffers { peer: *peer });
            }
            if let BootstrapStatus::Agreed(proposal) = status
                && proposal.incarnation_of(self.me.id).is_some_and(|listed| listed != self.me)
            {
                return Err(BootstrapError::PeerWiped { wiped: self.me.id, me: self.me.id });
            }
        }
        Ok(())
    }

    /// Whether the voters are a majority of this server's list, and the rest of it is reserved.
    fn is_majority_of_list(&self, InitialCluster { name, configuration }: &InitialCluster) -> bool {
        let (voters, listed) = (configuration.voters().len(), self.initial_servers.len());
        let is_included = |ServerAddr { id, address }: &ServerAddr| {
            configuration.address_of(*id) == Some(address)
                || configuration.reservation_at(address).is_some()
        };
        Some(name) == self.name.as_ref()
            && voters >= majority(listed)
            && voters + configuration.reservations().len() == listed
            && self.initial_servers.iter().all(is_included)
    }

    fn await_agreement(&self, agreed: &InitialCluster) -> Result<NextStep, BootstrapError> {
        let (me, mut waiting) = (self.me.id, Vec::new());
        if !self.is_majority_of_list(agreed) {
            return Err(BootstrapError::ServerListDiffers { peer: me });
        }
        for voter in agreed.configuration.members().filter(|voter| *voter != self.me) {
            match self.peer_statuses.get(&voter.id) {
                Some((sender, _)) if *sender != voter => {
                    return Err(BootstrapError::PeerWiped { wiped: voter.id, me });
                }
                Some((_, BootstrapStatus::Agreed(theirs))) if theirs == agreed => {}
                _ => waiting.push(voter.id),
            }
        }
        Ok(match waiting.is_empty() {
            true => NextStep::Create(agreed.clone()),
            false => NextStep::WaitForPeers(waiting),
        })
    }

    /// A proposal to which all voters before this server have agreed.
    fn proposal_of_predecessor(&self) -> Option<&InitialCluster> {
        self.peer_statuses.values().find_map(|(sender, status)| {
            let BootstrapStatus::Agreed(proposal) = status else { return None };
            let voters = proposal.configuration.voters().iter().map(|voter| voter.member);
            let successor = voters.skip_while(|voter| voter != sender).nth(1);
            // Servers that need the whole list agree in any order, also before the first voter.
            let is_first = proposal.configuration.members().next() == Some(self.me)
                && proposal.configuration.reservations().is_empty();
            (is_first || successor == Some(self.me)).then_some(proposal)
        })
    }

    /// Proposes a cluster of the connected servers that have not agreed yet, if this server has the
    /// lowest ID among them.
    fn propose(&self, state: &Majority) -> Result<NextStep, BootstrapError> {
        let (mut voters, mut others, mut is_any_awaited) = (Vec::new(), Vec::new(), false);
        for server in &self.initial_servers {
            let voter = |member: Member| Voter { member, address: server.address.clone() };
            match (state.presence.get(&server.id), self.peer_statuses.get(&server.id)) {
                _ if server.id == self.me.id => voters.push(voter(self.me)),
                (Some(Presence::Connected), Some((member, BootstrapStatus::New { .. }))) => {
                    voters.push(voter(*member));
                }
                (Some(Presence::Absent), _) => others.push(server),
                // This includes a server that only joins: its operator expects an existing cluster.
                _ => {
                    is_any_awaited = true;
                    others.push(server);
                }
            }
        }
        if is_any_awaited || voters.len() < majority(self.initial_servers.len()) {
            return Ok(NextStep::WaitForPeers(others.iter().map(|server| server.id).collect()));
        }
        if let Some(first) = voters.first().filter(|first| first.member != self.me) {
            return Ok(NextStep::WaitForPeers(vec![first.member.id]));
        }
        let reserved = others.iter().map(|server| self.reservation_for(server, state)).collect();
        let configuration = Configuration::new(voters).and_then(|it| it.awaiting(reserved));
        let configuration = configuration.map_err(BootstrapError::InvalidMembers)?;
        let name = self.name.clone().unwrap_or_default();
        Ok(NextStep::Agree(InitialCluster { name, configuration }))
    }

    fn reservation_for(&self, server: &ServerAddr, state: &Majority) -> Reservation {
        let (mut hash, mut id) = (blake3::Hasher::new(), [0; 8]);
        hash.update(&self.me.incarnation.0.to_le_bytes()).update(server.address.as_bytes());
        hash.finalize_xof().fill(&mut id);
        let id = u64::from_le_bytes(id).max(1);
        Reservation::new(id, &server.address, state.has_tls, ReservedRole::Voter)
    }
}

#[cfg(test)]
mod tests;
