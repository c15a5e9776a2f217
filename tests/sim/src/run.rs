//! One run, from its seed to its verdict.

use std::cell::Cell;
use std::collections::BTreeMap;
use std::fmt;
use std::panic::{self, AssertUnwindSafe, catch_unwind};

use crate::check::{Broken, NO_PANIC, Switches};

use super::agenda::Moment;
use super::diagram::DiagramEvent;
use super::plan::{Allowed, FaultKind};
use super::schedule::Record;
use super::script::Script;
use super::world::World;

thread_local! {
    /// Where this thread has panicked last.
    static PANICKED_AT: Cell<Option<String>> = const { Cell::new(None) };
}

/// From now on a panic says nothing by itself: it is told with the run that it ends, and its place.
pub fn tell_panics_with_their_runs() {
    panic::set_hook(Box::new(|panic| {
        let place = panic.location().map(|at| format!("{}:{}:", at.file(), at.line()));
        PANICKED_AT.set(place);
    }));
}

/// What is kept of a run, beside what it came to.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Watch {
    /// Its story, and its course: at some cost.
    Story,
    /// Its course: what clients wanted, and which frames met with a mishap.
    Schedule,
    /// Nothing.
    Nothing,
}

/// What a run came to.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct RunResult {
    /// Inputs handed to replicas, and completions of their disks.
    pub events: u64,
    /// How long the world lasted, in microseconds of its own time.
    pub simulated_micros: u64,
    /// How often each fault struck.
    pub faults: BTreeMap<&'static str, u64>,
    /// How often each invariant was checked.
    pub checks: BTreeMap<&'static str, u64>,
    /// Requests that were answered.
    pub answered: u64,
    /// Requests of which nobody knows what became of them.
    pub unknown: u64,
    /// Requests of which it is known that nothing happened.
    pub refused: u64,
    /// In this number every event of the run counts.
    pub trace_hash: u64,
}

/// A run that failed.
#[derive(Clone, Debug)]
pub struct Failure {
    /// The seed that it follows from.
    pub seed: u64,
    /// What did not hold.
    pub broken: Broken,
    /// What happened last, if the run was watched.
    pub story: Box<str>,
    /// The same, drawn.
    pub diagram: Box<str>,
    /// When it failed, in microseconds of its own time.
    pub at_micros: u64,
    /// Inputs handed to replicas until then, and completions of their disks.
    pub events: u64,
    /// In this number every event until then counts.
    pub trace_hash: u64,
    pub(super) schedule: Box<Record>,
}

impl fmt::Display for Failure {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Failure { seed, broken, story, diagram, at_micros, .. } = self;
        if !story.is_empty() {
            writeln!(formatter, "the last events:\n{story}\nthe end as a diagram:\n{diagram}")?;
        }
        write!(formatter, "seed {seed} fails at {at_micros} us: {broken}")
    }
}

/// Runs the world of one seed.
///
/// # Errors
/// An invariant did not hold, or the cluster did not come to rest.
pub fn run(seed: u64, watch: Watch) -> Result<RunResult, Failure> {
    run_with(seed, &Allowed::ALL, Switches::default(), watch)
}

/// Runs the world of one seed, in which only some things go wrong, and some invariants are
/// switched off.
///
/// # Errors
/// An invariant that counts did not hold, or the cluster did not come to rest.
pub fn run_with(
    seed: u64,
    allowed: &Allowed,
    switches: Switches,
    watch: Watch,
) -> Result<RunResult, Failure> {
    run_script(&Script::draw(seed, allowed), switches, watch)
}

/// Runs a script.
///
/// # Errors
/// An invariant that counts did not hold, or the cluster did not come to rest.
pub fn run_script(script: &Script, switches: Switches, watch: Watch) -> Result<RunResult, Failure> {
    let (result, world) = run_world(script, switches, watch);
    let broken = match result {
        Ok(()) => return Ok(world.outcome()),
        Err(broken) => broken,
    };
    Err(Failure {
        seed: script.seed,
        broken,
        story: world.trace.to_string().into(),
        diagram: world.trace.diagram(world.servers.len()).into(),
        at_micros: world.now().0,
        events: world.trace.events(),
        trace_hash: world.trace.hash(),
        schedule: Box::new(world.schedule.record.unwrap_or_default()),
    })
}

/// The end of a run as a diagram, whether it fails or not.
#[must_use]
pub fn draw(script: &Script, switches: Switches) -> String {
    let (_, world) = run_world(script, switches, Watch::Story);
    world.trace.diagram(world.servers.len())
}

fn run_world(script: &Script, switches: Switches, watch: Watch) -> (Result<(), Broken>, World) {
    let mut world = World::new(script, watch);
    world.checks.switches = switches;
    let result = catch_unwind(AssertUnwindSafe(|| {
        world.live()?;
        world.checks.check_standalone_store(script.seed)?;
        world.checks.check_mismatch(script.seed)?;
        world.checks.check_only_voter(script.seed)?;
        world.checks.check_slow_links(script.seed)?;
        world.checks.check_slow_disks(script.seed)?;
        world.checks.check_evicted_session(script.seed)?;
        world.checks.check_majority_rollback(script.seed)?;
        world.checks.check_full_disk(script.seed)
    }));
    let result = result.unwrap_or_else(|panic| {
        let text = panic.downcast_ref::<String>().cloned();
        let text = text.or_else(|| panic.downcast_ref::<&str>().map(|it| (*it).to_string()));
        let place = PANICKED_AT.take().unwrap_or_default();
        Err(Broken::new(NO_PANIC, format!("{place} {}", text.unwrap_or_default())))
    });
    if let Err(broken) = &result {
        let (now, note) = (world.now(), format!("BROKEN {broken}"));
        world.trace.mark(now, || DiagramEvent::World { is_grave: true, note });
    }
    (result, world)
}

