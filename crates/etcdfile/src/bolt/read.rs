//! A read-only parser of bbolt databases, which trusts nothing in the file. It reads each page at
//! most once, so its time is linear in the size of the file.
//!
//! A corrupt backup must cause an error in bounded time and memory. The existing crates for bbolt
//! do not ensure that: they map the file, load all of it, or omit checks.

use std::borrow::Cow;
use std::collections::BTreeMap;
use std::fs::File;
use std::io;
use std::ops::RangeInclusive;
use std::os::unix::fs::FileExt;

use super::{BRANCH_PAGE, BUCKET_ELEMENT, LEAF_PAGE, MAGIC, VERSION, checksum};

const HEADER_BYTES: u64 = 16;
const ELEMENT_BYTES: u64 = 16;
const BUCKET_BYTES: u64 = 16;
/// A meta page is its header, 56 bytes of fields, and their checksum.
const META_BYTES: usize = 80;

const PAGE_BYTES: RangeInclusive<u64> = 512..=16 << 20;
/// This bounds the bitmap of visited pages. etcd recommends at most 8 GiB.
const DATABASE_BYTES_MAX: u64 = 1 << 40;
/// A branch has at least two children, so no database within the limit above is deeper.
const DEPTH_MAX: usize = 32;
/// etcd has ten buckets.
const BUCKETS_MAX: usize = 1024;
/// bbolt's own limit.
const KEY_BYTES_MAX: u32 = 32 << 10;
/// etcd recommends at most 10 MiB for a request.
const VALUE_BYTES_MAX: u32 = 256 << 20;
/// The part of a page that is read at once. It holds the longest list of elements.
const BUFFERED_BYTES_MAX: u64 = HEADER_BYTES + ELEMENT_BYTES * u16::MAX as u64;

/// The reason why a database cannot be read.
#[derive(Debug, thiserror::Error)]
pub enum Error {
    /// The file cannot be read.
    #[error(transparent)]
    Io(#[from] io::Error),
    /// The file is shorter than its meta page specifies.
    #[error("it is truncated: {bytes} bytes, expected at least {expected}")]
    Truncated {
        /// Its size.
        bytes: u64,
        /// The size of its pages.
        expected: u64,
    },
    /// The file violates the format.
    #[error("{what} at offset {offset}")]
    Corrupt {
        /// The place in the file.
        offset: u64,
        /// The violation.
        what: &'static str,
    },
}

/// Returns the error for a violation of the format.
pub fn corrupt<T>(offset: u64, what: &'static str) -> Result<T, Error> {
    Err(Error::Corrupt { offset, what })
}

/// The bytes of a database.
pub trait Source {
    /// Fills `buffer`, or fails.
    fn fill(&self, buffer: &mut [u8], offset: u64) -> io::Result<()>;

