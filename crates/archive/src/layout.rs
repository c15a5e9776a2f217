//! The files of an archive, and their headers. No file is ever modified.
//!
//! ```text
//! log/CHAIN-NUMBER         a segment: the log entries that follow those of the previous number
//! parts/INDEX-SEGMENT-N    a piece of a base snapshot
//! bases/INDEX-SEGMENT      the description of a complete base snapshot
//! requests/NUMBER-KIND     an empty file: a request to the running backup, or its response
//! ```
//!
//! A chain is a sequence of segments without a gap. Its first segment is empty.

use std::fmt;
use std::str::FromStr;

use kvstore::wire::feed::Moment;
use serde::{Deserialize, Serialize};

/// The name of a file within its directory.
pub(crate) trait FileName: Copy + Ord + fmt::Display {
    const DIRECTORY: &str;

    fn path(self) -> String {
        format!("{}/{self}", Self::DIRECTORY)
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub(crate) struct SegmentId {
    pub(crate) chain: u32,
    pub(crate) number: u64,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub(crate) struct BaseId {
    /// The last log entry in the base.
    pub(crate) index: u64,
    /// The segment from which a replay continues. The writer of the base wrote it just before it
    /// requested the base, so no two attempts have the same ID.
    pub(crate) segment: SegmentId,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct PartId {
    pub(crate) base: BaseId,
    pub(crate) number: u32,
}

/// The header of a segment. Its body has the [changes](kvstore::wire::feed::Changes).
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Segment {
    /// The index before its first entry.
    pub(crate) after: u64,
    pub(crate) end: ChainEnd,
    /// A base that became complete with this segment. Its description is written next.
    pub(crate) base: Option<Base>,
    /// The bases that are kept, oldest first. Other bases, and the segments before the first base,
    /// may be deleted from now on.
    pub(crate) kept: Vec<BaseId>,
    /// The size of the entries since the newest base.
    pub(crate) bytes_since_base: u64,
    /// A gap follows, so the chain ends here.
    pub(crate) is_last: bool,
    #[serde(flatten)]
    pub(crate) settings: WriterSettings,
}

/// The settings of the process that wrote a segment. Release 0.1.0 neither writes nor reads them.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct WriterSettings {
    /// The period that stays restorable; `None` if it is unknown.
    pub(crate) keep_seconds: Option<u64>,
    /// How often the writer looks for a [`Request`]; 0 once it has stopped.
    pub(crate) poll_ms: Option<u64>,
    /// Whether the writer encrypts. Its successor needs this if it cannot read the newest base.
    pub(crate) encrypts: Option<bool>,
}

/// A request of another `backup run` to the running one, or the response, which has its number.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Request {
    pub(crate) number: u64,
    pub(crate) kind: RequestKind,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum RequestKind {
    /// Pings have consecutive numbers, so the running backup waits for one name only.
    Ping,
    /// The running backup has seen the ping, and all requests before it.
    Pong,
    /// Its number is random.
    NewBase,
    /// A base that began after that request is complete.
    BaseDone,
}

/// How far a chain reaches.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct ChainEnd {
    /// The last entry.
    pub(crate) index: u64,
    pub(crate) term: u64,
    /// The checksum of the last entry, unless the chain has none yet.
    pub(crate) checksum: Option<u32>,
    /// The latest state that has a time.
    pub(crate) latest: Moment,
    /// The cluster still had that state at this time.
    pub(crate) until_ms: u64,
}

/// The header of a file in `bases/`, which has no body.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Base {
    pub(crate) id: BaseId,
    /// The state in the base.
    pub moment: Moment,
    pub(crate) term: u64,
    /// The members, in the encoding of snapshots and then in base64.
    pub(crate) configuration: String,
    pub(crate) parts: u32,
    /// The size of the state, before compression.
    pub(crate) bytes: u64,
    /// The beginnings of the public keys to which it is encrypted.
    pub recipients: Vec<String>,
}

impl SegmentId {
    pub(crate) const FIRST: SegmentId = SegmentId { chain: 1, number: 0 };

    pub(crate) fn next(self) -> SegmentId {
        SegmentId { number: self.number.saturating_add(1), ..self }
    }

    pub(crate) fn next_chain(self) -> SegmentId {
        SegmentId { chain: self.chain.saturating_add(1), number: 0 }
    }
}

impl Base {
    /// The name of its description, with which those of its parts begin.
    #[must_use]
    pub fn name(&self) -> String {
        self.id.to_string()
    }

    pub(crate) fn part_ids(&self) -> impl Iterator<Item = PartId> + Send + use<> {
        let base = self.id;
        (0..self.parts).map(move |number| PartId { base, number })
    }
}

impl RequestKind {
    const ALL: [RequestKind; 4] = [Self::Ping, Self::Pong, Self::NewBase, Self::BaseDone];

    pub(crate) fn numbered(self, number: u64) -> Request {
        Request { number, kind: self }
    }

    fn name(self) -> &'static str {
        match self {
            RequestKind::Ping => "ping",
            RequestKind::Pong => "pong",
            RequestKind::NewBase => "new-base",
            RequestKind::BaseDone => "base-done",
        }
    }
}

impl FileName for SegmentId {
    const DIRECTORY: &str = "log";
}

impl FileName for BaseId {
    const DIRECTORY: &str = "bases";
}

impl FileName for PartId {
    const DIRECTORY: &str = "parts";
}

impl FileName for Request {
    const DIRECTORY: &str = "requests";
}

impl fmt::Display for Request {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(formatter, "{:010}-{}", self.number, self.kind.name())
    }
}

impl fmt::Display for SegmentId {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(formatter, "{:06}-{:010}", self.chain, self.number)
    }
}

impl fmt::Display for BaseId {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(formatter, "{:020}-{}", self.index, self.segment)
    }
}

impl fmt::Display for PartId {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(formatter, "{}-{:06}", self.base, self.number)
    }
}

fn both<A: FromStr, B: FromStr>(texts: Option<(&str, &str)>) -> Result<(A, B), ()> {
    texts.and_then(|(a, b)| a.parse().ok().zip(b.parse().ok())).ok_or(())
}

impl FromStr for SegmentId {
    type Err = ();

    fn from_str(text: &str) -> Result<SegmentId, ()> {
        both(text.split_once('-')).map(|(chain, number)| SegmentId { chain, number })
    }
}

impl FromStr for BaseId {
    type Err = ();

    fn from_str(text: &str) -> Result<BaseId, ()> {
        both(text.split_once('-')).map(|(index, segment)| BaseId { index, segment })
    }
}

impl FromStr for PartId {
    type Err = ();

    fn from_str(text: &str) -> Result<PartId, ()> {
        both(text.rsplit_once('-')).map(|(base, number)| PartId { base, number })
    }
}

impl FromStr for Request {
    type Err = ();

    fn from_str(text: &str) -> Result<Request, ()> {
        let (number, name): (u64, String) = both(text.split_once('-'))?;
        let kind = RequestKind::ALL.into_iter().find(|kind| kind.name() == name);
        kind.map(|kind| kind.numbered(number)).ok_or(())
    }
}
