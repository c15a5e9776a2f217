//! Writes a bbolt database as a stream.
//!
//! ```text
//! page 0, 1   meta: the root page, the freelist and the number of pages
//! page 2      the freelist, which is empty
//! page 3      the root: the name and the root page of each bucket
//! then        the pages of each bucket, every branch after its children
//! ```
//!
//! The first pages refer to the last ones, so the entries are passed twice: once for their sizes,
//! and once to write them. Only the page that is being filled is in memory.

use std::io;

use super::{BRANCH_PAGE, BUCKET_ELEMENT, LEAF_PAGE, MAGIC, VERSION, checksum};

const PAGE_BYTES: usize = 4096;
const HEADER_BYTES: usize = 16;
const ELEMENT_BYTES: usize = 16;

const META_PAGE: u16 = 4;
const FREELIST_PAGE: u16 = 0x10;

const FREELIST: u64 = 2;
const ROOT: u64 = 3;

/// A leaf continues in overflow pages up to this size, so that little of its last page is unused.
const LEAF_BYTES: usize = 8 * PAGE_BYTES;

/// So many revisions fit in one branch page, with room for one more.
const BRANCH_CHILDREN: usize = 100;

/// The value of an entry.
pub trait Value {
    /// Its size.
    fn bytes(&self) -> usize;
    /// Appends that many bytes.
    fn append_to(&self, out: &mut Vec<u8>) -> io::Result<()>;
}

impl Value for &[u8] {
    fn bytes(&self) -> usize {
        self.len()
    }

    fn append_to(&self, out: &mut Vec<u8>) -> io::Result<()> {
        out.extend_from_slice(self);
        Ok(())
    }
}

type Sink<'a> = &'a mut dyn FnMut(&[u8]) -> io::Result<()>;

