//! What clients asked and were told, and whether that could have happened one at a time.

use std::collections::BTreeMap;
use std::ops::Range;

use bytes::Bytes;
use kvstore::store::{self, Applied, Revision};
use raft::node::Index;

use crate::check::Broken;
use model::StoreModel;
use model::linearizability::{CheckResult, Model, Operation, check, is_explained_by};

use super::agenda::Moment;
use super::client::{key_of, value_of};

/// There are at most so many keys: a state of all of them is copied often.
pub(super) const KEYS_MAX: usize = 8;

/// The values of all keys, in their order; of a scan, `None` too where it does not reach.
pub(super) type Values = [Option<u64>; KEYS_MAX];

/// What a client asks, mostly of one key. Values are names, and no two writes write the same one.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum ClientRequest {
    Get,
    /// All keys from this one on, up to but without another.
    Scan(u64),
    Set(u64),
    SetIfAbsent(u64),
    /// From the first value to the second.
    SetIf(u64, u64),
    Delete,
    /// A transaction that writes this value. `workload` draws the rest, as of the next two.
    Txn(u64),
    /// A page of a read of the past.
    Query(u64),
    Compact(u64),
}

impl ClientRequest {
    pub(super) fn is_read(self) -> bool {
        matches!(self, ClientRequest::Get | ClientRequest::Scan(_) | ClientRequest::Query(_))
    }
}

/// What is answered.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum ClientAnswer {
    Value(Option<u64>),
    Values(Values),
    Done,
    /// The condition did not hold.
    Failed,
    /// Whether there was something to delete.
    Deleted(bool),
    /// Every attempt was refused: it must not show anywhere.
    NothingHappened,
}

/// The values before and after a transaction, by the model that its results were compared with.
struct Transition {
    before: Values,
    after: Values,
}

/// Some keys, as one object: a scan or a transaction sees several of them at one moment.
struct Keys<'a> {
    places: Range<usize>,
    transitions: &'a [Transition],
}

impl Keys<'_> {
    /// A transaction fits only where the keys have the values that it has seen.
    fn transact(&self, state: &mut Values, transition: Option<usize>) -> ClientAnswer {
        let places = || self.places.clone();
        match transition.map(|number| &self.transitions[number]) {
            Some(Transition { before, after }) if state[places()] == before[places()] => {
                state[places()].copy_from_slice(&after[places()]);
                ClientAnswer::Done
            }
            _ => ClientAnswer::Failed,
        }
    }
}

impl Model for Keys<'_> {
    type State = Values;
    type Input = (u64, ClientRequest, Option<usize>);
    type Output = ClientAnswer;

    fn initial(&self) -> Values {
        Values::default()
    }

    fn apply(&self, state: &mut Values, (key, ask, transition): &Self::Input) -> ClientAnswer {
        if let ClientRequest::Txn(_) = ask {
            return self.transact(state, *transition);
        }
        let first = place(*key);
        if let ClientRequest::Scan(to) = *ask {
            let mut values = Values::default();
            values[first..place(to)].copy_from_slice(&state[first..place(to)]);
            return ClientAnswer::Values(values);
        }
        let state = &mut state[first];
        match *ask {
            ClientRequest::Get => ClientAnswer::Value(*state),
            ClientRequest::Scan(_) | ClientRequest::Txn(_) => unreachable!("it was answered above"),
            ClientRequest::Query(_) | ClientRequest::Compact(_) => ClientAnswer::Done,
            ClientRequest::Set(value) => {
                *state = Some(value);
                ClientAnswer::Done
            }
            ClientRequest::SetIfAbsent(value) if state.is_none() => {
                *state = Some(value);
                ClientAnswer::Done
            }
            ClientRequest::SetIf(from, to) if *state == Some(from) => {
                *state = Some(to);
                ClientAnswer::Done
            }
            ClientRequest::SetIfAbsent(_) | ClientRequest::SetIf(..) => ClientAnswer::Failed,
            ClientRequest::Delete => ClientAnswer::Deleted(state.take().is_some()),
        }
    }
}

/// Where a key stands among the values.
pub(super) fn place(key: u64) -> usize {
    usize::try_from(key).expect("there are few keys")
}

/// Operations tried before a search counts as failed.
const STEPS_MAX: u64 = 2_000_000;

/// Where something took effect, as an omniscient observer sees it: a write at its index, a read
/// behind the index that its server had applied.
type Rank = (Index, Effect);

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum Effect {
    Write,
    Read,
}

#[derive(Clone, Copy)]
struct Event {
    key: u64,
    client: usize,
    ask: ClientRequest,
    begun: Moment,
    ended: Option<(Moment, Option<ClientAnswer>)>,
    rank: Option<Rank>,
    /// What the store first answered to the command.
    reply: Option<Applied>,
    /// Its place among the transitions, if it is a transaction that was carried out.
    transition: Option<usize>,
}

