//! What may notice a bug: the cheap end of the ladder of tests. First those that know what must
//! always hold. Only what gets past them is shown to the tests of single cases, and to the golden
//! scripts at last: one that reads otherwise says that something has changed, and not yet that it
//! is wrong.

use std::fmt;

use serde_json::Value;

use super::Trouble;
use super::build::Site;
use super::patch::{Bug, ProductCrate};
use super::process::{End, ProcessExit};

/// Something that may notice a bug.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Catcher {
    /// The suite of the log: its model, all crash points, damage of every kind.
    Log,
    /// What must hold for any bytes that are decoded.
    Decoders,
    /// The simulator, with seeds that change from commit to commit.
    Simulator,
    /// Every schedule of a small cluster.
    Search,
    /// The unit tests of a crate: single cases, each with what must come of it.
    Units(ProductCrate),
    /// The golden scripts of the protocol: what it once said, word for word.
    Scripts,
}

/// Which catchers are asked.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Ladder {
    /// All that can notice a bug.
    Whole,
    /// The simulator and the search through all schedules, which are built in one go.
    Searches,
}

/// What it means that a bug was noticed.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Kind {
    /// Something does not hold that must hold whatever happens: it would be noticed in cases that
    /// nobody has thought of.
    Invariant,
    /// One case that somebody has thought of ends otherwise.
    Case,
    /// A text reads otherwise. Whoever changes the protocol changes it too, and may not see the
    /// bug.
    Wording,
}

impl fmt::Display for Kind {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.write_str(match self {
            Kind::Invariant => "invariant",
            Kind::Case => "single case",
            Kind::Wording => "wording alone",
        })
    }
}

/// What was noticed.
#[derive(Clone, Debug, PartialEq)]
pub struct Catch {
    /// Who noticed it.
    pub catcher: Catcher,
    /// The invariant, or the test, that does not hold.
    pub what: String,
    /// The seed, where there is one.
    pub seed: Option<u64>,
}

/// How a catcher ended, and what it cost.
#[derive(Clone, Debug, PartialEq)]
pub struct Turn {
    /// What it noticed.
    pub catch: Option<Catch>,
    /// The processor time that it took.
    pub cpu_seconds: f64,
    /// How many seeds went well, of the simulator.
    pub seeds: u64,
}

/// How the simulator is to be run.
#[derive(Clone, Copy, Debug)]
pub struct Seeds<'a> {
    /// The first seed.
    pub first: u64,
    /// An invariant that does not count.
    pub without: Option<&'a str>,
}

impl Catcher {
    /// Those that can notice a bug, in the order in which they are tried. The suite of a crate that
    /// a bug does not change cannot notice it.
    #[must_use]
    pub fn of(bug: &Bug, ladder: Ladder) -> &'static [Catcher] {
        match bug.product_crate {
            ProductCrate::Raft if ladder == Ladder::Searches => {
                &[Catcher::Simulator, Catcher::Search]
            }
            _ if ladder == Ladder::Searches => &[Catcher::Simulator],
            ProductCrate::Wal => {
                &[Catcher::Log, Catcher::Simulator, Catcher::Units(ProductCrate::Wal)]
            }
            ProductCrate::Raft => &[
                Catcher::Simulator,
                Catcher::Search,
                Catcher::Units(ProductCrate::Raft),
                Catcher::Scripts,
            ],
            ProductCrate::Kvstore => {
                &[Catcher::Decoders, Catcher::Simulator, Catcher::Units(ProductCrate::Kvstore)]
            }
        }
    }

    /// What it means that it notices something.
    #[must_use]
    pub fn kind(self) -> Kind {
        match self {
            Catcher::Log | Catcher::Decoders | Catcher::Simulator | Catcher::Search => {
                Kind::Invariant
            }
            Catcher::Units(_) => Kind::Case,
            Catcher::Scripts => Kind::Wording,
        }
    }

    /// What cargo is asked for to build it.
    pub(super) fn arguments(self) -> &'static [&'static str] {
        match self {
            Catcher::Log => &["test", "--no-run", "-p", "wal", "--test", "suite"],
            Catcher::Decoders => &["test", "--no-run", "-p", "kvstore", "--lib"],
            Catcher::Simulator | Catcher::Search => &["build", "-p", "sim", "-p", "model-checker"],
            Catcher::Units(ProductCrate::Wal) => &["test", "--no-run", "-p", "wal", "--lib"],
            Catcher::Units(ProductCrate::Raft) => &["test", "--no-run", "-p", "raft", "--lib"],
            Catcher::Units(ProductCrate::Kvstore) => Catcher::Decoders.arguments(),
            Catcher::Scripts => &["test", "--no-run", "-p", "raft", "--test", "scripts"],
        }
    }

    /// Runs it for so many seconds of processor time.
    ///
    /// # Errors
    /// It does not build, or cannot be run.
    pub fn run(self, site: Site<'_>, seeds: Seeds<'_>, limit: f64) -> Result<Turn, Trouble> {
        match self {
            Catcher::Log => suite(self, site, "suite", &["--skip", "golden"], limit),
            Catcher::Decoders => {
                // Those two compare with bytes that are written down.
                let written_down = ["--skip", "wire::tests::document", "--skip", "::golden"];
                let arguments = [&["wire::tests"], &written_down[..]].concat();
                suite(self, site, "kvstore", &arguments, limit)
            }
            Catcher::Simulator => simulate(site, seeds, limit),
            Catcher::Search => search(site, limit),
            Catcher::Units(product_crate) => {
                let arguments = ["--skip", "wire::tests::document"];
                suite(self, site, product_crate.package(), &arguments, limit)
            }
            Catcher::Scripts => suite(self, site, "scripts", &[], limit),
        }
    }
}

