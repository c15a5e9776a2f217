//! Files that are no whole snapshot: no key is printed, and no directory made.

use super::*;

/// The released snapshot with a byte of its header changed, and the checksum right.
fn with_header_byte(at: usize, byte: u8) -> Vec<u8> {
    let mut file = RELEASED.to_vec();
    file[at] = byte;
    let checksum = crc32fast::hash(&file[..508]);
    file[508..512].copy_from_slice(&checksum.to_le_bytes());
    file
}

#[test]
fn a_damaged_cut_foreign_or_later_file_is_refused_with_the_reason() {
    let cluster = stopped(1);
    let mut flipped = RELEASED.to_vec();
    flipped[1500] ^= 1;
    let lines: Vec<&[u8]> = RELEASED.split(|byte| *byte == b'\n').collect();
    let files = [
        (flipped, 10, "block 0 is damaged"),
        (with_header_byte(48, 0), 10, "hash mismatch"),
        (with_header_byte(8, 99), 1, "version 99"),
        (with_header_byte(10, 98), 1, "version 98"),
        (RELEASED[..2000].to_vec(), 10, "truncated"),
        (RELEASED[..100].to_vec(), 10, "truncated"),
        (lines.join(&b"\r\n"[..]), 10, "text-mode"),
        (RELEASED.iter().flat_map(|byte| [*byte, 0]).collect(), 10, "re-encoded"),
        (Vec::new(), 10, "the file is empty"),
        (b"hello".to_vec(), 10, "not a snapshot"),
        (br#"{"key":"a","value":"1"}"#.to_vec(), 10, "kvctl import bad"),
        (b"\x1f\x8b\x08\0".to_vec(), 10, "gunzip -c bad | kvctl snapshot"),
        ([&[0; 16][..], b"\xed\xda\x0c\xed"].concat(), 10, "an etcd snapshot"),
    ];
    for (content, code, words) in files {
        write(&cluster, "bad", content);
        for line in ["kvctl snapshot show bad", "kvctl snapshot restore bad --id s1"] {
            assert_eq!(cluster.sh(line).expect_text(code, words).stdout, "");
        }
        assert!(!cluster.server("s1").data().exists(), "{words}");
    }
    cluster.sh("kvctl snapshot show released > /dev/full").expect_text(1, "cannot write");
}
