//! Plants bugs that the tests must notice, and tells who noticed each.

#![allow(
    clippy::unwrap_used,
    clippy::expect_used,
    clippy::indexing_slicing,
    clippy::panic,
    reason = "a panic is how a test fails"
)]

use std::io;
use std::path::{Path, PathBuf};
use std::process::ExitCode;
use std::thread::available_parallelism;

use bugs::build::Build;
use bugs::catcher::Ladder;
use bugs::hunt::{self, Hunt, Rules};
use bugs::patch::Bug;
use bugs::proof::{Proof, prove};
use bugs::switches::{Planted, plant_together};
use bugs::tree::Tree;
use bugs::{Trouble, report};
use clap::{Parser, ValueEnum};

/// Puts the bugs of `tests/bugs/patches` into a copy of the repository, each behind a switch,
/// builds it, and demands that the tests notice each of them in time. Before that the product as it
/// is must pass the same tests.
#[derive(Parser)]
#[command(name = "bugs", version)]
struct Arguments {
    /// Bugs by name; all of them if none is named.
    names: Vec<String>,
    /// Beside those that are named, so many others.
    #[arg(long, requires = "by")]
    some: Option<usize>,
    /// A text, such as a commit hash, that selects those bugs and the first seed.
    #[arg(long, value_name = "TEXT")]
    by: Option<String>,
    /// Run only this part of the selected bugs, from 1 to --parts.
    #[arg(long, value_name = "NUMBER", requires = "parts")]
    part: Option<usize>,
    /// The number of parts into which the selected bugs are divided.
    #[arg(long, value_name = "COUNT", requires = "part")]
    parts: Option<usize>,
    /// Show instead what each invariant is good for: what escapes without it.
    #[arg(long)]
    checks: bool,
    /// List the bugs, and what each of them breaks.
    #[arg(long)]
    list: bool,
    /// The first seed. The default is derived from --by, or is random without that option.
    #[arg(long)]
    seed: Option<u64>,
    /// Within so many seconds of processor time each must be noticed.
    #[arg(long, value_name = "SECONDS", default_value_t = hunt::LIMIT)]
    patience: f64,
    /// The memory limit of each test program. Reaching it is an error, not a detection.
    #[arg(long, value_name = "MIB", default_value_t = 2048)]
    memory_mib: u64,
    /// Look for so many bugs at a time; one for each core if nothing is said.
    #[arg(long, value_name = "COUNT")]
    jobs: Option<usize>,
    /// Have only the simulator and the search through all schedules look, for the bugs that they
    /// notice.
    #[arg(long, conflicts_with_all = ["one_by_one", "checks"])]
    searches: bool,
    /// Plant the bugs and build the searches, and look for nothing yet.
    #[arg(long, conflicts_with_all = ["one_by_one", "checks"])]
    build: bool,
    /// Build the product anew for each bug, as it would be with this bug alone.
    #[arg(long)]
    one_by_one: bool,
    /// Where the copy lives and is built; a folder beside this program's if none is given.
    #[arg(long)]
    scratch: Option<PathBuf>,
    /// How to print.
    #[arg(short, long, default_value = "text")]
    output: Output,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
enum Output {
    Text,
    Json,
}

fn main() -> ExitCode {
    match run(&Arguments::parse()) {
        Ok(true) => ExitCode::SUCCESS,
        Ok(false) => ExitCode::FAILURE,
        Err(trouble) => {
            eprintln!("{trouble}");
            ExitCode::FAILURE
        }
    }
}

/// True if everything was noticed.
fn run(arguments: &Arguments) -> Result<bool, Trouble> {
    let repository = Path::new(env!("CARGO_MANIFEST_DIR")).join("../..");
    let all = Bug::all(&repository.join("tests/bugs/patches"))?;
    if arguments.list {
        list(&all);
        return Ok(true);
    }
    let bugs = select(all.clone(), arguments)?;
    let scratch = match &arguments.scratch {
        Some(scratch) => scratch.clone(),
        None => beside_this_program()?,
    };
    let trouble = |why: io::Error| Trouble(format!("{}: {why}", scratch.display()));
    std::fs::create_dir_all(scratch.join("tree")).map_err(trouble)?;
    let scratch = scratch.canonicalize().map_err(trouble)?;
    let tree =
        Tree::new(repository.canonicalize().map_err(trouble)?, scratch, arguments.memory_mib);
    let first = arguments.seed.unwrap_or_else(|| hunt::first_seed(arguments.by.as_deref()));
    let planted = match arguments.one_by_one {
        true => Planted::one_by_one(&tree, bugs)?,
        // All of them, whichever are looked for: so the copy seldom changes.
        false => plant_together(&tree, &all)?.only(&bugs),
    };
    if arguments.build {
        return Ok(true);
    }
    for (bug, why) in &planted.alone {
        eprintln!("planted alone: {} ({why})", bug.name);
    }
    match arguments.checks {
        true => show_checks(&tree, &planted, first),
        false => hunt_all(&tree, planted, first, arguments),
    }
}

fn beside_this_program() -> Result<PathBuf, Trouble> {
    let program = std::env::current_exe().map_err(|why| Trouble(why.to_string()))?;
    let target = program.ancestors().nth(2).map(|target| target.join("bugs"));
    target.ok_or_else(|| Trouble("this program stands in no folder; say --scratch".into()))
}

fn list(bugs: &[Bug]) {
    for bug in bugs {
        println!("{}\n    {}\n    shipped: {}", bug.name, bug.breaks, bug.shipped);
        println!("    past: {}", bug.past);
    }
    println!("{} bugs", bugs.len());
}

/// The bugs that were asked for.
fn select(all: Vec<Bug>, arguments: &Arguments) -> Result<Vec<Bug>, Trouble> {
    let is_named = |bug: &Bug| arguments.names.contains(&bug.name);
    let is_there = |name: &&String| all.iter().any(|bug| bug.name == **name);
    if let Some(name) = arguments.names.iter().find(|name| !is_there(name)) {
        return Err(Trouble(format!("there is no bug of the name {name}")));
    }
    let eligible = all.into_iter().filter(|bug| !arguments.searches || bug.noticed_by.is_none());
    let (mut bugs, others): (Vec<Bug>, Vec<Bug>) = eligible.partition(is_named);
    match (arguments.some, &arguments.by) {
        (Some(count), Some(by)) => bugs.extend(hunt::choose(others, count, by)),
        _ if arguments.names.is_empty() => bugs = others,
        _ => {}
    }
    match arguments.part.zip(arguments.parts) {
        Some((part, parts)) => hunt::part_of(bugs, part, parts),
        None => Ok(bugs),
    }
}

fn hunt_all(
    tree: &Tree,
    planted: Planted,
    first: u64,
    arguments: &Arguments,
) -> Result<bool, Trouble> {
    let Planted { together, alone } = planted;
    let alone: Vec<Bug> = alone.into_iter().map(|(bug, _)| bug).collect();
    let bugs = [&together[..], &alone[..]].concat();
    eprintln!("first seed {first}; {} bugs, after the product as it is", bugs.len());
    let jobs = arguments.jobs.unwrap_or_else(|| available_parallelism().map_or(1, usize::from));
    let ladder = if arguments.searches { Ladder::Searches } else { Ladder::Whole };
    let rules = Rules { first, limit: arguments.patience, ladder, jobs: jobs.max(1) };
    let control = hunt::control(Build::of(tree).site(), &bugs, rules)?;
    let passed = control.iter().map(|(by, seconds)| format!("{by} ({seconds:.1} cpu s)"));
    eprintln!("the product as it is passes: {}", passed.collect::<Vec<_>>().join(", "));
    let tell = |hunt: &Hunt| eprintln!("{}", report::row(hunt).join("  "));
    let mut hunts = hunt::hunt_together(tree, &together, rules, tell)?;
    if !alone.is_empty() {
        hunts.extend(hunt::hunt_alone(tree, &alone, rules, tell)?);
    }
    hunts.sort_by(|one, other| one.bug.name.cmp(&other.bug.name));
    let caught = hunts.iter().filter(|hunt| hunt.is_caught()).count();
    match arguments.output {
        Output::Json => println!("{}", report::to_json(first, &control, &hunts)),
        Output::Text => {
            print!("{}", report::hunts(&hunts));
            println!("{}, first seed {first}", report::summary(&hunts));
        }
    }
    Ok(caught == hunts.len())
}

fn show_checks(tree: &Tree, planted: &Planted, first: u64) -> Result<bool, Trouble> {
    let mut results = Vec::new();
    let build = Build::of(tree);
    for bug in &planted.together {
        results.push(prove(build.site().with(&bug.name, tree.scratch()), bug, first));
    }
    for (bug, _) in &planted.alone {
        let planted = tree.plant(bug);
        results.push(planted.and_then(|()| prove(Build::of(tree).site(), bug, first)));
    }
    let mut proofs: Vec<Proof> = Vec::new();
    let mut is_proven = true;
    for result in results {
        match result {
            Ok(proof) => proofs.extend(proof),
            Err(trouble) => {
                eprintln!("{trouble}");
                is_proven = false;
            }
        }
    }
    print!("{}", report::proofs(&proofs));
    Ok(is_proven)
}
