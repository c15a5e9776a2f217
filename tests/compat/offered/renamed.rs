//! The names of release 45441be that later releases replaced.

use kvstore::meeting::{
    Acquaintances, Host, Objection, PROOF_TIMEOUT, Peer, RETRY_AFTER, SILENCE_MAX, Verdict,
    evidence, read_hello, start_of,
};
use kvstore::read_contents;
use kvstore::store::command::Command;
use kvstore::store::{
    Condition, Contents, Counting, Operation, Restoring, Revision, Store, StoreLimits,
};
use kvstore::wire::Kind;
use kvstore::wire::handshake::Age;
use kvstore::wire::peer::{Addressee, STANDING, encode_standing};
use kvstore::wire::save::{SAVED_PART_BYTES_MAX, Save, SavedPart};
use raft::founding::{ClusterId, Door, Founded, Founding, Obstacle, Place, Seat, Standing, Step};
use raft::newcomer::Progress;
use raft::node::{
    Ballot, Bar, Cause, Configuration, Ended, Feed, Intent, Lists, LostEntry, MachineState, Node,
    Outcome, Quorum, Reception, Voter,
};
use raft::replica::{Stopwatch, Work};
use raft::storage::{
    Account, Accusation, Accused, Boots, FLAWS_MAX, Flaw, Flushes, FoundSnapshots, GiveUpError,
    Home, HomeError, Identity, LogStore, Opened, Recovered, Rescue, RescueError, Saving, Seen,
    Sighting, SnapshotFacts, SnapshotFile, Start, Successors, Survey, Wanted, give_up_history,
    lost_history, note_lost_history, refuse_if_noted,
};
use raft::{Newcomer, Replica, StateMachine};

use super::variants;

#[test]
fn the_records_of_a_store_are_counted_and_restored() {
    let mut store = Store::new(StoreLimits::default());
    let operation = Operation::Set { key: b"a", value: b"1", condition: Condition::None };
    store.apply(1, &Command { session: None, operation }.to_bytes()).unwrap();
    let (mut counting, mut restoring) = (Counting::default(), Restoring::default());
    store.records(|record| counting.take(record).and(restoring.take(record))).unwrap();
    let contents = Contents { applied: 1, revision: Revision(1), keys: 1, sessions: 0 };
    assert_eq!(counting.finish(), Ok(contents));
    let view = restoring.finish().unwrap().view();
    assert_eq!((view.len(), view.is_empty()), (1, false));

    let mut state = Vec::new();
    <Store as StateMachine>::write(store, &mut state).unwrap();
    assert_eq!(read_contents(&mut &state[..]).unwrap(), contents);
}

/// Compiles only if these types exist.
macro_rules! types {
    ($($type:ty),+) => { $(let _: Option<$type>;)+ };
}

#[test]
fn types_have_their_first_names() {
    types!(Acquaintances, Host<'_>, Objection, Peer, Verdict, Age, Addressee, Save, SavedPart);
    types!(ClusterId, Door, Founded, Founding, Obstacle, Place, Seat, Standing, Step, Progress);
    types!(Ballot, Bar, Cause, Ended, Feed, Intent, Lists, LostEntry, MachineState, Outcome);
    types!(Reception, Stopwatch, Account, Accusation, Accused, Flaw, Flushes, FoundSnapshots);
    types!(GiveUpError, HomeError, Opened, Recovered<Store>, RescueError, Saving, Sighting);
    types!(SnapshotFacts, Successors, Wanted);
    assert_eq!(variants!(Work { Done More }), 2);
    assert_eq!([Kind::SAVE, Kind::SAVED_PART, STANDING], [0x17, 0x27, 0x41].map(Kind));
}

#[test]
fn functions_and_constants_have_their_first_names() {
    let _ = (PROOF_TIMEOUT, RETRY_AFTER, SILENCE_MAX, SAVED_PART_BYTES_MAX, FLAWS_MAX);
    let _ = (evidence, read_hello, start_of, encode_standing, kvstore::server::Recovery::account);
    let _ = (give_up_history, lost_history, note_lost_history, refuse_if_noted);
    let _ = (Founding::standing, Founding::hear, Founding::admitted_to);
    let _ = (Newcomer::end_listening, Newcomer::hear, Newcomer::admit, Newcomer::standing);
    let _ = (Newcomer::home, Newcomer::home_mut, Newcomer::into_home);
    let _ = (Configuration::from_lists, Configuration::into_lists, Configuration::lists);
    let _ = (Configuration::will_vote, |it: Quorum<'_, Voter>| it.outcome(|_| None));
    let _ = (Node::hand_over, Node::lacks_room, Node::on_disconnected, Node::on_fetch_lost);
    let _ = (Node::on_lost, Node::on_stood_still, Node::room, Node::set_reserve, Node::set_room);
    let _ = (Node::uncommitted_room, Replica::<Store>::advance, Replica::<Store>::hand_over);
    let _ = (Replica::<Store>::has_put_off_a_write, Replica::<Store>::measure_with);
    let _ = (Replica::<Store>::on_disconnected, Identity::start, Survey::take, Rescue::account);
    let _ = (Home::accused, Home::boots, Home::boots_mut, Home::charter, Home::note_accusation);
    let _ = (Home::identity_was_mended, Home::note_rolled_back, LogStore::found, LogStore::room);
    let _ = (Boots::trouble, Boots::compare, SnapshotFile::facts, SnapshotFile::flaws);
    let _ = |boots: &mut Boots, member, seen| boots.see(member, seen, |_| true);
    let _ = (Age::is_turned_back_from, Seen::is_turned_back_from, Start::is_turned_back_from);
}
