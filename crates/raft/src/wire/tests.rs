//! Packets keep their bytes, and invalid input is an error. The store's protocol tests cover every
//! variant of the message bodies.

use proptest::prelude::*;

use super::*;
use crate::node::{Entry, EntryKind, Incarnation, Index, Message, NodeId, Payload, Position};
use crate::replica::SnapshotMessage;

fn member(name: &str, incarnation: u64) -> Member {
    Member { id: NodeId::new(name).unwrap(), incarnation: Incarnation(incarnation) }
}

fn append(payload: impl Into<Bytes>) -> Packet {
    let (previous, term) = (Position { index: Index(4), term: Term(2) }, Term(3));
    let entry =
        Entry { index: Index(5), term, kind: EntryKind::Command, payload: Payload::new(payload) };
    let message = Message::Append {
        previous,
        tag: Default::default(),
        entries: entry.into(),
        commit: Index(1),
        heartbeat_seq: 6,
    };
    Packet::Raft(Envelope { from: member("a", 7), to: member("b", 8), term, message })
}

fn packets() -> [Packet; 3] {
    let (from, to) = (member("a", 7), member("b", 8));
    let snapshot = SnapshotId { position: Position::default(), bytes: 9, hash: [1; 16] };
    let message = SnapshotMessage::Chunk { offset: 2, content: Payload::new("chunk") };
    [
        append("hi"),
        Packet::Snapshot(SnapshotEnvelope { from, to, snapshot, message }),
        Packet::Bootstrap(from, BootstrapStatus::Joining { address: "host:1".into() }),
    ]
}

fn framed(content: &[u8]) -> Bytes {
    [&header_of(content), content].concat().into()
}

#[test]
fn the_format_is_stable() {
    let content = [
        &[1, 0][..],                              // version, kind
        &[1, b'a', 7, 1, b'b', 8, 3],             // from, to, term
        &[6, 4, 2, 1, 6],                         // append, previous, commit, heartbeat
        &[1, 3, 1, 0xac, 0xd5, 0xcc, 0xc4, 0x0d], // one entry: term, kind, checksum
        b"\x02hi",
    ]
    .concat();
    let header = [25_u32.to_le_bytes(), crc32fast::hash(&content).to_le_bytes()].concat();
    assert_eq!(append("hi").encode().unwrap(), [header, content].concat());
}

#[test]
fn packets_are_read_back_from_a_stream_in_order() {
    let bytes: Vec<u8> = packets().iter().flat_map(|packet| packet.encode().unwrap()).collect();
    let mut stream = bytes.as_slice();
    let read: Vec<Packet> =
        std::iter::from_fn(|| Packet::read_from(&mut stream).unwrap()).collect();
    assert_eq!(read, packets());
}

#[test]
fn every_flipped_bit_and_every_truncation_is_an_error() {
    for packet in packets() {
        let bytes = packet.encode().unwrap();
        for bit in 0..8 * bytes.len() {
            let mut flipped = bytes.clone();
            flipped[bit / 8] ^= 1 << (bit % 8);
            assert!(Packet::read_from(&mut flipped.as_slice()).is_err(), "bit {bit}");
        }
        for length in 1..bytes.len() {
            assert!(matches!(Packet::read_from(&mut &bytes[..length]), Err(WireError::Io(_))));
        }
    }
}

#[test]
fn an_oversized_packet_is_refused_before_it_is_read() {
    assert!(matches!(Packet::read_from(&mut io::repeat(0xff)), Err(WireError::TooLarge(_))));
    assert!(matches!(append(vec![0; 16 << 20]).encode(), Err(WireError::TooLarge(_))));
}

#[test]
fn a_later_version_is_named() {
    assert!(matches!(Packet::decode(&framed(&[2, 0])), Err(WireError::Version(2))));
}

proptest! {
    #[test]
    fn changed_content_with_a_valid_checksum_never_panics(
        packet in 0..3_usize,
        changes in prop::collection::vec(any::<(prop::sample::Index, u8)>(), 1..4),
    ) {
        let mut content = packets()[packet].encode().unwrap().split_off(HEADER_BYTES);
        for (at, byte) in changes {
            *at.get_mut(&mut content) = byte;
        }
        if let Ok(decoded) = Packet::decode(&framed(&content)) {
            prop_assert_eq!(Packet::decode(&decoded.encode().unwrap().into()).unwrap(), decoded);
        }
    }
}
