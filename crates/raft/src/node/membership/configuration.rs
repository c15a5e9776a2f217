//! Who belongs to the cluster: who votes, who voted before the change that is under way, and who
//! only learns. Its bytes stand in the log, in snapshots and in the founding charter.

use std::sync::Arc;

use bytes::Bytes;
use serde::{Deserialize, Serialize};

use super::reservation::Reservations;
use super::starts::RecordedStart;
use super::urls::AddressUrls;
use crate::node::quorum::Quorum;
use crate::node::types::{Member, NodeId};

/// A voter and where it listens.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct Voter {
    /// The server and the incarnation of its directory.
    pub member: Member,
    /// Where the others reach it, as `host:port`.
    pub address: String,
}

/// A server that receives the log and does not vote (4.2.1).
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct Learner {
    /// The server and the incarnation of its directory.
    pub member: Member,
    /// Where the others reach it, as `host:port`.
    pub address: String,
    /// What is to become of it.
    pub plan: LearnerPlan,
}

/// What is to become of a learner. The configuration says it, so any leader can carry it out.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub enum LearnerPlan {
    /// It remains a learner until another change promotes it.
    Stay,
    /// It votes as soon as it has caught up.
    Promote {
        /// The voter that goes in the same change.
        replaces: Option<Member>,
    },
}

/// The lists that make up a configuration, as they are encoded.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct ConfigurationParts {
    /// Who votes; while the configuration changes, who will.
    pub voters: Vec<Voter>,
    /// Who voted before a change that is not finished.
    pub outgoing: Vec<Voter>,
    /// Who only learns.
    pub learners: Vec<Learner>,
}

/// The members of a cluster, as an entry of the log carries them. With outgoing voters it is
/// *joint* (4.3): then a decision needs a majority of the voters and one of the outgoing voters.
///
/// Invariants:
/// - each list is sorted by member and names no server twice, in no two incarnations;
/// - no learner votes, in either half. Another incarnation of the same server may: a server that
///   lost its disk learns under a new incarnation until that replaces the old one;
/// - it lists no more members, and no longer addresses, than a cluster may have, also if it comes
///   from the network or the disk.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
pub struct Configuration {
    parts: ConfigurationParts,
    pub(super) reservations: Reservations,
    /// `None` if there are none. The pointer keeps the messages that contain this type small.
    pub(super) urls: Option<Arc<Vec<AddressUrls>>>,
    /// `None` if there are none.
    pub(super) starts: Option<Arc<Vec<RecordedStart>>>,
}

/// Why lists or bytes are not a configuration.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum ConfigurationError {
    /// A version that this program does not know.
    #[error("unsupported configuration version {0}; use the newer program that wrote it")]
    Version(u8),
    /// Not a configuration at all.
    #[error("invalid configuration: {0}")]
    Malformed(String),
    /// The same server stands in one of its lists twice.
    #[error("server {0} appears twice in the configuration")]
    Twice(Member),
    /// The same member votes and only learns.
    #[error("server {0} is both a voter and a learner in the configuration")]
    VoterAndLearner(Member),
    /// A limit.
    #[error("too many members (limit {members_max})")]
    TooMany {
        /// The limit.
        members_max: u32,
    },
    /// A limit.
    #[error("the address of {member} is too long: {bytes} bytes (limit {bytes_max})")]
    Address {
        /// Whose address it is.
        member: Member,
        /// How long it is.
        bytes: u64,
        /// The limit.
        bytes_max: u32,
    },
}

/// The empty configuration, of a server that has not seen any.
pub(in crate::node) static EMPTY: Configuration = Configuration {
    parts: ConfigurationParts { voters: Vec::new(), outgoing: Vec::new(), learners: Vec::new() },
    reservations: Reservations::NONE,
    urls: None,
    starts: None,
};

impl Configuration {
    /// As many members as a cluster may have, learners included. Every commit counts them.
    pub const MEMBERS_MAX: u32 = 64;
    /// The longest address of a member, in bytes: a host name of 253, a colon and a port.
    pub const ADDRESS_BYTES_MAX: u32 = 259;

    /// Voters alone. Whatever it can say is written in it, so that the hash of a founding charter
    /// does not depend on the program's version.
    const VOTERS_ONLY: u8 = 1;
    /// All lists.
    const ALL_PARTS: u8 = 2;
    /// All lists, then the reservations. It is written only if there are any.
    const WITH_RESERVATIONS: u8 = 3;
    /// The same, then the URLs. It is written only if there are any.
    const WITH_URLS: u8 = 4;
    /// The same, then the recorded starts. It is written only if there are any.
    const WITH_STARTS: u8 = 5;

    /// A configuration of these voters alone, in any order.
    ///
    /// # Errors
    /// A server is named twice, or a limit is passed.
    pub fn new(voters: Vec<Voter>) -> Result<Self, ConfigurationError> {
        Self::from_parts(ConfigurationParts { voters, ..ConfigurationParts::default() })
    }

