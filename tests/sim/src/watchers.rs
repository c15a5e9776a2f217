//! Watchers, and what servers do for them. As in the product, a watcher asks for one page at a
//! time, the server holds the request until there is an event, and the request after an empty page
//! or a failure is linearizable. Unlike there, watchers also leave servers that serve them well.
//!
//! They begin when the level is raised. All that they do follows from the seed.

use kvstore::service::{Operation, ResponseBody, Scope, ServiceError};
use kvstore::store::watch::{WatchFilter, WatchPage};
use kvstore::store::{FeatureLevel, HistoryPosition, PageBudget, Rejection, Revision};
use kvstore::wire::request::Consistency;
use model::InlineWatch;
use raft::node::Index;
use wal::sim_disk::Random;

use crate::check::Broken;
use crate::check::watches::{CATCHES_UP, CheckedBuffer, check_beginning, check_page};

use super::agenda::{MILLISECOND, SECOND};
use super::happening::Happening;
use super::host::{REDIRECT, Waiter};
use super::liveness_deadline::LivenessDeadline;
use super::rng::{RandomExt, Single};
use super::world::World;

/// A request is answered with an empty page, or given up, after so long.
const WAIT_MICROS: u64 = SECOND;
/// After a request that has failed.
const RETRY_MICROS: u64 = 100 * MILLISECOND;
/// Between the end of a watch and the next one, at most.
const RESTART_MICROS_MAX: u64 = 300 * MILLISECOND;
/// At the end of a run, no pause or answer takes longer.
const HURRIED_MICROS_MAX: u64 = 20;
/// In a cluster at rest every watcher catches up within so long.
const CATCH_UP_MAX: u64 = 30 * SECOND;

#[derive(Default)]
pub(super) struct Watchers {
    all: Vec<Watcher>,
    /// The run ends: watchers do not pause, and servers hold no request.
    are_hurried: bool,
}

/// One watch. When it ends, another takes its place.
struct Watcher {
    rng: Random,
    filter: WatchFilter,
    /// `None` until a watch from now has learned its position.
    buffer: Option<CheckedBuffer>,
    stage: Stage,
    /// Counts its timers; only the last one is in force.
    timer: u64,
    /// Whom it asks, in which life, and the revision of the cluster when it did.
    server: usize,
    life: u64,
    asked_at: Revision,
    /// The server and the life that its last page came from.
    served_by: Option<(usize, u64)>,
    is_linearizable: bool,
    pause_max: u64,
    moves_permille: u64,
}

enum Stage {
    /// Its next request has not reached a server.
    Pausing,
    /// The server waits for a read index.
    Confirming,
    /// The server holds the request, and has found no event before this position.
    Held(Option<HistoryPosition>),
    /// The answer is on its way.
    Answered(Result<WatchPage, Rejection>),
    /// It has caught up at the end, or broken an invariant that is switched off.
    Stopped,
}

/// What a server does with a request for which it finds no event.
#[derive(Clone, Copy, PartialEq, Eq)]
enum IfEmpty {
    Hold,
    Answer,
}

impl World {
    fn new_watcher(&mut self, number: usize, timer: u64) -> Watcher {
        let mut rng = self.rng.single(Single::Watcher, [number as u64, timer, 0]);
        let (filter, first) = self.draw_watch(Random::new(rng.draw()));
        if let Some(first) = first {
            let current = self.checks.model.bounds().current;
            self.checks.watches.from_the_past += u64::from(first <= current);
            self.checks.watches.from_the_future += u64::from(first.0 > current.0 + 1);
        }
        Watcher {
            filter,
            buffer: first.map(CheckedBuffer::new),
            stage: Stage::Pausing,
            timer,
            server: rng.place(self.servers.len()),
            life: 0,
            asked_at: Revision(0),
            served_by: None,
            is_linearizable: first.is_none(),
            pause_max: rng.pick(&[1, 5, 20, 100, 1000]) * MILLISECOND,
            moves_permille: rng.pick(&[0, 50, 500]),
            rng,
        }
    }

