//! The members of a cluster: the voters, the outgoing voters of a change in progress, and the
//! learners. The encoded configuration is stored in the log and in snapshots, and the initial one
//! is hashed into the cluster ID.

use std::sync::Arc;

use bytes::Bytes;
use serde::{Deserialize, Deserializer, Serialize, Serializer, de};

use super::reservation::Reservations;
use super::urls::AddressUrls;
use crate::node::quorum::Quorum;
use crate::node::types::{Member, NodeId};

/// A voter and its address.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct Voter {
    /// The server and the incarnation of its directory.
    pub member: Member,
    /// The address at which other servers reach it, as `host:port`.
    pub address: String,
}

/// A server that receives the log but does not vote (dissertation 4.2.1).
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct Learner {
    /// The server and the incarnation of its directory.
    pub member: Member,
    /// The address at which other servers reach it, as `host:port`.
    pub address: String,
    /// Whether the learner is to be promoted.
    pub plan: LearnerPlan,
}

/// Whether a learner is to be promoted. The plan is part of the configuration, so that a later
/// leader can carry it out.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub enum LearnerPlan {
    /// It remains a learner until another change promotes it.
    Stay,
    /// It is promoted to voter as soon as it has caught up.
    Promote {
        /// The voter that the promotion removes.
        replaces: Option<Member>,
    },
}

/// A process that release 0.2.0 has recorded in a configuration. Only members of that release act
/// on such a record, and every change by a later release removes it.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct RecordedStart {
    /// The member that was started.
    pub member: Member,
    /// The random number that identifies the process.
    pub nonce: u64,
    /// Whether no other process of this member counts.
    pub is_exclusive: bool,
}

/// The lists that make up a configuration, as they are encoded.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct ConfigurationParts {
    /// The voters. In a joint configuration, these are the new voters.
    pub voters: Vec<Voter>,
    /// The old voters of a joint configuration. Otherwise empty.
    pub outgoing: Vec<Voter>,
    /// The learners.
    pub learners: Vec<Learner>,
}

/// The members of a cluster, as recorded in a log entry. A configuration with outgoing voters is
/// *joint* (dissertation 4.3): elections and commits then need a majority of the voters and a
/// majority of the outgoing voters. These two sets are called its halves.
///
/// Invariants:
/// - each list is sorted by member and contains a server at most once, in any incarnation;
/// - no learner is a voter in either half. Another incarnation of the same server may be: a server
///   that has lost its disk is a learner under its new incarnation until it replaces the old one;
/// - the number of members and the length of each address are within their limits, even if the
///   configuration was decoded from the network or the disk.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
pub struct Configuration {
    parts: ConfigurationParts,
    pub(super) reservations: Reservations,
    /// `None` if there are none. The pointer keeps the messages that contain this type small.
    pub(super) urls: Option<Arc<Vec<AddressUrls>>>,
    /// `None` if there are none.
    pub(super) starts: Option<Arc<Vec<RecordedStart>>>,
}

/// Why member lists or encoded bytes are not a valid configuration.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum ConfigurationError {
    /// The encoding has a version that this program does not support.
    #[error("unsupported configuration version {0}; use the newer program that wrote it")]
    Version(u8),
    /// The bytes cannot be decoded, or the reservations or URLs are invalid.
    #[error("invalid configuration: {0}")]
    Malformed(String),
    /// A server appears twice in one list.
    #[error("server {0} appears twice in the configuration")]
    Twice(Member),
    /// A member is both a voter and a learner.
    #[error("server {0} is both a voter and a learner in the configuration")]
    VoterAndLearner(Member),
    /// The configuration has too many members.
    #[error("too many members (limit {members_max})")]
    TooMany {
        /// The limit.
        members_max: u32,
    },
    /// An address is too long.
    #[error("the address of {member} is too long: {bytes} bytes (limit {bytes_max})")]
    Address {
        /// The member with that address.
        member: Member,
        /// The length of the address.
        bytes: u64,
        /// The limit.
        bytes_max: u32,
    },
}

