//! Places that are reserved for servers that have not started yet.
//!
//! A [`Change`] names the incarnation of a new server, so that server must be running. A
//! reservation names only an address. It receives no entries and counts toward no quorum. The
//! configuration that first lists a member at that address also removes the reservation, so a
//! reservation is claimed at most once, whichever leader handles the claim.
//!
//! The new member keeps the reservation's number as its ID, but has its own random incarnation. If
//! it took that number as its incarnation, two directories could share one, and a server that has
//! lost its disk could vote twice.

use serde::{Deserialize, Serialize};

use crate::node::Node;
use crate::node::membership::{
    AddressUrls, Change, ChangeError, Configuration, ConfigurationError, Learner,
};
use crate::node::quorum::majority;
use crate::node::replication::ProposeError;
use crate::node::types::{Index, Member};

/// A place for the server that will be reachable at an address.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[non_exhaustive]
pub struct Reservation {
    /// Identifies the reservation, and later the member that has claimed it. It is never 0.
    pub id: u64,
    /// Where the other servers will reach the member, as `host:port`.
    pub address: String,
    /// Whether that address was given as one with TLS. Raft does not use this.
    pub has_tls: bool,
    /// What the member becomes.
    pub role: ReservedRole,
}

/// What the server that claims a reservation becomes.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub enum ReservedRole {
    /// It votes as soon as it has caught up.
    Voter,
    /// It does not vote until it is promoted.
    Learner,
}

/// A requested change of the reservations or addresses, which leaves the members as they are.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum ReservationChange {
    /// Adds a reservation. Its ID and its address must be unused.
    Reserve(Reservation),
    /// Removes the open reservation with this ID.
    Cancel(u64),
    /// Replaces the open reservation that has the same ID.
    Update(Reservation),
    /// Changes the address of a member. The member keeps its incarnation, so the caller must ensure
    /// that copies of its directory never run at both addresses at the same time.
    SetAddress(Member, String),
    /// Replaces the URLs of some addresses, after an optional other change and in the same entry.
    /// Versions of this crate without this variant cannot read the resulting configuration.
    SetUrls(Vec<AddressUrls>, Option<Box<ReservationChange>>),
}

/// The part of a [`Configuration`] that concerns reservations.
///
/// Invariants: all IDs differ, no two open reservations have the same address, no member has the
/// address of an open reservation, and only members are in `claimed`.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub(super) struct Reservations {
    pub(super) open: Vec<Reservation>,
    /// The members that have claimed a reservation, with its ID.
    pub(super) claimed: Vec<(Member, u64)>,
    /// See [`Configuration::voters_required`]. It is 0 if there is no such requirement.
    pub(super) voters_required: u32,
}

impl Reservation {
    /// A reservation with these fields.
    #[must_use]
    pub fn new(id: u64, address: impl Into<String>, has_tls: bool, role: ReservedRole) -> Self {
        Self { id, address: address.into(), has_tls, role }
    }

    /// Whether it is for this address. Host names are not case-sensitive.
    #[must_use]
    pub fn is_at(&self, address: &str) -> bool {
        self.address.eq_ignore_ascii_case(address)
    }
}

impl Reservations {
    pub(super) const NONE: Self =
        Self { open: Vec::new(), claimed: Vec::new(), voters_required: 0 };

    /// What remains of these reservations in a configuration with the members of `next`.
    pub(super) fn carried_into(&self, next: &Configuration) -> Self {
        let mut carried = self.clone();
        carried.claimed.retain(|(member, _)| next.contains(*member));
        carried.open.retain(|reservation| {
            let claimant = next.addresses().find(|(_, address)| reservation.is_at(address));
            carried.claimed.extend(claimant.map(|(member, _)| (member, reservation.id)));
            claimant.is_none()
        });
        // While the configuration is joint, the new voters may not hold any of the log.
        if !next.is_joint() && next.voters().len() >= carried.voters_required as usize {
            carried.voters_required = 0;
        }
        carried
    }

