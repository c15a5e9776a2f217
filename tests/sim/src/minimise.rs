//! Leaves out of a failing run what its failure does not need, as long as the same invariant
//! breaks: servers, faults, requests, mishaps of frames, time. What is left is a [`Script`] for
//! people to read.
//!
//! It goes over one list after another, and tries to do without a half, a quarter, and so on down
//! to single ones (Zeller's ddmin, without its first half: what is left out is tried, not what is
//! kept). Every run that still fails is recorded, and what came after its failure goes with it.
//! Nothing here looks at a clock, so the same failure shrinks to the same script.

use crate::check::Switches;

use super::run::{Failure, Watch, run_script};
use super::schedule::{FrameFault, PlannedFault, PlannedRequest};
use super::script::Script;

/// So many events are simulated, at most, before it takes what it has.
const EVENTS_MAX: u64 = 60_000_000;

/// What came of it.
#[derive(Clone, Debug)]
pub struct Shrunk {
    /// What is left.
    pub script: Script,
    /// How it fails.
    pub failure: Failure,
    /// How many runs that took.
    pub runs: u64,
}

/// Runs a script; how many events that took if nothing fails.
type Run<'a> = dyn Fn(&Script) -> Result<u64, Failure> + 'a;

/// A run that fails, on its way to a smaller one.
struct Shrinking<'a> {
    run: &'a Run<'a>,
    best: Script,
    failure: Failure,
    runs: u64,
    events: u64,
    tell: &'a mut dyn FnMut(&str),
}

/// Shrinks a failing run; `None` if it does not fail. `tell` hears how far that is.
pub fn minimise(
    script: &Script,
    switches: &Switches,
    tell: &mut dyn FnMut(&str),
) -> Option<Shrunk> {
    let run = |script: &Script| {
        let outcome = run_script(script, switches.clone(), Watch::Schedule)?;
        Ok(outcome.events)
    };
    minimise_by(script, &run, tell)
}

fn minimise_by(script: &Script, run: &Run<'_>, tell: &mut dyn FnMut(&str)) -> Option<Shrunk> {
    let failure = run(script).err()?;
    let best = recorded(script, &failure);
    let (runs, events) = (1, failure.events);
    let mut shrinking = Shrinking { run, best, failure, runs, events, tell };
    shrinking.report("as it failed");
    let mut before = usize::MAX;
    // What is found earlier needs less.
    let mut closely = shrinking.best.clone();
    closely.plan.looks_closely = true;
    shrinking.accept(&closely);
    // What was needed for something that is gone by now is needed no more.
    while shrinking.size() < before && !shrinking.is_spent() {
        before = shrinking.size();
        shrinking.pass();
    }
    let mut seldom = shrinking.best.clone();
    seldom.plan.looks_closely = script.plan.looks_closely;
    shrinking.accept(&seldom);
    let Shrinking { best, failure, runs, .. } = shrinking;
    Some(Shrunk { script: best, failure, runs })
}

/// The run as it happened up to its failure: everything that chance decided is listed.
fn recorded(script: &Script, failure: &Failure) -> Script {
    let mut script = script.clone();
    let at = failure.at_micros;
    script
        .planned_faults
        .retain(|planned_fault| planned_fault.at <= at && planned_fault.at < script.plan.length);
    script.planned_requests = Some(failure.schedule.planned_requests.clone());
    let mut frame_faults = failure.schedule.frame_faults.clone();
    frame_faults.dedup_by_key(|frame_fault| frame_fault.frame);
    script.frame_faults = Some(frame_faults);
    script.plan.length = script.plan.length.min(at + 1);
    script
}

fn planned_faults(script: &mut Script) -> &mut Vec<PlannedFault> {
    &mut script.planned_faults
}

fn planned_requests(script: &mut Script) -> &mut Vec<PlannedRequest> {
    script.planned_requests.get_or_insert_default()
}

fn frame_faults(script: &mut Script) -> &mut Vec<FrameFault> {
    script.frame_faults.get_or_insert_default()
}

