//! Compares the store with the model under limits that are smaller than any in the simulator.
//! [`StoreModel`] does not model the limits of sessions, so this test predicts those refusals.

use kvstore::store::command::Command;
use kvstore::store::{
    Condition, KeyRange, Operation, Outcome, Refusal, Reply, SessionId, SessionLimits, SessionTag,
    Store, StoreLimits,
};
use kvstore::wire::request::Order;
use proptest::prelude::*;

use crate::{ALL_KEYS, StoreModel};
use crate::{InlineStore, InlineView};

const LIMITS: StoreLimits = StoreLimits {
    live_bytes_max: 24,
    sessions: SessionLimits {
        session_window_max: 4,
        sessions_max: 3,
        session_bytes_max: 128 * 3 + 96 * 5,
    },
};

/// An operation that owns its bytes.
#[derive(Clone, Debug, PartialEq)]
enum Step {
    Set(String, String, When),
    Delete(String, When),
    DeletePrefix(String),
}

#[derive(Clone, Debug, PartialEq)]
enum When {
    Always,
    Absent,
    ModRevision(u64),
    Value(String),
}

impl When {
    fn condition(&self) -> Condition<'_> {
        match self {
            When::Always => Condition::None,
            When::Absent => Condition::Absent,
            When::ModRevision(revision) => Condition::ModRevision(*revision),
            When::Value(value) => Condition::Value(value.as_bytes()),
        }
    }
}

impl Step {
    fn operation(&self) -> Operation<'_> {
        match self {
            Step::Set(key, value, when) => Operation::Set {
                key: key.as_bytes(),
                value: value.as_bytes(),
                condition: when.condition(),
            },
            Step::Delete(key, when) => {
                Operation::Delete { key: key.as_bytes(), condition: when.condition() }
            }
            Step::DeletePrefix(prefix) => Operation::DeletePrefix { prefix: prefix.as_bytes() },
        }
    }
}

struct ModelSession {
    id: SessionId,
    last_used: u64,
    acked_below: u64,
    replies: Vec<(u64, Step, Reply)>,
}

#[derive(Default)]
struct Model {
    store: StoreModel,
    sessions: Vec<ModelSession>,
    evicted_start_max: Option<u64>,
    /// Every request that was ever carried out under a tag. There must be no two alike.
    carried_out: Vec<(SessionId, u64)>,
}

impl Model {
    fn apply(&mut self, index: u64, tag: Option<SessionTag>, step: &Step) -> Reply {
        let Some(tag) = tag else { return self.execute(step) };
        match self.admit(index, tag, step) {
            Ok(Some(reply)) => reply,
            Ok(None) => {
                self.carried_out.push((tag.session, tag.sequence));
                let reply = self.execute(step);
                let session = self.sessions.iter_mut().find(|it| it.id == tag.session);
                session.unwrap().replies.push((tag.sequence, step.clone(), reply));
                self.evict();
                reply
            }
            Err(refusal) => {
                Reply { revision: self.store.bounds().current, outcome: Outcome::Refused(refusal) }
            }
        }
    }

    fn admit(
        &mut self,
        index: u64,
        tag: SessionTag,
        step: &Step,
    ) -> Result<Option<Reply>, Refusal> {
        let SessionTag { session: id, sequence, .. } = tag;
        if id.start >= index {
            return Err(Refusal::SessionStart { start: id.start, index });
        }
        let known = self.sessions.iter().position(|session| session.id == id);
        let acked_below = match known {
            Some(at) => self.sessions[at].acked_below.max(tag.lowest_unanswered),
            None => tag.lowest_unanswered,
        };
        if let Some(at) = known {
            let session = &mut self.sessions[at];
            (session.last_used, session.acked_below) = (index, acked_below);
            session.replies.retain(|(cached, _, _)| *cached >= acked_below);
            if let Some((_, before, reply)) =
                session.replies.iter().find(|(cached, _, _)| *cached == sequence)
            {
                return match before == step {
                    true => Ok(Some(*reply)),
                    false => Err(Refusal::SequenceReused { sequence }),
                };
            }
        } else if self.evicted_start_max.is_some_and(|evicted| id.start <= evicted) {
            let evicted_start_max = self.evicted_start_max.unwrap();
            return Err(Refusal::SessionExpired { evicted_start_max });
        }
        if sequence < acked_below {
            return Err(Refusal::BelowMark { sequence, lowest_unanswered: acked_below });
        }
        let session_window_max = LIMITS.sessions.session_window_max;
        if sequence - acked_below >= session_window_max {
            let lowest_unanswered = acked_below;
            return Err(Refusal::WindowFull { sequence, lowest_unanswered, session_window_max });
        }
        if known.is_none() {
            self.sessions.push(ModelSession {
                id,
                last_used: index,
                acked_below,
                replies: Vec::new(),
            });
        }
        Ok(None)
    }

