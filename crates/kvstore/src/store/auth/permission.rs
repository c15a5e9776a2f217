//! A permission on a range of keys.

use std::fmt;

use bytes::Bytes;
use serde::{Deserialize, Serialize};

use crate::store::range::{Keys, prefix_end};

/// The lowest key. As the end of a range, it means that the range has no end.
pub(super) const LOWEST_KEY: Bytes = Bytes::from_static(&[0]);

/// What a permission allows.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub enum PermissionKind {
    /// Reading, watching and comparing keys.
    Read,
    /// Setting and deleting keys.
    Write,
    /// Both.
    ReadWrite,
}

/// A permission of a role.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Permission {
    kind: PermissionKind,
    key: Bytes,
    range_end: Bytes,
}

impl Permission {
    /// A permission on these keys.
    #[must_use]
    pub fn new(kind: PermissionKind, keys: &Keys) -> Permission {
        let or_lowest = |key: &Bytes| if key.is_empty() { LOWEST_KEY } else { key.clone() };
        let (key, range_end) = match keys {
            Keys::Key(key) => (key.clone(), Bytes::new()),
            Keys::Prefix(prefix) => (or_lowest(prefix), prefix_end(prefix).unwrap_or(LOWEST_KEY)),
            // This range is empty, and must not become one without an end. The empty key makes the
            // permission invalid.
            Keys::Range(_, Some(to)) if *to <= LOWEST_KEY => (Bytes::new(), Bytes::new()),
            Keys::Range(from, to) => (or_lowest(from), to.clone().unwrap_or(LOWEST_KEY)),
        };
        Permission { kind, key, range_end }
    }

    /// A permission in etcd's form. An empty `range_end` selects one key, and a zero byte selects
    /// all keys from `key` on.
    #[doc(hidden)]
    #[must_use]
    pub fn from_etcd(kind: PermissionKind, key: Bytes, range_end: Bytes) -> Permission {
        Permission { kind, key, range_end }
    }

    /// The key and the range end in etcd's form.
    #[doc(hidden)]
    #[must_use]
    pub fn etcd_range(&self) -> (&Bytes, &Bytes) {
        (&self.key, &self.range_end)
    }

    /// What it allows.
    #[must_use]
    pub fn kind(&self) -> PermissionKind {
        self.kind
    }

    /// The keys that it covers.
    #[must_use]
    pub fn keys(&self) -> Keys {
        let (key, end) = (self.key.clone(), self.range_end.clone());
        match end {
            _ if end.is_empty() => Keys::Key(key),
            _ if end == LOWEST_KEY && key <= LOWEST_KEY => Keys::Prefix(Bytes::new()),
            _ if end == LOWEST_KEY => Keys::Range(key, None),
            _ if prefix_end(&key).as_ref() == Some(&end) => Keys::Prefix(key),
            _ => Keys::Range(key, Some(end)),
        }
    }

    /// What it counts toward the size of its role.
    #[cfg(feature = "service")]
    #[doc(hidden)]
    #[must_use]
    pub fn bytes(&self) -> usize {
        const OVERHEAD_BYTES: usize = 64;
        OVERHEAD_BYTES + self.key.len() + self.range_end.len()
    }

    /// Whether it covers at least one key.
    #[cfg(feature = "service")]
    #[doc(hidden)]
    #[must_use]
    pub fn is_valid(&self) -> bool {
        let end = &self.range_end;
        !self.key.is_empty() && (end.is_empty() || *end == LOWEST_KEY || self.key < end)
    }
}

impl fmt::Display for PermissionKind {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.write_str(match self {
            PermissionKind::Read => "read",
            PermissionKind::Write => "write",
            PermissionKind::ReadWrite => "readwrite",
        })
    }
}
