//! Hunting bugs: first the product as it is must pass everything, then each bug must be noticed.

use std::collections::{BTreeMap, BTreeSet};
use std::fs;
use std::hash::{BuildHasher, RandomState};
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::{Mutex, PoisonError};
use std::thread;

use super::Trouble;
use super::build::{Build, Site};
use super::catcher::{Catch, Catcher, Kind, Ladder, Seeds};
use super::patch::Bug;
use super::tree::Tree;

/// Within so many seconds of processor time a bug must be noticed, if nobody says otherwise.
/// Building does not count.
pub const LIMIT: f64 = 60.0;

/// So much of them is for whoever looks first, where another catcher comes after it.
const FIRST_SHARE: f64 = 0.6;

/// So much of them is left for tests that know single cases. They end within seconds.
const LAST_SHARE: f64 = 0.2;

/// For so long each catcher looks at the product as it is.
pub const CONTROL_LIMIT: f64 = 90.0;

/// Seeds of the simulator that the product passes before anything is planted, in seconds.
const CONTROL_SIMULATOR: f64 = 20.0;

/// After so many seconds the simulator begins no second seed.
const ONE_SEED: f64 = 1e-3;

/// How the hunt for one bug ended.
#[derive(Clone, Debug)]
pub struct Hunt {
    /// The bug.
    pub bug: Bug,
    /// Who noticed it, or why nothing can be said.
    pub result: Result<Option<Catch>, Trouble>,
    /// The processor time that the catchers took.
    pub cpu_seconds: f64,
    /// How many seeds went well before.
    pub seeds: u64,
}

impl Hunt {
    fn new(bug: &Bug) -> Hunt {
        Hunt { bug: bug.clone(), result: Ok(None), cpu_seconds: 0.0, seeds: 0 }
    }

    /// Whether it ended as it must.
    #[must_use]
    pub fn is_caught(&self) -> bool {
        matches!(self.result, Ok(Some(_)))
    }

    /// What it means that it was noticed, if it was.
    #[must_use]
    pub fn kind(&self) -> Option<Kind> {
        let catch = self.result.as_ref().ok()?.as_ref()?;
        Some(catch.catcher.kind())
    }
}

/// The seed from which the simulator counts up. It is derived from `by`, such as a commit hash, so
/// that a run can be reproduced. Without that text it is random.
#[must_use]
pub fn first_seed(by: Option<&str>) -> u64 {
    match by {
        // `sim --by` starts at the checksum of `by`. The suffix makes this run try other seeds.
        Some(by) => crc32fast::hash(format!("{by} bugs").as_bytes()).into(),
        // The shift keeps the number short enough to read.
        None => RandomState::new().hash_one("seed") >> 24,
    }
}

/// Has the product as it is looked at by every catcher that will look for one of the bugs. Those
/// that know single cases are asked afterwards, if they have noticed anything.
///
/// # Errors
/// It does not pass: then nothing that is noticed afterwards says anything about the bugs.
pub fn control(site: Site<'_>, bugs: &[Bug], rules: Rules) -> Result<Vec<(Catcher, f64)>, Trouble> {
    let first = rules.first;
    let all = bugs.iter().flat_map(|bug| Catcher::of(bug, rules.ladder)).copied();
    let catchers: BTreeSet<Catcher> = all.filter(|it| it.kind() == Kind::Invariant).collect();
    let mut passed = Vec::new();
    for catcher in catchers {
        let limit = if catcher == Catcher::Simulator { CONTROL_SIMULATOR } else { CONTROL_LIMIT };
        let turn = catcher.run(site, Seeds { first, without: None }, limit)?;
        if catcher == Catcher::Simulator && turn.seeds == 0 && turn.catch.is_none() {
            return Err(Trouble::new("the simulator", "not one seed ended in time"));
        }
        if let Some(Catch { what, seed, .. }) = turn.catch {
            let seed = seed.map(|seed| format!(", seed {seed}")).unwrap_or_default();
            let why = format!("{catcher}: {what}{seed}; nothing it says of bugs would count");
            return Err(Trouble::new("the product as it is does not pass", why));
        }
        passed.push((catcher, turn.cpu_seconds));
    }
    Ok(passed)
}