impl Event {
    /// What a scan says of one of its keys is an answer to a read of that.
    fn of_key(self, key: u64) -> Event {
        let ClientRequest::Scan(_) = self.ask else { return self };
        let value = |told| match told {
            ClientAnswer::Values(values) => ClientAnswer::Value(values[place(key)]),
            other => other,
        };
        let ended = self.ended.map(|(at, told)| (at, told.map(value)));
        Event { key, ask: ClientRequest::Get, ended, ..self }
    }

    fn keys(&self) -> Range<u64> {
        match self.ask {
            ClientRequest::Scan(to) => self.key..to,
            ClientRequest::Txn(_) => 0..KEYS_MAX as u64,
            ClientRequest::Query(_) | ClientRequest::Compact(_) => 0..0,
            _ => self.key..self.key + 1,
        }
    }

    fn is_refused(&self) -> bool {
        matches!(self.ended, Some((_, Some(ClientAnswer::NothingHappened))))
    }
}

/// Everything that clients asked, in the order in which they did.
#[derive(Default)]
pub(super) struct History {
    events: Vec<Event>,
    /// Which request each command belongs to.
    commands: BTreeMap<Bytes, usize>,
    transitions: Vec<Transition>,
}

/// How requests ended.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) struct Tally {
    pub(super) answered: u64,
    pub(super) unknown: u64,
    pub(super) refused: u64,
}

impl History {
    pub(super) fn begin(
        &mut self,
        client: usize,
        key: u64,
        ask: ClientRequest,
        now: Moment,
    ) -> usize {
        self.events.push(Event {
            key,
            client,
            ask,
            begun: now,
            ended: None,
            rank: None,
            reply: None,
            transition: None,
        });
        self.events.len() - 1
    }

    /// `told` is `None` if nobody will ever know.
    pub(super) fn end(&mut self, place: usize, told: Option<ClientAnswer>, now: Moment) {
        let ended = self.events[place].ended.replace((now, told));
        assert!(ended.is_none(), "a request ends once");
    }

    /// Whether whoever asked knows what came of it, and it was more than a refusal.
    pub(super) fn is_answered(&self, place: usize) -> bool {
        let told = self.events[place].ended.and_then(|(_, told)| told);
        told.is_some_and(|told| told != ClientAnswer::NothingHappened)
    }

    /// A request is sent as this command.
    pub(super) fn note_command(&mut self, place: usize, command: &Bytes) {
        self.commands.insert(command.clone(), place);
    }

    /// A read is answered by a server that has applied everything up to here.
    pub(super) fn note_read(&mut self, place: usize, applied: Index) {
        self.events[place].rank = Some((applied, Effect::Read));
    }

    /// A command was carried out, or the answer to an earlier copy of it was given again.
    fn note_applied(
        &mut self,
        index: Index,
        command: &Bytes,
        reply: Applied,
    ) -> Result<(), Broken> {
        let Some(place) = self.commands.get(command) else { return Ok(()) };
        let Event { client, ask, rank, reply: first, .. } = &mut self.events[*place];
        let (first_at, _) = *rank.get_or_insert((index, Effect::Write));
        let first = *first.get_or_insert(reply);
        if first == reply {
            return Ok(());
        }
        let request = format!("client {client}: {place} {ask:?}");
        let what = format!("{request} gave {first:?} at {first_at}, and {reply:?} at {index}");
        Err(Broken::new("a request is carried out once", what))
    }

    pub(super) fn tally(&self) -> Tally {
        let mut tally = Tally::default();
        for event in &self.events {
            match event.ended {
                Some((_, Some(ClientAnswer::NothingHappened))) => tally.refused += 1,
                Some((_, Some(_))) => tally.answered += 1,
                Some((_, None)) | None => tally.unknown += 1,
            }
        }
        tally
    }

    /// These commands were carried out, in this order, with these answers.
    ///
    /// # Errors
    /// One of them was carried out twice.
    pub(super) fn note_carried_out<'a>(
        &mut self,
        mut commands: impl Iterator<Item = (Index, &'a Bytes, Applied)>,
        model: &StoreModel,
    ) -> Result<(), Broken> {
        commands
            .try_for_each(|(index, command, reply)| self.note_applied(index, command, reply))?;
        for event in &mut self.events {
            let Some(Applied::Txn(outcome)) = event.reply else { continue };
            let before = values_at(model, Revision(outcome.revision.0 - u64::from(outcome.wrote)));
            event.transition = Some(self.transitions.len());
            self.transitions.push(Transition { before, after: values_at(model, outcome.revision) });
        }
        Ok(())
    }

    /// # Errors
    /// A client was told that nothing had happened, and it had.
    pub(super) fn judge_refusals(&self) -> Result<(), Broken> {
        for (place, event) in self.events.iter().enumerate() {
            if let (true, Some((index, Effect::Write))) = (event.is_refused(), event.rank) {
                let Event { client, ask, .. } = event;
                let what = format!("client {client}: {place} {ask:?}, carried out at {index}");
                return Err(Broken::new("what is refused does not happen", what));
            }
        }
        Ok(())
    }

