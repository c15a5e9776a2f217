//! What the members of a takeover store and send to each other, as JSON.
//!
//! | request at the peer port | body | response |
//! |---|---|---|
//! | `GET /kvctl/takeover` | | a [`Report`]; `null` from a newer member, and 404 from etcd |
//! | `PUT /kvctl/takeover` | a [`Call`] | a [`Vote`] |
//! | `PUT /kvctl/takeover/ID` | the self-contained state of that plan | `null` |
//! | `PUT /kvctl/takeover/checkpoint` | a [`Plan`] in one line, then its checkpoint | `null` |
//!
//! Members of different releases may take over together, so fields can only be added.

use std::collections::BTreeSet;

use kvstore::config::{Url, is_loopback};
use kvstore::store::Revision;
use raft::takeover::{Acceptor, Ballot, LogEnd, MemberId, Quorums, Rank, Status, Value};
use serde::{Deserialize, Serialize};

/// The last part of the path to which a checkpoint is uploaded.
pub(super) const CHECKPOINT: &str = "checkpoint";

/// The data that a member's log continues. Only members of one origin may be compared.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Origin {
    /// etcd's ID of the cluster.
    pub(super) cluster: u64,
    /// The digest of the data, if no leader has written to this log. `etcdutl snapshot restore`
    /// gives every directory the same position, whatever file it has restored.
    pub(super) restored: Option<u64>,
}

impl Origin {
    /// How a member or a cluster of another origin differs from this one.
    pub(super) fn conflict_with(self, other: Origin) -> &'static str {
        match (self.restored, other.restored) {
            _ if self.cluster != other.cluster => "has another cluster ID",
            (Some(_), Some(_)) => "was restored from another snapshot",
            (Some(_), None) => "has data that was not restored, unlike this member's",
            (None, _) => "has data that was just restored, unlike this member's",
        }
    }
}

/// One of etcd's members.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Peer {
    pub(super) id: MemberId,
    pub(super) name: String,
    /// `HOST:PORT` of its peer URL.
    pub(super) address: String,
    /// All its peer URLs.
    #[serde(default)]
    pub(super) peer_urls: Vec<String>,
    pub(super) client_urls: Vec<String>,
    pub(super) is_learner: bool,
}

impl Peer {
    /// Whether the peer URL at its address is https.
    pub(super) fn has_tls(&self) -> bool {
        Url::parse_peers(&self.peer_urls).any(|url| url.has_tls && url.is_at(&self.address))
    }

    /// Its address, and those of its other peer URLs with the same scheme.
    pub(super) fn addresses(&self) -> impl Iterator<Item = String> {
        let has_tls = self.has_tls();
        // The loopback URL of a member on another machine would lead to the wrong member.
        let is_other = move |url: &Url| {
            let is_reachable = is_loopback(&self.address) || !is_loopback(&url.address);
            url.has_tls == has_tls && !url.is_at(&self.address) && is_reachable
        };
        let others = Url::parse_peers(&self.peer_urls).filter(is_other).map(|url| url.address);
        [self.address.clone()].into_iter().chain(others)
    }
}

/// The cluster that continues etcd's.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Plan {
    /// It is random, and gives the members their incarnations. Two takeovers of the same cluster
    /// thus make servers that refuse each other.
    pub(super) id: u64,
    pub(super) origin: Origin,
    pub(super) members: Vec<Peer>,
    /// The members that have never started. Each becomes a reservation.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub(super) reserved: Vec<Peer>,
    pub(super) quorums: Quorums,
    /// The last of etcd's entries that the state includes.
    pub(super) etcd_end: LogEnd,
    /// The position of the state in the new log.
    pub(super) index: u64,
    pub(super) term: u64,
    /// The checksum of its self-contained snapshot, or the default if each member has a checkpoint.
    pub(super) state: Checksum,
}