    /// Checks the invariants and the limits.
    pub(super) fn check(&self, members: &Configuration) -> Result<(), ConfigurationError> {
        let members_max = Configuration::MEMBERS_MAX;
        if members.members().count().max(self.claimed.len()) + self.open.len()
            > members_max as usize
        {
            return Err(ConfigurationError::TooMany { members_max });
        }
        let invalid = |text: &str| Err(ConfigurationError::Malformed(text.to_owned()));
        let claimed_ids = self.claimed.iter().map(|(_, id)| *id);
        let mut ids: Vec<u64> = self.open.iter().map(|it| it.id).chain(claimed_ids).collect();
        ids.sort_unstable();
        if ids.first() == Some(&0) || !ids.is_sorted_by(|first, second| first < second) {
            return invalid("the ID of a reservation is 0 or is used twice");
        }
        if !self.claimed.iter().all(|(member, _)| members.contains(*member)) {
            return invalid("a reservation is claimed by a server that is not a member");
        }
        for (position, reservation) in self.open.iter().enumerate() {
            let bytes = reservation.address.len();
            if bytes == 0 || bytes > Configuration::ADDRESS_BYTES_MAX as usize {
                return invalid("a reserved address is empty or too long");
            }
            let earlier = self.open.iter().take(position).map(|it| it.address.as_str());
            let mut used = members.addresses().map(|(_, address)| address).chain(earlier);
            if used.any(|address| reservation.is_at(address)) {
                return invalid("a reserved address is in use");
            }
        }
        Ok(())
    }
}

impl Configuration {
    /// The reservations that no server has claimed, oldest first.
    #[must_use]
    pub fn reservations(&self) -> &[Reservation] {
        &self.reservations.open
    }

    /// The open reservation for this address.
    #[must_use]
    pub fn reservation_at(&self, address: &str) -> Option<&Reservation> {
        self.reservations().iter().find(|reservation| reservation.is_at(address))
    }

    /// The ID of the reservation that this member has claimed.
    #[must_use]
    pub fn claimed_id(&self, member: Member) -> Option<u64> {
        self.reservations.claimed.iter().find(|(it, _)| *it == member).map(|(_, id)| *id)
    }

    /// The number of voters that a restored cluster must reach before it may serve clients, until
    /// it has reached that number once. Raft itself does not enforce this.
    ///
    /// The number is a majority of the servers that were listed for the restore. A server votes in
    /// only one cluster, so if a snapshot is restored on several of them, at most one of the
    /// resulting clusters serves clients.
    #[must_use]
    pub fn voters_required(&self) -> Option<u32> {
        Some(self.reservations.voters_required).filter(|required| *required > 0)
    }

    /// This configuration of a restored cluster, with reservations for its other members.
    ///
    /// # Errors
    /// An ID or an address is used twice, or a limit is exceeded.
    pub fn awaiting(&self, open: Vec<Reservation>) -> Result<Self, ConfigurationError> {
        let voters = self.voters().len();
        let listed = voters + open.iter().filter(|it| it.role == ReservedRole::Voter).count();
        let required = Some(majority(listed)).filter(|required| *required > voters).unwrap_or(0);
        let voters_required = u32::try_from(required).unwrap_or(u32::MAX);
        self.clone().with_reservations(Reservations { open, claimed: Vec::new(), voters_required })
    }

    /// This configuration with the member IDs and the open reservations of another cluster.
    ///
    /// # Errors
    /// An ID is 0 or is used twice, or a server is not a member.
    #[doc(hidden)]
    pub fn with_claimed_ids(
        &self,
        claimed: Vec<(Member, u64)>,
        open: Vec<Reservation>,
    ) -> Result<Self, ConfigurationError> {
        self.clone().with_reservations(Reservations { open, claimed, voters_required: 0 })
    }

    /// The change by which `member` takes the place that is reserved at `address`, if it may.
    ///
    /// A restored cluster that awaits its members accepts no requests, so an operator cannot
    /// replace a learner that has lost its directory. The next server at its address does that.
    #[must_use]
    pub fn claim_by(&self, member: Member, address: &str) -> Option<Change> {
        let is_there = |it: &&Learner| it.address.eq_ignore_ascii_case(address);
        let lost = self.voters_required().and(self.learners().iter().find(is_there));
        let role = self.reservation_at(address).map(|reservation| reservation.role);
        let address = address.to_owned();
        let change = match role {
            Some(ReservedRole::Voter) => Change::AddVoter { member, address },
            Some(ReservedRole::Learner) => Change::AddLearner { member, address },
            None => Change::Replace { old: lost?.member.id, member, address },
        };
        self.joint_by(&change).is_ok().then_some(change)
    }

