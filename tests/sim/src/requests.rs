//! The requests of clients: how they travel to the service of a server, and how its responses are
//! checked and travel back. This file is the simulator's front end.

use std::sync::Arc;

use bytes::Bytes;
use kvstore::service::{
    Effect, ErrorKind, Operation, Proposal, ResponseBody, Scope, ServiceError, TxnResults,
};
use kvstore::store::command::{Body, CommandLimits, Decoded};
use kvstore::store::{Action, Applied, FeatureLevel, KeyRange, View};
use kvstore::wire::request::Consistency;
use raft::node::{Index, ReadId};

use crate::check::Broken;
use crate::check::past::Query;

use super::agenda::{MILLISECOND, SECOND};
use super::client::{Answer, Next, Sent, ServerEndpoint, key_bytes, key_of, value_of};
use super::diagram::DiagramEvent;
use super::happening::Happening;
use super::history::{ClientRequest, Values, place};
use super::host::{REDIRECT, Waiter, redirect_of};
use super::network;
use super::plan::FaultKind;
use super::rng::{RandomExt, Single};
use super::server::{Asked, Scanning, Server};
use super::stored_values::{loaded, loaded_range};
use super::world::World;
use crate::recording_store::released;

/// A server responds within so long, a little before its client gives up the attempt.
const TIMEOUT_MICROS: u64 = 600 * MILLISECOND;

/// A write that is sent twice comes a second time after so long, at most.
const LATE_MICROS_MAX: u64 = 2 * SECOND;

/// So many keys leave in one part of a scan, and the next part after so long, at most.
const SCANNED_AT_ONCE: u64 = 2;
const SCAN_MICROS_MAX: u64 = 20 * MILLISECOND;

impl World {
    pub(super) fn endpoints(&self) -> Vec<ServerEndpoint> {
        let endpoint = |server: &Server| {
            let process = server.process.as_ref()?;
            Some(ServerEndpoint { server: server.number, commit: process.node().commit().0 })
        };
        self.servers.iter().filter_map(endpoint).collect()
    }

    pub(super) fn on_client(&mut self, client: usize) {
        if self.clients[client].is_idle() {
            if self.clients[client].is_done {
                return;
            }
            let Some((key, ask)) = self.next_wish(client) else { return };
            self.begin_request(client, key, ask);
        }
        let endpoints = self.endpoints();
        self.attempt(client, &endpoints);
    }

    /// A client begins a request. Returns its place in the history.
    pub(super) fn begin_request(&mut self, client: usize, key: u64, ask: ClientRequest) -> usize {
        let now = self.now();
        let place = self.history.begin(client, key, ask, now);
        let details = self.details(client, ask);
        let session = &mut self.sessions[client / self.plan.clients_per_session];
        self.clients[client].begin(session, place, (key, ask), details, now);
        place
    }

    /// A client tries what it is about, at one of the servers that it sees.
    pub(super) fn attempt(&mut self, client: usize, endpoints: &[ServerEndpoint]) {
        let now = self.now();
        let session = &mut self.sessions[client / self.plan.clients_per_session];
        let next = self.clients[client].attempt(session, endpoints, now, self.rng.client(client));
        self.follow(client, next);
    }

    pub(super) fn on_answered(&mut self, asked: Asked, answer: &Answer) -> Result<(), Broken> {
        let (now, Asked { client, attempt }) = (self.now(), asked);
        if let Some(refusal) = self.clients[client].is_wronged_by(attempt, answer) {
            let broken = Broken::new("a session knows what is open", format!("{refusal}"));
            self.checks.switches.judge(Err(broken))?;
        }
        let session = &mut self.sessions[client / self.plan.clients_per_session];
        let next = self.clients[client].on_answer(session, attempt, answer, now);
        self.follow(client, next);
        Ok(())
    }

    /// Draws what a client wants.
    pub(super) fn choose(&mut self, client: usize) -> (u64, ClientRequest) {
        self.values += 1;
        let value = self.values;
        if let Some(ask) = self.choose_with_level(client, value) {
            return (0, ask);
        }
        let rng = &mut self.rng.planned_requests;
        let key = rng.below(self.plan.keys);
        let recent = self.recent.get(&key).copied().unwrap_or(0);
        let ask = match rng.below(11) {
            0..=3 => ClientRequest::Get,
            4..=6 => ClientRequest::Set(value),
            7 => ClientRequest::SetIf(recent, value),
            8 => ClientRequest::SetIfAbsent(value),
            9 => ClientRequest::Delete,
            _ => ClientRequest::Scan(rng.between(key + 1, self.plan.keys)),
        };
        if matches!(ask, ClientRequest::Set(_) | ClientRequest::SetIf(..)) {
            self.recent.insert(key, value);
        }
        (key, ask)
    }

