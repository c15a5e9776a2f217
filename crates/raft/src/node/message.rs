//! What servers say to each other. One variant per meaning: no field changes its sense with the
//! situation, and none is there for another variant's sake.

use serde::{Deserialize, Serialize};

use super::replication::Entries;
use super::types::{Boot, Entry, Index, Member, Position, SnapshotId, Term};

/// A message with its sender, its receiver and the sender's current term.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct Envelope {
    /// Who says it.
    pub from: Member,
    /// Whom it is for; another incarnation of the same server must not take it.
    pub to: Member,
    /// The sender's term when it was said.
    pub term: Term,
    /// What is said.
    pub message: Message,
}

/// What is said.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub enum Message {
    /// "Would you vote for me?" Asked before the term is raised, so that a server that cannot win
    /// disturbs nobody (9.6).
    PreVoteRequest {
        /// The term in which the sender would campaign.
        campaign: Term,
        /// The end of its log.
        last: Position,
    },
    /// "I would." Promises nothing, and goes only to the campaign it names.
    PreVoteGranted {
        /// The campaign that was asked about.
        campaign: Term,
    },
    /// "I would not." The envelope's term tells a sender that lags behind what it missed
    /// (etcd-io/etcd#8243).
    PreVoteRefused {
        /// The campaign that was asked about.
        campaign: Term,
    },
    /// "Vote for me in this term" (3.4).
    VoteRequest {
        /// The end of the sender's log.
        last: Position,
        /// Why it campaigns.
        reason: CampaignReason,
    },
    /// "You have my vote in this term", said only once the vote is durable.
    VoteGranted,
    /// "You do not have my vote in this term."
    VoteRefused,
    /// Entries, or none: a heartbeat is an append without entries (3.5).
    Append {
        /// The position just before the first entry.
        previous: Position,
        /// Contiguous entries from `previous.index + 1`.
        entries: Entries,
        /// The leader's commit index.
        commit: Index,
        /// The latest heartbeat sequence number of this leader in this term; see
        /// [`Message::HeartbeatAck`].
        heartbeat_seq: u64,
    },
    /// "My log equals yours up to here, durably."
    AppendAccepted {
        /// The last index that is both verified against this leader and durable.
        matched: Index,
    },
    /// "My log equals yours up to `verified`, durably, but entry `matched + 1` is corrupt here:
    /// count me only below it."
    AppendAcceptedInPart {
        /// The last index below the first entry whose payload is damaged here.
        matched: Index,
        /// The last index that is both verified against this leader and durable: send what
        /// follows it.
        verified: Index,
    },
    /// "I do not hold the position before those entries." If `hint` is that very position, it is
    /// held, and there is no disk space for the entries. A follower that has no space for a
    /// snapshot sends the snapshot's position in both fields.
    AppendRejected {
        /// The position that was refused, to distinguish a late answer from a current one.
        previous: Index,
        /// The last position of the sender's log, at or below the refused index, whose term does
        /// not exceed the refused term: nothing above it can match, so a probe goes back over a
        /// whole term at once (3.5, the optimisation at its end).
        hint: Position,
    },
    /// "Your term is over": the answer to an append or a vote request of an older term. The
    /// envelope says the term.
    StaleTerm,
    /// "I still followed you in this term when I saw this number." It says nothing of the log, so
    /// it does not wait for the disk. A quorum of these confirms reads, and that the leader still
    /// has its quorum.
    HeartbeatAck {
        /// The highest number that the sender has seen from this leader.
        heartbeat_seq: u64,
    },
    /// "The payloads of these entries are damaged here. What do they say?"
    RepairRequest {
        /// The entries, ascending.
        positions: Vec<Position>,
    },
    /// An answer to a [`Message::RepairRequest`]: of some of those positions, the first among
    /// them.
    RepairResponse {
        /// What they say, ascending but not contiguous.
        entries: Vec<Entry>,
        /// Of these the sender does not have what they say either.
        missing: Vec<Position>,
        /// The index before the sender's log: a snapshot covers everything up to here.
        compacted: Index,
    },
    /// "The entries that you lack are gone from my log; I have this snapshot for you." Sent again
    /// with every heartbeat until an [`AppendAccepted`](Message::AppendAccepted) reaches the
    /// sender's log.
    SnapshotOffer {
        /// The snapshot.
        snapshot: SnapshotId,
    },
    /// "My log is intact, but I lost the state before it: I need a snapshot."
    SnapshotRequest {
        /// Where the sender's log begins; an older snapshot would leave a gap.
        after: Index,
    },
    /// "From which index on may I answer reads?" from a follower (6.4).
    ReadIndexRequest {
        /// The boot of the sender, and a counter within it: an answer to an earlier start must not
        /// be taken for an answer to this request.
        boot: Boot,
        /// Counts the requests of that boot.
        counter: u64,
    },
    /// "A quorum confirmed, after your request came, that this index was committed."
    ReadIndexResponse {
        /// Copied from the request.
        boot: Boot,
        /// Copied from the request.
        counter: u64,
        /// The read index.
        index: Index,
    },
    /// "Campaign now: I transfer leadership to you" (3.10).
    TimeoutNow {
        /// The end of the leader's log. A receiver whose log ends elsewhere ignores the message:
        /// the transfer was given up.
        last: Position,
    },
    /// Like `PreVoteGranted`, from a voter on which the candidate's start does not count.
    PreVoteGrantedIfUnanimous {
        /// The campaign that was asked about.
        campaign: Term,
    },
    /// Like `VoteGranted`, from a voter on which the candidate's start does not count. The
    /// candidate may use this vote only if all voters vote for it.
    VoteGrantedIfUnanimous,
    /// "I cannot count this member; record its start."
    StartRequest {
        /// The member.
        member: Member,
    },
    /// "Which members have you reached at their addresses?"
    DialsRequest,
    /// The response to `DialsRequest`, one for each member that the sender has reached.
    Dialed {
        /// The member.
        member: Member,
        /// The start that was at its address.
        nonce: u64,
    },
    /// "I am fit to lead, and have this priority." A follower repeats it like a heartbeat.
    Priority {
        /// The priority, which is above zero.
        priority: u8,
    },
}

/// Why a server campaigns.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub enum CampaignReason {
    /// No leader sent it anything for an election timeout.
    ElectionTimeout,
    /// The leader asked it to. Servers that hear from that leader may vote for it all the same
    /// (3.10).
    Transfer,
}

impl Message {
    /// The message's name, for stories and diagrams.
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
            Message::PreVoteGrantedIfUnanimous { .. } => "PreVoteGrantedIfUnanimous",
            Message::VoteGrantedIfUnanimous => "VoteGrantedIfUnanimous",
            Message::StartRequest { .. } => "StartRequest",
            Message::DialsRequest => "DialsRequest",
            Message::Dialed { .. } => "Dialed",
            Message::Priority { .. } => "Priority",
        }
    }
}
