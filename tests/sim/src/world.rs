//! The world: servers, what lies between them, clients, and what happens next.

use std::collections::BTreeMap;

use raft::bootstrap::ServerAddr;
use raft::node;

use crate::check::Broken;

use super::agenda::{Agenda, MILLISECOND, Moment, SECOND};
use super::budget::Budget;
use super::checks::Checks;
use super::client::{Client, Session};
use super::clock::ServerClock;
use super::exit::{Cause, End, StartError};
use super::forwarders::Forwarders;
use super::happening::{Happening, plan_workloads};
use super::history::History;
use super::holders::Holders;
use super::maintenance::plan_upgrades;
use super::nested::NestedTxns;
use super::network::{ConnectionKey, Network, Outbox};
use super::observer::Observer;
use super::operator::LOOK_EVERY;
use super::plan::{DiskPlan, FaultKind, Plan};
use super::rng::{RandomExt, RngStreams, Single};
use super::run::Watch;
use super::schedule::Schedule;
use super::script::Script;
use super::server::{Server, StartProgress, address, name_of};
use super::trace::Trace;
use super::users::Users;
use super::watchers::Watchers;

/// Everything.
pub(super) struct World {
    pub(super) plan: Plan,
    pub(super) rng: RngStreams,
    pub(super) schedule: Schedule,
    pub(super) agenda: Agenda<Happening>,
    pub(super) servers: Vec<Server>,
    pub(super) network: Network,
    pub(super) clients: Vec<Client>,
    /// What the first few clients share, the next few, and so on.
    pub(super) sessions: Vec<Session>,
    pub(super) watchers: Watchers,
    pub(super) holders: Holders,
    pub(super) forwarders: Forwarders,
    pub(super) nested_txns: NestedTxns,
    pub(super) users: Users,
    pub(super) history: History,
    pub(super) checks: Checks,
    pub(super) trace: Trace,
    pub(super) observer: Observer,
    pub(super) fired: BTreeMap<FaultKind, u64>,
    /// No more faults.
    pub(super) has_no_faults: bool,
    /// Requests of clients that have not reached their servers.
    pub(super) travelling: u64,
    /// All founders have begun their logs.
    pub(super) is_founded: bool,
    /// What may still be harmed.
    pub(super) budget: Budget,
    /// When each connection that is missing is tried next.
    pub(super) dials: BTreeMap<ConnectionKey, Moment>,
    /// The servers that found the cluster.
    pub(super) initial_servers: Vec<ServerAddr>,
    pub(super) values: u64,
    /// Commands of which nobody asks what became of them.
    pub(super) flooded: u64,
    /// So many of the next leaders lose the cluster at once.
    pub(super) short_reigns: u64,
    /// The value that each key was last told to have.
    pub(super) recent: BTreeMap<u64, u64>,
}

impl World {
    pub(super) fn new(script: &Script, watch: Watch) -> World {
        let mut rng = RngStreams::new(script.seed);
        let plan = script.plan.clone();
        let (planned_requests, frame_faults) =
            (script.planned_requests.as_deref(), script.frame_faults.as_deref());
        let schedule =
            Schedule::new(&plan, planned_requests, frame_faults, watch != Watch::Nothing);
        let server = |number: usize| ServerAddr { id: name_of(number), address: address(number) };
        let drift_max = plan.faults.drift_ppm_max;
        let servers = (0..plan.servers).map(|number| {
            let drift = rng.clock.below(2 * drift_max + 1);
            let drift = i64::try_from(drift).unwrap_or_default()
                - i64::try_from(drift_max).unwrap_or_default();
            let clock = ServerClock::new(drift, rng.clock.below(1 << 40));
            Server::new(number, clock, number >= plan.founders)
        });
        let mut servers: Vec<Server> = servers.collect();
        let mut agenda = Agenda::new();
        plan_upgrades(&plan, &rng, &mut servers, &mut agenda);
        for server in 0..plan.servers {
            agenda.plan(Moment(rng.clock.below(50 * MILLISECOND)), Happening::Start(server));
        }
        for client in 0..plan.clients {
            let first =
                schedule.next_wish_at(client, Moment(0), &mut rng.planned_requests, MILLISECOND);
            if let Some(at) = first {
                agenda.plan(at, Happening::Client(client));
            }
        }
        for planned_fault in &script.planned_faults {
            agenda.plan(Moment(planned_fault.at), Happening::PlannedFault(*planned_fault));
        }
        agenda.plan(Moment(LOOK_EVERY), Happening::Look);
        plan_workloads(&plan, &mut agenda);
        World {
            schedule,
            agenda,
            servers,
            network: Network::default(),
            clients: (0..plan.clients).map(|_| Client::new(plan.reads_anywhere_permille)).collect(),
            sessions: (0..plan.clients).map(|_| Session::default()).collect(),
            watchers: Watchers::default(),
            holders: Holders::default(),
            forwarders: Forwarders::default(),
            nested_txns: NestedTxns::default(),
            users: Users::default(),
            history: History::default(),
            checks: Checks::new(&plan),
            trace: Trace::new(watch == Watch::Story),
            observer: Observer::default(),
            fired: BTreeMap::new(),
            has_no_faults: false,
            travelling: 0,
            is_founded: false,
            budget: Budget::default(),
            dials: BTreeMap::new(),
            initial_servers: (0..plan.founders).map(server).collect(),
            values: 0,
            flooded: 0,
            short_reigns: 0,
            recent: BTreeMap::new(),
            plan,
            rng,
        }
    }

