//! Finds the large deletes in a series of changes, whether one request or many have made them.

use bytes::Bytes;
use kvstore::wire::feed::Moment;

/// A delete of this many keys is summarized.
pub(super) const LARGE_KEYS_MIN: u64 = 10;

/// A longer pause between two deletes separates them.
const PAUSE_MS_MAX: u64 = 2000;

/// Deletes that follow each other closely. Puts may lie between them.
#[derive(Clone, Debug)]
pub(super) struct Deletes {
    pub(super) first: Moment,
    pub(super) last: Moment,
    pub(super) keys: u64,
    /// The longest prefix that all the keys have.
    pub(super) prefix: Bytes,
    /// Each of its revisions is a large delete by itself.
    pub(super) is_bulk: bool,
}

impl Deletes {
    pub(super) fn is_large(&self) -> bool {
        self.keys >= LARGE_KEYS_MIN
    }

    /// Whether the deletes end before a revision that deletes this many keys. A large request is
    /// kept apart from the routine deletes around it.
    pub(super) fn ends_before(&self, moment: Moment, keys: usize) -> bool {
        moment.time_ms.saturating_sub(self.last.time_ms) > PAUSE_MS_MAX
            || keys > 0 && self.is_bulk != (keys as u64 >= LARGE_KEYS_MIN)
    }

    /// Adds a key to the open series, or begins one.
    pub(super) fn add(open: &mut Option<Deletes>, moment: Moment, key: &Bytes) {
        let begun = || Deletes {
            first: moment,
            last: moment,
            keys: 0,
            prefix: key.clone(),
            is_bulk: false,
        };
        let deletes = open.get_or_insert_with(begun);
        let shared = deletes.prefix.iter().zip(key).take_while(|(a, b)| a == b).count();
        deletes.prefix.truncate(shared);
        (deletes.last, deletes.keys) = (moment, deletes.keys + 1);
        deletes.is_bulk |= deletes.first == moment && deletes.is_large();
    }
}