    /// A configuration of these lists, each in any order.
    ///
    /// # Errors
    /// They contradict each other, or pass a limit.
    pub fn from_parts(mut parts: ConfigurationParts) -> Result<Self, ConfigurationError> {
        parts.voters.sort_by_key(|voter| voter.member);
        parts.outgoing.sort_by_key(|voter| voter.member);
        parts.learners.sort_by_key(|learner| learner.member);
        check_once(parts.voters.iter().map(|voter| voter.member))?;
        check_once(parts.outgoing.iter().map(|voter| voter.member))?;
        check_once(parts.learners.iter().map(|learner| learner.member))?;
        let configuration = Self { parts, ..Self::default() };
        let voting = |member: &Member| configuration.is_voter(*member);
        if let Some(member) =
            configuration.learners().iter().map(|learner| learner.member).find(voting)
        {
            return Err(ConfigurationError::VoterAndLearner(member));
        }
        configuration.check_limits()?;
        Ok(configuration)
    }

    fn check_limits(&self) -> Result<(), ConfigurationError> {
        let (members_max, bytes_max) = (Self::MEMBERS_MAX, Self::ADDRESS_BYTES_MAX);
        if self.members().nth(members_max as usize).is_some() {
            return Err(ConfigurationError::TooMany { members_max });
        }
        // Not `addresses`, which lists a voter of both halves once: the halves may differ.
        let outgoing = self.outgoing().iter().map(|voter| (voter.member, voter.address.as_str()));
        let too_long = |(_, address): &(Member, &str)| address.len() > bytes_max as usize;
        match self.addresses().chain(outgoing).find(too_long) {
            Some((member, address)) => {
                let bytes = address.len() as u64;
                Err(ConfigurationError::Address { member, bytes, bytes_max })
            }
            None => Ok(()),
        }
    }

    pub(super) fn with_reservations(
        mut self,
        reservations: Reservations,
    ) -> Result<Self, ConfigurationError> {
        reservations.check(&self)?;
        self.reservations = reservations;
        self.drop_unused_urls();
        Ok(self)
    }

    /// This configuration as the successor of `previous`, whose reservations, URLs and recorded
    /// starts it keeps.
    pub(super) fn following(self, previous: &Self) -> Result<Self, ConfigurationError> {
        let reservations = previous.reservations.carried_into(&self);
        let next = Self { urls: previous.urls.clone(), ..self };
        next.with_starts(previous.starts()).with_reservations(reservations)
    }

    /// Its lists, to make another one of. They do not include reservations, URLs or starts.
    #[must_use]
    pub fn into_parts(self) -> ConfigurationParts {
        self.parts
    }

    /// The voters, sorted; while it is joint, those that will vote.
    #[must_use]
    pub fn voters(&self) -> &[Voter] {
        &self.parts.voters
    }

    /// Those that voted before the change that is under way, sorted. None when there is none.
    #[must_use]
    pub fn outgoing(&self) -> &[Voter] {
        &self.parts.outgoing
    }

    /// Those that only learn, sorted.
    #[must_use]
    pub fn learners(&self) -> &[Learner] {
        &self.parts.learners
    }

    /// Whether a change is under way, so that both halves must agree.
    #[must_use]
    pub fn is_joint(&self) -> bool {
        !self.parts.outgoing.is_empty()
    }

