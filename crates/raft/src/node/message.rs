//! The messages that servers exchange. Each variant has one meaning and contains only the fields
//! that it needs.

use serde::{Deserialize, Serialize};

use super::replication::{Entries, TermTag};
use super::types::{Boot, Entry, Index, Member, Position, SnapshotId, Term};

/// A message with its sender, its receiver and the sender's current term.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct Envelope {
    /// The sender.
    pub from: Member,
    /// The receiver. Another incarnation of the same server must ignore the message.
    pub to: Member,
    /// The sender's term when it created the message.
    pub term: Term,
    /// The message.
    pub message: Message,
}

/// A message of the Raft protocol.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub enum Message {
    /// Asks whether the receiver would vote for the sender. The sender has not incremented its term
    /// yet, so a server that cannot win does not disrupt the leader (9.6).
    PreVoteRequest {
        /// The term in which the sender would campaign.
        campaign: Term,
        /// The last position of the sender's log.
        last: Position,
    },
    /// Grants a pre-vote. It does not bind the sender, and counts only for the given campaign.
    PreVoteGranted {
        /// The campaign term of the request.
        campaign: Term,
    },
    /// Refuses a pre-vote. The envelope's term lets a requester with a stale term catch up
    /// (etcd-io/etcd#8243).
    PreVoteRefused {
        /// The campaign term of the request.
        campaign: Term,
    },
    /// Requests a vote in the envelope's term (`RequestVote`, 3.4).
    VoteRequest {
        /// The last position of the sender's log, for the election restriction (3.6.1).
        last: Position,
        /// The reason for the election.
        reason: CampaignReason,
    },
    /// Grants the sender's vote in this term. It is sent only after the vote is durable (3.8).
    VoteGranted,
    /// Refuses the sender's vote in this term.
    VoteRefused,
    /// Replicates entries (`AppendEntries`, 3.5). A heartbeat is an append without entries.
    Append {
        /// The position just before the first entry, for the consistency check.
        previous: Position,
        /// The tag of the term of `previous`.
        tag: TermTag,
        /// Contiguous entries from `previous.index + 1`.
        entries: Entries,
        /// The leader's commit index.
        commit: Index,
        /// The latest heartbeat sequence number of this leader in this term; see
        /// [`Message::HeartbeatAck`].
        heartbeat_seq: u64,
    },
    /// Acknowledges an append: the sender's log matches the leader's up to `matched`, and is
    /// durable up to that index.
    AppendAccepted {
        /// The last index that is both verified against this leader and durable.
        matched: Index,
    },
    /// Acknowledges an append from a server with corrupt entries. Its log matches the leader's up
    /// to `verified`, but counts toward a quorum only up to `matched`.
    AppendAcceptedInPart {
        /// The index before the sender's first corrupt entry.
        matched: Index,
        /// The last index that is both verified against this leader and durable. Replication
        /// continues after it.
        verified: Index,
    },
    /// Rejects an append, because the sender's log does not contain the append's previous position.
    ///
    /// If `hint` equals that position, the consistency check passed, but the sender has no disk
    /// space for the entries. A follower that has no space for a snapshot sends the snapshot's
    /// position in both fields.
    AppendRejected {
        /// The previous index of the rejected append. The leader uses it to detect a stale
        /// response.
        previous: Index,
        /// The last position of the sender's log whose index and term do not exceed those of the
        /// rejected position. No later entry can match, so the leader skips whole terms instead of
        /// single entries (the optimization at the end of 3.5).
        hint: Position,
    },
    /// Rejects an append, a snapshot offer or a vote request of an earlier term. The envelope
    /// carries the current term.
    StaleTerm,
    /// Confirms that the sender still followed the leader in this term when it received the
    /// sequence number. The leader uses it to confirm reads (6.4) and to check its quorum (6.2). It
    /// makes no claim about the log, so it does not wait for entries to become durable.
    HeartbeatAck {
        /// The highest number that the sender has seen from this leader.
        heartbeat_seq: u64,
    },
    /// Requests intact copies of entries whose payloads are corrupt on the sender's disk.
    RepairRequest {
        /// The positions of the entries, in ascending order.
        positions: Vec<Position>,
    },
    /// The response to a [`Message::RepairRequest`]. It may cover only some of the requested
    /// positions, starting with the first.
    RepairResponse {
        /// Intact entries, in ascending order but not necessarily contiguous.
        entries: Vec<Entry>,
        /// The requested positions of which the sender has no intact copy either.
        missing: Vec<Position>,
        /// The sender's last compacted index. A snapshot covers all entries up to it.
        compacted: Index,
    },
    /// Offers a snapshot to a follower that needs compacted entries (chapter 5). The leader repeats
    /// the offer with every heartbeat, until an [`AppendAccepted`](Message::AppendAccepted) shows
    /// that the follower can continue from the leader's log.
    SnapshotOffer {
        /// The snapshot.
        snapshot: SnapshotId,
        /// The tag of the term of its last entry.
        tag: TermTag,
    },
    /// Requests a snapshot. The sender's log is intact, but it has lost the state that precedes the
    /// log.
    SnapshotRequest {
        /// The index after which the sender's log begins. An older snapshot would leave a gap.
        after: Index,
    },
    /// Requests a read index for the reads of a follower (6.4).
    ReadIndexRequest {
        /// The sender's boot number. Together with `counter` it identifies the request, so that a
        /// response from before a restart cannot confirm a new read.
        boot: Boot,
        /// The sequence number of the request within that boot.
        counter: u64,
    },
    /// Returns a read index. A quorum has confirmed that the sender was still the leader after the
    /// follower's reads began.
    ReadIndexResponse {
        /// Copied from the request.
        boot: Boot,
        /// Copied from the request.
        counter: u64,
        /// The read index.
        index: Index,
    },
    /// Tells the target of a leadership transfer to start an election immediately (3.10).
    TimeoutNow {
        /// The last position of the leader's log. A receiver whose log ends at another position
        /// ignores the message, because it belongs to an aborted transfer.
        last: Position,
    },
    /// Announces that the sender is able to lead, and its priority. A follower repeats it in every
    /// heartbeat interval.
    Priority {
        /// The priority, which is above zero.
        priority: u8,
    },
}

