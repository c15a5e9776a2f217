//! Clients that do what the client library does: a request under a session, repeated at another
//! server while its outcome is not known, and given up after a while. Several of them may share a
//! session, as callers of one client do: then its requests are under way at once, overtake each
//! other, and are answered in any order. What they were told is the history that is judged in the
//! end.

use std::collections::BTreeSet;

use bytes::Bytes;
use kvstore::store::command::Command;
use kvstore::store::{
    Action, Condition, Operation, Outcome, Refusal, Reply, SessionId, SessionTag,
};
use wal::sim_disk::Random;

use crate::check::past::Query;

use super::agenda::{MILLISECOND, Moment, SECOND};
use super::history::{ClientAnswer, ClientRequest, Values};
use super::rng::RandomExt;

/// An attempt is given up after so long.
const ATTEMPT_MICROS: u64 = 700 * MILLISECOND;

/// A request is given up after so long.
const REQUEST_MICROS: u64 = 5 * SECOND;

/// Between a refusal and the next attempt.
const BACK_OFF_MICROS: u64 = 30 * MILLISECOND;

/// What a server answers to an attempt.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum Answer {
    /// The command was applied, now or before.
    Applied(Reply),
    /// What a key has, by the name of its value.
    Read(Option<u64>),
    /// What the keys of a range have.
    Scanned(Values),
    /// A transaction, a compaction or a page of a query is done, and the model agrees with it.
    Checked { unfinished: Option<Box<Query>> },
    /// Nothing happened: the cluster has not reached the level that the request needs.
    LevelTooLow,
    /// Nothing happened; somebody else may lead.
    NothingHappened { leader: Option<usize> },
    /// It may have happened.
    Unknown,
}

/// What the requests of one client have in common.
#[derive(Default)]
pub(super) struct Session {
    id: Option<SessionId>,
    sequence: u64,
    /// The writes that have not ended.
    open: BTreeSet<u64>,
}

impl Session {
    /// Takes the next sequence.
    fn open(&mut self, ask: ClientRequest) -> u64 {
        self.sequence += 1;
        if !ask.is_read() {
            self.open.insert(self.sequence);
        }
        self.sequence
    }

    /// What a write carries. No server is asked to keep the replies below its mark.
    fn tag(&self, session: SessionId, sequence: u64) -> SessionTag {
        let lowest_unanswered = self.open.first().copied().unwrap_or(sequence);
        SessionTag { session, sequence, lowest_unanswered }
    }
}

/// One client, or one of the callers who share its session.
pub(super) struct Client {
    request: Option<Request>,
    attempts: u64,
    /// Who led when a server was last asked.
    leader: usize,
    /// So many of a thousand reads are asked of any server.
    reads_anywhere_permille: u64,
    /// It begins nothing more.
    pub(super) is_done: bool,
    /// A query, or the results of a transaction, with more pages to ask for.
    pub(super) unfinished: Option<Box<Query>>,
}

/// What a request that needs the feature level says.
pub(super) enum Details {
    Action(Action),
    Query(Box<Query>),
}

/// What a client is waiting for.
struct Request {
    /// Its place in the history.
    place: usize,
    sequence: u64,
    key: u64,
    ask: ClientRequest,
    details: Option<Details>,
    /// What is sent, of a write, and in which session.
    command: Option<(SessionId, Bytes)>,
    /// The attempt that it waits for; 0 while there is none.
    attempt: u64,
    /// Some attempt may have happened.
    may_have_happened: bool,
    give_up: Moment,
}

/// What a client does next.
#[derive(Clone, Debug)]
pub(super) enum Next {
    /// Sends this to a server, and asks to be called if no answer came by then.
    Send {
        place: usize,
        to: usize,
        attempt: u64,
        what: Sent,
        patience: Moment,
    },
    /// Wants to be called at this moment.
    Later(Moment),
    /// The request ended so.
    Ended {
        place: usize,
        told: Option<ClientAnswer>,
        again: Moment,
    },
    Nothing,
}

/// What is sent.
#[derive(Clone, Debug)]
pub(super) enum Sent {
    Write(Bytes),
    Read(u64),
    /// The keys from the first on, up to but without the second.
    Scan(u64, u64),
    /// The next page of a read at a revision.
    Query(Box<Query>),
}

/// What a client sees of the servers when it connects.
pub(super) struct ServerEndpoint {
    pub(super) server: usize,
    /// An index that is committed, as the server says when it is connected to.
    pub(super) commit: u64,
}

impl Client {
    pub(super) fn new(reads_anywhere_permille: u64) -> Client {
        Client {
            request: None,
            attempts: 0,
            leader: 0,
            reads_anywhere_permille,
            is_done: false,
            unfinished: None,
        }
    }