    pub(super) fn now(&self) -> Moment {
        self.agenda.now()
    }

    /// Plans something for so many microseconds from now.
    pub(super) fn plan_in(&mut self, micros: u64, happening: Happening) {
        let at = self.now() + micros;
        self.agenda.plan(at, happening);
    }

    /// Lets the next thing happen.
    pub(super) fn step(&mut self) -> Result<(), Broken> {
        let result = self.take_step();
        self.observe();
        self.checks.switches.judge(result)
    }

    /// Clients that begin nothing more are no event: a script does not know when they would have.
    fn next_happening(&mut self) -> Happening {
        loop {
            let next = self.agenda.take().expect("servers always want another turn");
            match next {
                Happening::Client(client) if self.clients[client].has_gone() => {}
                next => return next,
            }
        }
    }

    fn take_step(&mut self) -> Result<(), Broken> {
        let happening = self.next_happening();
        if let Some((server, until)) = self.waits(&happening) {
            self.trace.note(&[1, server as u64, until.0]);
            self.agenda.plan(until, happening);
            return Ok(());
        }
        self.on_happening(happening)
    }

    fn on_happening(&mut self, happening: Happening) -> Result<(), Broken> {
        match happening {
            Happening::Turn { server, life } => self.on_turn(server, life),
            Happening::Arrive(frame) => {
                self.see_arrival(&frame);
                self.on_arrival(frame)
            }
            Happening::Dial(way) => self.on_dial(way),
            Happening::Prove { way, number } => self.on_proof(way, number),
            Happening::Suspect { server, leader, life, term } => {
                self.on_suspicion(server, leader, life, term)
            }
            Happening::Job { server, life, job } => self.on_job(server, life, job),
            Happening::Flush { server, life } => self.on_flush(server, life),
            Happening::Start(server) => self.start(server),
            Happening::Upgrade(server) => self.upgrade(server),
            Happening::PlannedFault(planned_fault) => self.apply_fault(planned_fault),
            Happening::Look => self.look_after(),
            Happening::Again(server) => self.change_again(server),
            Happening::LeaderIsolation => self.isolate_leader().map(drop),
            Happening::Flood(commands) => self.flood_the_leader(commands),
            Happening::Scrub { server, life } => self.scrub(server, life),
            Happening::MakeRoom(server) => {
                self.make_room(server);
                Ok(())
            }
            Happening::Cut(_) if self.has_no_faults => Ok(()),
            Happening::Cut(path) => {
                self.network.cut(path);
                Ok(())
            }
            Happening::Mend(path) => {
                self.network.mend(path);
                Ok(())
            }
            Happening::Scan { server, life, id } => {
                if self.is_alive(server, life) {
                    self.go_on_scanning(server, id);
                }
                Ok(())
            }
            Happening::Client(client) => {
                self.on_client(client);
                Ok(())
            }
            Happening::Silence { client, attempt } => {
                let now = self.now();
                let next = self.clients[client].on_silence(attempt, now, self.rng.client(client));
                self.follow(client, next);
                Ok(())
            }
            Happening::Request { server, asked, what } => self.on_request(server, asked, what),
            Happening::Answered { asked, answer } => self.on_answered(asked, &answer),
            Happening::Watcher { watcher, timer } => self.on_watcher_timer(watcher, timer),
            Happening::Holder { holder, event } => self.on_holder(holder, event),
            Happening::HolderRequest { server, request } => {
                self.on_holder_request(server, *request)
            }
            Happening::Filler(burst) => self.on_filler(burst),
            Happening::AlarmOperator(step) => self.on_alarm_operator(step),
            Happening::Tenant(step) => self.on_tenant(step),
            Happening::Forwarder => self.on_forwarder(),
            Happening::User => self.on_user(),
            Happening::UserRetry(request) => self.retry_as_user(request),
            Happening::MemberOperator => self.on_member_operator(),
            Happening::Claims => self.on_claim_timer(),
        }
    }

