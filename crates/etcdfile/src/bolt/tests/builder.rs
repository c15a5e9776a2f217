//! Writes bbolt databases for tests, with any page size and any shape of tree.

use std::collections::BTreeMap;

use crate::bolt::checksum;

pub(super) type Entries = BTreeMap<Vec<u8>, Vec<u8>>;

pub(super) struct Builder {
    pub(super) file: Vec<u8>,
    page_bytes: usize,
}

fn page(flags: u16, elements: &[([u32; 4], Vec<u8>)], position_field: usize) -> Vec<u8> {
    let mut page = vec![0; 16];
    page[8..10].copy_from_slice(&flags.to_le_bytes());
    page[10..12].copy_from_slice(&(elements.len() as u16).to_le_bytes());
    let mut position = 16 * elements.len();
    for (fields, data) in elements {
        let mut fields = *fields;
        fields[position_field] = position as u32;
        page.extend(fields.iter().flat_map(|field| field.to_le_bytes()));
        position = position + data.len() - 16;
    }
    elements.iter().for_each(|(_, data)| page.extend_from_slice(data));
    page
}

/// A leaf page. With the flag 1, its values are buckets.
pub(super) fn leaf(flag: u32, entries: &[(&Vec<u8>, &Vec<u8>)]) -> Vec<u8> {
    let element = |(key, value): &(&Vec<u8>, &Vec<u8>)| {
        ([flag, 0, key.len() as u32, value.len() as u32], [&key[..], value].concat())
    };
    page(2, &entries.iter().map(element).collect::<Vec<_>>(), 1)
}

pub(super) fn branch(children: &[(Vec<u8>, u32)]) -> Vec<u8> {
    let element = |(key, id): &(Vec<u8>, u32)| ([0, key.len() as u32, *id, 0], key.clone());
    page(1, &children.iter().map(element).collect::<Vec<_>>(), 0)
}

/// The value of a bucket with this root page.
pub(super) fn bucket_at(root: u32) -> Vec<u8> {
    u128::from(root).to_le_bytes().to_vec()
}

impl Builder {
    pub(super) fn new(page_bytes: usize) -> Builder {
        Builder { file: vec![0; 2 * page_bytes], page_bytes }
    }

    /// Appends a page with its overflow pages, and returns its ID.
    pub(super) fn add(&mut self, mut page: Vec<u8>) -> u32 {
        let (id, count) = (self.file.len() / self.page_bytes, page.len().div_ceil(self.page_bytes));
        page[..8].copy_from_slice(&(id as u64).to_le_bytes());
        page[12..16].copy_from_slice(&(count as u32 - 1).to_le_bytes());
        page.resize(count * self.page_bytes, 0);
        self.file.extend(page);
        id as u32
    }

    /// Adds a tree with `fanout` elements in a page, or an inline bucket if one page is enough.
    pub(super) fn bucket(&mut self, entries: &Entries, fanout: usize) -> Vec<u8> {
        let entries: Vec<_> = entries.iter().collect();
        if entries.len() < fanout {
            return [bucket_at(0), leaf(0, &entries)].concat();
        }
        let leaves = entries.chunks(fanout).map(|it| (it[0].0.clone(), self.add(leaf(0, it))));
        let mut level: Vec<_> = leaves.collect();
        while level.len() > 1 {
            level =
                level.chunks(fanout).map(|it| (it[0].0.clone(), self.add(branch(it)))).collect();
        }
        bucket_at(level[0].1)
    }

    /// Adds the root bucket, and writes the meta page of this transaction.
    pub(super) fn commit(&mut self, transaction: u64, buckets: &Entries) {
        let root = self.add(leaf(1, &buckets.iter().collect::<Vec<_>>()));
        let (page_bytes, pages) = (self.page_bytes as u64, self.file.len() / self.page_bytes);
        let words = [0x2_ed0c_daed, page_bytes, root.into(), 0, 0, pages as u64, transaction];
        let mut fields: Vec<u8> = words.iter().flat_map(|word| word.to_le_bytes()).collect();
        fields.extend(checksum(&fields).to_le_bytes());
        let at = (transaction % 2 * page_bytes) as usize + 16;
        self.file[at..at + fields.len()].copy_from_slice(&fields);
    }
}

/// A database with these buckets.
pub(super) fn database(
    page_bytes: usize,
    fanout: usize,
    buckets: &BTreeMap<Vec<u8>, Entries>,
) -> Vec<u8> {
    let mut builder = Builder::new(page_bytes);
    let roots =
        buckets.iter().map(|(name, it)| (name.clone(), builder.bucket(it, fanout))).collect();
    (0..2).for_each(|transaction| builder.commit(transaction, &roots));
    builder.file
}