    /// Whose agreement decides.
    #[must_use]
    pub fn quorum(&self) -> Quorum<'_, Voter> {
        Quorum::new(&self.parts.voters, &self.parts.outgoing)
    }

    /// Those who vote in either half, each once.
    pub fn voting(&self) -> impl Iterator<Item = &Voter> + '_ {
        let only_before = |voter: &&Voter| find(self.voters(), voter.member).is_none();
        self.voters().iter().chain(self.outgoing().iter().filter(only_before))
    }

    /// Every member that it lists, each once: voters first, then outgoing ones, then learners.
    pub fn members(&self) -> impl Iterator<Item = Member> + '_ {
        let learners = self.learners().iter().map(|learner| learner.member);
        self.voting().map(|voter| voter.member).chain(learners)
    }

    /// Every member that it lists and where it listens, each once, in the order of
    /// [`members`](Self::members).
    pub fn addresses(&self) -> impl Iterator<Item = (Member, &str)> + '_ {
        let learners = self.learners().iter();
        let learners = learners.map(|learner| (learner.member, learner.address.as_str()));
        self.voting().map(|voter| (voter.member, voter.address.as_str())).chain(learners)
    }

    /// Where this server listens, in its latest incarnation: a learner's is later than that of the
    /// voter that it replaces, and a voter's later than an outgoing one's.
    #[must_use]
    pub fn address_of(&self, id: NodeId) -> Option<&str> {
        let learner = self.learners().iter().find(|learner| learner.member.id == id);
        let learner = learner.map(|learner| learner.address.as_str());
        let voter = || self.voting().find(|voter| voter.member.id == id);
        learner.or_else(|| voter().map(|voter| voter.address.as_str()))
    }

    /// Where this very member listens.
    #[must_use]
    pub fn address_of_member(&self, member: Member) -> Option<&str> {
        self.addresses().find(|(listed, _)| *listed == member).map(|(_, address)| address)
    }

    /// Whether this very member is listed, voting or not.
    #[must_use]
    pub fn contains(&self, member: Member) -> bool {
        self.is_voter(member) || self.learner(member).is_some()
    }

    /// Whether this very member votes, in either half.
    #[must_use]
    pub fn is_voter(&self, member: Member) -> bool {
        find(self.voters(), member).or_else(|| find(self.outgoing(), member)).is_some()
    }

    /// Whether this very member votes once the change that is under way is finished.
    #[must_use]
    pub fn is_incoming_voter(&self, member: Member) -> bool {
        find(self.voters(), member).is_some()
    }

    /// This very member, if it only learns.
    #[must_use]
    pub fn learner(&self, member: Member) -> Option<&Learner> {
        let at = self.learners().binary_search_by_key(&member, |learner| learner.member).ok()?;
        self.learners().get(at)
    }

    /// Ends the change that is under way: from here on the voters alone decide.
    pub(in crate::node) fn drop_outgoing(&mut self) {
        self.parts.outgoing.clear();
        self.reservations = self.reservations.carried_into(self);
        self.drop_unused_urls();
        *self = self.clone().with_starts(self.starts());
    }

    /// Its bytes: a version, then the lists in postcard's encoding.
    #[must_use]
    pub fn encode(&self) -> Bytes {
        let ConfigurationParts { voters, outgoing, learners } = &self.parts;
        let Configuration { parts, reservations, .. } = self;
        let encoded = if self.starts.is_some() {
            postcard::to_vec(&(Self::WITH_STARTS, parts, reservations, self.urls(), self.starts()))
        } else if self.urls.is_some() {
            postcard::to_vec(&(Self::WITH_URLS, parts, reservations, self.urls()))
        } else if *reservations != Reservations::NONE {
            postcard::to_vec(&(Self::WITH_RESERVATIONS, parts, reservations))
        } else if outgoing.is_empty() && learners.is_empty() {
            postcard::to_vec(&(Self::VOTERS_ONLY, voters))
        } else {
            postcard::to_vec(&(Self::ALL_PARTS, parts))
        };
        // Writing plain data to a vector has no way to fail.
        encoded.unwrap_or_default().into()
    }

    /// Reads what [`encode`](Self::encode) wrote.
    ///
    /// # Errors
    /// The bytes are not a configuration that this program understands.
    pub fn decode(bytes: &[u8]) -> Result<Self, ConfigurationError> {
        let malformed = |error| ConfigurationError::Malformed(format!("{error:?}"));
        let Some((&version, body)) = bytes.split_first() else {
            return Err(ConfigurationError::Malformed("it is empty".into()));
        };
        let (mut reservations, mut urls, mut starts) = (Reservations::NONE, Vec::new(), Vec::new());
        let (parts, rest) = match version {
            Self::VOTERS_ONLY => {
                let (voters, rest) = postcard::take_from_bytes(body).map_err(malformed)?;
                (ConfigurationParts { voters, ..ConfigurationParts::default() }, rest)
            }
            Self::ALL_PARTS => postcard::take_from_bytes(body).map_err(malformed)?,
            Self::WITH_RESERVATIONS..=Self::WITH_STARTS => {
                let (parts, mut rest) = postcard::take_from_bytes(body).map_err(malformed)?;
                (reservations, rest) = postcard::take_from_bytes(rest).map_err(malformed)?;
                if version >= Self::WITH_URLS {
                    (urls, rest) = postcard::take_from_bytes(rest).map_err(malformed)?;
                }
                if version == Self::WITH_STARTS {
                    (starts, rest) = postcard::take_from_bytes(rest).map_err(malformed)?;
                }
                (parts, rest)
            }
            version => return Err(ConfigurationError::Version(version)),
        };
        if !rest.is_empty() {
            return Err(ConfigurationError::Malformed("it has trailing bytes".into()));
        }
        Self::from_parts(parts)?
            .with_starts(&starts)
            .with_reservations(reservations)?
            .with_urls(&urls)
    }
}

fn find(voters: &[Voter], member: Member) -> Option<&Voter> {
    voters.get(voters.binary_search_by_key(&member, |voter| voter.member).ok()?)
}

/// Whether no server is named twice in a sorted list.
fn check_once(members: impl Iterator<Item = Member> + Clone) -> Result<(), ConfigurationError> {
    let mut pairs = members.clone().zip(members.skip(1));
    match pairs.find(|(member, next)| member.id == next.id) {
        Some((_, twice)) => Err(ConfigurationError::Twice(twice)),
        None => Ok(()),
    }
}

#[cfg(test)]
mod tests;