/// The configuration of a server that has not received one yet.
pub(in crate::node) static EMPTY: Configuration = Configuration {
    parts: ConfigurationParts { voters: Vec::new(), outgoing: Vec::new(), learners: Vec::new() },
    reservations: Reservations::NONE,
    urls: None,
    starts: None,
};

impl Configuration {
    /// The maximum number of members, including learners. It bounds the work of each commit.
    pub const MEMBERS_MAX: u32 = 64;
    /// The maximum length of an address in bytes: a host name of 253 bytes, a colon and a port.
    pub const ADDRESS_BYTES_MAX: u32 = 259;

    /// The encoding with only voters. It is used whenever it is sufficient, so that the cluster ID,
    /// a hash of the initial configuration, does not depend on the program's version.
    const VOTERS_ONLY: u8 = 1;
    /// The encoding with all three lists.
    const ALL_PARTS: u8 = 2;
    /// All lists, then the reservations. It is written only if there are any.
    const WITH_RESERVATIONS: u8 = 3;
    /// The same, then the URLs. It is written only if there are any.
    const WITH_URLS: u8 = 4;
    /// The same, then the recorded starts. It is written only if there are any.
    const WITH_STARTS: u8 = 5;

    /// A configuration with only these voters, which may be in any order.
    ///
    /// # Errors
    /// A server appears twice, or a limit is exceeded.
    pub fn new(voters: Vec<Voter>) -> Result<Self, ConfigurationError> {
        Self::from_parts(ConfigurationParts { voters, ..ConfigurationParts::default() })
    }

    /// A configuration with these lists, which may be in any order.
    ///
    /// # Errors
    /// A server appears twice in a list, a learner is also a voter, or a limit is exceeded.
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
        // `addresses` lists a voter of both halves only once, but its two addresses may differ, so
        // the outgoing half is checked separately.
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

    /// This configuration as the successor of `previous`, whose reservations and URLs it keeps.
    pub(super) fn following(self, previous: &Self) -> Result<Self, ConfigurationError> {
        let reservations = previous.reservations.carried_into(&self);
        let next = Self { urls: previous.urls.clone(), ..self };
        next.with_reservations(reservations)
    }

    /// The recorded starts, in the order of the members.
    #[must_use]
    pub fn starts(&self) -> &[RecordedStart] {
        self.starts.as_deref().map_or(&[], Vec::as_slice)
    }

    /// This configuration with those of `starts` that belong to its members.
    #[must_use]
    pub fn with_starts(mut self, starts: &[RecordedStart]) -> Self {
        let of_member = |member| starts.iter().find(|it| it.member == member).copied();
        let starts = Vec::from_iter(self.members().filter_map(of_member));
        self.starts = (!starts.is_empty()).then(|| Arc::new(starts));
        self
    }

    /// The member lists, from which another configuration can be built. They do not include
    /// reservations, URLs or starts.
    #[must_use]
    pub fn into_parts(self) -> ConfigurationParts {
        self.parts
    }

    /// The voters, sorted. In a joint configuration, these are the new voters.
    #[must_use]
    pub fn voters(&self) -> &[Voter] {
        &self.parts.voters
    }

    /// The old voters of a joint configuration, sorted. Empty if the configuration is not joint.
    #[must_use]
    pub fn outgoing(&self) -> &[Voter] {
        &self.parts.outgoing
    }

    /// The learners, sorted.
    #[must_use]
    pub fn learners(&self) -> &[Learner] {
        &self.parts.learners
    }

    /// Whether the configuration is joint, so that a decision needs a majority of each half.
    #[must_use]
    pub fn is_joint(&self) -> bool {
        !self.parts.outgoing.is_empty()
    }