/// Why a server campaigns.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub enum CampaignReason {
    /// The election timeout expired without a message from a leader.
    ElectionTimeout,
    /// The leader requested the election, so leader stickiness does not apply (3.10).
    Transfer,
}

impl Message {
    /// Makes this message readable for a peer that does not know tags.
    pub fn remove_tag(&mut self) {
        if let Message::Append { tag, .. } | Message::SnapshotOffer { tag, .. } = self {
            *tag = TermTag::default();
        }
    }

    /// The name of the variant, for traces and diagrams.
    #[must_use]
    pub fn name(&self) -> &'static str {
        match self {
            Message::PreVoteRequest { .. } => "PreVoteRequest",
            Message::PreVoteGranted { .. } => "PreVoteGranted",
            Message::PreVoteRefused { .. } => "PreVoteRefused",
            Message::VoteRequest { .. } => "VoteRequest",
            Message::VoteGranted => "VoteGranted",
            Message::VoteRefused => "VoteRefused",
            Message::Append { .. } => "Append",
            Message::AppendAccepted { .. } => "AppendAccepted",
            Message::AppendAcceptedInPart { .. } => "AppendAcceptedInPart",
            Message::AppendRejected { .. } => "AppendRejected",
            Message::StaleTerm => "StaleTerm",
            Message::HeartbeatAck { .. } => "HeartbeatAck",
            Message::RepairRequest { .. } => "RepairRequest",
            Message::RepairResponse { .. } => "RepairResponse",
            Message::SnapshotOffer { .. } => "SnapshotOffer",
            Message::SnapshotRequest { .. } => "SnapshotRequest",
            Message::ReadIndexRequest { .. } => "ReadIndexRequest",
            Message::ReadIndexResponse { .. } => "ReadIndexResponse",
            Message::TimeoutNow { .. } => "TimeoutNow",
            Message::Priority { .. } => "Priority",
        }
    }
}
