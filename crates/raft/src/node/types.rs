//! The basic types of the protocol. Distinct types keep a term from being compared with an index,
//! and a server from being confused with an earlier incarnation of itself.

use std::fmt;

use bytes::Bytes;
use serde::{Deserialize, Deserializer, Serialize, Serializer, de};

/// The largest term or index that a node accepts in a message. No correct server reaches 2^62, and
/// the sum of two such values cannot overflow.
pub const COUNTER_MAX: u64 = 1 << 62;

macro_rules! counter {
    ($(#[$doc:meta])* $name:ident) => {
        $(#[$doc])*
        #[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
        #[derive(Serialize, Deserialize)]
        pub struct $name(pub u64);

        impl $name {
            /// Returns the next value.
            #[must_use]
            pub fn next(self) -> Self {
                Self(self.0 + 1)
            }

            /// Returns the previous value, saturating at zero.
            #[must_use]
            pub fn previous(self) -> Self {
                Self(self.0.saturating_sub(1))
            }
        }

        impl fmt::Display for $name {
            fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
                self.0.fmt(f)
            }
        }
    };
}

counter! {
    /// A period with at most one leader (dissertation 3.3). Zero is before the first election.
    Term
}
counter! {
    /// The index of a log entry. The first entry has index 1, and zero denotes the point before it.
    Index
}
counter! {
    /// A random number that identifies a data directory. A server whose directory was wiped gets a
    /// new incarnation, and is therefore a different member.
    Incarnation
}
counter! {
    /// The number of times that a server has started on its data directory.
    Boot
}
counter! {
    /// Identifies an append that was handed to the disk. Tickets complete in order.
    Ticket
}
counter! {
    /// Identifies a read on one server. The caller chooses it, and may reuse it once the read has
    /// completed.
    ReadId
}
counter! {
    /// Identifies a request to read entries that are no longer in memory.
    FetchId
}

/// A server's name, as given in the configuration file: 1 to 32 ASCII letters, digits, `-`, `_` or
/// `.`. It is stored inline, so copying it does not allocate.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct NodeId {
    /// The name, padded with zero bytes, which cannot occur in a name.
    bytes: [u8; NodeId::BYTES_MAX],
}

/// Why a name cannot be a [`NodeId`].
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error(
    "invalid server id {name:?}: use 1 to {max} ASCII letters, digits, '-', '_' or '.'",
    max = NodeId::BYTES_MAX
)]
pub struct InvalidNodeId {
    /// The name that was given.
    pub name: String,
}

impl NodeId {
    /// The longest name, in bytes.
    pub const BYTES_MAX: usize = 32;

    /// Validates `name` and converts it to an ID.
    ///
    /// # Errors
    /// Returns an error if the name is empty, is too long, or contains an invalid character.
    pub fn new(name: &str) -> Result<Self, InvalidNodeId> {
        let invalid = || InvalidNodeId { name: name.chars().take(64).collect() };
        let valid = |byte: u8| byte.is_ascii_alphanumeric() || b"-_.".contains(&byte);
        if name.is_empty() || !name.bytes().all(valid) {
            return Err(invalid());
        }
        let mut bytes = [0; Self::BYTES_MAX];
        bytes.get_mut(..name.len()).ok_or_else(invalid)?.copy_from_slice(name.as_bytes());
        Ok(Self { bytes })
    }

    /// The name.
    #[must_use]
    pub fn as_str(&self) -> &str {
        let end = self.bytes.iter().position(|&byte| byte == 0).unwrap_or(Self::BYTES_MAX);
        self.bytes.get(..end).and_then(|name| std::str::from_utf8(name).ok()).unwrap_or_default()
    }
}

impl fmt::Display for NodeId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.pad(self.as_str())
    }
}

impl fmt::Debug for NodeId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.as_str())
    }
}

impl Serialize for NodeId {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.serialize_str(self.as_str())
    }
}

impl<'de> Deserialize<'de> for NodeId {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        struct Visitor;
        impl de::Visitor<'_> for Visitor {
            type Value = NodeId;
            fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
                f.write_str("a server id")
            }
            fn visit_str<E: de::Error>(self, name: &str) -> Result<NodeId, E> {
                NodeId::new(name).map_err(E::custom)
            }
        }
        deserializer.deserialize_str(Visitor)
    }
}

/// The identity under which a server votes and acknowledges entries: its name and the incarnation
/// of its data directory. A server that has lost its disk has also lost its votes and acknowledged
/// entries, so it must not count as the same member (3.8).
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct Member {
    /// The server's name.
    pub id: NodeId,
    /// The incarnation of its directory.
    pub incarnation: Incarnation,
}