/// Where the pages of a database will be.
#[derive(Debug)]
pub struct Layout {
    /// Each bucket with its root page.
    roots: Vec<(&'static str, u64)>,
    pages: u64,
}

impl Layout {
    /// `fill` adds the entries of one of `buckets`. The names must ascend.
    pub fn new(
        buckets: &[&'static str],
        fill: impl Fn(&str, &mut Bucket<'_>) -> io::Result<()>,
    ) -> io::Result<Layout> {
        let (mut bucket, mut roots) = (Bucket::new(ROOT + 1, None), Vec::new());
        for name in buckets {
            fill(name, &mut bucket)?;
            roots.push((*name, bucket.finish()?));
        }
        Ok(Layout { roots, pages: bucket.next_page })
    }

    /// The size of the database.
    pub fn bytes(&self) -> u64 {
        self.pages * PAGE_BYTES as u64
    }

    /// Writes the database. `fill` must add the same entries as before.
    pub fn write(
        &self,
        fill: impl Fn(&str, &mut Bucket<'_>) -> io::Result<()>,
        sink: Sink<'_>,
    ) -> io::Result<()> {
        let mut bucket = Bucket::new(0, Some(sink));
        for transaction in 0..FREELIST {
            bucket.data = self.meta(transaction);
            bucket.end_page(META_PAGE, &[], bucket.data.len())?;
        }
        bucket.end_page(FREELIST_PAGE, &[], 0)?;
        for (name, root) in &self.roots {
            let header = [root.to_le_bytes(), [0; 8]];
            bucket.push(BUCKET_ELEMENT, name.as_bytes(), &header.as_flattened())?;
        }
        assert_eq!(bucket.finish()?, ROOT, "the buckets must fit in one leaf");
        for (name, root) in &self.roots {
            fill(name, &mut bucket)?;
            assert_eq!(bucket.finish()?, *root, "both passes must have the same entries");
        }
        Ok(())
    }

    fn meta(&self, transaction: u64) -> Vec<u8> {
        let mut meta = [MAGIC, VERSION, PAGE_BYTES as u32, 0].map(u32::to_le_bytes).concat();
        meta.extend([ROOT, 0, FREELIST, self.pages, transaction].map(u64::to_le_bytes).concat());
        meta.extend(checksum(&meta).to_le_bytes());
        meta
    }
}

/// The first key of a page, and its ID.
type Child = (Vec<u8>, u64);

/// Builds the tree of one bucket after another.
pub struct Bucket<'a> {
    /// `None` while only the pages are counted. `data` then stays empty.
    sink: Option<Sink<'a>>,
    next_page: u64,
    /// The flags, key size and value size of each entry in the open leaf.
    entries: Vec<[u32; 3]>,
    first_key: Vec<u8>,
    /// The keys and values of the open page, and their size.
    data: Vec<u8>,
    data_bytes: usize,
    /// For each level from the leaves up, the pages that have no parent yet.
    levels: Vec<Vec<Child>>,
}

impl<'a> Bucket<'a> {
    fn new(next_page: u64, sink: Option<Sink<'a>>) -> Bucket<'a> {
        let (entries, first_key, data, levels) = Default::default();
        Bucket { sink, next_page, entries, first_key, data, data_bytes: 0, levels }
    }

    /// Whether the values are written. In the first pass, only their sizes are needed.
    pub fn is_writing(&self) -> bool {
        self.sink.is_some()
    }

    /// Adds an entry. The keys must ascend.
    pub fn add(&mut self, key: &[u8], value: &impl Value) -> io::Result<()> {
        self.push(0, key, value)
    }

    fn push(&mut self, flags: u32, key: &[u8], value: &impl Value) -> io::Result<()> {
        let value_bytes = value.bytes();
        let used = HEADER_BYTES + (self.entries.len() + 1) * ELEMENT_BYTES + self.data_bytes;
        if used + key.len() + value_bytes > LEAF_BYTES && !self.entries.is_empty() {
            self.end_leaf()?;
        }
        if self.entries.is_empty() {
            self.first_key = key.to_vec();
        }
        self.entries.push([flags, small(key.len())?, small(value_bytes)?]);
        self.data_bytes += key.len() + value_bytes;
        if self.sink.is_some() {
            self.data.extend_from_slice(key);
            value.append_to(&mut self.data)?;
        }
        Ok(())
    }

    fn end_leaf(&mut self) -> io::Result<()> {
        // A position counts from the start of its element.
        let mut position = small(self.entries.len() * ELEMENT_BYTES)?;
        let elements = self.entries.drain(..).map(|[flags, key_bytes, value_bytes]| {
            let element = [flags, position, key_bytes, value_bytes];
            position = position + key_bytes + value_bytes - ELEMENT_BYTES as u32;
            element
        });
        let (elements, bytes) = (Vec::from_iter(elements), std::mem::take(&mut self.data_bytes));
        let leaf =
            (std::mem::take(&mut self.first_key), self.end_page(LEAF_PAGE, &elements, bytes)?);
        self.add_child(0, leaf)
    }

    fn add_child(&mut self, level: usize, child: Child) -> io::Result<()> {
        let Some(waiting) = self.levels.get_mut(level) else {
            self.levels.push(vec![child]);
            return Ok(());
        };
        waiting.push(child);
        // Two pages remain for the last branch, because bbolt panics on a branch with one child.
        if waiting.len() < BRANCH_CHILDREN + 2 {
            return Ok(());
        }
        let children = waiting.drain(..BRANCH_CHILDREN).collect();
        self.end_branch(level, children)
    }

    fn end_branch(&mut self, level: usize, children: Vec<Child>) -> io::Result<()> {
        let (mut elements, mut bytes) = (Vec::new(), 0);
        for (key, page) in &children {
            let position = (children.len() - elements.len()) * ELEMENT_BYTES + bytes;
            elements.push([small(position)?, small(key.len())?, *page as u32, (page >> 32) as u32]);
            bytes += key.len();
            self.data.extend(self.sink.as_ref().map_or(&[][..], |_| key));
        }
        let page = self.end_page(BRANCH_PAGE, &elements, bytes)?;
        let first_key = children.into_iter().next().unwrap_or_default().0;
        self.add_child(level + 1, (first_key, page))
    }

    /// Completes the bucket, and returns its root page.
    fn finish(&mut self) -> io::Result<u64> {
        self.end_leaf()?;
        let mut level = 0;
        loop {
            let children = self.levels.get_mut(level).map(std::mem::take).unwrap_or_default();
            if let [(_, root)] = children.as_slice()
                && level + 1 == self.levels.len()
            {
                self.levels.clear();
                return Ok(*root);
            }
            self.end_branch(level, children)?;
            level += 1;
        }
    }

    /// Writes a page with these elements and `data`, and returns its ID.
    fn end_page(&mut self, kind: u16, elements: &[[u32; 4]], data_bytes: usize) -> io::Result<u64> {
        let bytes = HEADER_BYTES + elements.len() * ELEMENT_BYTES + data_bytes;
        let (id, pages) = (self.next_page, bytes.div_ceil(PAGE_BYTES));
        self.next_page += pages as u64;
        let Some(sink) = &mut self.sink else { return Ok(id) };
        assert_eq!(self.data.len(), data_bytes, "a value must have the size that it declares");
        let mut head = id.to_le_bytes().to_vec();
        head.extend([kind, elements.len() as u16].map(u16::to_le_bytes).as_flattened());
        head.extend(small(pages - 1)?.to_le_bytes());
        head.extend(elements.as_flattened().iter().flat_map(|field| field.to_le_bytes()));
        self.data.resize(pages * PAGE_BYTES - head.len(), 0);
        sink(&head)?;
        sink(&self.data)?;
        self.data.clear();
        Ok(id)
    }
}

fn small(number: usize) -> io::Result<u32> {
    u32::try_from(number).map_err(io::Error::other)
}