    /// The server that this concerns stands still, and until when.
    fn waits(&self, happening: &Happening) -> Option<(usize, Moment)> {
        let server = match happening {
            Happening::Turn { server, .. }
            | Happening::Job { server, .. }
            | Happening::Flush { server, .. }
            | Happening::Scrub { server, .. }
            | Happening::Scan { server, .. }
            | Happening::Suspect { server, .. }
            | Happening::HolderRequest { server, .. }
            | Happening::Request { server, .. } => *server,
            Happening::Arrive(frame) => frame.path().1,
            Happening::Prove { way: ((_, server), _), .. } => *server,
            _ => return None,
        };
        let until = self.servers[server].busy_until;
        (until > self.now() && self.servers[server].is_up()).then_some((server, until))
    }

    // ------------------------------------------------------------------ servers

    pub(super) fn start(&mut self, server: usize) -> Result<(), Broken> {
        if self.servers[server].is_up() || self.servers[server].is_held_down {
            return Ok(());
        }
        let now = self.now();
        self.trace.tell(now, || format!("s{} starts", server + 1));
        self.break_start(server);
        let World { servers, initial_servers, .. } = self;
        if let Err(error) = servers[server].open(initial_servers, now) {
            return self.on_start_failed(server, &error);
        }
        self.advance(server)?;
        self.dial_all_of(server);
        Ok(())
    }

    /// A server that belongs to no cluster goes on as far as it can.
    pub(super) fn advance(&mut self, server: usize) -> Result<(), Broken> {
        let names = [server as u64, self.servers[server].life, 0];
        let seed = self.rng.single(Single::Node, names).draw();
        let World { servers, plan, .. } = self;
        match servers[server].advance(plan, seed) {
            Ok(StartProgress::Waits { has_news }) => {
                if has_news {
                    self.follow_peers(server);
                    self.tell_standing(server)?;
                }
                Ok(())
            }
            Ok(StartProgress::Entered) => self.on_entered(server),
            Err(error) => self.on_start_failed(server, &error),
        }
    }

    fn on_entered(&mut self, server: usize) -> Result<(), Broken> {
        let now = self.now();
        self.trace.tell(now, || format!("s{} runs as a member", server + 1));
        self.advertise_client_urls(server);
        self.plan_scrub(server);
        let World { servers, budget, checks, .. } = self;
        let it = &servers[server];
        if let Some(process) = &it.process {
            let (member, node) = (it.member(), process.node());
            let has_state = process.driver.replica().machine().is_some();
            if has_state {
                // Who has lost its snapshot knows the members of an older one.
                budget.note(node, node.configuration_index(), node.configuration());
            }
            checks.on_started(member, node)?;
            checks.auth.on_started(server, node, !budget.is_harmed(member));
            let lacks = match (has_state, node.first_damaged()) {
                (false, _) => Some("the state that it starts from".to_string()),
                // What was repaired is as durable as what was written once.
                (true, Some(first)) => Some(format!("{first}, and {} in all", node.damaged())),
                (true, None) => None,
            };
            if let Some(lacks) = lacks.filter(|_| !budget.is_harmed(member)) {
                let what = format!("{member} has lost {lacks}");
                checks.switches.judge(Err(Broken::new("a sound disk starts", what)))?;
            }
        }
        self.servers[server].has_entered = true;
        let mut founders = self.servers.iter().take(self.plan.founders);
        self.is_founded |= founders.all(|founder| founder.has_entered);
        // Connections made before have not said which cluster this server belongs to.
        self.renew_ways_of(server)?;
        self.wake(server);
        Ok(())
    }

    /// A start came to nothing: the power went, the disk failed, or what is on it is damaged and
    /// the server refuses. It may refuse only where something was damaged.
    fn on_start_failed(&mut self, server: usize, error: &StartError) -> Result<(), Broken> {
        let now = self.now();
        self.servers[server].entrance = None;
        if self.servers[server].disk.disk().list().is_err() {
            self.cut_power(server);
            return Ok(());
        }
        self.trace.tell(now, || format!("s{} does not start: {error}", server + 1));
        let member = self.servers[server].member();
        if error.is_damage()
            && self.budget.is_harmed(member)
            && !self.budget.can_live_with_it(member)
        {
            self.budget.lose(member);
            self.close_all_of(server)?;
            return Ok(());
        }
        let is_excused = self.servers[server].is_short_of_space || self.has_disk_failed(server);
        if error.is_failure() && !error.is_damage() && is_excused {
            return self.kill(server);
        }
        Err(Broken::new("a sound disk starts", format!("{member}: {error}")))
    }