    pub(super) fn is_idle(&self) -> bool {
        self.request.is_none()
    }

    /// It waits for nothing, and begins nothing more.
    pub(super) fn has_gone(&self) -> bool {
        self.is_done && self.is_idle()
    }

    /// Begins a request, which has this place in the history.
    pub(super) fn begin(
        &mut self,
        session: &mut Session,
        place: usize,
        (key, ask): (u64, ClientRequest),
        details: Option<Details>,
        now: Moment,
    ) {
        assert!(self.request.is_none(), "a caller asks for one thing at a time");
        self.request = Some(Request {
            place,
            sequence: session.open(ask),
            key,
            ask,
            details,
            command: None,
            attempt: 0,
            may_have_happened: false,
            give_up: now + REQUEST_MICROS,
        });
    }

    /// The place in the history of what it waits for.
    pub(super) fn place(&self, attempt: u64) -> Option<usize> {
        let request = self.request.as_ref().filter(|it| it.attempt == attempt)?;
        Some(request.place)
    }

    /// Tries, at the server that is believed to lead or at any other that is open.
    pub(super) fn attempt(
        &mut self,
        session: &mut Session,
        endpoints: &[ServerEndpoint],
        now: Moment,
        rng: &mut Random,
    ) -> Next {
        let waits = |request: &&mut Request| request.attempt == 0;
        let Some(request) = self.request.as_mut().filter(waits) else { return Next::Nothing };
        if now >= request.give_up {
            return self.give_up(session, now);
        }
        if endpoints.is_empty() {
            return Next::Later(now + BACK_OFF_MICROS);
        }
        let likely = endpoints.iter().find(|endpoint| endpoint.server == self.leader);
        let any = &endpoints[rng.place(endpoints.len())];
        let anywhere = match request.ask {
            ClientRequest::Get | ClientRequest::Scan(_) => self.reads_anywhere_permille.max(100),
            ClientRequest::Query(_) => self.reads_anywhere_permille.max(500),
            _ => 100,
        };
        let endpoint = likely.filter(|_| !rng.permille(anywhere)).unwrap_or(any);
        let start = endpoint.commit;
        let id = *session.id.get_or_insert_with(|| SessionId { start, nonce: rng.draw() });
        self.attempts += 1;
        request.attempt = self.attempts;
        let what = match (request.ask, &request.details) {
            (ClientRequest::Get, _) => Sent::Read(request.key),
            (ClientRequest::Scan(to), _) => Sent::Scan(request.key, to),
            (_, Some(Details::Query(query))) => Sent::Query(query.clone()),
            (ask, details) => {
                let tag = session.tag(id, request.sequence);
                let encode = || match details {
                    Some(Details::Action(action)) => (id, action.to_bytes(Some(tag))),
                    _ => (id, command(request.key, ask, tag)),
                };
                Sent::Write(request.command.get_or_insert_with(encode).1.clone())
            }
        };
        let patience = (now + ATTEMPT_MICROS).min(request.give_up);
        let (place, to) = (request.place, endpoint.server);
        Next::Send { place, to, attempt: self.attempts, what, patience }
    }

    fn is_current(&self, attempt: u64) -> bool {
        self.request.as_ref().is_some_and(|request| request.attempt == attempt)
    }

    /// A copy of what it sends is on its way, and may arrive when nobody waits for it any more.
    pub(super) fn note_copy(&mut self) {
        if let Some(request) = &mut self.request {
            request.may_have_happened = true;
        }
    }

    /// Why the store turns away what this client waits for, although it must not: only a session
    /// may be forgotten, or the store full.
    pub(super) fn is_wronged_by(&self, attempt: u64, answer: &Answer) -> Option<Refusal> {
        let Answer::Applied(Reply { outcome: Outcome::Refused(refusal), .. }) = answer else {
            return None;
        };
        let is_allowed = matches!(refusal, Refusal::SessionExpired { .. } | Refusal::Full { .. });
        (self.is_current(attempt) && !is_allowed).then_some(*refusal)
    }

    /// No answer came in time.
    pub(super) fn on_silence(&mut self, attempt: u64, now: Moment, rng: &mut Random) -> Next {
        if !self.is_current(attempt) {
            return Next::Nothing;
        }
        self.leader = self.leader.wrapping_add(rng.place(3)) % 8;
        self.on_unknown(now)
    }

    fn on_unknown(&mut self, now: Moment) -> Next {
        if let Some(request) = &mut self.request {
            request.may_have_happened |= !request.ask.is_read();
            request.attempt = 0;
        }
        Next::Later(now)
    }