impl fmt::Display for Member {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.id.fmt(f)
    }
}

/// An index and a term, which together identify one entry. Two logs that contain the same position
/// are identical up to that position (log matching, 3.5).
#[derive(
    Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize,
)]
pub struct Position {
    /// The index.
    pub index: Index,
    /// The term of the entry at that index.
    pub term: Term,
}

impl Position {
    /// Whether a log that ends at `self` is at least as up to date as one that ends at `other`. The
    /// last terms are compared first, and the lengths only if those terms are equal (3.6.1).
    #[must_use]
    pub fn is_up_to_date_with(self, other: Position) -> bool {
        (self.term, self.index) >= (other.term, other.index)
    }
}

impl fmt::Display for Position {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}@{}", self.index, self.term)
    }
}

/// Identifies a snapshot. Two files with the same ID have the same content, so an interrupted
/// transfer can be resumed, even from another server.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct SnapshotId {
    /// The last entry that it covers.
    pub position: Position,
    /// The size of its file.
    pub bytes: u64,
    /// A hash of its content.
    pub hash: [u8; 16],
}

/// The type of a log entry.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub enum EntryKind {
    /// The no-op entry that a new leader appends. Committing it also commits the entries of earlier
    /// terms (3.6.2, 6.4).
    Empty,
    /// A command for the state machine.
    Command,
    /// A [`Configuration`](super::Configuration).
    Configuration,
}

/// Bytes to be replicated, and their checksum.
///
/// A [`Replica`](crate::Replica) never trusts the checksum. It computes the checksum of a proposal,
/// and ignores a message with an entry that does not match.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
pub struct Payload {
    /// The bytes, which the log, outgoing messages and the state machine share without copying.
    pub bytes: Bytes,
    /// CRC-32 of the bytes.
    pub checksum: u32,
}

impl Payload {
    /// Computes the checksum of `bytes`.
    #[must_use]
    pub fn new(bytes: impl Into<Bytes>) -> Self {
        let bytes = bytes.into();
        let checksum = crc32fast::hash(&bytes);
        Self { bytes, checksum }
    }

    /// Whether the bytes match the checksum.
    #[must_use]
    pub fn is_intact(&self) -> bool {
        crc32fast::hash(&self.bytes) == self.checksum
    }
}

/// One entry of the log. Cloning it copies no payload.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct Entry {
    /// The index of the entry.
    pub index: Index,
    /// The term of the leader that created the entry.
    pub term: Term,
    /// The type of the entry.
    pub kind: EntryKind,
    /// The content of the entry.
    pub payload: Payload,
}

impl Entry {
    /// The fixed overhead that is added to the payload size of each entry in all size limits.
    pub const OVERHEAD_BYTES: u64 = 32;

    /// The index and term of the entry.
    #[must_use]
    pub fn position(&self) -> Position {
        Position { index: self.index, term: self.term }
    }

    /// The size of the entry in all size limits: its payload plus a fixed overhead.
    #[must_use]
    pub fn bytes(&self) -> u64 {
        self.payload.bytes.len() as u64 + Self::OVERHEAD_BYTES
    }
}

/// The metadata of an entry whose payload is corrupt on this server's disk.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub struct CorruptEntry {
    /// The index and term of the entry.
    pub position: Position,
    /// The type of the entry.
    pub kind: EntryKind,
    /// The length of its payload.
    pub bytes: u64,
    /// CRC-32 of its payload.
    pub checksum: u32,
}

/// The term and vote, which must survive a restart so that a server cannot vote twice in one term
/// (3.8). They are written as one record.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash)]
pub struct HardState {
    /// The latest term this server has seen.
    pub term: Term,
    /// The candidate that received this server's vote in that term. Once set, it changes only when
    /// the term increases.
    pub vote: Option<Member>,
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_node_id_keeps_its_name_and_refuses_what_cannot_be_one() {
        for name in ["s1", "a.b-c_9", &"x".repeat(32)] {
            assert_eq!(NodeId::new(name).unwrap().as_str(), name);
        }
        for name in ["", "a b", "s/1", "é", &"x".repeat(33)] {
            assert!(NodeId::new(name).is_err(), "{name:?}");
        }
    }

    #[test]
    fn up_to_date_compares_the_term_before_the_index() {
        let at = |index, term| Position { index: Index(index), term: Term(term) };
        assert!(at(1, 3).is_up_to_date_with(at(9, 2)));
        assert!(!at(9, 2).is_up_to_date_with(at(1, 3)));
        assert!(at(5, 2).is_up_to_date_with(at(5, 2)));
        assert!(!at(4, 2).is_up_to_date_with(at(5, 2)));
    }
}