impl Shrinking<'_> {
    fn size(&self) -> usize {
        let Script { plan, planned_faults, planned_requests, frame_faults, .. } = &self.best;
        let lists = planned_faults.len() + planned_requests.iter().flatten().count();
        plan.servers + lists + frame_faults.iter().flatten().count()
    }

    fn is_spent(&self) -> bool {
        self.events >= EVENTS_MAX
    }

    fn report(&mut self, stage: &str) {
        let Script { plan, planned_faults, planned_requests, frame_faults, .. } = &self.best;
        let (requests, frame_faults) =
            (planned_requests.iter().flatten().count(), frame_faults.iter().flatten().count());
        (self.tell)(&format!(
            "{stage}: {} servers, {} faults, {requests} requests, {frame_faults} mishaps, {} ms; \
             {} runs",
            plan.servers,
            planned_faults.len(),
            self.failure.at_micros / 1000,
            self.runs
        ));
    }

    /// Takes a smaller run in place of the present one if the same invariant breaks in it.
    fn accept(&mut self, candidate: &Script) -> bool {
        if self.is_spent() {
            return false;
        }
        self.runs += 1;
        match (self.run)(candidate) {
            Ok(events) => {
                self.events += events;
                false
            }
            Err(failure) => {
                self.events += failure.events;
                let is_same = failure.broken.is_like(&self.failure.broken);
                if is_same {
                    self.best = recorded(candidate, &failure);
                    self.failure = failure;
                }
                is_same
            }
        }
    }

    /// Over everything once.
    fn pass(&mut self) {
        self.shrink_list(frame_faults);
        self.report("mishaps of frames");
        self.shrink_list(planned_faults);
        self.report("faults");
        for client in (0..self.best.plan.clients).rev() {
            let mut candidate = self.best.clone();
            planned_requests(&mut candidate)
                .retain(|planned_request| planned_request.client != client);
            if planned_requests(&mut candidate).len() < planned_requests(&mut self.best).len() {
                self.accept(&candidate);
            }
        }
        self.shrink_list(planned_requests);
        self.report("requests");
        self.shrink_servers();
        self.report("servers");
        self.calm();
        self.shorten();
        self.report("time");
    }

    /// Does without as much of a list as it can.
    fn shrink_list<T: Clone>(&mut self, list: fn(&mut Script) -> &mut Vec<T>) {
        let mut chunk = list(&mut self.best).len();
        while chunk > 0 {
            // From the end: what comes later less often matters to what is before it.
            let mut end = list(&mut self.best).len();
            while end > 0 {
                let begin = end.saturating_sub(chunk);
                let mut candidate = self.best.clone();
                list(&mut candidate).drain(begin..end);
                self.accept(&candidate);
                end = begin.min(list(&mut self.best).len());
            }
            chunk /= 2;
        }
    }

    /// Fewer servers: first of those outside, then of those that found the cluster.
    fn shrink_servers(&mut self) {
        for servers in 1..self.best.plan.servers {
            for founders in [self.best.plan.founders.min(servers), servers.min(3)] {
                let mut candidate = self.best.clone();
                (candidate.plan.servers, candidate.plan.founders) = (servers, founders);
                candidate.plan.is_restored &= founders == 1;
                candidate.planned_faults.retain(|planned_fault| planned_fault.server < servers);
                let exists = |it: &FrameFault| it.frame.from.max(it.frame.to) < servers;
                frame_faults(&mut candidate).retain(exists);
                if self.accept(&candidate) {
                    return;
                }
            }
        }
    }

    /// Does without what goes wrong at all times, and with one client where that will do.
    fn calm(&mut self) {
        type Change = fn(&mut Script);
        let changes: [Change; 15] = [
            |it| it.plan.store.holders = 0,
            |it| it.plan.store.forwards_every = super::plan::NEVER,
            |it| it.plan.store.has_alarms = false,
            |it| it.plan.store.has_tenant = false,
            |it| it.plan.store.quota_bytes = super::plan::NEVER,
            |it| it.plan.store.users_every = super::plan::NEVER,
            |it| it.plan.store.member_changes_every = super::plan::NEVER,
            |it| it.plan.store.watchers = 0,
            |it| it.plan.faults.drift_ppm_max = 0,
            |it| it.plan.faults.broken_starts_permille = 0,
            |it| it.plan.network.clients_lost_permille = 0,
            |it| it.plan.disk.switch_permille = 0,
            |it| it.plan.disk.is_beside = false,
            |it| it.plan.network.delay_max = it.plan.network.delay_min.max(1000),
            |it| it.plan.disk.sync_max = it.plan.disk.sync_min,
        ];
        for change in changes {
            let mut candidate = self.best.clone();
            change(&mut candidate);
            if candidate.to_string() != self.best.to_string() {
                self.accept(&candidate);
            }
        }
        // The first one is asked for something when all are at rest.
        let last = planned_requests(&mut self.best)
            .iter()
            .map(|planned_request| planned_request.client)
            .max()
            .unwrap_or(0);
        let clients = &mut self.best.plan.clients;
        *clients = (last + 1).min(*clients);
    }

    /// Lets faults end earlier, where the failure comes after them.
    fn shorten(&mut self) {
        for _ in 0..8 {
            let mut candidate = self.best.clone();
            let length = candidate.plan.length / 2;
            candidate.plan.length = length;
            candidate.planned_faults.retain(|planned_fault| planned_fault.at < length);
            planned_requests(&mut candidate).retain(|planned_request| planned_request.at < length);
            if !self.accept(&candidate) {
                return;
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::Allowed;
    use crate::check::Broken;
    use crate::history::ClientRequest;
    use crate::plan::FaultKind;
    use crate::schedule::{FrameName, Record};

    const CLIENTS: usize = 3;

    fn drawn_wishes() -> Vec<PlannedRequest> {
        let planned_request = |at: usize| {
            let (at, client) = (at as u64, at % CLIENTS);
            PlannedRequest { at: at * 1000, client, key: 0, ask: ClientRequest::Set(at) }
        };
        (0..300).map(planned_request).collect()
    }

    fn drawn_mishaps() -> Vec<FrameFault> {
        let frame = |number| FrameName { from: 0, to: 1, number };
        (0..100).map(|number| FrameFault { at: number * 7, frame: frame(number) }).collect()
    }

    /// A run that fails if two faults, one request and one mishap are there, and two servers.
    fn run(script: &Script, needs: &[PlannedFault]) -> Result<u64, Failure> {
        let planned_requests = script.planned_requests.clone().unwrap_or_else(drawn_wishes);
        let frame_faults = script.frame_faults.clone().unwrap_or_else(drawn_mishaps);
        let fails = needs.iter().all(|it| script.planned_faults.contains(it))
            && planned_requests.iter().any(|it| it.ask == ClientRequest::Set(77))
            && frame_faults.iter().any(|it| it.frame.number == 5)
            && script.plan.servers >= 2;
        if !fails {
            return Ok(1000);
        }
        let broken = Broken::new("liveness", "it is so");
        let at_micros = needs.iter().map(|it| it.at).max().unwrap_or(0).max(77_000);
        Err(Failure {
            seed: script.seed,
            broken,
            story: "".into(),
            diagram: "".into(),
            at_micros,
            events: 1000,
            trace_hash: 0,
            schedule: Box::new(Record { planned_requests, frame_faults }),
        })
    }

    #[test]
    fn what_a_failure_does_not_need_is_left_out_and_the_rest_stays() {
        let drawn = (1..)
            .map(|seed| Script::draw(seed, &Allowed::ALL))
            .find(|it| {
                it.planned_faults.len() > 60 && it.plan.servers > 4 && it.plan.clients >= CLIENTS
            })
            .expect("there are many seeds");
        let on_first_two = |it: &&PlannedFault| it.server < 2 && it.kind != FaultKind::Membership;
        let few: Vec<PlannedFault> =
            drawn.planned_faults.iter().filter(on_first_two).copied().collect();
        let needs = [few[2], few[few.len() / 2]];
        let shrink = || {
            let run = |script: &Script| run(script, &needs);
            minimise_by(&drawn, &run, &mut |_| {}).expect("it fails")
        };
        let Shrunk { script, failure, .. } = shrink();
        assert_eq!(script.planned_faults, needs);
        assert_eq!(script.planned_requests.as_ref().map(Vec::len), Some(1));
        assert_eq!(script.frame_faults.as_ref().map(Vec::len), Some(1));
        assert_eq!(script.plan.servers, 2);
        assert_eq!(failure.broken.invariant, "liveness");
        let text = script.to_string();
        assert_eq!(shrink().script.to_string(), text, "it is the same every time");
        let again = Script::parse(&text).unwrap_or_else(|why| panic!("{why}\n{text}"));
        assert!(run(&again, &needs).is_err(), "what was written fails too");
    }

    #[test]
    fn what_does_not_fail_is_not_shrunk() {
        let script = Script::draw(1, &Allowed::ALL);
        assert!(minimise_by(&script, &|_| Ok(1), &mut |_| {}).is_none());
    }
}