    /// The quorum rule of this configuration.
    #[must_use]
    pub fn quorum(&self) -> Quorum<'_, Voter> {
        Quorum::new(&self.parts.voters, &self.parts.outgoing)
    }

    /// The voters of both halves, without duplicates.
    pub fn voting(&self) -> impl Iterator<Item = &Voter> + '_ {
        let only_before = |voter: &&Voter| find(self.voters(), voter.member).is_none();
        self.voters().iter().chain(self.outgoing().iter().filter(only_before))
    }

    /// All members, without duplicates: the voters, then the outgoing voters, then the learners.
    pub fn members(&self) -> impl Iterator<Item = Member> + '_ {
        let learners = self.learners().iter().map(|learner| learner.member);
        self.voting().map(|voter| voter.member).chain(learners)
    }

    /// All members with their addresses, in the order of [`members`](Self::members).
    pub fn addresses(&self) -> impl Iterator<Item = (Member, &str)> + '_ {
        let learners = self.learners().iter();
        let learners = learners.map(|learner| (learner.member, learner.address.as_str()));
        self.voting().map(|voter| (voter.member, voter.address.as_str())).chain(learners)
    }

    /// The address of the latest incarnation of a server. A learner is later than the voter that it
    /// replaces, and a voter is later than an outgoing voter.
    #[must_use]
    pub fn address_of(&self, id: NodeId) -> Option<&str> {
        let learner = self.learners().iter().find(|learner| learner.member.id == id);
        let learner = learner.map(|learner| learner.address.as_str());
        let voter = || self.voting().find(|voter| voter.member.id == id);
        learner.or_else(|| voter().map(|voter| voter.address.as_str()))
    }

    /// The address of exactly this incarnation of a server.
    #[must_use]
    pub fn address_of_member(&self, member: Member) -> Option<&str> {
        self.addresses().find(|(listed, _)| *listed == member).map(|(_, address)| address)
    }

    /// Whether `member` is a voter or a learner.
    #[must_use]
    pub fn contains(&self, member: Member) -> bool {
        self.is_voter(member) || self.learner(member).is_some()
    }

    /// Whether `member` is a voter in either half.
    #[must_use]
    pub fn is_voter(&self, member: Member) -> bool {
        find(self.voters(), member).or_else(|| find(self.outgoing(), member)).is_some()
    }

    /// Whether `member` is a voter after the change in progress, if any, has finished.
    #[must_use]
    pub fn is_incoming_voter(&self, member: Member) -> bool {
        find(self.voters(), member).is_some()
    }

    /// The learner record of `member`, if it is a learner.
    #[must_use]
    pub fn learner(&self, member: Member) -> Option<&Learner> {
        let at = self.learners().binary_search_by_key(&member, |learner| learner.member).ok()?;
        self.learners().get(at)
    }

    /// Leaves the joint state, so that only the new voters form quorums.
    pub(in crate::node) fn drop_outgoing(&mut self) {
        self.parts.outgoing.clear();
        self.reservations = self.reservations.carried_into(self);
        self.drop_unused_urls();
        self.starts = None;
    }

    /// Encodes the configuration as a version byte followed by the lists in postcard format.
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
        // Serializing plain data into a vector cannot fail.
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

impl Serialize for Configuration {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.serialize_bytes(&self.encode())
    }
}

impl<'de> Deserialize<'de> for Configuration {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        Self::decode(<&[u8]>::deserialize(deserializer)?).map_err(de::Error::custom)
    }
}

fn find(voters: &[Voter], member: Member) -> Option<&Voter> {
    voters.get(voters.binary_search_by_key(&member, |voter| voter.member).ok()?)
}

/// Checks that no server appears twice in a sorted list.
fn check_once(members: impl Iterator<Item = Member> + Clone) -> Result<(), ConfigurationError> {
    let mut pairs = members.clone().zip(members.skip(1));
    match pairs.find(|(member, next)| member.id == next.id) {
        Some((_, twice)) => Err(ConfigurationError::Twice(twice)),
        None => Ok(()),
    }
}

#[cfg(test)]
mod tests;
