//! The bbolt parser reads every valid tree, and rejects each kind of invalid one.

mod builder;

use std::collections::BTreeMap;

use proptest::collection::{btree_map, vec};
use proptest::prelude::*;
use proptest::test_runner::{Config, RngSeed};

use self::builder::{Builder, Entries, branch, bucket_at, database, leaf};
use super::{Database, Error};

/// Every run tests the same cases.
fn seeded(cases: u32) -> Config {
    Config { cases, rng_seed: RngSeed::Fixed(1), failure_persistence: None, ..Config::default() }
}

fn read(file: &[u8]) -> Result<BTreeMap<Vec<u8>, Entries>, Error> {
    let (mut database, mut all) = (Database::open(&file, file.len() as u64)?, BTreeMap::new());
    for (name, bucket) in database.buckets()? {
        let entries: &mut Entries = all.entry(name).or_default();
        database.for_each(bucket, |entry| {
            assert!(file[entry.offset as usize..].starts_with(entry.value));
            assert!(entries.last_key_value().is_none_or(|(last, _)| last.as_slice() < entry.key));
            entries.insert(entry.key.to_vec(), entry.value.to_vec());
            Ok(())
        })?;
    }
    Ok(all)
}

fn buckets() -> impl Strategy<Value = BTreeMap<Vec<u8>, Entries>> {
    let value = (any::<u8>(), prop_oneof![0..20_usize, 0..3000_usize]);
    let entries = btree_map(vec(any::<u8>(), 1..4), value.prop_map(|(it, n)| vec![it; n]), 0..30);
    btree_map(vec(any::<u8>(), 1..4), entries, 0..4)
}

proptest! {
    #![proptest_config(seeded(200))]

    #[test]
    fn every_tree_is_read_as_it_was_written(
        buckets in buckets(), page_bytes in 512..20_000_usize, fanout in 2..8_usize,
    ) {
        prop_assert_eq!(read(&database(page_bytes, fanout, &buckets)).unwrap(), buckets);
    }

    #[test]
    fn corrupt_pages_never_yield_more_than_the_file_holds(
        buckets in buckets(), changes in vec(any::<(usize, u8, u8)>(), 1..40),
    ) {
        let mut file = database(512, 3, &buckets);
        for (page, offset, byte) in changes {
            // Headers and elements are at the start of a page, and small numbers are page IDs.
            let at = page % (file.len() / 512) * 512 + usize::from(offset % 64);
            let before = std::mem::replace(&mut file[at], byte >> (offset / 64 * 2));
            match read(&file) {
                Ok(all) => {
                    let bytes: usize = all.values().flatten().map(|it| it.1.len()).sum();
                    prop_assert!(bytes < file.len());
                }
                Err(Error::Io(error)) => prop_assert!(false, "read outside the file: {error}"),
                Err(_) => file[at] = before,
            }
        }
    }
}

/// The error for a database whose only bucket has the root page that `build` returns.
fn error(build: impl FnOnce(&mut Builder) -> u32) -> String {
    let mut builder = Builder::new(512);
    let root = bucket_at(build(&mut builder));
    builder.commit(0, &Entries::from([(b"bucket".to_vec(), root)]));
    let error = read(&builder.file).unwrap_err().to_string();
    error.split(" at offset").next().unwrap().to_owned()
}

fn keys(keys: &[u8]) -> Vec<u8> {
    let keys: Vec<Vec<u8>> = keys.iter().map(|key| vec![*key]).collect();
    leaf(0, &keys.iter().map(|key| (key, key)).collect::<Vec<_>>())
}

#[test]
fn each_invalid_tree_has_its_error() {
    let parent = |a, b| branch(&[(b"a".to_vec(), a), (b"c".to_vec(), b)]);
    let tree = |first, second, [a, b]: [u32; 2]| {
        error(|it| [keys(first), keys(second), parent(a, b)].map(|page| it.add(page))[2])
    };
    assert_eq!(tree(b"a", b"c", [2, 4]), "page cycle or shared page");
    assert_eq!(tree(b"a", b"c", [2, 2]), "page cycle or shared page");
    assert_eq!(tree(b"a", b"c", [2, 1]), "reference to a page outside the database");
    assert_eq!(tree(b"a", b"c", [2, 99]), "reference to a page outside the database");
    for (first, second) in [(&b"ba"[..], &b"c"[..]), (b"aa", b"c"), (b"ac", b"d"), (b"a", b"b")] {
        assert_eq!(tree(first, second, [2, 3]), "key out of order");
    }
    let chain = error(|it| {
        let end = it.add(keys(b"a"));
        (0..10_000).fold(end, |child, _| it.add(branch(&[(b"a".to_vec(), child)])))
    });
    assert_eq!(chain, "too many levels of pages");
    for (at, byte, expected) in [
        (0, 7, "invalid page header"),
        (15, 0xff, "invalid page header"),
        (12, 1, "page cycle or shared page"),
        (8, 0x10, "invalid page type"),
        (11, 0xff, "too many elements in the page"),
        (10, 1, "invalid position or size of an element"),
        (16, 1, "unexpected nested bucket"),
        (20, 0, "invalid position or size of an element"),
        (28, 2, "invalid position or size of an element"),
        (47, 0xff, "invalid position or size of an element"),
    ] {
        let changed = error(|it| {
            let id = it.add(keys(b"ab"));
            it.file[2 * 512 + at] = byte;
            id
        });
        assert_eq!(changed, expected, "byte {at}");
    }
}

#[test]
fn an_inline_bucket_cannot_lose_all_its_elements() {
    let (mut builder, mut page) = (Builder::new(512), keys(b"ab"));
    page[10] = 0;
    builder.commit(0, &Entries::from([(b"auth".to_vec(), [bucket_at(0), page].concat())]));
    assert!(read(&builder.file).unwrap_err().to_string().starts_with("too few elements"));
}

#[test]
fn the_newest_valid_meta_page_is_used() {
    for (older, newer) in [(4, 5), (5, 6)] {
        let mut builder = Builder::new(16 << 10);
        for transaction in [older, newer] {
            let bucket = builder.bucket(&Entries::new(), 2);
            builder.commit(transaction, &Entries::from([(vec![transaction as u8], bucket)]));
        }
        let mut file = builder.file;
        let used = |file: &[u8]| read(file).ok().map(|it| u64::from(it.keys().next().unwrap()[0]));
        assert_eq!(used(&file), Some(newer));
        for (corrupted, expected) in [(newer, Some(older)), (older, None)] {
            file[corrupted as usize % 2 * (16 << 10) + 32] ^= 1;
            assert_eq!(used(&file), expected);
        }
    }
}