    /// Reads this many bytes.
    fn bytes_at(&self, offset: u64, bytes: u64) -> io::Result<Vec<u8>> {
        let mut buffer = vec![0; usize::try_from(bytes).map_err(io::Error::other)?];
        self.fill(&mut buffer, offset).map(|()| buffer)
    }
}

impl Source for File {
    fn fill(&self, buffer: &mut [u8], offset: u64) -> io::Result<()> {
        self.read_exact_at(buffer, offset)
    }
}

impl Source for &[u8] {
    fn fill(&self, buffer: &mut [u8], offset: u64) -> io::Result<()> {
        let part = slice(self, offset, buffer.len() as u64).ok_or(io::ErrorKind::UnexpectedEof)?;
        buffer.copy_from_slice(part);
        Ok(())
    }
}

fn slice(bytes: &[u8], start: u64, length: u64) -> Option<&[u8]> {
    bytes.get(usize::try_from(start).ok()?..)?.get(..usize::try_from(length).ok()?)
}

/// The `N` bytes of a field. Callers pass a whole structure, so the field is never missing.
fn field<const N: usize>(bytes: &[u8], at: usize) -> [u8; N] {
    bytes.get(at..).and_then(<[u8]>::first_chunk).copied().unwrap_or([0; N])
}

fn u32_at(bytes: &[u8], at: usize) -> u32 {
    u32::from_le_bytes(field(bytes, at))
}

fn u64_at(bytes: &[u8], at: usize) -> u64 {
    u64::from_le_bytes(field(bytes, at))
}

/// Whether a file that starts with `head` has the magic number, in either byte order.
pub fn has_magic(head: &[u8]) -> bool {
    [MAGIC, MAGIC.swap_bytes()].contains(&u32_at(head, 16))
}

/// The root of one committed transaction.
#[derive(Clone, Copy, Debug)]
pub struct Meta {
    /// The size of a page.
    pub page_bytes: u64,
    /// Whether the other meta page is invalid. If it was the newer one, its transaction is lost.
    pub is_only_copy: bool,
    /// The number of the transaction.
    pub transaction: u64,
    root: u64,
    pages: u64,
}

impl Meta {
    /// Returns the valid meta page with the higher transaction ID.
    pub fn read(source: &dyn Source) -> Result<Meta, Error> {
        let first = Meta::read_at(source, 0)?;
        // Without the first page, the page size is unknown.
        let sizes = match first {
            Some(first) => vec![first.page_bytes],
            None => {
                (PAGE_BYTES.start().ilog2()..=PAGE_BYTES.end().ilog2()).map(|n| 1 << n).collect()
            }
        };
        let mut second = None;
        for size in sizes {
            second = second.or(Meta::read_at(source, size)?.filter(|it| it.page_bytes == size));
        }
        match first.into_iter().chain(second).max_by_key(|meta| meta.transaction) {
            Some(meta) => Ok(Meta { is_only_copy: first.is_none() || second.is_none(), ..meta }),
            None if source.bytes_at(16, 4).is_ok_and(|it| it == MAGIC.to_be_bytes()) => {
                corrupt(16, "unsupported big-endian byte order")
            }
            None => corrupt(0, "no valid meta page"),
        }
    }

    fn read_at(source: &dyn Source, offset: u64) -> io::Result<Option<Meta>> {
        let mut page = [0; META_BYTES];
        match source.fill(&mut page, offset) {
            Err(error) if error.kind() == io::ErrorKind::UnexpectedEof => return Ok(None),
            result => result?,
        }
        let meta = Meta {
            page_bytes: u32_at(&page, 24).into(),
            is_only_copy: true,
            root: u64_at(&page, 32),
            pages: u64_at(&page, 56),
            transaction: u64_at(&page, 64),
        };
        let is_valid = (u32_at(&page, 16), u32_at(&page, 20)) == (MAGIC, VERSION)
            && u64_at(&page, 72) == checksum(&field::<56>(&page, 16))
            && PAGE_BYTES.contains(&meta.page_bytes)
            && meta.database_bytes() <= DATABASE_BYTES_MAX;
        Ok(is_valid.then_some(meta))
    }

    /// The size of all pages that the database has ever used. Its file may be longer.
    pub fn database_bytes(&self) -> u64 {
        self.pages.saturating_mul(self.page_bytes)
    }
}

/// A bucket that has not been read yet.
#[derive(Debug)]
pub struct Bucket {
    /// The offset and size of the value that describes it.
    offset: u64,
    bytes: u64,
}

/// A key of a bucket, with its value.
#[derive(Debug)]
pub struct BucketEntry<'a> {
    /// The key, which is not empty.
    pub key: &'a [u8],
    /// The value.
    pub value: &'a [u8],
    /// The offset of the value in the file.
    pub offset: u64,
    /// Whether the value describes another bucket.
    pub is_bucket: bool,
}

/// A page with its overflow pages, or an inline page.
struct Page {
    offset: u64,
    bytes: u64,
    /// The start of the page, which includes all elements.
    buffer: Vec<u8>,
    /// An inline page has no unused space.
    is_inline: bool,
}

impl Page {
    /// The key of this element of a branch, if it has one that is buffered.
    fn branch_key(&self, number: u64) -> Option<&[u8]> {
        let count = u64::from(u16::from_le_bytes(field(&self.buffer, 10)));
        let at = HEADER_BYTES + number * ELEMENT_BYTES;
        let element = slice(&self.buffer, at, ELEMENT_BYTES).filter(|_| number < count)?;
        let key =
            slice(&self.buffer, at + u64::from(u32_at(element, 0)), u32_at(element, 4).into());
        key.filter(|key| !key.is_empty())
    }
}

