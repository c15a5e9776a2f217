//! What a server reports about its place in the cluster to a peer that probes its address. The
//! [`membership`](crate::membership) module decides from these reports who replaces whom.

use bytes::BytesMut;
use raft::node::{Configuration, Index, Member, Position, Term, TermTags};
use raft::storage::Predecessor;
use serde::{Deserialize, Serialize};

use super::frame::{self, FRAME_BYTES_MAX, Frame, FrameError, Kind};
use super::handshake::check_address;
use crate::store::codec::{self, DecodeError};

/// The frame that follows the welcome of a probe. It is also the first frame on a connection for
/// Raft's messages.
pub const STANDING: Kind = Kind(0x49);

/// The request ID of the hello of a probe.
pub const PROBE_HELLO: u64 = 1 << 19;

/// The first protocol version in which a server responds to a probe with its standing.
pub const STANDING_VERSION_MIN: u16 = 9;

/// The report of one process.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Standing {
    /// Its ID and incarnation.
    pub member: Member,
    /// The cluster to which its data directory belongs, even if that directory is damaged.
    pub cluster_id: Option<[u8; 16]>,
    /// Whether that cluster began with one voter, as after a restore or a recovery.
    pub has_sole_founder: bool,
    /// The incarnation that its directory has given up, until the cluster lists the present one.
    pub predecessor: Option<Predecessor>,
    /// The address at which other servers reach it.
    pub address: String,
    /// Whether it can speak for its member.
    pub state: State,
    /// Whether a leader may give it the place of the listed incarnation without an operator.
    pub may_replace: bool,
    /// Whether it has found all voters, and would take part in a unanimous election.
    pub is_ready: bool,
    /// Whether its hold of the feature level forbids the jump of the revision after a rollback.
    pub holds_level: bool,
    /// `None` if it has no member list yet.
    pub log: Option<LogSummary>,
}

/// Whether a process can speak for its member. The order of the variants is part of the protocol.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum State {
    /// It has no evidence against that.
    Member,
    /// It cannot, and waits to take the place of the listed incarnation.
    Applicant(Cause),
    /// It runs on a copy of a data directory, and has seen the original run.
    Copy,
    /// The cluster has removed its ID.
    Removed,
    /// It has committed an entry that a leader lacks.
    Forked,
}

/// Why a process is an applicant. The order of the variants is part of the protocol.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Cause {
    /// Its data directory is empty.
    Empty,
    /// Its data directory is damaged beyond repair.
    Damaged,
    /// Its address differs from the listed one, or it has given up an intact incarnation.
    Moved,
    /// Its data directory is an older copy, or those of too many other voters are.
    RolledBack,
    /// The cluster lists a later incarnation at its address.
    Replaced,
}

/// What a server's log contains.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct LogSummary {
    /// The last entry.
    pub last: Position,
    /// The last entry that the server knows to be committed.
    pub committed: Position,
    /// The first entry of each of the latest terms, in ascending order.
    pub term_starts: Vec<Position>,
    /// The known tags of the latest terms.
    pub tags: TermTags,
    /// The newest configuration.
    pub members: Configuration,
    /// The index of that configuration, if it is committed.
    pub members_committed_at: Option<Index>,
    /// Whether that configuration needs all its voters, because a unanimous election is unfinished.
    pub needs_all_voters: bool,
    /// Whether the server has a leader.
    pub has_leader: bool,
    /// `None` unless the server leads.
    pub leadership: Option<Leadership>,
}

/// What only a leader knows.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Leadership {
    /// The term that it leads.
    pub term: Term,
    /// The members that have responded within an election timeout.
    pub heard: Vec<Member>,
    /// The members that have been silent for so long that it would replace them.
    pub missed: Vec<Member>,
}

/// Appends a standing as a frame.
///
/// # Errors
/// The frame would exceed the frame size limit.
pub fn encode(out: &mut BytesMut, standing: &Standing) -> Result<(), FrameError> {
    frame::encode_with(out, STANDING, 0, FRAME_BYTES_MAX, |out| codec::append(out, standing))
}

/// Decodes a frame of kind [`STANDING`].
///
/// # Errors
/// The frame has another kind, or its body is not a valid standing.
pub fn decode(frame: &Frame) -> Result<Standing, DecodeError> {
    if frame.kind != STANDING {
        return Err(DecodeError::UnknownKind { kind: frame.kind.0 });
    }
    let standing: Standing = codec::exact("a standing", &frame.body)?;
    check_address(&standing.address).map(|()| standing)
}