    /// A watcher enters a stage, which ends after so long at the latest.
    fn enter_stage(&mut self, watcher: usize, stage: Stage, micros: u64) {
        let it = &mut self.watchers.all[watcher];
        let timer = it.timer + 1;
        (it.stage, it.timer) = (stage, timer);
        self.plan_in(micros, Happening::Watcher { watcher, timer });
    }

    fn enter_stage_for_up_to(&mut self, watcher: usize, stage: Stage, micros_max: u64) {
        let micros_max = if self.watchers.are_hurried { HURRIED_MICROS_MAX } else { micros_max };
        let micros = 1 + self.watchers.all[watcher].rng.between(0, micros_max);
        self.enter_stage(watcher, stage, micros);
    }

    fn retry_elsewhere(&mut self, watcher: usize) {
        let it = &mut self.watchers.all[watcher];
        it.server = (it.server + 1) % self.servers.len();
        // The client library repeats a request as it is before it calls that a failure.
        it.is_linearizable |= it.rng.permille(200);
        self.enter_stage(watcher, Stage::Pausing, RETRY_MICROS);
    }

    fn judge_watcher(&mut self, watcher: usize, result: Result<(), Broken>) -> Result<(), Broken> {
        let Err(Broken { invariant, what }) = result else { return Ok(()) };
        let it = &mut self.watchers.all[watcher];
        it.stage = Stage::Stopped;
        let what = format!("watcher {watcher} at s{}: {what}", it.server + 1);
        self.checks.switches.judge(Err(Broken { invariant, what }))
    }

    pub(super) fn on_watcher_timer(&mut self, watcher: usize, timer: u64) -> Result<(), Broken> {
        let now = self.now();
        let it = &mut self.watchers.all[watcher];
        if it.timer != timer {
            return Ok(());
        }
        let is_frozen = self.servers[it.server].busy_until > now;
        let result = match std::mem::replace(&mut it.stage, Stage::Stopped) {
            Stage::Pausing => self.ask_for_page(watcher),
            Stage::Held(from) if !is_frozen => self.serve_watcher(watcher, from, IfEmpty::Answer),
            Stage::Held(_) | Stage::Confirming => {
                self.retry_elsewhere(watcher);
                Ok(())
            }
            Stage::Answered(answer) => self.take_page(watcher, answer),
            Stage::Stopped => Ok(()),
        };
        self.judge_watcher(watcher, result)
    }

    /// A request reaches a server.
    fn ask_for_page(&mut self, watcher: usize) -> Result<(), Broken> {
        let now = self.now();
        let it = &mut self.watchers.all[watcher];
        let (number, server) = (it.server, &mut self.servers[it.server]);
        (it.life, it.asked_at) = (server.life, self.checks.model.bounds().current);
        if server.process.is_some() && it.is_linearizable {
            self.enter_stage(watcher, Stage::Confirming, WAIT_MICROS);
            let waiter = Waiter::Watcher { watcher, timer: self.watchers.all[watcher].timer };
            let (consistency, level) = (Consistency::Linearizable, FeatureLevel::HISTORY);
            let read = Operation::Read { consistency, level, scope: Scope::AnyUser };
            return self.submit(number, waiter, (read, REDIRECT), WAIT_MICROS);
        }
        let (from, timer) = (it.buffer.as_ref().map(CheckedBuffer::position), it.timer);
        it.stage = Stage::Held(from);
        if server.busy_until <= now || server.process.is_none() {
            self.serve_watcher(watcher, from, IfEmpty::Hold)?;
        }
        if self.watchers.all[watcher].timer == timer {
            self.plan_in(WAIT_MICROS, Happening::Watcher { watcher, timer });
        }
        Ok(())
    }

