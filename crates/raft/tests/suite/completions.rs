//! Changes of the membership and transfers of leadership end exactly once for whoever asked, also
//! where the next one begins before anybody was told of the end of the one before. What was asked
//! is written in batches that are worth it, and answered before the next one is written.

#![allow(clippy::expect_used, reason = "a broken harness should say so at once")]
#![allow(clippy::indexing_slicing, reason = "there are two servers, and both are always there")]

use std::collections::{BTreeMap, VecDeque};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use crate::null_machine::NullMachine;
use raft::StateMachine;
use raft::bootstrap::InitialCluster;
use raft::driver::{Driver, Input};
use raft::node::{
    Change, Config, Configuration, Envelope, Incarnation, Member, Message, NodeId, Payload, ReadId,
    RoleName, Voter,
};
use raft::replica::{Carried, Completion, Replica, SnapshotEnvelope, Token, Transport};
use raft::storage::{DataDir, LogIo, LogOptions, Preallocation, SnapshotOptions};
use wal::sim_disk::{Fault, OperationKind, SimDisk};

/// What is on its way, in order.
#[derive(Default)]
struct Network(VecDeque<Envelope>);

impl Transport for Network {
    fn send(&mut self, envelope: Envelope) {
        self.0.push_back(envelope);
    }

    fn send_snapshot(&mut self, _: &SnapshotEnvelope) -> Carried {
        Carried::Taken
    }
}

fn member(n: u64) -> Member {
    let id = NodeId::new(&format!("s{n}")).expect("a letter and a number");
    Member { id, incarnation: Incarnation(n) }
}

fn address(n: u64) -> String {
    format!("127.0.0.1:{n}")
}

fn options() -> LogOptions {
    let mut wal = wal::Options::with_segment_bytes(16 << 10);
    wal.log_id = Some(wal::LogId(7));
    let (preallocation, snapshots) = (Preallocation::Inline, SnapshotOptions::default());
    LogOptions { wal, recent_bytes_max: 1000, preallocation, snapshots, log_io: LogIo::Inline }
}

/// Two servers that vote, and what was told of what the first was asked for.
struct Pair {
    disks: Vec<SimDisk>,
    data_dirs: Vec<DataDir>,
    replicas: Vec<Replica<NullMachine>>,
    network: Network,
    /// Nobody hears that it should take over.
    drops_handing_over: bool,
    ends: BTreeMap<Token, u32>,
}

impl Pair {
    /// The first one leads.
    fn start() -> Pair {
        let voter = |n| Voter { member: member(n), address: address(n) };
        let configuration = Configuration::new(vec![voter(1), voter(2)]).expect("names differ");
        let initial_cluster = InitialCluster { name: "demo".into(), configuration };
        let network = Network::default();
        let (disks, data_dirs, replicas) = (Vec::new(), Vec::new(), Vec::new());
        let drops_handing_over = false;
        let ends = BTreeMap::new();
        let mut pair = Pair { disks, data_dirs, replicas, network, drops_handing_over, ends };
        for n in 1..=2 {
            let disk = SimDisk::new();
            let mut data_dir = DataDir::open(disk.disk(), member(n).id, "demo", || Incarnation(n))
                .expect("an empty disk");
            data_dir.agree(initial_cluster.clone()).expect("a disk that works");
            data_dir
                .create_cluster(initial_cluster.clone(), &options())
                .expect("a disk that works");
            let loaded = data_dir.load(&options(), NullMachine::default).expect("a whole log");
            let config = Config::new(member(n), data_dir.identity().boot);
            pair.replicas.push(Replica::new(config, loaded, n).expect("a sound log"));
            pair.data_dirs.push(data_dir);
            pair.disks.push(disk);
        }
        while pair.replicas[0].node().role() != RoleName::Leader {
            pair.replicas[0].tick();
            pair.settle();
        }
        pair
    }

    fn advance(&mut self, number: usize) {
        while self.replicas[number].run_once(&mut self.network).expect("nothing fatal") {}
        for completion in self.replicas[number].take_completions() {
            let (Completion::Changed(token, _)
            | Completion::Transferred(token, _)
            | Completion::Refused(token, _)
            | Completion::TransferRefused(token, _)) = completion
            else {
                continue;
            };
            *self.ends.entry(token).or_default() += 1;
        }
    }

    /// Hands over the next message. Its receiver has not acted on it yet.
    fn deliver(&mut self) -> Option<usize> {
        let envelope = self.network.0.pop_front()?;
        let number = usize::from(envelope.to == member(2));
        let is_dropped =
            self.drops_handing_over && matches!(envelope.message, Message::TimeoutNow { .. });
        if !is_dropped && envelope.to.incarnation.0 <= 2 {
            self.replicas[number].step(envelope);
        }
        Some(number)
    }

    /// Until nothing is on its way.
    fn settle(&mut self) {
        (0..2).for_each(|number| self.advance(number));
        while let Some(number) = self.deliver() {
            self.advance(number);
        }
    }
}

#[test]
fn a_change_ends_for_whoever_asked_though_the_next_begins_in_the_same_turn() {
    let mut pair = Pair::start();
    let new = member(3);
    let add = Change::AddLearner { member: new, address: address(3) };
    pair.replicas[0].change_membership(Token(1), &add);
    pair.advance(0);
    loop {
        let number = pair.deliver().expect("the change goes on");
        let node = pair.replicas[0].node();
        let configuration = node.configuration();
        let is_added = configuration.contains(new) && !configuration.is_joint();
        if is_added && node.commit() >= node.configuration_index() {
            break;
        }
        pair.advance(number);
    }
    pair.replicas[0].change_membership(Token(2), &Change::Remove(new.id));
    pair.settle();
    assert_eq!(pair.ends, BTreeMap::from([(Token(1), 1), (Token(2), 1)]));
}

