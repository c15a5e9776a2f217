//! What stands in the log and in snapshots: commands, the members, and the state itself.

use super::peers::joint;
use super::{Golden, every, units};
use crate::inline::InlineStore;
use crate::store::command::Command;
use crate::store::{
    Condition, Operation, Outcome, Refusal, SessionId, SessionLimits, SessionTag, Store,
    StoreLimits,
};
use raft::node::{Configuration, Reservation, ReservedRole};

const SESSION: SessionId = SessionId { start: 2, nonce: 0x5f2c };

fn tag(sequence: u64) -> SessionTag {
    SessionTag { session: SESSION, sequence, lowest_unanswered: 1 }
}

fn set<'a>(key: &'a [u8], value: &'a [u8], condition: Condition<'a>) -> Operation<'a> {
    Operation::Set { key, value, condition }
}

fn commands(golden: &mut Golden) {
    let operations = every!(Operation<'static> {
        "set" Operation::Set { .. } => set(b"ana", b"4", Condition::None),
        "delete" Operation::Delete { .. } =>
            Operation::Delete { key: b"ana", condition: Condition::None },
        "delete-prefix" Operation::DeletePrefix { .. } => Operation::DeletePrefix { prefix: b"a" },
    });
    let conditions = every!(Condition<'static> {
        "none" Condition::None => Condition::None,
        "absent" Condition::Absent => Condition::Absent,
        "mod-revision" Condition::ModRevision(_) => Condition::ModRevision(300),
        "value" Condition::Value(_) => Condition::Value(b"7"),
    });
    let conditional = conditions.into_iter().flat_map(|(name, condition)| {
        let delete = Operation::Delete { key: b"d", condition };
        [
            (format!("set-if/{name}"), set(b"d", b"8", condition)),
            (format!("delete-if/{name}"), delete),
        ]
    });
    let operations = operations.into_iter().map(|(name, operation)| (name.to_owned(), operation));
    let commands = operations.chain(conditional).map(|it| (it, None));
    let in_a_session = ("in-a-session".to_owned(), set(b"ana", b"4", Condition::None));
    for ((name, operation), session) in commands.chain([(in_a_session, Some(tag(17)))]) {
        let command = Command { session, operation };
        let bytes = command.to_bytes();
        assert_eq!(Command::decode(&bytes), Ok(command), "{name}");
        golden.add(format!("command/{name}"), &bytes);
    }
}

/// A store in which a session keeps a reply of every kind that is kept.
fn store() -> Store {
    let sessions =
        SessionLimits { session_window_max: 9, sessions_max: 1, session_bytes_max: 9000 };
    let mut store = Store::new(StoreLimits { live_bytes_max: 10, sessions });
    let forgotten = SessionTag { session: SessionId { start: 1, nonce: 1 }, ..tag(1) };
    let kept = [
        (forgotten, set(b"ana", b"4", Condition::None)),
        (tag(1), set(b"d", b"8", Condition::Absent)),
        (tag(2), set(b"d", b"9", Condition::Absent)),
        (tag(3), set(b"e", b"", Condition::ModRevision(1))),
        (tag(4), set(b"long", b"value", Condition::None)),
        (tag(6), Operation::DeletePrefix { prefix: b"x" }),
        (tag(5), Operation::Delete { key: b"ana", condition: Condition::Value(b"4") }),
        (tag(7), set(b"d", b"9", Condition::Value(b"8"))),
    ];
    for ((session, operation), index) in kept.into_iter().zip(3..) {
        let command = Command { session: Some(session), operation }.to_bytes();
        let reply = store.apply(index, &command).unwrap().reply().unwrap();
        let is_full = matches!(reply.outcome, Outcome::Refused(Refusal::Full { .. }));
        assert_eq!(is_full, session.sequence == 4, "{reply:?}");
    }
    store
}

/// A restored cluster of one voter that awaits two more servers.
fn reservations(golden: &mut Golden) {
    let alone = Configuration::new(joint().voters()[..1].to_vec()).unwrap();
    for (name, role) in units!(ReservedRole { "voter" Voter, "learner" Learner, }) {
        let first = Reservation::new(7, "a:1", false, ReservedRole::Voter);
        let members =
            alone.awaiting(vec![first, Reservation::new(300, "b:1", true, role)]).unwrap();
        assert_eq!(Configuration::decode(&members.encode()), Ok(members.clone()));
        golden.add(format!("configuration/reserved/{name}"), &members.encode());
    }
}

pub(super) fn add(golden: &mut Golden) {
    commands(golden);
    reservations(golden);
    let members = joint();
    assert_eq!(Configuration::decode(&members.encode()), Ok(members.clone()));
    golden.add("configuration/joint", &members.encode());
    // Its last record has a digest, in which the words of a refusal count too.
    let mut state = Vec::new();
    store().write_snapshot(&mut state).unwrap();
    let restored = Store::from_snapshot(&mut &state[..]).unwrap();
    assert_eq!(restored.hash(), store().hash());
    golden.add("snapshot/state", &state);
}