    /// What was carried out only helps to find an order quickly.
    ///
    /// # Errors
    /// What clients were told could not have happened one at a time.
    pub(super) fn judge_answers(&self) -> Result<(), Broken> {
        let broken = |what: String| Broken::new("linearizability", what);
        let events: Vec<Event> = self
            .events
            .iter()
            .filter(|it| !it.is_refused() && !it.keys().is_empty())
            .copied()
            .collect();
        let object = |places| Keys { places, transitions: &self.transitions };
        if is_explained_by_the_log(&object(0..KEYS_MAX), &events) {
            return Ok(());
        }
        let mut keys: BTreeMap<u64, Vec<Event>> = BTreeMap::new();
        for event in &events {
            for key in event.keys() {
                keys.entry(key).or_default().push(event.of_key(key));
            }
        }
        // Keys are objects of their own: a search over one at a time is short.
        for (key, events) in keys {
            let one = object(place(key)..place(key + 1));
            judge(&one, &events).map_err(|what| broken(format!("key {key} {what}")))?;
        }
        // But a scan or a transaction sees them at one moment.
        if events.iter().any(|event| event.keys().count() > 1) {
            let all = object(0..KEYS_MAX);
            judge(&all, &events).map_err(|what| broken(format!("all keys together: {what}")))?;
        }
        Ok(())
    }
}

fn values_at(model: &StoreModel, revision: Revision) -> Values {
    let mut values = Values::default();
    for version in model.range(&store::Keys::Prefix(Bytes::from_static(b"key")), revision) {
        values[place(key_of(&version.key))] = Some(value_of(&version.value));
    }
    values
}

fn operations(events: &[Event]) -> Vec<Operation<<Keys<'_> as Model>::Input, ClientAnswer>> {
    let operation = |event: &Event| Operation {
        call: event.begun.0,
        end: event.ended.and_then(|(at, told)| Some((at.0, told?))),
        input: (event.key, event.ask, event.transition),
    };
    events.iter().map(operation).collect()
}

fn is_explained_by_the_log(keys: &Keys<'_>, events: &[Event]) -> bool {
    let mut order: Vec<usize> =
        (0..events.len()).filter(|place| events[*place].rank.is_some()).collect();
    order.sort_by_key(|place| events[*place].rank);
    is_explained_by(keys, &operations(events), &order)
}

fn judge(keys: &Keys<'_>, events: &[Event]) -> Result<(), String> {
    if is_explained_by_the_log(keys, events) {
        return Ok(());
    }
    match check(keys, &operations(events), STEPS_MAX) {
        CheckResult::Linearizable(_) => Ok(()),
        CheckResult::GivenUp { steps } => Err(format!("no verdict after {steps} steps")),
        CheckResult::Violation(violation) => {
            let told = describe(events, violation.unexplained);
            Err(format!("is not linearizable: {violation}\n{told}"))
        }
    }
}

/// The operations around one of them.
fn describe(events: &[Event], around: usize) -> String {
    let first = around.saturating_sub(12);
    let shown = events.iter().enumerate().skip(first).take(20);
    let lines = shown.map(|(place, event)| {
        let mark = if place == around { ">" } else { " " };
        let Event { key, client, ask, begun, ended, .. } = event;
        let end = match ended {
            Some((at, Some(told))) => format!("{} us: {told:?}", at.0),
            Some((at, None)) => format!("{} us: unknown", at.0),
            None => "never".to_string(),
        };
        format!("{mark} {place:>4} client {client} {} us {ask:?} of {key} .. {end}", begun.0)
    });
    lines.collect::<Vec<_>>().join("\n")
}

#[cfg(test)]
mod tests {
    use super::*;

    /// One client after the other sets two keys; meanwhile somebody reads both.
    fn judge_scan(values: [Option<u64>; 2]) -> Result<(), Broken> {
        let mut history = History::default();
        let mut told = Values::default();
        told[..2].copy_from_slice(&values);
        let scan = history.begin(0, 0, ClientRequest::Scan(2), Moment(1));
        for (key, at) in [(0, 2), (1, 4)] {
            let place = history.begin(1, key, ClientRequest::Set(7 + key), Moment(at));
            history.end(place, Some(ClientAnswer::Done), Moment(at + 1));
        }
        history.end(scan, Some(ClientAnswer::Values(told)), Moment(9));
        history.judge_answers()
    }

    #[test]
    fn a_scan_sees_all_its_keys_at_one_moment() {
        for values in [[None, None], [Some(7), None], [Some(7), Some(8)]] {
            assert_eq!(judge_scan(values), Ok(()), "{values:?}");
        }
        // Of each key alone that could be true.
        let broken =
            judge_scan([None, Some(8)]).expect_err("the second key was set after the first");
        assert!(broken.what.starts_with("all keys together"), "{broken}");
    }
}