    /// Takes the response to the linearizable read of a watcher.
    pub(super) fn respond_to_watcher(
        &mut self,
        watcher: usize,
        timer: u64,
        result: &Result<ResponseBody, ServiceError>,
    ) {
        let it = &mut self.watchers.all[watcher];
        match result {
            _ if it.timer != timer => {}
            Ok(_) => it.stage = Stage::Held(it.buffer.as_ref().map(CheckedBuffer::position)),
            Err(_) => self.retry_elsewhere(watcher),
        }
    }

    /// A server has installed a snapshot, perhaps under requests that it holds.
    pub(super) fn count_watchers_at_install(&mut self, server: usize) {
        let process = (server, self.servers[server].life);
        let held = self.watchers.all.iter().filter(|it| matches!(it.stage, Stage::Held(_)));
        let count = held.filter(|it| (it.server, it.life) == process).count();
        self.checks.watches.across_a_snapshot += count as u64;
    }

    /// After its turn, a server looks at the requests that it holds.
    pub(super) fn serve_watchers(&mut self, server: usize) -> Result<(), Broken> {
        if self.checks.model.bounds().raised_at.is_none() {
            return Ok(());
        }
        for watcher in self.watchers.all.len()..self.plan.store.watchers {
            let new = self.new_watcher(watcher, 0);
            self.watchers.all.push(new);
            self.enter_stage(watcher, Stage::Pausing, 0);
        }
        for watcher in 0..self.watchers.all.len() {
            let it = &self.watchers.all[watcher];
            if let (true, &Stage::Held(from)) = (it.server == server, &it.stage) {
                let served = self.serve_watcher(watcher, from, IfEmpty::Hold);
                self.judge_watcher(watcher, served)?;
            }
        }
        Ok(())
    }

    fn serve_watcher(
        &mut self,
        watcher: usize,
        from: Option<HistoryPosition>,
        if_empty: IfEmpty,
    ) -> Result<(), Broken> {
        let it = &mut self.watchers.all[watcher];
        let server = &self.servers[it.server];
        let process = server.process.as_ref().filter(|_| server.life == it.life);
        let process = process.filter(|process| process.level() >= FeatureLevel::HISTORY);
        let Some(store) = process.and_then(|process| process.store()) else {
            self.retry_elsewhere(watcher);
            return Ok(());
        };
        let may_hold = if_empty == IfEmpty::Hold && from.is_some() && !self.watchers.are_hurried;
        let has_nothing = from.is_some_and(|from| from.revision > store.revision());
        // A round that other watchers cause looks at this one too.
        if may_hold && has_nothing && !it.rng.permille(100) {
            return Ok(());
        }
        let (view, rng) = (store.view(), &mut it.rng);
        let bounds = self.checks.model.bounds_at(Index(view.applied()));
        let recent_from = (bounds.current.0 + 2).saturating_sub(rng.pick(&[0, 1, 2, 2, 3, 8]));
        let reader = view.watch_reader(Revision(recent_from));
        let (steps, bytes) = (rng.pick(&[1, 2, 3, 7, 50]), rng.pick(&[1, 150, 2000, 2000]));
        let mut from = from.unwrap_or(reader.end());
        let is_behind = from > reader.end() && from.revision.0 <= it.asked_at.0 + 1;
        self.checks.watches.at_a_server_behind += u64::from(is_behind);
        let answer = loop {
            let page = reader.page(&it.filter, from, PageBudget { steps, bytes });
            check_page(bounds, (&it.filter, from), &page, &mut self.checks.watches)?;
            match page {
                Ok(WatchPage { next, ref items }) if items.is_empty() => from = next,
                _ => break page,
            }
            let is_at_end = from.revision > bounds.current;
            if is_at_end && may_hold {
                it.stage = Stage::Held(Some(from));
                return Ok(());
            }
            // The wait may also end while the server passes over changes.
            if is_at_end || (may_hold && rng.permille(10)) {
                break page;
            }
        };
        if rng.permille(self.plan.network.clients_lost_permille) {
            self.checks.watches.answers_lost += 1;
            self.retry_elsewhere(watcher);
        } else {
            let delay_max = self.plan.network.delay_max;
            self.enter_stage_for_up_to(watcher, Stage::Answered(answer), delay_max);
        }
        Ok(())
    }

