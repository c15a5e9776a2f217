//! The bbolt database in which etcd keeps its state.
//!
//! ```text
//! page     id u64, flags u16, count u16, overflow u32; it continues in `overflow` further pages
//! meta     pages 0 and 1: magic u32, version u32, page size u32, flags u32, root bucket,
//!          freelist u64, number of pages u64, transaction u64, FNV-1a of all this u64
//! branch   `count` elements: position u32, key size u32, child page u64; then the keys
//! leaf     `count` elements: flags u32, position u32, key size u32, value size u32; then the data
//! bucket   root page u64, sequence u64; if the root page is 0, a leaf page follows inline
//! ```
//!
//! Numbers are little endian. A position is relative to its element. The root bucket contains all
//! other buckets.

mod read;
#[cfg(test)]
mod tests;
pub mod write;

pub use self::read::{Bucket, BucketEntry, Database, Error, Meta, Source, corrupt, has_magic};

const MAGIC: u32 = 0xed0c_daed;
const VERSION: u32 = 2;

const BRANCH_PAGE: u16 = 1;
const LEAF_PAGE: u16 = 2;
const BUCKET_ELEMENT: u32 = 1;

/// The checksum of a meta page: 64-bit FNV-1a.
#[must_use]
pub fn checksum(fields: &[u8]) -> u64 {
    let step = |hash: u64, byte: &u8| (hash ^ u64::from(*byte)).wrapping_mul(0x0100_0000_01b3);
    fields.iter().fold(0xcbf2_9ce4_8422_2325, step)
}
