//! What servers do for clients in the simulated world: they take requests, hand them to their
//! replica, and answer what completes.

use std::time::Duration;

use bytes::Bytes;
use kvstore::maintenance::has_applied_own_term;
use kvstore::store::command::{Body, Decoded, level_of};
use kvstore::store::{Action, Applied, FeatureLevel, KeyRange};
use raft::driver::Input;
use raft::node::{Index, Member, Payload, Position, ReadId, Voter};
use raft::replica::{Completion, Token};

use crate::check::Broken;
use crate::check::durability::Disks;
use crate::check::past::Query;

use super::agenda::{MILLISECOND, SECOND};
use super::budget::Budget;
use super::client::{Answer, Next, Sent, ServerEndpoint, key_bytes, key_of, value_of};
use super::diagram::DiagramEvent;
use super::happening::Happening;
use super::history::{ClientRequest, Values, place};
use super::network;
use super::plan::FaultKind;
use super::rng::{RandomExt, Single};
use super::server::{Asked, Reading, Scanning, Server, number_of};
use super::world::World;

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
        let Some(process) = &mut self.servers[server].process else {
            self.answer(asked, Answer::NothingHappened { leader: None });
            return Ok(());
        };
        let leader = process.node().leader().map(number_of);
        // A new leader first learns the level of its cluster.
        let is_learning_level = process.maintenance.is_some()
            && process.level() < FeatureLevel::SUPPORTED
            && !has_applied_own_term(process.node());
        match what {
            Sent::Write(_) if !process.leads() || is_learning_level => {
                let leader = leader.filter(|leader| *leader != server);
                self.answer(asked, Answer::NothingHappened { leader });
                return Ok(());
            }
            Sent::Write(command) if level_of(&command) > process.level() => {
                self.refuse_for_level(asked);
                return Ok(());
            }
            Sent::Write(command) => {
                let token = Token(process.next_name());
                process.writes.insert(token, (asked, command.clone()));
                process.inbox.push(Input::Propose(token, Payload::new(command)));
            }
            Sent::Read(..) | Sent::Scan(..) | Sent::Query(_) => {
                let id = ReadId(process.next_name());
                let committed = self.checks.committed();
                process.reads.insert(id, Reading { asked, what, committed });
                process.inbox.push(Input::Read(id));
            }
        }
        self.trace.count_event();
        self.wake(server);
        Ok(())
    }

    fn refuse_for_level(&mut self, asked: Asked) {
        self.checks.level_refusals += 1;
        self.answer(asked, Answer::LevelTooLow);
    }

    /// Whether to look at something that takes long, so often in a thousand times.
    fn looks_now(&mut self, permille: u64) -> bool {
        self.rng.nodes.permille(permille) || self.plan.looks_closely
    }

    pub(super) fn complete(
        &mut self,
        server: usize,
        completion: Completion<Applied>,
    ) -> Result<(), Broken> {
        if self.complete_watch(server, &completion)
            || self.complete_for_holder(server, &completion)?
        {
            return Ok(());
        }
        let now = Duration::from_micros(self.servers[server].clock.shown());
        let Some(process) = &mut self.servers[server].process else { return Ok(()) };
        if process.maintenance.as_mut().is_some_and(|it| it.on_completion(&completion, now)) {
            return Ok(());
        }
        let nothing = Answer::NothingHappened { leader: None };
        match completion {
            Completion::Applied(token, ..) | Completion::Unknown(token)
                if process.orders.remove(&token).is_some() => {}
            Completion::Refused(token, _) if process.orders.contains_key(&token) => {
                let command = process.orders.remove(&token).flatten();
                self.checks.refusals.on_refused(command);
            }
            Completion::Applied(token, index, reply) => {
                let (asked, command) =
                    process.writes.remove(&token).ok_or_else(|| answered_twice(&token))?;
                self.check_acknowledged(server, index, reply)?;
                self.answer_write(server, asked, &command, reply)?;
            }
            Completion::Refused(token, _) => {
                let (asked, _) =
                    process.writes.remove(&token).ok_or_else(|| answered_twice(&token))?;
                self.answer(asked, nothing);
            }
            Completion::Unknown(token) => {
                let (asked, _) =
                    process.writes.remove(&token).ok_or_else(|| answered_twice(&token))?;
                self.answer(asked, Answer::Unknown);
            }
            Completion::ReadReady(id) => self.answer_read(server, id)?,
            Completion::ReadLost(id, _) | Completion::ReadRefused(id, _) => {
                let read = process.reads.remove(&id).ok_or_else(|| answered_twice(&id))?;
                self.answer(read.asked, nothing);
            }
            Completion::Changed(token, _)
            | Completion::Transferred(token, _)
            | Completion::TransferRefused(token, _) => {
                if process.orders.remove(&token).is_none() {
                    return Err(answered_twice(&token));
                }
            }
        }
        Ok(())
    }

    /// A command was applied. The answer to a transaction has the first page of its results.
    fn answer_write(
        &mut self,
        server: usize,
        asked: Asked,
        command: &Bytes,
        applied: Applied,
    ) -> Result<(), Broken> {
        if let Applied::Txn(outcome) = applied
            && let Ok(Decoded { session, body: Body::Action(action), .. }) =
                Decoded::from_bytes(command)
            && let Action::Txn(txn) = *action
            && let Some(due) = session.and_then(|tag| self.checks.model.results(tag))
        {
            let query = Query::results(txn.for_results(), outcome, due);
            return self.answer_page(server, asked, Box::new(query));
        }
        let answer = applied.reply().map_or(Answer::Checked { unfinished: None }, Answer::Applied);
        self.answer(asked, answer);
        Ok(())
    }

    /// A read is confirmed.
    fn answer_read(&mut self, server: usize, id: ReadId) -> Result<(), Broken> {
        let Some(process) = &mut self.servers[server].process else { return Ok(()) };
        let read = process.reads.remove(&id).ok_or_else(|| answered_twice(&id))?;
        process.reads_answered += 1;
        let Reading { asked, what, committed } = read;
        let store = process.store().expect("a read is confirmed where there is a state");
        let (me, applied) = (process.node().me(), process.node().applied());
        self.checks.on_read(me, applied, committed)?;
        if let Some(place) = self.clients[asked.client].place(asked.attempt) {
            self.history.note_read(place, applied);
        }
        match what {
            Sent::Read(key) => {
                let value = store.get(&key_bytes(key)).map(|found| value_of(found.value));
                self.answer(asked, Answer::Read(value));
            }
            Sent::Scan(next, to) => {
                let (view, values) = (store.view(), Values::default());
                process.scans.insert(id, Scanning { asked, view, next, to, values });
                self.go_on_scanning(server, id);
            }
            Sent::Query(_) if process.level() < FeatureLevel::HISTORY => {
                self.refuse_for_level(asked)
            }
            Sent::Query(query) => self.answer_page(server, asked, query)?,
            Sent::Write(_) => unreachable!("a write is no read"),
        }
        Ok(())
    }

    fn answer_page(
        &mut self,
        server: usize,
        asked: Asked,
        mut query: Box<Query>,
    ) -> Result<(), Broken> {
        let World { servers, checks, plan, .. } = self;
        let Some(store) = servers[server].process.as_ref().and_then(|it| it.store()) else {
            self.answer(asked, Answer::Unknown);
            return Ok(());
        };
        let view = store.view();
        let has_more =
            checks.past.on_page(&checks.model, (server, &view), &mut query, plan.store.page);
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
        for found in scan.view.range(&range, kvstore::wire::request::Order::Ascending) {
            scan.values[place(key_of(found.key))] = Some(value_of(found.value));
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

    fn check_acknowledged(
        &mut self,
        server: usize,
        index: Index,
        reply: Applied,
    ) -> Result<(), Broken> {
        let looks_at_disks = self.looks_now(20);
        let World { servers, budget, checks, .. } = self;
        let Some(process) = &servers[server].process else { return Ok(()) };
        let disks = looks_at_disks.then_some(|voters: &[Voter]| disks_of(servers, budget, voters));
        checks.on_acknowledged(index, reply, process.node(), disks)
    }

    /// Asks who holds what a leader has committed, where nobody took more than `known` for
    /// committed before: always while the members change. Sometimes the disks themselves are read.
    pub(super) fn check_committed(&mut self, server: usize, known: Index) -> Result<(), Broken> {
        let Some(process) = &mut self.servers[server].process else { return Ok(()) };
        let node = process.driver.replica().node();
        let (commit, in_force) = (node.commit(), node.configuration_index());
        let before = std::mem::replace(&mut process.seen, (commit, in_force));
        let is_of_its_term = node.term_at(commit) == Some(node.term());
        if !process.leads() || !is_of_its_term || commit <= known {
            return Ok(());
        }
        let is_joint = process.node().configuration().is_joint();
        let looks_at_disks = self.looks_now(if is_joint { 200 } else { 5 });
        if !looks_at_disks && !is_joint && in_force <= known {
            return Ok(());
        }
        let World { servers, budget, checks, .. } = self;
        let Some(process) = &servers[server].process else { return Ok(()) };
        let node = process.node();
        // One that was appended in this turn may have come after the commit.
        let joint = Some(node.configuration()).filter(|_| in_force == before.1);
        let joint = joint.filter(|configuration| configuration.is_joint());
        let position = Position { index: commit, term: node.term() };
        checks.on_committed(node, known, joint, |voters| {
            let mut disks = disks_of(servers, budget, voters);
            if !looks_at_disks {
                // Mostly the word of those that hold it will do: disks take long to read.
                let claimed = voters.iter().map(|voter| claims(servers, voter.member, position));
                disks.iter_mut().zip(claimed).for_each(|(disk, it)| *disk = disk.filter(|_| !it));
            }
            disks
        })
    }
}

/// Every request ends exactly once.
fn answered_twice(request: &dyn std::fmt::Debug) -> Broken {
    Broken::new("a request ends once", format!("nobody waits for {request:?}"))
}

/// Whether a member that runs says that its disk holds an entry.
fn claims(servers: &[Server], member: Member, position: Position) -> bool {
    let node = servers[number_of(member.id)].node().filter(|node| node.me() == member);
    node.is_some_and(|node| {
        let term = node.term_at(position.index);
        node.durable() >= position.index && term.is_none_or(|term| term == position.term)
    })
}

/// The disks of some voters. One that is damaged says nothing about what it held.
fn disks_of<'a>(servers: &'a [Server], budget: &Budget, voters: &[Voter]) -> Disks<'a> {
    let disk = |voter: &Voter| {
        let machine = &servers[number_of(voter.member.id)];
        let is_whole = !budget.is_harmed(voter.member) && machine.member() == voter.member;
        is_whole.then_some(&machine.disk)
    };
    voters.iter().map(disk).collect()
}