    fn evict(&mut self) {
        let bytes = |sessions: &[ModelSession]| -> u64 {
            sessions.iter().map(|it| 128 + 96 * it.replies.len() as u64).sum()
        };
        while self.sessions.len() > 1
            && (self.sessions.len() as u64 > LIMITS.sessions.sessions_max
                || bytes(&self.sessions) > LIMITS.sessions.session_bytes_max)
        {
            self.sessions.sort_by_key(|session| session.last_used);
            let gone = self.sessions.remove(0);
            self.evicted_start_max = self.evicted_start_max.max(Some(gone.id.start));
        }
    }

    fn execute(&mut self, step: &Step) -> Reply {
        self.store.operate(step.operation()).reply().unwrap()
    }
}

fn steps() -> impl Strategy<Value = Vec<(Option<SessionTag>, Step)>> {
    let key =
        || prop::sample::select(vec!["a", "ab", "abc", "b", "ba", "c"]).prop_map(String::from);
    let value = || prop::sample::select(vec!["", "1", "22", "333333"]).prop_map(String::from);
    let when = || {
        prop_oneof![
            4 => Just(When::Always),
            1 => Just(When::Absent),
            1 => (0u64..12).prop_map(When::ModRevision),
            1 => value().prop_map(When::Value),
        ]
    };
    let step = prop_oneof![
        5 => (key(), value(), when()).prop_map(|(key, value, when)| Step::Set(key, value, when)),
        2 => (key(), when()).prop_map(|(key, when)| Step::Delete(key, when)),
        1 => prop::sample::select(vec!["", "a", "ab", "z"])
            .prop_map(|prefix| Step::DeletePrefix(prefix.into())),
    ];
    let tag = (0u64..20, 0u64..2, 0u64..9, 0u64..5).prop_map(|(start, nonce, sequence, behind)| {
        let lowest_unanswered = sequence.saturating_sub(behind);
        SessionTag { session: SessionId { start, nonce }, sequence, lowest_unanswered }
    });
    // A quarter of the commands are sent again, sometimes twice, some way further down the log.
    let sent = (prop::option::weighted(0.9, tag), step, prop::collection::vec(0usize..12, 0..3));
    prop::collection::vec((sent, any::<bool>(), any::<bool>()), 1..60).prop_map(|sent| {
        let mut log: Vec<(usize, (Option<SessionTag>, Step))> = Vec::new();
        for (at, ((tag, step, again), one, other)) in sent.into_iter().enumerate() {
            log.push((at, (tag, step.clone())));
            for distance in again.into_iter().filter(|_| one && other) {
                log.push((at + distance, (tag, step.clone())));
            }
        }
        log.sort_by_key(|(at, _)| *at);
        log.into_iter().map(|(_, sent)| sent).collect()
    })
}

proptest! {
    #![proptest_config(ProptestConfig { cases: 1000, ..ProptestConfig::default() })]

    #[test]
    fn the_store_does_what_the_model_does(steps in steps()) {
        let mut model = Model { store: StoreModel::new(LIMITS.live_bytes_max), ..Model::default() };
        let (mut store, mut replica) = (Store::new(LIMITS), Store::new(LIMITS));
        for ((tag, step), index) in steps.iter().zip(1..) {
            let expected = model.apply(index, *tag, step);
            let command = Command { session: *tag, operation: step.operation() }.to_bytes();
            let reply = store.apply(index, &command).unwrap().reply();
            prop_assert_eq!(reply, Some(expected), "{:?} {:?}", tag, step);
            replica.apply(index, &command).unwrap();

            let (view, all) = (store.view(), KeyRange::all());
            let keys = view.range(&all, Order::Ascending).map(|it| (it.key, it.value, it.state));
            let (every_key, revision) = (ALL_KEYS, model.store.bounds().current);
            let expected = model.store.range(&every_key, revision);
            let expected = expected.map(|it| (&it.key[..], &it.value[..], it.state));
            prop_assert_eq!(Vec::from_iter(keys), Vec::from_iter(expected));
            prop_assert_eq!(store.size().live_bytes, model.store.live_bytes());
            prop_assert_eq!(store.size().sessions, model.sessions.len() as u64);
            prop_assert_eq!(store.hash(), replica.hash());
        }
        let mut carried_out = model.carried_out.clone();
        carried_out.sort();
        carried_out.dedup();
        prop_assert_eq!(carried_out.len(), model.carried_out.len(), "nothing is done twice");
    }
}
