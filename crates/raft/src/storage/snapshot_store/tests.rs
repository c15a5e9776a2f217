//! Tests that a received snapshot is accepted only if it is complete and matches the offer.

use std::io::{Read, Write};
use std::sync::Arc;

use bytes::Bytes;
use wal::sim_disk::SimDisk;

use super::*;
use crate::node::TermTag;
use crate::storage::state_machine::Undecodable;

const AT: Position = Position { index: Index(9), term: Term(2) };
const OPTIONS: SnapshotOptions = SnapshotOptions {
    block_bytes: 64,
    piece_bytes_max: 200,
    window_bytes: 1000,
    chunk_bytes_max: 200,
    bytes_per_heartbeat: 1000,
};

/// A state machine whose state is a text, with applied index [`AT`].
#[derive(Debug, PartialEq, Eq)]
struct Text(Vec<u8>);

impl StateMachine for Text {
    type Reply = ();
    type Image = Vec<u8>;

    fn apply(&mut self, _: Index, _: &Bytes) -> Result<(), Undecodable> {
        Ok(())
    }

    fn advance(&mut self, _: Index) {}

    fn applied(&self) -> Index {
        AT.index
    }

    fn image(&self) -> Vec<u8> {
        self.0.clone()
    }

    fn write(image: Vec<u8>, out: &mut dyn Write) -> io::Result<()> {
        out.write_all(&image)
    }

    fn restore(input: &mut dyn Read) -> io::Result<Text> {
        let mut text = Vec::new();
        input.read_to_end(&mut text)?;
        Ok(Text(text))
    }
}

fn store() -> (SimDisk, SnapshotStore) {
    let medium = SimDisk::new();
    let lock = Arc::new(medium.disk().lock("LOCK").unwrap());
    let store = SnapshotStore::new(medium.disk(), lock, OPTIONS);
    (medium, store)
}

/// The ID and the file of a snapshot whose state repeats one letter.
fn snapshot_of(letter: u8) -> (SnapshotId, Vec<u8>) {
    let (medium, store) = store();
    let point = SnapshotPoint { position: AT, configuration: Configuration::default() };
    let id = store.write::<Text>(&point, vec![letter; 600]).unwrap();
    let stored = Stored { position: AT, origin: Origin::Own };
    (id, medium.contents(&stored.name()).unwrap())
}

fn receive(
    store: &SnapshotStore,
    id: SnapshotId,
    file: &[u8],
) -> Result<(Configuration, Text), SnapshotError> {
    assert_eq!(store.begin_receiving(id).unwrap(), 0, "nothing of it is here");
    store.write_piece(id, 0, &[Bytes::copy_from_slice(file)]).unwrap();
    store.finish_receiving(id)
}

#[test]
fn a_snapshot_is_received_only_as_what_was_offered() {
    let ((id, offered), (other_id, other)) = (snapshot_of(b'a'), snapshot_of(b'b'));
    assert_eq!((id.position, id.bytes), (other_id.position, other_id.bytes));
    let differs = |at: &usize| offered[*at] != other[*at];
    // The blocks follow the header. The checksum of each block covers its number.
    let block = OPTIONS.block_bytes as usize;
    let blocks = (0..offered.len()).filter(differs).find(|at| *at >= 512).unwrap() / block * block;
    let with_its = |part: std::ops::Range<usize>| {
        let mut mixed = offered.clone();
        mixed[part.clone()].copy_from_slice(&other[part]);
        mixed
    };
    let wrong = [
        ("a part of another one, intact", with_its(blocks + 2 * block..blocks + 3 * block)),
        ("the state of another one", with_its(blocks..other.len() - blocks)),
        ("another one", other.clone()),
    ];
    let (medium, store) = store();
    for (what, file) in wrong {
        let received = receive(&store, id, &file);
        assert!(matches!(received, Err(SnapshotError::Damaged { .. })), "{what}: {received:?}");
        assert_eq!(medium.files(), [""; 0], "{what}: it is fetched anew");
    }
    let (_, text) = receive(&store, id, &offered).unwrap();
    assert_eq!(text, Text(vec![b'a'; 600]));
    assert_eq!(store.list().unwrap(), [Stored { position: AT, origin: Origin::Received }]);
}

#[test]
fn a_snapshot_shows_a_fork_in_a_term_that_an_earlier_snapshot_has_recorded() {
    let at = |index, term| Position { index: Index(index), term: Term(term) };
    let (medium, sender) = store();
    let tagged = |term, tag| {
        let mut tags = TermTags::default();
        tags.insert(Term(term), TermTag(tag));
        tags
    };
    let write = |terms, position: Position| {
        let point = SnapshotPoint { position, configuration: Configuration::default() };
        let store = sender.clone().recording_terms(terms, tagged(position.term.0, 7), position);
        store.write_with(&point, 0, |out| out.write_all(b"state")).unwrap()
    };
    // Term `n` begins at index `10 * n`. The first nine terms do not fit into the second header.
    write((1..=29).map(|term| at(10 * term, term)).collect(), at(285, 28));
    let id = write(vec![at(286, 28), at(290, 29), at(300, 30)], at(305, 30));

    let file = medium.contents(&Stored { position: id.position, origin: Origin::Own }.name());
    let (_, receiver) = store();
    receiver.begin_receiving(id).unwrap();
    receiver.write_piece(id, 0, &[file.unwrap().into()]).unwrap();
    for index in 0..=305 {
        assert!(!receiver.is_forked(id, at(index, index / 10), &tagged(28, 7)), "{index}");
    }
    for forked in [at(100, 9), at(285, 27), at(300, 29), at(105, 11), at(301, 31), at(12, 11)] {
        assert!(receiver.is_forked(id, forked, &TermTags::default()), "{forked}");
    }
    for term in [28, 30] {
        assert!(receiver.is_forked(id, at(10, 1), &tagged(term, 8)), "the tag of term {term}");
    }

    // The terms of the entries 306 to 400 are unknown, so the earlier list cannot be continued.
    let id = write(vec![at(401, 40)], at(405, 40));
    let stored = Stored { position: id.position, origin: Origin::Own };
    assert_eq!(sender.header(stored).unwrap().terms, [at(401, 40)]);
}

#[test]
fn the_reserve_does_not_count_twice_while_a_snapshot_is_verified() {
    let (medium, store) = store();
    medium.set_room(Some(100_000));
    store.reserve_space(50_000).unwrap();
    let before = store.available_bytes();
    let point = SnapshotPoint { position: AT, configuration: Configuration::default() };
    let test = || {
        assert!(store.available_bytes() < before, "{} of {before}", store.available_bytes());
        Ok(())
    };
    store.write_tested(&point, (0, &[]), |out| out.write_all(b"state"), test).unwrap();
}