/// How bugs are looked for.
#[derive(Clone, Copy, Debug)]
pub struct Rules {
    /// The first seed of the simulator.
    pub first: u64,
    /// For so many seconds of processor time each.
    pub limit: f64,
    /// Who looks for them.
    pub ladder: Ladder,
    /// So many bugs at a time, if they are planted together.
    pub jobs: usize,
}

/// Switches on one bug after the other that is planted in the copy, and has it looked for.
///
/// # Errors
/// There is no room for short-lived files.
pub fn hunt_together(
    tree: &Tree,
    bugs: &[Bug],
    rules: Rules,
    tell: impl Fn(&Hunt) + Sync,
) -> Result<Vec<Hunt>, Trouble> {
    let build = Build::of(tree);
    let innocent = Innocent::new(build.site());
    let next = AtomicUsize::new(0);
    let hunts = Mutex::new(Vec::new());
    let work = |scratch: &Path| {
        while let Some(bug) = bugs.get(next.fetch_add(1, Ordering::Relaxed)) {
            let mut hunt = hunt(build.site().with(&bug.name, scratch), bug, rules);
            innocent.recheck(&mut hunt, scratch);
            tell(&hunt);
            hunts.lock().unwrap_or_else(PoisonError::into_inner).push(hunt);
        }
    };
    let scratches: Vec<PathBuf> =
        (0..rules.jobs).map(|job| tree.scratch().join(format!("job-{job}"))).collect();
    for scratch in &scratches {
        fs::create_dir_all(scratch).map_err(|why| Trouble::new(scratch.display(), why))?;
    }
    thread::scope(|scope| {
        for scratch in &scratches {
            scope.spawn(|| work(scratch));
        }
    });
    Ok(hunts.into_inner().unwrap_or_else(PoisonError::into_inner))
}

/// Plants one bug after the other, builds the product with it, and has it looked for.
///
/// # Errors
/// The copy cannot be restored.
pub fn hunt_alone(
    tree: &Tree,
    bugs: &[Bug],
    rules: Rules,
    tell: impl Fn(&Hunt),
) -> Result<Vec<Hunt>, Trouble> {
    let mut hunts = Vec::new();
    for bug in bugs {
        let hunt = match tree.plant(bug) {
            Ok(()) => hunt(Build::of(tree).site(), bug, rules),
            Err(trouble) => Hunt { result: Err(trouble), ..Hunt::new(bug) },
        };
        tell(&hunt);
        hunts.push(hunt);
    }
    tree.restore()?;
    let build = Build::of(tree);
    let innocent = Innocent::new(build.site());
    hunts.iter_mut().for_each(|hunt| innocent.recheck(hunt, tree.scratch()));
    Ok(hunts)
}

fn hunt(site: Site<'_>, bug: &Bug, rules: Rules) -> Hunt {
    let mut hunt = Hunt::new(bug);
    hunt.result = look(site, &mut hunt, rules);
    hunt
}

fn look(site: Site<'_>, hunt: &mut Hunt, rules: Rules) -> Result<Option<Catch>, Trouble> {
    let Rules { first, limit, ladder, .. } = rules;
    let catchers = Catcher::of(&hunt.bug, ladder);
    // The known detector runs first. A layer's share of the time depends on its usual position.
    let mut order: Vec<_> = catchers.iter().copied().enumerate().collect();
    order.sort_by_key(|(_, catcher)| Some(*catcher) != hunt.bug.noticed_by);
    for (number, catcher) in order {
        let left = limit - hunt.cpu_seconds;
        let share = match (number, catcher.kind()) {
            _ if number + 1 == catchers.len() => left,
            (0, _) => FIRST_SHARE * limit,
            (_, Kind::Invariant) => left - LAST_SHARE * limit,
            _ => left,
        };
        let turn = catcher.run(site, Seeds { first, without: None }, share)?;
        hunt.cpu_seconds += turn.cpu_seconds;
        hunt.seeds += turn.seeds;
        if turn.catch.is_some() {
            return Ok(turn.catch);
        }
    }
    Ok(None)
}