impl World {
    fn live(&mut self) -> Result<(), Broken> {
        if self.plan.is_restored {
            self.restore_first_server();
        }
        let end = Moment(self.plan.length);
        while self.now() < end {
            self.step()?;
        }
        self.end()?;
        let refused = self.checks.refusals.check(self.checks.agreement.commands());
        self.checks.switches.judge(refused)?;
        let forwarded = self.checks.forwarding.check(self.checks.agreement.all_commands());
        self.checks.switches.judge(forwarded)?;
        let denied = self.checks.auth.check_denied(self.checks.agreement.commands());
        self.checks.switches.judge(denied)?;
        self.note_nested_commands();
        let carried_out =
            self.history.note_carried_out(self.checks.agreement.commands(), &self.checks.model);
        self.checks.switches.judge(carried_out)?;
        self.checks.switches.judge(self.history.judge_refusals())?;
        self.checks.switches.judge(self.history.judge_answers())
    }

    fn outcome(&self) -> RunResult {
        let tally = self.history.tally();
        let fault = |kind: &FaultKind| (kind.name(), self.fired.get(kind).copied().unwrap_or(0));
        let faults: BTreeMap<_, _> = FaultKind::ALL.iter().map(fault).collect();
        let checks = self.checks.counts().into_iter().chain(self.checks.store_counts());
        RunResult {
            events: self.trace.events(),
            simulated_micros: self.now().0,
            faults,
            checks: checks
                .chain(self.checks.watches.named())
                .chain(self.checks.forwarding.named())
                .chain(self.checks.model.nested.named())
                .chain(self.checks.model.uploads.named())
                .chain(self.checks.selections.named())
                .chain(self.checks.quota.named())
                .chain(self.checks.values.named())
                .chain([("alarm_refuses_a_write", self.checks.alarm_refusals)])
                .chain([("prefix_quota_refuses_a_write", self.checks.prefix_refusals)])
                .chain(self.checks.client_urls.named())
                .chain(self.checks.reservations.named())
                .chain(self.checks.auth.counts.named())
                .chain(self.checks.leases.counts.named())
                .chain(self.checks.model.coverage.named())
                .collect(),
            answered: tally.answered,
            unknown: tally.unknown,
            refused: tally.refused,
            trace_hash: self.trace.hash(),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_seed_is_a_story_that_repeats() {
        for seed in sweep::size(1..=3, 2..=3) {
            let first = run(seed, Watch::Nothing).unwrap_or_else(|failure| panic!("{failure}"));
            let second = run(seed, Watch::Story).unwrap_or_else(|failure| panic!("{failure}"));
            assert_eq!(first, second, "seed {seed}");
        }
    }

    /// Whatever was drawn while a run went on can be written down, read, and run again.
    #[test]
    fn a_script_repeats_what_was_drawn() {
        for seed in sweep::size(1..=6, 2..=3) {
            let drawn = Script::draw(seed, &Allowed::ALL);
            let (result, world) = run_world(&drawn, Switches::default(), Watch::Schedule);
            result.unwrap_or_else(|broken| panic!("seed {seed}: {broken}"));
            let record = world.schedule.record.clone().expect("it was recorded");
            assert!(!record.planned_requests.is_empty(), "seed {seed}");
            let (planned_requests, frame_faults) =
                (Some(record.planned_requests), Some(record.frame_faults));
            let text = Script { planned_requests, frame_faults, ..drawn }.to_string();
            let script = Script::parse(&text).unwrap_or_else(|why| panic!("{why}"));
            let (result, again) = run_world(&script, Switches::default(), Watch::Nothing);
            result.unwrap_or_else(|broken| panic!("seed {seed}: {broken}"));
            assert_eq!(again.trace.hash(), world.trace.hash(), "seed {seed}");
        }
    }

    #[test]
    fn what_may_not_happen_does_not_and_the_rest_does() {
        let only = Allowed::only(vec![FaultKind::Kill, FaultKind::Membership]);
        let mut sum: BTreeMap<&str, u64> = BTreeMap::new();
        for seed in sweep::size(1..=4, 2..=4) {
            let outcome = run_with(seed, &only, Switches::default(), Watch::Nothing);
            let outcome = outcome.unwrap_or_else(|failure| panic!("{failure}"));
            for (name, count) in outcome.faults {
                *sum.entry(name).or_default() += count;
            }
        }
        let struck: Vec<&str> =
            sum.iter().filter(|(_, count)| **count > 0).map(|(name, _)| *name).collect();
        assert_eq!(struck, ["kill", "membership"]);
        assert_eq!(sum.len(), FaultKind::ALL.len());
    }
}