/// The state of the traversal of one bucket.
struct Walk<'a> {
    visit: &'a mut dyn FnMut(BucketEntry<'_>) -> Result<(), Error>,
    /// The last key. No key is empty.
    last_key: Vec<u8>,
    /// The highest branch key so far. bbolt would not find a later key that is lower.
    lower_bound: Vec<u8>,
    /// The pages whose keys are all at or below this one are not read.
    after: &'a [u8],
}

/// A database that is being read.
pub struct Database<'a> {
    source: &'a dyn Source,
    meta: Meta,
    /// One bit for each page that was read.
    visited: Vec<u64>,
}

impl<'a> Database<'a> {
    /// Opens the database in a file of this size.
    pub fn open(source: &'a dyn Source, bytes: u64) -> Result<Database<'a>, Error> {
        let meta = Meta::read(source)?;
        if bytes < meta.database_bytes() {
            return Err(Error::Truncated { bytes, expected: meta.database_bytes() });
        }
        let words = usize::try_from(meta.pages.div_ceil(64)).map_err(io::Error::other)?;
        Ok(Database { source, meta, visited: vec![0; words] })
    }

    /// The meta page in use.
    pub fn meta(&self) -> Meta {
        self.meta
    }

    /// Returns the top-level buckets by name. Call this only once.
    pub fn buckets(&mut self) -> Result<BTreeMap<Vec<u8>, Bucket>, Error> {
        let mut buckets = BTreeMap::new();
        let root = self.read_page(self.meta.root, 0)?;
        self.walk(&root, &[], &mut |BucketEntry { key, value, offset, is_bucket }| {
            let bytes = value.len() as u64;
            if !is_bucket || bytes < BUCKET_BYTES || buckets.len() == BUCKETS_MAX {
                return corrupt(offset, "invalid bucket");
            }
            buckets.insert(key.to_vec(), Bucket { offset, bytes });
            Ok(())
        })?;
        Ok(buckets)
    }

    /// Visits the keys of a bucket in ascending order. It must not contain other buckets.
    pub fn for_each(
        &mut self,
        bucket: Bucket,
        visit: impl FnMut(BucketEntry<'_>) -> Result<(), Error>,
    ) -> Result<(), Error> {
        self.for_each_after(bucket, &[], visit)
    }

    /// The same for the keys above `after`.
    pub fn for_each_after(
        &mut self,
        bucket: Bucket,
        after: &[u8],
        mut visit: impl FnMut(BucketEntry<'_>) -> Result<(), Error>,
    ) -> Result<(), Error> {
        let root = self.read_root(&bucket)?;
        self.walk(&root, after, &mut |entry| match entry.is_bucket {
            true => corrupt(entry.offset, "unexpected nested bucket"),
            false if entry.key <= after => Ok(()),
            false => visit(entry),
        })
    }

    /// The highest key of a bucket, which is empty if there is none. It reads only one leaf.
    pub fn last_key(&self, bucket: &Bucket) -> Result<Vec<u8>, Error> {
        let mut database = Database { visited: vec![0; self.visited.len()], ..*self };
        let (root, mut last) = (database.read_root(bucket)?, Vec::new());
        database.walk(&root, &[u8::MAX; KEY_BYTES_MAX as usize], &mut |entry| {
            entry.key.clone_into(&mut last);
            Ok(())
        })?;
        Ok(last)
    }

    fn read_root(&mut self, bucket: &Bucket) -> Result<Page, Error> {
        match u64_at(&self.source.bytes_at(bucket.offset, BUCKET_BYTES)?, 0) {
            0 => {
                let (offset, bytes) = (bucket.offset + BUCKET_BYTES, bucket.bytes - BUCKET_BYTES);
                let buffer = self.source.bytes_at(offset, bytes.min(BUFFERED_BYTES_MAX))?;
                Ok(Page { offset, bytes, buffer, is_inline: true })
            }
            id => self.read_page(id, bucket.offset),
        }
    }

    fn walk(
        &mut self,
        root: &Page,
        after: &[u8],
        visit: &mut dyn FnMut(BucketEntry<'_>) -> Result<(), Error>,
    ) -> Result<(), Error> {
        self.walk_page(
            root,
            1,
            &mut Walk { visit, last_key: Vec::new(), lower_bound: Vec::new(), after },
        )
    }

    fn walk_page(&mut self, page: &Page, depth: usize, walk: &mut Walk<'_>) -> Result<(), Error> {
        let flags = u16::from_le_bytes(field(&page.buffer, 8));
        let count = u64::from(u16::from_le_bytes(field(&page.buffer, 10)));
        let Some(elements) = slice(&page.buffer, HEADER_BYTES, count * ELEMENT_BYTES) else {
            return corrupt(page.offset, "too many elements in the page");
        };
        match flags {
            _ if depth > DEPTH_MAX => return corrupt(page.offset, "too many levels of pages"),
            LEAF_PAGE => {}
            BRANCH_PAGE if count > 0 => {}
            _ => return corrupt(page.offset, "invalid page type"),
        }
        // bbolt leaves no gaps, so a gap means a corrupt count or size. An overlap could make a
        // small page take long to read.
        let mut data_end = HEADER_BYTES + count * ELEMENT_BYTES;
        for (element, number) in elements.chunks(ELEMENT_BYTES as usize).zip(0..) {
            let at = HEADER_BYTES + number * ELEMENT_BYTES;
            let (position, key_bytes, value_bytes) = match flags {
                LEAF_PAGE => (u32_at(element, 4), u32_at(element, 8), u32_at(element, 12)),
                _ => (u32_at(element, 0), u32_at(element, 4), 0),
            };
            let start = at + u64::from(position);
            let end = start + u64::from(key_bytes) + u64::from(value_bytes);
            if start != data_end || end > page.bytes {
                return corrupt(page.offset + at, "invalid position or size of an element");
            }
            if key_bytes > KEY_BYTES_MAX || value_bytes > VALUE_BYTES_MAX {
                return corrupt(page.offset + at, "oversized element");
            }
            data_end = end;
            let data = match slice(&page.buffer, start, end - start) {
                Some(data) => Cow::Borrowed(data),
                None => Cow::Owned(self.source.bytes_at(page.offset + start, end - start)?),
            };
            let (key, value) = data.split_at(key_bytes as usize);
            if key <= walk.last_key.as_slice() || key < walk.lower_bound.as_slice() {
                return corrupt(page.offset + start, "key out of order");
            }
            if flags == LEAF_PAGE {
                key.clone_into(&mut walk.last_key);
                let offset = page.offset + start + u64::from(key_bytes);
                let is_bucket = u32_at(element, 0) & BUCKET_ELEMENT != 0;
                (walk.visit)(BucketEntry { key, value, offset, is_bucket })?;
            } else {
                key.clone_into(&mut walk.lower_bound);
                if page.branch_key(number + 1).is_some_and(|next| next <= walk.after) {
                    continue;
                }
                let child = self.read_page(u64_at(element, 8), page.offset + at)?;
                self.walk_page(&child, depth + 1, walk)?;
            }
        }
        if page.is_inline && data_end != page.bytes {
            return corrupt(page.offset, "too few elements in the page");
        }
        Ok(())
    }

    /// Reads the page whose ID was found at the offset `referrer`.
    fn read_page(&mut self, id: u64, referrer: u64) -> Result<Page, Error> {
        let Meta { page_bytes, pages, .. } = self.meta;
        if !(2..pages).contains(&id) {
            return corrupt(referrer, "reference to a page outside the database");
        }
        let offset = id * page_bytes;
        let mut buffer = self.source.bytes_at(offset, page_bytes.min(BUFFERED_BYTES_MAX))?;
        let count = u64::from(u32_at(&buffer, 12)) + 1;
        if u64_at(&buffer, 0) != id || count > pages - id {
            return corrupt(offset, "invalid page header");
        }
        if !(id..id + count).all(|id| self.mark_visited(id)) {
            return corrupt(referrer, "page cycle or shared page");
        }
        let (bytes, buffered) = (count * page_bytes, buffer.len());
        buffer.resize(bytes.min(BUFFERED_BYTES_MAX) as usize, 0);
        self.source.fill(buffer.split_at_mut(buffered).1, offset + buffered as u64)?;
        Ok(Page { offset, bytes, buffer, is_inline: false })
    }

    /// Returns false if the page was visited before.
    fn mark_visited(&mut self, id: u64) -> bool {
        let bit = 1 << (id % 64);
        self.visited.get_mut((id / 64) as usize).is_some_and(|word| {
            let is_new = *word & bit == 0;
            *word |= bit;
            is_new
        })
    }
}