#[test]
fn a_transfer_ends_for_whoever_asked_though_the_next_begins_in_the_same_turn() {
    let mut pair = Pair::start();
    pair.drops_handing_over = true;
    let asked = 1000;
    for token in 1..=asked {
        (0..2).for_each(|number| pair.replicas[number].tick());
        pair.replicas[0].transfer_leadership(Token(token), member(2).id);
        pair.settle();
    }
    for _ in 0..asked {
        (0..2).for_each(|number| pair.replicas[number].tick());
        pair.settle();
    }
    let once = (1..=asked).map(|token| (Token(token), 1));
    assert_eq!(pair.ends, once.collect());
}

#[test]
fn a_batch_grows_until_it_is_as_large_as_what_is_under_way_or_that_is_committed() {
    let mut pair = Pair::start();
    let begun = pair.replicas[0].node().last().index.0;
    let ask = |pair: &mut Pair, count: u64| {
        for _ in 0..count {
            pair.replicas[0].propose(Token(0), Payload::new("command"));
        }
        pair.advance(0);
        pair.replicas[0].node().last().index.0 - begun
    };
    assert_eq!(ask(&mut pair, 1), 1, "nothing is under way");
    assert_eq!(ask(&mut pair, 3), 4, "more is queued than is under way");
    assert_eq!(ask(&mut pair, 3), 4, "less is");
    assert_eq!(ask(&mut pair, 1), 8, "now it is as much");
    assert_eq!(ask(&mut pair, 1), 8);
    pair.settle();
    assert_eq!(ask(&mut pair, 0), 9, "what was under way is committed");
    assert_eq!(pair.replicas[0].node().commit().0 - begun, 9);
}

#[test]
fn a_small_batch_does_not_wait_for_a_commit_that_takes_long() {
    let mut pair = Pair::start();
    for count in [3, 1] {
        (0..count).for_each(|_| pair.replicas[0].propose(Token(0), Payload::new("command")));
        pair.advance(0);
    }
    let last = pair.replicas[0].node().last().index;
    assert!(pair.replicas[0].ticks_until_due() <= 2);
    for expected in [last, last.next()] {
        pair.replicas[0].tick();
        pair.advance(0);
        assert_eq!(pair.replicas[0].node().last().index, expected);
    }
}

#[test]
fn answers_leave_before_the_next_write_also_when_a_tick_is_due() {
    let mut pair = Pair::start();
    pair.replicas[0].propose(Token(1), Payload::new("first"));
    pair.advance(0);
    // The follower has it, and the leader has not heard of that.
    while pair.deliver() == Some(1) {
        pair.advance(1);
    }
    let millis = Arc::new(AtomicU64::new(0));
    let shown = Arc::clone(&millis);
    let clock = Arc::new(move || Duration::from_millis(shown.load(Ordering::Relaxed)));
    let mut driver = Driver::new(pair.replicas.remove(0), Duration::from_millis(1), clock);
    millis.store(1, Ordering::Relaxed);
    let second = Input::Propose(Token(2), Payload::new("second"));
    driver.turn([second], &mut pair.network).expect("nothing fatal");
    assert!(driver.replica().write_deferred());
    let answered = driver.take_completions();
    assert!(matches!(answered[..], [Completion::Applied(Token(1), ..)]), "{answered:?}");
    driver.turn([], &mut pair.network).expect("nothing fatal");
    assert!(!driver.replica().write_deferred(), "it is written now");
}

/// The leader waits for the write of a follower; for what a follower applies nobody does.
#[test]
fn a_follower_writes_before_it_applies() {
    let mut pair = Pair::start();
    pair.replicas[0].propose(Token(1), Payload::new("first"));
    pair.settle();
    let committed = pair.replicas[0].status().commit;
    pair.replicas[0].propose(Token(2), Payload::new("second"));
    pair.advance(0);
    assert_eq!(pair.deliver(), Some(1), "the second command comes with the commit of the first");
    pair.disks[1].inject(0, Some(OperationKind::SyncData), Fault::EIO);
    assert!(pair.replicas[1].run_once(&mut pair.network).is_err(), "it cannot write the second");
    assert_eq!(pair.replicas[1].status().commit, committed);
    let applied = pair.replicas[1].machine().expect("it is whole").applied();
    assert!(applied < committed, "it applied {committed} first");
}

#[test]
fn a_slow_command_delays_later_requests_but_no_heartbeats() {
    let mut pair = Pair::start();
    let (term, first) = (pair.replicas[0].node().term(), pair.replicas[0].node().commit().next());
    pair.replicas[0].propose(Token(1), Payload::new("slow"));
    pair.replicas[0].propose(Token(2), Payload::new("quick"));
    pair.settle();
    pair.replicas[0].read(ReadId(3));
    for _ in 0..500 {
        pair.replicas.iter_mut().for_each(Replica::tick);
        pair.settle();
    }
    assert!(pair.replicas.iter().all(|replica| replica.node().term() == term));

    let leader = &mut pair.replicas[0];
    while let Some(job) = leader.take_job() {
        leader.finish_job(job.run(), Duration::ZERO);
    }
    while leader.run_once(&mut pair.network).expect("nothing fatal") {}
    let expected = [
        Completion::Applied(Token(1), first, ()),
        Completion::Applied(Token(2), first.next(), ()),
        Completion::ReadReady(ReadId(3)),
    ];
    assert_eq!(leader.take_completions(), expected);
}