    /// Has the server's loop look around at once.
    pub(super) fn wake(&mut self, server: usize) {
        self.wake_at(server, self.now());
    }

    fn wake_at(&mut self, server: usize, at: Moment) {
        let life = self.servers[server].life;
        let Some(process) = &mut self.servers[server].process else { return };
        if process.wake_at.is_none_or(|planned| at < planned) {
            process.wake_at = Some(at);
            self.agenda.plan(at, Happening::Turn { server, life });
        }
    }

    /// Something went wrong, and that made a difference.
    pub(super) fn note_fired(&mut self, kind: FaultKind) {
        *self.fired.entry(kind).or_default() += 1;
    }

    pub(super) fn is_alive(&self, server: usize, life: u64) -> bool {
        self.servers[server].life == life && self.servers[server].process.is_some()
    }

    fn on_turn(&mut self, server: usize, life: u64) -> Result<(), Broken> {
        let now = self.now();
        if !self.is_alive(server, life) {
            return Ok(());
        }
        let Some(process) = &mut self.servers[server].process else { return Ok(()) };
        if process.wake_at.is_none_or(|at| at > now) {
            // An earlier turn has done what this one was for.
            return Ok(());
        }
        process.wake_at = None;
        self.take_turn(server)
    }

    pub(super) fn take_turn(&mut self, server: usize) -> Result<(), Broken> {
        let now = self.now();
        self.trace.count_event();
        let DiskPlan { sync_min, sync_max, switch_permille, .. } = self.plan.disk;
        let micros = self.rng.disk(server).between(sync_min, sync_max);
        let it = &mut self.servers[server];
        if self.plan.disk.switches() && self.rng.disk(server).permille(switch_permille) {
            it.switch_write_mode();
        }
        it.set_base_write_micros(micros, now);
        it.clock.show(now);
        self.propose_maintenance(server)?;
        let is_congested = self.rng.network.permille(20) && !self.has_no_faults;
        let ways = self.snapshot_ways_of(server);
        let it = &mut self.servers[server];
        let mut outbox = Outbox::new(&it.clock, ways, is_congested);
        let result = it.turn(&mut outbox);
        let stood_still = outbox.stood_still();
        it.busy_until = now + stood_still;
        if stood_still > 0 && it.is_slow(now) {
            self.note_fired(FaultKind::SlowDisk);
        }
        self.trace.note(&[2, server as u64, now.0, outbox.said.len() as u64]);
        for (said, after) in &outbox.said {
            self.send(server, said, *after)?;
        }
        self.dial_for_snapshots(server, outbox.wanted);
        self.look_at(server)?;
        self.serve_watchers(server)?;
        self.read_during_replay(server)?;
        match result {
            Ok(deadline) => {
                self.wake_at(server, deadline.max(now + stood_still.max(1)));
                Ok(())
            }
            Err(fatal) => self.on_fatal(server, fatal),
        }
    }

    /// A process cannot go on: it ends, and says why; the disk is as it is. It may say that its
    /// data is damaged only where that is so, and else only that its disk failed or was full.
    pub(super) fn on_fatal(&mut self, server: usize, why: impl Into<End>) -> Result<(), Broken> {
        if self.servers[server].disk.disk().list().is_err() {
            self.cut_power(server);
            return Ok(());
        }
        let (now, End { cause, why }) = (self.now(), why.into());
        self.trace.tell(now, || format!("s{} stops: {why}", server + 1));
        let it = &self.servers[server];
        let is_excused = match cause {
            Cause::Damage => self.budget.is_harmed(it.member()),
            Cause::Disk => it.is_short_of_space || self.has_disk_failed(server),
            Cause::Nonsense => false,
        };
        if !is_excused {
            return Err(Broken::new("a sound disk serves", format!("{}: {why}", it.member())));
        }
        self.kill(server)
    }