impl fmt::Display for Catcher {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.write_str(match self {
            Catcher::Log => "log suite",
            Catcher::Decoders => "decoders",
            Catcher::Simulator => "simulator",
            Catcher::Search => "search",
            Catcher::Units(_) => "unit tests",
            Catcher::Scripts => "golden scripts",
        })
    }
}

/// Runs some of the tests of a suite.
fn suite(
    catcher: Catcher,
    site: Site<'_>,
    name: &str,
    arguments: &[&str],
    limit: f64,
) -> Result<Turn, Trouble> {
    let mut command = site.command(catcher.arguments(), name)?;
    command.args(arguments).env_remove("RUST_BACKTRACE");
    // What notices one bug is not to know more when it looks for the next one.
    command.env("PROPTEST_DISABLE_FAILURE_PERSISTENCE", "1");
    let trouble = |why| Trouble::new(catcher, why);
    let ended = site.run(&mut command, limit).map_err(trouble)?;
    let failed = |line: &str| {
        let test = line.strip_prefix("test ")?.strip_suffix(" ... FAILED")?;
        Some(test.trim().to_string())
    };
    let first = ended.output.lines().find_map(failed);
    let what = first.or_else(|| match ended.end {
        End::StoodStill => Some("a test never ends".to_owned()),
        _ => crashed(&ended).then(|| first_panic(&ended.errors)),
    });
    let catch = what.map(|what| Catch { catcher, what, seed: None });
    Ok(Turn { catch, cpu_seconds: ended.cpu_seconds, seeds: 0 })
}

/// It ended by itself, and not well.
fn crashed(ended: &ProcessExit) -> bool {
    matches!(ended.end, End::ByItself(status) if !status.success())
}

fn simulate(site: Site<'_>, seeds: Seeds<'_>, limit: f64) -> Result<Turn, Trouble> {
    let mut command = site.command(Catcher::Simulator.arguments(), "sim")?;
    command.args(["--until-failure", "--output", "json"]);
    command.args(["--seed", &seeds.first.to_string()]);
    command.args(["--cpu-seconds", &format!("{limit:.2}")]);
    command.args(seeds.without.iter().flat_map(|invariant| ["--without", invariant]));
    let catcher = Catcher::Simulator;
    let trouble = |why| Trouble::new(catcher, why);
    // It ends by itself, after the run in which its time is up.
    let ended = site.run(&mut command, 2.0 * limit + 5.0).map_err(trouble)?;
    let Ok(report) = serde_json::from_str::<Value>(&ended.output) else {
        return match crashed(&ended) {
            true => Err(Trouble::new(catcher, last_lines(&ended.errors))),
            // One run took longer than all of them may: that is no verdict.
            false => Ok(Turn { catch: None, cpu_seconds: ended.cpu_seconds, seeds: 0 }),
        };
    };
    let failure = &report["failures"][0];
    let catch = failure["invariant"].as_str().map(|invariant| Catch {
        catcher,
        what: told(invariant, failure["what"].as_str().unwrap_or_default()),
        seed: failure["seed"].as_u64(),
    });
    let failed = report["failed"].as_u64().unwrap_or(0);
    let seeds = report["seeds"].as_u64().unwrap_or(0) - failed;
    Ok(Turn { catch, cpu_seconds: ended.cpu_seconds, seeds })
}

/// An invariant, and what was seen where its name alone says little.
fn told(invariant: &str, what: &str) -> String {
    match invariant {
        "no panic" => {
            let words: String = what.chars().take(100).collect();
            format!("{invariant}: {}", words.replace('\n', " "))
        }
        _ => invariant.to_string(),
    }
}

fn search(site: Site<'_>, limit: f64) -> Result<Turn, Trouble> {
    let mut command = site.command(Catcher::Search.arguments(), "model-checker")?;
    command.arg("--until-failure");
    let catcher = Catcher::Search;
    let trouble = |why| Trouble::new(catcher, why);
    let ended = site.run(&mut command, limit).map_err(trouble)?;
    let broken = |line: &str| {
        let property = line.strip_suffix(" is broken:");
        property.or_else(|| line.strip_prefix("no schedule reaches: ")).map(str::to_string)
    };
    let panicked = ended.errors.contains("panicked at");
    let what = match ended.output.lines().find_map(broken) {
        Some(property) => Some(property),
        None if panicked => Some(first_panic(&ended.errors)),
        None if crashed(&ended) => return Err(Trouble::new(catcher, last_lines(&ended.errors))),
        None => None,
    };
    let catch = what.map(|what| Catch { catcher, what, seed: None });
    Ok(Turn { catch, cpu_seconds: ended.cpu_seconds, seeds: 0 })
}

fn last_lines(text: &str) -> String {
    let lines: Vec<&str> = text.lines().collect();
    lines[lines.len().saturating_sub(5)..].join("\n")
}

/// What the first panic said, in the line behind its place.
fn first_panic(errors: &str) -> String {
    let mut lines = errors.lines().skip_while(|line| !line.contains("panicked at"));
    let said: String = lines.nth(1).unwrap_or_default().chars().take(60).collect();
    format!("no panic: {said}")
}