impl Plan {
    /// Whether each member stores the state as a checkpoint of its own value files. Such a plan is
    /// proposed only to members that [announce](Vote::values_through) their values.
    pub(super) fn has_checkpoints(&self) -> bool {
        self.state == Checksum::default()
    }
}

impl Value for Plan {
    fn quorums(&self) -> &Quorums {
        &self.quorums
    }
}

/// The size and the CRC-32C of a state.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Checksum {
    pub(super) bytes: u64,
    crc: u32,
}

impl Checksum {
    pub(super) fn add(&mut self, bytes: &[u8]) {
        self.bytes += bytes.len() as u64;
        self.crc = crc32c::crc32c_append(self.crc, bytes);
    }
}

/// What a member knows. It is durable once the member is fenced.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(super) struct Record {
    pub(super) origin: Origin,
    /// The members by its own log.
    pub(super) members: Vec<Peer>,
    /// The last of etcd's entries that it knows to be committed.
    pub(super) committed: LogEnd,
    pub(super) acceptor: Acceptor<Plan>,
    pub(super) decided: Option<Plan>,
    /// The server's directory was created. It must never be created again, because the server
    /// would forget its votes.
    pub(super) is_installed: bool,
}

impl Record {
    pub(super) fn me(&self) -> MemberId {
        self.acceptor.status().member
    }

    /// The members by the accepted plan, and the further ones in this member's log.
    pub(super) fn known_members(&self) -> impl Iterator<Item = &Peer> {
        let planned = self.acceptor.accepted().into_iter().flat_map(|plan| &plan.members);
        let mut ids = BTreeSet::new();
        planned.chain(&self.members).filter(move |peer| ids.insert(peer.id))
    }

    /// Whether etcd has committed an entry that a state which ends at `end` lacks. That happens if
    /// etcd has run again after `--unfence`, and the member with that state was left out.
    pub(super) fn is_ahead_of(&self, end: LogEnd) -> bool {
        self.committed.index > end.index || self.committed.term > end.term
    }

    /// The end of the state that this member would propose, if it has accepted one.
    pub(super) fn accepted_end(&self) -> Option<LogEnd> {
        self.acceptor.accepted().map(|plan| plan.etcd_end)
    }

    pub(super) fn report(&self, reached: BTreeSet<MemberId>) -> Report {
        let standing = Standing { status: self.acceptor.status(), reached: Some(reached) };
        match &self.decided {
            Some(plan) => Report::Decided(plan.clone()),
            None => Report::Waiting(self.origin, standing, self.accepted_end()),
        }
    }
}

/// What the others need to know about a waiting member to choose a candidate.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Standing {
    #[serde(flatten)]
    pub(super) status: Status,
    /// The members that its server's dialer has reached last time. Earlier releases omit this.
    pub(super) reached: Option<BTreeSet<MemberId>>,
}

/// What a member says about itself.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(super) enum Report {
    /// The last field is the end of the state that it has accepted.
    Waiting(Origin, Standing, Option<LogEnd>),
    Decided(Plan),
}

/// A request to one member.
#[derive(Debug, Serialize, Deserialize)]
pub(super) struct Call {
    pub(super) origin: Origin,
    pub(super) to: MemberId,
    pub(super) request: Request,
}

#[derive(Clone, Debug, Serialize, Deserialize)]
pub(super) enum Request {
    /// The last field is the end of the state that the candidate has accepted.
    Prepare(Ballot, Rank, Option<LogEnd>),
    /// The member must have the state of the plan.
    Accept(Ballot, Plan),
    Decided(Plan),
}

/// The response to a [`Call`].
#[derive(Clone, Copy, Debug, Serialize, Deserialize)]
pub(super) struct Vote {
    pub(super) is_granted: bool,
    /// The ID of the plan whose state the member has.
    pub(super) accepted: Option<u64>,
    /// The revision up to which it has the large values. Earlier releases do not send this.
    #[serde(default)]
    pub(super) values_through: Option<Revision>,
}
