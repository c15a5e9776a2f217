//! The positions that a client sends back: the cursor of a page, and the ID of a watch event.
//!
//! Neither is signed. Each request is authorized for the keys that it reads, and a position can
//! only narrow the result.
//!
//! An event ID counts only the events that the watcher has received. The store's own offset in a
//! revision would reveal how many other keys a transaction has written.

use std::fmt;

use base64::prelude::{BASE64_URL_SAFE_NO_PAD, Engine};
use bytes::Bytes;
use kvstore::Revision;
use kvstore::store::command::{CommandLimits, SHORT_KEY_BYTES_MAX};
use kvstore::store::{HistoryPosition, Keys};
use serde::{Deserialize, Serialize};

use super::delimiter::Delimiter;
use super::error::{Error, quoted};
use super::filter::is_valid_search;
use super::url::decimal;
use crate::KeySearch;

/// The next page of a list or of a history.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Cursor {
    /// The ID of the cluster, whose revisions mean nothing in another one.
    pub(super) cluster: u64,
    /// The revision of the first page.
    pub(super) revision: Revision,
    /// The only value of `rev` that agrees with this cursor.
    pub(super) rev: Revision,
    pub(super) keys: Keys,
    pub(super) position: Position,
}

/// Where a page begins. Add new variants at the end, so that cursors survive an upgrade.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(super) enum Position {
    /// In a list, after this key.
    AfterKey(Bytes),
    /// In a history, after the first `skip` selected changes that follow `from`.
    Change { from: HistoryPosition, skip: usize },
    /// In a list with a delimiter, at this key.
    AtKey { key: Bytes, delimiter: Delimiter },
    /// In a list with a search, at this key.
    InSearch { key: Bytes, search: KeySearch, delimiter: Option<Delimiter> },
}

/// A cursor must fit in a URL, so it holds only as much of a long key as it needs.
impl Position {
    /// The position between two neighboring keys of a list.
    pub(super) fn after(last: &[u8], next: &[u8]) -> Position {
        let rest = last.iter().enumerate().skip(common_length(last, next) + 1);
        let mut raised =
            rest.filter_map(|(at, byte)| Some((last.get(..at)?, byte.checked_add(1)?)));
        Position::AfterKey(match raised.next().filter(|_| is_long(last)) {
            Some((start, byte)) => [start, &[byte]].concat().into(),
            None => Bytes::copy_from_slice(last),
        })
    }

    /// The inclusive start of the page after `last`, which may stand for all keys with a prefix.
    pub(super) fn start_between(last: &[u8], next: &[u8]) -> Bytes {
        let start = next.get(..=common_length(last, next)).filter(|_| is_long(next));
        Bytes::copy_from_slice(start.unwrap_or(next))
    }
}

fn is_long(key: &[u8]) -> bool {
    key.len() > SHORT_KEY_BYTES_MAX as usize
}

fn common_length(first: &[u8], second: &[u8]) -> usize {
    first.iter().zip(second).take_while(|(first, second)| first == second).count()
}

impl Cursor {
    pub(super) fn encode(&self) -> String {
        BASE64_URL_SAFE_NO_PAD.encode(postcard::to_vec(self).unwrap_or_default())
    }

    pub(super) fn decode(text: &[u8]) -> Result<Cursor, Error> {
        let bytes = BASE64_URL_SAFE_NO_PAD.decode(text).map_err(|_| Cursor::invalid())?;
        match postcard::from_bytes_exact::<Cursor>(&bytes) {
            Ok(cursor) if cursor.is_valid() => Ok(cursor),
            _ => Err(Cursor::invalid()),
        }
    }

    fn is_valid(&self) -> bool {
        let has_valid_filter = match &self.position {
            Position::AfterKey(_) | Position::Change { .. } => true,
            Position::AtKey { delimiter, .. } => delimiter.is_valid(),
            Position::InSearch { search, delimiter, .. } => {
                is_valid_search(search) && delimiter.as_ref().is_none_or(Delimiter::is_valid)
            }
        };
        has_valid_filter && self.keys.validate(&CommandLimits::default()).is_ok()
    }

    pub(super) fn invalid() -> Error {
        Error::usage("invalid cursor; copy it exactly from the previous page of this path")
    }
}

/// The events that a watcher has received. As text it is `REVISION` after all events up to that
/// revision, and `REVISION.COUNT` after the first `COUNT` events of a revision that may have more.
///
/// Every member orders the changes of a revision alike, so an ID is valid on all of them.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct EventId {
    /// The first revision that was not received completely. It is never 0.
    pub(super) revision: Revision,
    /// How many of its events were received.
    pub(super) received: u64,
}

impl EventId {
    /// The ID before the first event of a revision.
    pub(super) fn before(revision: Revision) -> EventId {
        EventId { revision, received: 0 }
    }

    pub(super) fn parse(text: &[u8]) -> Result<EventId, Error> {
        let mut numbers = text.split(|byte| *byte == b'.').map(decimal);
        match (numbers.next(), numbers.next(), numbers.next()) {
            (Some(Some(complete @ ..u64::MAX)), None, _) => {
                Ok(EventId::before(Revision(complete + 1)))
            }
            (Some(Some(revision @ 1..)), Some(Some(received @ 1..)), None) => {
                Ok(EventId { revision: Revision(revision), received })
            }
            _ => Err(Error::usage(format!(
                "invalid event ID {}: expected the last `id` of this watch, such as 7 or 7.2",
                quoted(text)
            ))),
        }
    }
}

impl fmt::Display for EventId {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self.received {
            0 => write!(formatter, "{}", self.revision.0.saturating_sub(1)),
            received => write!(formatter, "{}.{received}", self.revision),
        }
    }
}