    /// Takes what came of a turn, and checks what must hold.
    fn look_at(&mut self, server: usize) -> Result<(), Broken> {
        let (now, life) = (self.now(), self.servers[server].life);
        let Some(process) = &mut self.servers[server].process else { return Ok(()) };
        let completions = process.driver.take_completions();
        let events = process.driver.take_events();
        for event in process.driver.take_snapshot_events() {
            self.trace.tell(now, || format!("s{} snapshot: {event:?}", server + 1));
        }
        let mut begun = Vec::new();
        while let Some(job) = process.driver.take_job() {
            process.jobs_begun += 1;
            process.jobs.insert(process.jobs_begun, job);
            begun.push(process.jobs_begun);
        }
        let writes = self.plan.disk.is_beside && process.node().is_writing();
        let flush = writes && !std::mem::replace(&mut process.flush_planned, writes);
        let World { servers, checks, .. } = self;
        let me = servers[server].member();
        let Some(process) = &servers[server].process else { return Ok(()) };
        let known = checks.committed();
        checks.on_turn(me, process)?;
        self.check_committed(server, known)?;
        self.check_reservations(server, &events)?;
        self.follow_leases()?;
        let World { servers, checks, budget, trace, .. } = self;
        let Some(process) = &servers[server].process else { return Ok(()) };
        let (mut have_changed, mut begun_changes, mut is_ending) = (false, 0, false);
        let (mut has_won, mut has_installed) = (false, false);
        for event in &events {
            match event {
                node::Event::BecameLeader { term, .. } => {
                    checks.on_leader(*term, me, process.node())?;
                    has_won = true;
                }
                node::Event::MembersChanged { index, configuration } => {
                    budget.note(process.node(), *index, configuration);
                    have_changed = true;
                    is_ending |= process.leads() && !configuration.is_joint();
                    // Each change begins with one joint configuration, at its leader.
                    begun_changes += u64::from(configuration.is_joint() && process.leads());
                }
                node::Event::TransferBegun { reason: node::TransferReason::Priority, .. } => {
                    checks.priority_transfers += 1;
                }
                node::Event::TransferBegun { .. } => begun_changes += 1,
                node::Event::SnapshotInstalled { .. } => has_installed = true,
                _ => {}
            }
            trace.tell(now, || format!("s{} {event:?}", server + 1));
        }
        (0..begun_changes).for_each(|_| self.note_fired(FaultKind::Membership));
        if is_ending {
            self.be_hasty(server);
        }
        if has_won {
            self.on_elected(server);
        }
        if has_installed {
            self.on_snapshot_installed(server);
        }
        if have_changed {
            self.follow_peers(server);
            self.tell_joiners(server)?;
        }
        self.plan_jobs(server, life, begun)?;
        if flush {
            let micros = self.servers[server].write_micros();
            self.plan_in(micros, Happening::Flush { server, life });
        }
        self.complete(server, &events, completions)
    }

    /// Schedules the completion of the jobs that a server has begun.
    fn plan_jobs(&mut self, server: usize, life: u64, begun: Vec<u64>) -> Result<(), Broken> {
        for job in begun {
            let mut micros = self.rng.disk(server).between(1, self.plan.disk.job_max);
            if self.dawdles(server)? {
                micros += self.rng.disk(server).below(SECOND);
            }
            self.plan_in(micros, Happening::Job { server, life, job });
        }
        Ok(())
    }

    fn on_snapshot_installed(&mut self, server: usize) {
        if let Some(process) = &mut self.servers[server].process {
            process.applied_times.clear();
        }
        self.count_watchers_at_install(server);
        self.may_lose_power_with_a_snapshot(server);
    }

    fn on_elected(&mut self, server: usize) {
        let now = self.now();
        self.servers[server].note_elected(now);
        self.hear_again(server);
        self.end_a_reign(server);
    }

    fn on_job(&mut self, server: usize, life: u64, job: u64) -> Result<(), Broken> {
        if !self.is_alive(server, life) {
            return Ok(());
        }
        let Some(process) = &mut self.servers[server].process else { return Ok(()) };
        let Some(job) = process.jobs.remove(&job) else { return Ok(()) };
        self.trace.count_event();
        let done = self.servers[server].value_reads.as_server(|| job.run());
        if self.servers[server].disk.disk().list().is_err() {
            self.cut_power(server);
            return Ok(());
        }
        if let Some(process) = &mut self.servers[server].process {
            process.driver.finish_job(done, std::time::Duration::ZERO);
        }
        self.wake(server);
        Ok(())
    }

    fn on_flush(&mut self, server: usize, life: u64) -> Result<(), Broken> {
        if !self.is_alive(server, life) {
            return Ok(());
        }
        let now = self.now();
        if self.servers[server].is_slow(now) {
            self.note_fired(FaultKind::SlowDisk);
        }
        if let Some(process) = &mut self.servers[server].process {
            process.flush_planned = false;
            process.driver.replica_mut().run_flush();
        }
        self.wake(server);
        Ok(())
    }
}