    /// An answer reaches a watcher.
    fn take_page(
        &mut self,
        watcher: usize,
        answer: Result<WatchPage, Rejection>,
    ) -> Result<(), Broken> {
        let now = self.now();
        let it = &mut self.watchers.all[watcher];
        let (model, counts) = (&self.checks.model, &mut self.checks.watches);
        let told = answer.as_ref().map(|page| (page.items.len(), page.next));
        self.trace.tell(now, || format!("watcher {watcher} from s{}: {told:?}", it.server + 1));
        let Ok(page) = answer else {
            counts.compacted += 1;
            let timer = it.timer;
            self.watchers.all[watcher] = self.new_watcher(watcher, timer);
            self.enter_stage_for_up_to(watcher, Stage::Pausing, RESTART_MICROS_MAX);
            return Ok(());
        };
        self.trace.note(&[watcher as u64, now.0, page.next.revision.0, page.next.offset]);
        it.is_linearizable = page.items.is_empty() && it.buffer.is_some();
        let before = it.served_by.replace((it.server, it.life));
        if let Some(buffer) = &mut it.buffer {
            if let Some((server, life)) = before.filter(|_| !page.items.is_empty()) {
                let is_within = buffer.position().offset > 0;
                counts.moved_within_a_revision += u64::from(server != it.server && is_within);
                counts.after_a_restart += u64::from(server == it.server && life != it.life);
            }
            buffer.on_page(model, &it.filter, page, counts)?;
        } else {
            check_beginning(model, it.asked_at, page.next.revision)?;
            it.buffer = Some(CheckedBuffer::new(page.next.revision));
            counts.from_now += 1;
        }
        if !self.watchers.are_hurried && it.rng.permille(it.moves_permille) {
            let applied =
                self.servers.iter().filter_map(|it| Some((it.node()?.applied(), it.number)));
            it.server = match applied.min() {
                Some((_, furthest_behind)) if it.rng.permille(200) => furthest_behind,
                _ => it.rng.place(self.servers.len()),
            };
        }
        let pause_max = it.pause_max;
        self.enter_stage_for_up_to(watcher, Stage::Pausing, pause_max);
        Ok(())
    }

    /// In a cluster at rest, every watcher gets all that was written.
    pub(super) fn await_watchers(&mut self) -> Result<(), Broken> {
        let last = self.checks.model.bounds().current;
        let mut deadline = LivenessDeadline::new(self.now(), CATCH_UP_MAX);
        self.watchers.are_hurried = true;
        for watcher in 0..self.watchers.all.len() {
            if let Watcher { stage: Stage::Pausing, timer, .. } = self.watchers.all[watcher] {
                self.plan_in(0, Happening::Watcher { watcher, timer });
            }
        }
        loop {
            let mut behind = None;
            for (watcher, it) in self.watchers.all.iter_mut().enumerate() {
                let seen = it.buffer.as_ref().map(CheckedBuffer::seen);
                match it.stage {
                    Stage::Stopped => {}
                    _ if seen < Some(last) => behind = Some((watcher, seen)),
                    _ => {
                        (it.stage, it.timer) = (Stage::Stopped, it.timer + 1);
                        self.checks.watches.caught_up += 1;
                    }
                }
            }
            let Some((watcher, seen)) = behind else { return Ok(()) };
            if deadline.has_passed(self) {
                let what = format!("it has seen up to {seen:?} of {last}");
                return self.judge_watcher(watcher, Err(Broken::new(CATCHES_UP, what)));
            }
            self.step()?;
        }
    }
}
