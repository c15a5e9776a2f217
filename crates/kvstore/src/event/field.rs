//! The value of a field of an event.

use std::time::Duration;

use raft::node::{Index, NodeId, Term};

/// A detail of an event.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Field {
    /// A number.
    Number(u64),
    /// A yes or no.
    Flag(bool),
    /// A text.
    Text(String),
    /// The names of servers.
    Servers(Vec<NodeId>),
}

impl From<u64> for Field {
    fn from(number: u64) -> Self {
        Field::Number(number)
    }
}

impl From<Term> for Field {
    fn from(term: Term) -> Self {
        Field::Number(term.0)
    }
}

impl From<Index> for Field {
    fn from(index: Index) -> Self {
        Field::Number(index.0)
    }
}

/// In milliseconds, as the fields' names say.
impl From<Duration> for Field {
    fn from(time: Duration) -> Self {
        Field::Number(milliseconds(time))
    }
}

impl From<bool> for Field {
    fn from(flag: bool) -> Self {
        Field::Flag(flag)
    }
}

impl From<String> for Field {
    fn from(text: String) -> Self {
        Field::Text(text)
    }
}

impl From<&str> for Field {
    fn from(text: &str) -> Self {
        Field::Text(text.to_owned())
    }
}

impl From<NodeId> for Field {
    fn from(id: NodeId) -> Self {
        Field::Text(id.to_string())
    }
}

impl From<&[NodeId]> for Field {
    fn from(ids: &[NodeId]) -> Self {
        Field::Servers(ids.to_vec())
    }
}

pub(crate) fn milliseconds(duration: Duration) -> u64 {
    u64::try_from(duration.as_millis()).unwrap_or(u64::MAX)
}
