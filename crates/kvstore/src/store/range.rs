//! Ranges of keys: what scans and prefix deletes are about. Keys are compared as byte strings.

use super::command::{CommandLimits, Invalid, Words, check_size};
use bytes::Bytes;
use serde::{Deserialize, Serialize};
use std::fmt;
use std::ops::Bound;

/// The ends of a range as ordered maps take them.
#[cfg(feature = "service")]
pub(super) type Bounds<'a> = (Bound<&'a [u8]>, Bound<&'a [u8]>);

/// The direction of a scan.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Order {
    /// From the lowest key up.
    Ascending,
    /// From the highest key down.
    Descending,
}

/// How much of each key a scan returns.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Content {
    /// Keys with their values.
    KeysAndValues,
    /// Keys only: values are empty in the answer.
    KeysOnly,
    /// No entries at all, only how many there are.
    CountOnly,
}

/// One key, or many: what a part of a transaction, or a history, is about. Text and bytes convert
/// into one key.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[non_exhaustive]
pub enum Keys {
    /// This key.
    Key(Bytes),
    /// All keys that begin with these bytes.
    Prefix(Bytes),
    /// All keys from the first on, up to but without the second.
    Range(Bytes, Option<Bytes>),
}

impl Keys {
    /// Whether `key` is one of them.
    pub fn contains(&self, key: &[u8]) -> bool {
        match self {
            Keys::Key(own) => own == key,
            Keys::Prefix(prefix) => key.starts_with(prefix),
            Keys::Range(from, to) => key >= from && to.as_ref().is_none_or(|to| key < to),
        }
    }

    /// None of them is below this.
    pub(crate) fn lowest(&self) -> &[u8] {
        let (Keys::Key(lowest) | Keys::Prefix(lowest) | Keys::Range(lowest, _)) = self;
        lowest
    }

    /// The same keys, as a prefix if they are a range that equals one.
    #[cfg(feature = "server")]
    pub(crate) fn as_prefix_if_possible(&self) -> Keys {
        match self {
            Keys::Range(from, to) if *to == prefix_end(from) => Keys::Prefix(from.clone()),
            other => other.clone(),
        }
    }

    /// The length of the byte strings that name them.
    #[doc(hidden)]
    pub fn bytes(&self) -> usize {
        self.lowest().len() + if let Keys::Range(_, Some(to)) = self { to.len() } else { 0 }
    }

    /// The keys with `prefix` that lie from `start` up to but without `end`.
    #[doc(hidden)]
    pub fn prefix_between(prefix: Bytes, start: Bytes, end: Option<Bytes>) -> Keys {
        let end = [end, prefix_end(&prefix)].into_iter().flatten().min();
        let start = start.max(prefix);
        Keys::Range(start.clone(), end.map(|end| end.max(start)))
    }

    /// The same keys as a range.
    #[doc(hidden)]
    pub fn to_range(&self) -> KeyRange {
        match self.clone() {
            Keys::Key(key) => {
                KeyRange { from: Bound::Included(key.clone()), to: Bound::Included(key) }
            }
            Keys::Prefix(prefix) => KeyRange::prefix(prefix),
            Keys::Range(from, to) => KeyRange::between(from, to),
        }
    }

    /// Refuses an empty key, one that is too long, and a range with its ends the wrong way round.
    #[doc(hidden)]
    pub fn validate(&self, limits: &CommandLimits) -> Result<(), Invalid> {
        match self {
            Keys::Key(key) if key.is_empty() => Err(Invalid::KeyEmpty),
            Keys::Key(key) => check_size("key", key, limits.key_bytes_max),
            Keys::Prefix(prefix) => check_size("prefix", prefix, limits.key_bytes_max),
            Keys::Range(from, Some(to)) if from > to => Err(Invalid::RangeReversed {
                from: Words(from).to_string(),
                to: Words(to).to_string(),
            }),
            // The first key behind the longest one has one byte more.
            Keys::Range(from, to) => to.iter().chain([from]).try_for_each(|end| {
                check_size("range end", end, limits.key_bytes_max.saturating_add(1))
            }),
        }
    }
}

impl fmt::Display for Keys {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Keys::Key(key) => Words(key).fmt(formatter),
            Keys::Prefix(prefix) => write!(formatter, "--prefix {}", Words(prefix)),
            Keys::Range(from, None) => write!(formatter, "--range {} (no end)", Words(from)),
            Keys::Range(from, Some(to)) => {
                write!(formatter, "--range {} {}", Words(from), Words(to))
            }
        }
    }
}

/// The first key after all keys with this prefix, if there is one.
pub(super) fn prefix_end(prefix: &[u8]) -> Option<Bytes> {
    let position = prefix.iter().rposition(|byte| *byte < u8::MAX)?;
    let mut end = prefix.get(..=position)?.to_vec();
    *end.last_mut()? += 1;
    Some(end.into())
}

/// A range of keys. It may be empty, also by having its ends the wrong way round.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct KeyRange {
    from: Bound<Bytes>,
    to: Bound<Bytes>,
}

impl KeyRange {
    /// All keys there are.
    pub fn all() -> KeyRange {
        KeyRange { from: Bound::Unbounded, to: Bound::Unbounded }
    }