    /// An answer came.
    pub(super) fn on_answer(
        &mut self,
        session: &mut Session,
        attempt: u64,
        answer: &Answer,
        now: Moment,
    ) -> Next {
        if !self.is_current(attempt) {
            return Next::Nothing;
        }
        let told = match answer {
            Answer::Unknown => return self.on_unknown(now),
            Answer::NothingHappened { leader } => {
                let back_off = if leader.is_some() { 0 } else { BACK_OFF_MICROS };
                self.leader = leader.unwrap_or(self.leader + 1);
                if let Some(request) = &mut self.request {
                    request.attempt = 0;
                }
                return Next::Later(now + back_off);
            }
            Answer::LevelTooLow => return self.give_up(session, now),
            Answer::Checked { unfinished } => {
                self.unfinished = unfinished.clone().or(self.unfinished.take());
                ClientAnswer::Done
            }
            Answer::Read(value) => ClientAnswer::Value(*value),
            Answer::Scanned(values) => ClientAnswer::Values(*values),
            Answer::Applied(reply) => match reply.outcome {
                Outcome::Set(_) => ClientAnswer::Done,
                Outcome::Deleted { keys } => ClientAnswer::Deleted(keys > 0),
                Outcome::ConditionFailed { .. } => ClientAnswer::Failed,
                // The session keeps this refusal, so it holds for every other attempt too.
                Outcome::Refused(Refusal::Full { .. }) => ClientAnswer::NothingHappened,
                Outcome::Refused(refusal) => return self.on_refusal(session, refusal, now),
            },
        };
        self.end(session, Some(told), now)
    }

    /// The store refused the command. Of other attempts under the same sequence that says nothing.
    fn on_refusal(&mut self, session: &mut Session, refusal: Refusal, now: Moment) -> Next {
        let expired = matches!(refusal, Refusal::SessionExpired { .. });
        // Another caller may have begun a new one already.
        let sent_in = self.request.as_ref().and_then(|it| it.command.as_ref()).map(|(id, _)| *id);
        session.id = session.id.filter(|id| Some(*id) != sent_in);
        match &mut self.request {
            Some(request) if expired && !request.may_have_happened => {
                (request.command, request.attempt) = (None, 0);
                Next::Later(now)
            }
            _ => self.give_up(session, now),
        }
    }

    /// What may have happened is unknown for good; what did not is no part of the history.
    fn give_up(&mut self, session: &mut Session, now: Moment) -> Next {
        let may_have_happened = self.request.as_ref().is_some_and(|it| it.may_have_happened);
        let told = (!may_have_happened).then_some(ClientAnswer::NothingHappened);
        self.end(session, told, now)
    }

    fn end(&mut self, session: &mut Session, told: Option<ClientAnswer>, now: Moment) -> Next {
        let Some(Request { place, sequence, .. }) = self.request.take() else {
            return Next::Nothing;
        };
        session.open.remove(&sequence);
        Next::Ended { place, told, again: now }
    }
}

/// The bytes of a key.
pub(super) fn key_bytes(key: u64) -> Vec<u8> {
    format!("key {key}").into_bytes()
}

/// Which key these bytes are.
pub(super) fn key_of(bytes: &[u8]) -> u64 {
    let number = bytes.strip_prefix(b"key ");
    value_of(number.expect("no other key lies between two of them"))
}

/// The bytes of a value, which name it.
pub(super) fn value_bytes(value: u64) -> Vec<u8> {
    format!("{value}").into_bytes()
}

/// Which value these bytes name.
pub(super) fn value_of(bytes: &[u8]) -> u64 {
    let text = std::str::from_utf8(bytes).ok();
    text.and_then(|text| text.parse().ok()).expect("only named values are written")
}

fn command(key: u64, ask: ClientRequest, tag: SessionTag) -> Bytes {
    let key = key_bytes(key);
    let (old, new);
    let operation = match ask {
        ClientRequest::Set(value) => {
            new = value_bytes(value);
            Operation::Set { key: &key, value: &new, condition: Condition::None }
        }
        ClientRequest::SetIfAbsent(value) => {
            new = value_bytes(value);
            Operation::Set { key: &key, value: &new, condition: Condition::Absent }
        }
        ClientRequest::SetIf(from, to) => {
            (old, new) = (value_bytes(from), value_bytes(to));
            Operation::Set { key: &key, value: &new, condition: Condition::Value(&old) }
        }
        ClientRequest::Delete => Operation::Delete { key: &key, condition: Condition::None },
        _ => unreachable!("{ask:?} is no command of version 1"),
    };
    Command { session: Some(tag), operation }.to_bytes()
}
