//! Random operations get the same answers from a server, from a plain model in memory, and from a
//! real etcd. `ORACLE_OPERATIONS` says how many, `ORACLE_SEED` which.
//!
//! One difference is on purpose: a compaction at a revision that is compacted already is an error
//! in etcd, and done here.

mod etcd;
mod model;
mod ours;
mod program;

use std::collections::BTreeMap;

use libtest_mimic::{Arguments, Failed, Trial};

use self::program::{Answer, Program, Step};

/// What answers the steps of a program.
trait System {
    fn run(&mut self, step: &Step) -> Answer;
}

fn main() {
    let with_etcd = "a_real_etcd_answers_as_the_model";
    let etcd = || compare(etcd::Etcd::start());
    let trials = vec![
        Trial::test("a_server_answers_as_the_model", || compare(ours::Ours::start())),
        match etcd::is_installed() {
            true => Trial::test(with_etcd, etcd),
            false => Trial::test(format!("{with_etcd} (etcd is not installed)"), etcd)
                .with_ignored_flag(true),
        },
    ];
    libtest_mimic::run(&Arguments::from_args(), trials).exit();
}

/// Every system gets the same steps, since they follow from the seed and the model alone.
fn compare(mut system: impl System) -> Result<(), Failed> {
    let variable = |name, default| std::env::var(name).map_or(Ok(default), |it| it.parse::<u64>());
    let mut program = Program::new(variable("ORACLE_SEED", 1)?);
    let mut model = model::Model::default();
    let mut seen: BTreeMap<&str, u64> = BTreeMap::new();
    for number in 0..variable("ORACLE_OPERATIONS", 10_000)? {
        let step = program.next(model.readable());
        let expected = model.run(&step);
        assert_eq!(system.run(&step), expected, "step {number}: {step:#?}");
        *seen.entry(kind(&step, &expected)).or_default() += 1;
    }
    println!("{seen:?}");
    assert_eq!(seen.len(), 9, "every kind of answer must have come");
    Ok(())
}

fn kind(step: &Step, answer: &Answer) -> &'static str {
    match (step, answer) {
        (_, Answer::Compacted) => "refused: compacted",
        (_, Answer::Future) => "refused: future",
        (_, Answer::WrittenTwice) => "refused: written twice",
        (Step::Write(_), _) => "write",
        (Step::Read(_, None), _) => "read",
        (Step::Read(_, Some(_)), _) => "old read",
        (Step::Compact(_), _) => "compaction",
        (Step::Txn(_), Answer::Done { succeeded: true, .. }) => "then",
        (Step::Txn(_), _) => "else",
    }
}

/// Where data lies: in memory if there is space, since every write waits for the one before it.
fn memory_directory() -> std::path::PathBuf {
    match rustix::fs::statvfs("/dev/shm") {
        Ok(found) if found.f_bavail * found.f_frsize > 1 << 30 => "/dev/shm".into(),
        _ => std::env::temp_dir(),
    }
}