    pub(super) fn follow(&mut self, client: usize, next: Next) {
        match next {
            Next::Nothing => {}
            Next::Later(at) => self.agenda.plan(at, Happening::Client(client)),
            Next::Send { place, to, attempt, what, patience } => {
                if let Sent::Write(command) = &what {
                    self.history.note_command(place, command);
                    self.repeat_late(client, to, command);
                }
                let asked = Asked { client, attempt };
                if let Some(micros) = self.travel_of_client(client) {
                    self.travelling += 1;
                    self.plan_in(micros, Happening::Request { server: to, asked, what });
                }
                self.agenda.plan(patience, Happening::Silence { client, attempt });
            }
            Next::Ended { place, told, again } => {
                let now = self.now();
                self.history.end(place, told, now);
                self.trace.tell(now, || format!("client {client}: {place} ended, {told:?}"));
                let note = || match told {
                    Some(told) => format!("client {client} is told {told:?}"),
                    None => format!("client {client} gives up: unknown"),
                };
                self.trace.mark(now, || DiagramEvent::World { is_grave: false, note: note() });
                let World { schedule, rng, agenda, .. } = self;
                let rng = &mut rng.planned_requests;
                if let Some(at) = schedule.next_wish_at(client, again, rng, 20 * MILLISECOND) {
                    agenda.plan(at, Happening::Client(client));
                }
            }
        }
    }

    /// Perhaps a write is sent twice, and once of it arrives when it was answered long ago.
    fn repeat_late(&mut self, client: usize, to: usize, command: &Bytes) {
        let (permille, count) = (self.plan.network.clients_repeated_permille, self.servers.len());
        let rng = self.rng.client(client);
        if permille == 0 || !rng.permille(permille) {
            return;
        }
        let server = if rng.permille(700) { to } else { rng.place(count) };
        let micros = rng.below(LATE_MICROS_MAX);
        self.clients[client].note_copy();
        self.travelling += 1;
        let (asked, what) = (Asked::by_nobody(client), Sent::Write(command.clone()));
        self.plan_in(micros, Happening::Request { server, asked, what });
        self.note_fired(FaultKind::Message);
    }

    pub(super) fn answer(&mut self, asked: Asked, answer: Answer) {
        if let Some(micros) = self.travel_of_client(asked.client) {
            self.plan_in(micros, Happening::Answered { asked, answer });
        }
    }

    /// How long a request or an answer takes; `None` if it is lost.
    fn travel_of_client(&mut self, client: usize) -> Option<u64> {
        let network = self.plan.network;
        let rng = self.rng.client(client);
        let micros = network::delay(&network.calm(), rng);
        let is_lost = rng.permille(network.clients_lost_permille);
        if is_lost {
            self.note_fired(FaultKind::Message);
        }
        (!is_lost).then_some(micros)
    }

    pub(super) fn on_request(
        &mut self,
        server: usize,
        asked: Asked,
        what: Sent,
    ) -> Result<(), Broken> {
        self.travelling -= 1;
        if self.servers[server].process.is_none() {
            self.answer(asked, Answer::NothingHappened { leader: None });
            return Ok(());
        }
        let read = |level| Operation::Read {
            consistency: Consistency::Linearizable,
            level,
            scope: Scope::AnyUser,
        };
        let operation = match &what {
            Sent::Write(command) => {
                let proposal = Proposal::new(command.clone(), &CommandLimits::default());
                Operation::Propose(proposal.expect("clients send valid commands"))
            }
            Sent::Read(..) | Sent::Scan(..) => read(FeatureLevel::BASE),
            Sent::Query(_) => read(FeatureLevel::HISTORY),
        };
        let waiter = Waiter::Client(asked, what, self.checks.committed());
        self.submit(server, waiter, (operation, REDIRECT), TIMEOUT_MICROS)
    }

