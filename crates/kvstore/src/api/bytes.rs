//! What keys and values can be given as.

use bytes::Bytes;
use std::borrow::Cow;
use std::ops::{Range, RangeFrom, RangeFull, RangeInclusive, RangeTo};

/// Converts text or bytes into a key or value. Owned data is not copied.
pub trait IntoBytes {
    /// Performs the conversion.
    fn into_bytes(self) -> Bytes;
}

impl<T: AsRef<[u8]> + ?Sized> IntoBytes for &T {
    fn into_bytes(self) -> Bytes {
        Bytes::copy_from_slice(self.as_ref())
    }
}

impl IntoBytes for Bytes {
    fn into_bytes(self) -> Bytes {
        self
    }
}

impl IntoBytes for String {
    fn into_bytes(self) -> Bytes {
        self.into()
    }
}

impl IntoBytes for Vec<u8> {
    fn into_bytes(self) -> Bytes {
        self.into()
    }
}

impl IntoBytes for Box<[u8]> {
    fn into_bytes(self) -> Bytes {
        self.into()
    }
}

impl<const N: usize> IntoBytes for [u8; N] {
    fn into_bytes(self) -> Bytes {
        Bytes::copy_from_slice(&self)
    }
}

impl IntoBytes for Cow<'_, str> {
    fn into_bytes(self) -> Bytes {
        self.into_owned().into()
    }
}

impl IntoBytes for Cow<'_, [u8]> {
    fn into_bytes(self) -> Bytes {
        self.into_owned().into()
    }
}

/// A range of keys: `"a".."f"`, `"a"..="f"`, `"a"..`, `.."f"` or `..`.
pub trait IntoRange {
    /// Returns the inclusive start and the exclusive end of the range.
    fn into_range(self) -> (Bytes, Option<Bytes>);
}

impl<K: IntoBytes> IntoRange for Range<K> {
    fn into_range(self) -> (Bytes, Option<Bytes>) {
        (self.start.into_bytes(), Some(self.end.into_bytes()))
    }
}

impl<K: IntoBytes> IntoRange for RangeInclusive<K> {
    fn into_range(self) -> (Bytes, Option<Bytes>) {
        let (first, last) = self.into_inner();
        // Directly behind a key comes the same one with a zero byte.
        let behind = [&*last.into_bytes(), &[0]].concat();
        (first.into_bytes(), Some(behind.into()))
    }
}

impl<K: IntoBytes> IntoRange for RangeFrom<K> {
    fn into_range(self) -> (Bytes, Option<Bytes>) {
        (self.start.into_bytes(), None)
    }
}

impl<K: IntoBytes> IntoRange for RangeTo<K> {
    fn into_range(self) -> (Bytes, Option<Bytes>) {
        (Bytes::new(), Some(self.end.into_bytes()))
    }
}

impl IntoRange for RangeFull {
    fn into_range(self) -> (Bytes, Option<Bytes>) {
        (Bytes::new(), None)
    }
}
