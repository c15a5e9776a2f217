//! Reads arbitrary bytes as a bbolt database, the format of etcd's snapshots.

#![no_main]

use etcdfile::bolt;

const PAGE_BYTES: usize = 512;

/// A database whose pages from the third on are `data`. The fuzzer could not guess a checksum.
fn with_meta_page(data: &[u8]) -> Vec<u8> {
    let pages = 2 + data.len().div_ceil(PAGE_BYTES);
    let words = [0x2_ed0c_daed, PAGE_BYTES as u64, 2, 0, 0, pages as u64, 1];
    let fields: Vec<u8> = words.iter().flat_map(|word| word.to_le_bytes()).collect();
    let mut file = [&[0; 16][..], &fields, &bolt::checksum(&fields).to_le_bytes()].concat();
    file.resize(2 * PAGE_BYTES, 0);
    file.extend_from_slice(data);
    file.resize(pages * PAGE_BYTES, 0);
    file
}

fn read(file: &[u8]) -> Result<(), bolt::Error> {
    let mut database = bolt::Database::open(&file, file.len() as u64)?;
    let mut visited_bytes = 0;
    for bucket in database.buckets()?.into_values() {
        let mut last_key = Vec::new();
        database.for_each(bucket, |entry| {
            assert!(last_key.as_slice() < entry.key, "keys must ascend");
            assert!(file[entry.offset as usize..].starts_with(entry.value));
            visited_bytes += entry.key.len() + entry.value.len();
            assert!(visited_bytes < file.len(), "no byte may be visited twice");
            last_key = entry.key.to_vec();
            Ok(())
        })?;
    }
    Ok(())
}

libfuzzer_sys::fuzz_target!(|data: &[u8]| {
    for file in [data, &with_meta_page(data)] {
        assert!(!matches!(read(file), Err(bolt::Error::Io(_))), "a read was outside the file");
    }
});