/// The product as it is. It runs every seed that noticed a bug, and every suite of single cases
/// that did: one that fails there too has noticed something else.
struct Innocent<'a> {
    site: Site<'a>,
    /// What the suites say of it.
    suites: Mutex<BTreeMap<Catcher, Option<Catch>>>,
}

impl<'a> Innocent<'a> {
    fn new(site: Site<'a>) -> Innocent<'a> {
        Innocent { site, suites: Mutex::default() }
    }

    /// Takes back what counts for nothing.
    fn recheck(&self, hunt: &mut Hunt, scratch: &Path) {
        let Ok(Some(catch)) = &hunt.result else { return };
        let at = catch.seed.map(|seed| format!(" at seed {seed}")).unwrap_or_default();
        match self.look(catch, scratch) {
            Ok(None) => {}
            Ok(Some(Catch { what, .. })) => {
                let why = format!("the product as it is fails{at} as well: {what}");
                hunt.result = Err(Trouble::new(&hunt.bug.name, why));
            }
            Err(trouble) => hunt.result = Err(trouble),
        }
    }

    fn look(&self, catch: &Catch, scratch: &Path) -> Result<Option<Catch>, Trouble> {
        let (catcher, site) = (catch.catcher, self.site.without_bug(scratch));
        let run = |first, limit| catcher.run(site, Seeds { first, without: None }, limit);
        match (catch.seed, catcher.kind()) {
            (Some(first), _) => Ok(run(first, ONE_SEED)?.catch),
            (None, Kind::Invariant) => Ok(None),
            (None, _) => {
                let mut suites = self.suites.lock().unwrap_or_else(PoisonError::into_inner);
                if let Some(known) = suites.get(&catcher) {
                    return Ok(known.clone());
                }
                let turn = run(0, CONTROL_LIMIT)?;
                suites.insert(catcher, turn.catch.clone());
                Ok(turn.catch)
            }
        }
    }
}

/// Chooses a few bugs by a text, such as the hash of a commit: the same ones for the same text.
#[must_use]
pub fn choose(bugs: Vec<Bug>, count: usize, by: &str) -> Vec<Bug> {
    let rank = |bug: &Bug| crc32fast::hash(format!("{by} {}", bug.name).as_bytes());
    // One that nothing can notice yet would say nothing about this commit.
    let mut chosen: Vec<Bug> = bugs.into_iter().filter(|bug| bug.needs.is_none()).collect();
    chosen.sort_by_key(rank);
    chosen.truncate(count);
    chosen.sort_by(|one, other| one.name.cmp(&other.name));
    chosen
}

/// Returns one of several parts of the bugs.
/// Bugs with similar names take similar time, so neighbors go into different parts.
///
/// # Errors
/// There is no such part.
pub fn part_of<T>(all: Vec<T>, part: usize, parts: usize) -> Result<Vec<T>, Trouble> {
    if !(1..=parts).contains(&part) {
        return Err(Trouble(format!("--part must be between 1 and --parts, which is {parts}")));
    }
    Ok(all.into_iter().skip(part - 1).step_by(parts).collect())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_bug_is_in_exactly_one_part() {
        let part = |number| part_of(Vec::from_iter(0..5), number, 3).ok();
        assert_eq!([1, 2, 3].map(part), [vec![0, 3], vec![1, 4], vec![2]].map(Some));
        assert_eq!([0, 4].map(part), [None, None]);
    }

    #[test]
    fn the_first_seed_follows_from_the_commit() {
        assert_eq!(first_seed(Some("one")), first_seed(Some("one")));
        assert_ne!(first_seed(Some("one")), first_seed(Some("two")));
    }
}