    /// The joint configuration that begins `change`.
    pub(super) fn joint_reserving(&self, change: &ReservationChange) -> Result<Self, ChangeError> {
        let mut reservations = self.reservations.clone();
        match change {
            ReservationChange::Reserve(reservation) => reservations.open.push(reservation.clone()),
            ReservationChange::Cancel(id) => reservations.open.retain(|it| it.id != *id),
            ReservationChange::Update(new) => {
                let same = reservations.open.iter_mut().filter(|it| it.id == new.id);
                same.for_each(|it| it.clone_from(new));
            }
            ReservationChange::SetAddress(member, address) => {
                return self.joint_with_address(*member, address);
            }
            ReservationChange::SetUrls(urls, first) => {
                let joint = match first {
                    Some(first) => self.joint_reserving(first)?,
                    None => self.joint_with(self.clone().into_parts())?,
                };
                return Ok(joint.with_urls(urls)?);
            }
        }
        if reservations == self.reservations {
            let text = "there is no such reservation".to_owned();
            return Err(ConfigurationError::Malformed(text).into());
        }
        Ok(self.joint_with(self.clone().into_parts())?.with_reservations(reservations)?)
    }

    fn joint_with_address(&self, member: Member, address: &str) -> Result<Self, ChangeError> {
        let bytes_max = Configuration::ADDRESS_BYTES_MAX;
        if address.is_empty() || address.len() > bytes_max as usize {
            return Err(ChangeError::Address { bytes_max });
        }
        // The member would otherwise claim that reservation.
        if self.reservation_at(address).is_some() {
            return Err(ConfigurationError::Malformed("the address is reserved".to_owned()).into());
        }
        let mut parts = self.clone().into_parts();
        let voters = parts.voters.iter_mut().map(|it| (it.member, &mut it.address));
        let learners = parts.learners.iter_mut().map(|it| (it.member, &mut it.address));
        let found = voters.chain(learners).find(|(listed, _)| *listed == member);
        address.clone_into(found.ok_or(ChangeError::Unknown(member.id))?.1);
        self.joint_with(parts)
    }
}

impl Node {
    /// Begins a change of the reservations. It takes the same steps as a
    /// [change of the membership](Self::change_membership), and its end is reported the same way.
    ///
    /// Versions of this crate without reservations cannot read the resulting configuration, so all
    /// members must be upgraded first.
    ///
    /// # Errors
    /// The change was rejected, and nothing was appended.
    pub fn change_reservations(
        &mut self,
        change: &ReservationChange,
    ) -> Result<Index, ProposeError> {
        self.begin_requested(|current| current.joint_reserving(change))
    }

    /// Adds `member` if `address` is reserved, and returns whether this node has begun to do so.
    /// The caller must have reached that very incarnation at the address. Call this again until the
    /// reservation is gone: the node may not lead, or another change may be in progress.
    pub fn claim_reservation(&mut self, member: Member, address: &str) -> bool {
        let Some(change) = self.membership.current().claim_by(member, address) else {
            return false;
        };
        let has_begun = self.begin_checked(|current| current.joint_by(&change)).is_ok();
        self.assert_invariants();
        has_begun
    }

    /// Whether the configuration lists `member`, other than by a claim that may still be lost.
    ///
    /// A server stops requesting to join when it receives its first entry. If the next leader then
    /// overwrote the claim, the reservation would stay open forever. So until the claim is
    /// committed, the leader sends that server nothing, and its request to join remains valid.
    #[must_use]
    pub fn has_admitted(&self, member: Member) -> bool {
        let current = self.membership.current();
        let is_claiming = current.is_joint()
            && current.learner(member).is_some()
            && (current.claimed_id(member).is_some() || current.voters_required().is_some())
            && !self.membership.before().contains(member);
        current.contains(member) && !is_claiming
    }
}

#[cfg(test)]
mod tests;