    pub(super) fn respond_to_client(
        &mut self,
        server: usize,
        (asked, what, committed): (Asked, Sent, Index),
        result: Result<ResponseBody, ServiceError>,
    ) -> Result<(), Broken> {
        let answer = match result {
            Ok(ResponseBody::View(view)) => {
                return self.answer_read(server, (asked, what, committed), &view);
            }
            Ok(ResponseBody::Txn(index, results)) => {
                self.check_acknowledged(server, index, Applied::Txn(results.outcome))?;
                return self.answer_txn(server, asked, &results);
            }
            Ok(ResponseBody::Written(index, result)) => {
                let applied = released(result);
                self.check_acknowledged(server, index, applied)?;
                applied.reply().map_or(Answer::Checked { unfinished: None }, Answer::Applied)
            }
            Ok(other) => unreachable!("no client asks for {other:?}"),
            Err(error) if error.effect == Effect::Unknown => Answer::Unknown,
            Err(error) if matches!(error.kind, ErrorKind::Unsupported | ErrorKind::Busy) => {
                self.checks.level_refusals += 1;
                Answer::LevelTooLow
            }
            Err(error) => Answer::NothingHappened { leader: redirect_of(&error, server) },
        };
        self.answer(asked, answer);
        Ok(())
    }

    /// The answer to a transaction has the first page of its results.
    fn answer_txn(&mut self, server: usize, asked: Asked, it: &TxnResults) -> Result<(), Broken> {
        if let Ok(Decoded { session, body: Body::Action(action), .. }) =
            Decoded::from_bytes(&it.command)
            && let Action::Txn(txn) = *action
            && let Some(due) = session.and_then(|tag| self.checks.model.results(tag))
        {
            let query = Query::results(txn.for_results(), it.outcome, due);
            return self.answer_page(server, asked, Box::new(query), &it.view);
        }
        self.answer(asked, Answer::Checked { unfinished: None });
        Ok(())
    }

    fn answer_read(
        &mut self,
        server: usize,
        (asked, what, committed): (Asked, Sent, Index),
        view: &Arc<View>,
    ) -> Result<(), Broken> {
        let Some(process) = &mut self.servers[server].process else { return Ok(()) };
        process.reads_answered += 1;
        let applied = Index(view.applied());
        self.checks.on_read(process.node().me(), applied, committed)?;
        if let Some(place) = self.clients[asked.client].place(asked.attempt) {
            self.history.note_read(place, applied);
        }
        match what {
            Sent::Read(key) => {
                let value = view.record(&key_bytes(key)).map(|it| value_of(&loaded(it).value));
                self.answer(asked, Answer::Read(value));
            }
            Sent::Scan(next, to) => {
                let (id, view) = (ReadId(process.next_name()), Arc::clone(view));
                let values = Values::default();
                process.scans.insert(id, Scanning { asked, view, next, to, values });
                self.go_on_scanning(server, id);
            }
            Sent::Query(query) => {
                let txn = self.draw_read_txn(self.now().0);
                let compared = self.checks.model.check_read_txn(view, &txn);
                self.checks.switches.judge(compared)?;
                self.answer_page(server, asked, query, view)?;
            }
            Sent::Write(_) => unreachable!("a write is no read"),
        }
        Ok(())
    }

    fn answer_page(
        &mut self,
        server: usize,
        asked: Asked,
        mut query: Box<Query>,
        view: &View,
    ) -> Result<(), Broken> {
        let World { checks, plan, .. } = self;
        let has_more =
            checks.past.on_page(&checks.model, (server, view), &mut query, plan.store.page);
        let unfinished = (has_more == Ok(true)).then_some(query);
        self.answer(asked, Answer::Checked { unfinished });
        self.checks.switches.judge(has_more.map(drop))
    }

    /// The next part of a scan leaves. All of it is read from the state of one moment, while what
    /// is applied goes on.
    pub(super) fn go_on_scanning(&mut self, server: usize, id: ReadId) {
        let life = self.servers[server].life;
        let Some(process) = &mut self.servers[server].process else { return };
        let Some(scan) = process.scans.get_mut(&id) else { return };
        let end = (scan.next + SCANNED_AT_ONCE).min(scan.to);
        let bytes = |key| Bytes::from(key_bytes(key));
        let range = KeyRange::between(bytes(scan.next), Some(bytes(end)));
        for found in loaded_range(&scan.view, &range) {
            scan.values[place(key_of(&found.key))] = Some(value_of(&found.value));
        }
        scan.next = end;
        let Scanning { asked, to, values, .. } = *scan;
        if end == to {
            process.scans.remove(&id);
            return self.answer(asked, Answer::Scanned(values));
        }
        let names = [asked.client as u64, asked.attempt, end];
        let micros = self.rng.single(Single::Scan, names).below(SCAN_MICROS_MAX);
        self.plan_in(micros, Happening::Scan { server, life, id });
    }
}