    /// All keys that begin with `prefix`.
    pub fn prefix(prefix: Bytes) -> KeyRange {
        let end = prefix_end(&prefix);
        KeyRange {
            from: Bound::Included(prefix),
            to: end.map_or(Bound::Unbounded, Bound::Excluded),
        }
    }

    /// All keys from `from` on, up to but without `to`.
    pub fn between(from: Bytes, to: Option<Bytes>) -> KeyRange {
        KeyRange { from: Bound::Included(from), to: to.map_or(Bound::Unbounded, Bound::Excluded) }
    }

    /// The part of the range above `key`.
    pub fn above(self, key: Bytes) -> KeyRange {
        let raise = match &self.from {
            Bound::Unbounded => true,
            Bound::Included(from) | Bound::Excluded(from) => *from <= key,
        };
        let from = if raise { Bound::Excluded(key) } else { self.from };
        KeyRange { from, to: self.to }
    }

    /// The part of the range from `key` on.
    #[doc(hidden)]
    pub fn starting_at(self, key: Bytes) -> KeyRange {
        let raise = match &self.from {
            Bound::Unbounded => true,
            Bound::Included(from) | Bound::Excluded(from) => *from < key,
        };
        let from = if raise { Bound::Included(key) } else { self.from };
        KeyRange { from, to: self.to }
    }

    /// The part of the range above all keys with `prefix`. `None` if no key can follow those.
    #[doc(hidden)]
    pub fn above_prefix(self, prefix: &[u8]) -> Option<KeyRange> {
        Some(self.starting_at(prefix_end(prefix)?))
    }

    /// The part of the range below `key`.
    pub fn below(self, key: Bytes) -> KeyRange {
        let lower = match &self.to {
            Bound::Unbounded => true,
            Bound::Included(to) | Bound::Excluded(to) => *to >= key,
        };
        let to = if lower { Bound::Excluded(key) } else { self.to };
        KeyRange { from: self.from, to }
    }

    /// The part of the range that a read in this order meets after `key`.
    pub fn after(self, key: Bytes, order: Order) -> KeyRange {
        match order {
            Order::Ascending => self.above(key),
            Order::Descending => self.below(key),
        }
    }

    /// Whether `key` lies in the range.
    pub fn contains(&self, key: &[u8]) -> bool {
        let above = match &self.from {
            Bound::Unbounded => true,
            Bound::Included(from) => key >= from,
            Bound::Excluded(from) => key > from,
        };
        let below = match &self.to {
            Bound::Unbounded => true,
            Bound::Included(to) => key <= to,
            Bound::Excluded(to) => key < to,
        };
        above && below
    }

    /// The range as ordered maps take it; `None` if no key can lie in it. Ordered maps may panic
    /// on ends that are the wrong way round, and these ends come from the network.
    #[cfg(feature = "service")]
    pub(super) fn bounds(&self) -> Option<Bounds<'_>> {
        let from = self.from.as_ref().map(|from| &from[..]);
        let to = self.to.as_ref().map(|to| &to[..]);
        let possible = match (from, to) {
            (Bound::Unbounded, _) | (_, Bound::Unbounded) => true,
            (Bound::Included(from), Bound::Included(to)) => from <= to,
            (
                Bound::Included(from) | Bound::Excluded(from),
                Bound::Included(to) | Bound::Excluded(to),
            ) => from < to,
        };
        possible.then_some((from, to))
    }
}

#[cfg(test)]
#[cfg(feature = "service")]
mod tests {
    use super::*;

    fn bytes(text: &'static [u8]) -> Bytes {
        Bytes::from_static(text)
    }

    #[test]
    fn a_prefix_holds_exactly_the_keys_that_begin_with_it() {
        let keys: [&[u8]; 9] =
            [b"", b"a", b"a\x00", b"a\xfe", b"a\xff", b"a\xff\xff", b"a\xff\xffz", b"b", b"\xff"];
        for prefix in keys {
            let range = KeyRange::prefix(Bytes::copy_from_slice(prefix));
            for key in keys {
                assert_eq!(range.contains(key), key.starts_with(prefix), "{prefix:?} of {key:?}");
            }
        }
    }

    #[test]
    fn going_on_behind_a_key_never_widens_a_range() {
        let range = KeyRange::between(bytes(b"c"), Some(bytes(b"m")));
        assert_eq!(range.clone().above(bytes(b"a")), range);
        assert_eq!(range.clone().below(bytes(b"z")), range);
        assert!(!range.clone().above(bytes(b"c")).contains(b"c"));
        assert!(range.clone().above(bytes(b"c")).contains(b"c\x00"));
        assert!(!range.clone().below(bytes(b"l")).contains(b"l"));
        assert!(range.below(bytes(b"l")).contains(b"kz"));
    }

    #[test]
    fn a_range_with_its_ends_the_wrong_way_round_is_empty() {
        assert_eq!(KeyRange::between(bytes(b"m"), Some(bytes(b"c"))).bounds(), None);
        assert_eq!(KeyRange::between(bytes(b"m"), Some(bytes(b"m"))).bounds(), None);
        assert_eq!(KeyRange::all().above(bytes(b"m")).below(bytes(b"m")).bounds(), None);
        assert!(KeyRange::all().bounds().is_some());
    }
}
