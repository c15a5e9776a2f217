//! Random operations get the same answers and watch events from a server, from the reference
//! model, and from a real etcd. `DIFFERENTIAL_OPERATIONS` says how many, `DIFFERENTIAL_SEED` which.
//!
//! These differences are on purpose. `etcd.rs` evens them out; the server must match the model.
//!
//! - A compaction at a revision that is compacted already is an error in etcd, and done here.
//! - A watch from the revision of a compaction gets that revision whole here. etcd 3.4 loses its
//!   deletes and its previous values without an error.
//! - To renew or read a lease that does not exist is an error here, as every other use of it is.
//!   etcd answers with a TTL of 0 or -1.
//! - Leases are listed oldest first here and their keys ascending, since both come in pages. etcd
//!   promises no order.

mod etcd;
mod expiry;
mod model;
mod ours;
mod program;
mod step;

use std::collections::BTreeMap;
use std::process::ExitCode;
use std::time::Duration;

use verify::trials::{self, trial};

use self::model::Model;
use self::program::Program;
use self::step::{Answer, LeaseStep, Step, WatchStep};

/// How long an answer or an event may take. Only a test that fails waits so long.
const LIMIT: Duration = Duration::from_secs(60);

/// How many names [`kind`] has.
const KINDS: usize = 26;

/// What answers the steps of a program.
trait System {
    fn run(&mut self, step: &Step) -> Answer;

    /// The part of an answer in which this system must agree with the model, whose history is
    /// compacted at the given revision.
    fn comparable(answer: Answer, _compacted: u64) -> Answer {
        answer
    }
}

/// Runs each step on a system and on the model, and counts what it has compared.
struct Checker<S> {
    system: S,
    model: Model,
    steps: u64,
    events: usize,
    kinds: BTreeMap<&'static str, u64>,
}

impl<S: System> Checker<S> {
    fn check(&mut self, step: &Step) {
        let compacted = *self.model.readable().start();
        let expected = S::comparable(self.model.run(step), compacted);
        let answer = S::comparable(self.system.run(step), compacted);
        if let (Answer::Events(got), Answer::Events(expected)) = (&answer, &expected) {
            // The first revision that differs is easier to read than all of them.
            for (got, expected) in got.iter().zip(expected) {
                assert_eq!(got, expected, "step {}: {step:?}", self.steps);
                self.events += got.len();
            }
        }
        assert_eq!(answer, expected, "step {}: {step:#?}", self.steps);
        *self.kinds.entry(kind(step, &expected)).or_default() += 1;
        self.steps += 1;
    }
}

fn main() -> ExitCode {
    let obstacle = (!etcd::is_installed()).then_some("needs etcd");
    trials::run(vec![
        trial("a_server_answers_as_the_model", None, || compare(ours::Ours::start())),
        trial("a_real_etcd_answers_as_the_model", obstacle, || compare(etcd::Etcd::start())),
    ])
}

/// Every system gets the same steps, since they follow from the seed and the model alone.
fn compare(system: impl System) {
    let variable =
        |name, default| std::env::var(name).map_or(default, |it| it.parse::<u64>().expect(name));
    let mut program = Program::new(variable("DIFFERENTIAL_SEED", 1));
    let operations = variable("DIFFERENTIAL_OPERATIONS", 10_000);
    let (model, kinds) = (Model::default(), BTreeMap::new());
    let mut checker = Checker { system, model, steps: 0, events: 0, kinds };
    while checker.steps < operations {
        program.next(checker.model.readable()).iter().for_each(|step| checker.check(step));
    }
    expiry::check(&mut checker, &mut program);
    let (last_steps, _) = program.read_watches(*checker.model.readable().end());
    last_steps.iter().for_each(|step| checker.check(step));
    println!("{} events; {:?}", checker.events, checker.kinds);
    assert_eq!(checker.kinds.len(), KINDS, "every kind of answer must have come");
}

fn kind(step: &Step, answer: &Answer) -> &'static str {
    match (step, answer) {
        (_, Answer::Compacted) => "refused: compacted",
        (_, Answer::Future) => "refused: future",
        (_, Answer::WrittenTwice) => "refused: written twice",
        (Step::Txn(_), Answer::NoLeaseToKeep) => "refused: no lease to keep in a transaction",
        (_, Answer::NoLeaseToKeep) => "refused: no lease to keep",
        (Step::Txn(_), Answer::NoSuchLease) => "dead lease: transaction",
        (Step::Write(_), Answer::NoSuchLease) => "dead lease: put",
        (Step::Lease(_, LeaseStep::Revoke), Answer::NoSuchLease) => "dead lease: revoke",
        (Step::Lease(_, LeaseStep::KeepAlive), Answer::NoSuchLease) => "dead lease: keep-alive",
        (_, Answer::NoSuchLease) => "dead lease: show",
        (Step::Lease(_, LeaseStep::Grant { .. }), _) => "lease: grant",
        (Step::Lease(_, LeaseStep::Revoke), _) => "lease: revoke",
        (Step::Lease(_, LeaseStep::KeepAlive), _) => "lease: keep-alive",
        (Step::Lease(_, LeaseStep::Show), _) => "lease: show",
        (Step::ListLeases, _) => "lease: list",
        (_, Answer::WatchCompacted { .. }) => "watch: compacted",
        (Step::Watch(_, WatchStep::Begin(_, None)), _) => "watch: from now",
        (Step::Watch(_, WatchStep::Begin(_, Some(_))), _) => "watch: from a revision",
        (Step::Watch(_, WatchStep::ReadThrough(_)), _) => "watch: read",
        (Step::Watch(_, WatchStep::Cancel), _) => "watch: cancel",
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
