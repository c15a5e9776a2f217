//! A server whose disk is full, by its own data or by somebody else's: it goes on taking what gives
//! space back, and the space comes back.

#![allow(clippy::expect_used, reason = "a broken harness should say so at once")]

use std::collections::BTreeMap;
use std::io::{self, Read, Write};
use std::time::Duration;

use bytes::Bytes;
use raft::bootstrap::InitialCluster;
use raft::node::{
    Config, Configuration, Entry, EntryKind, Envelope, Event, Incarnation, Index, Member, Message,
    NodeId, Payload, Position, ProposeError, RoleName, Term, Voter,
};
use raft::replica::{
    Carried, Completion, Replica, SnapshotEnvelope, SnapshotEvent, SpaceShortage, Token, Transport,
};
use raft::storage::{DataDir, LogIo, LogOptions, Preallocation, SnapshotOptions};
use raft::{StateMachine, Undecodable};
use wal::sim_disk::SimDisk;

const SEGMENT_BYTES: u64 = 64 << 10;
const VALUE_BYTES: usize = 1000;

/// Values of that size under one-byte keys. A command is a key, and a value if it is to be set.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
struct Values {
    values: BTreeMap<u8, Vec<u8>>,
    applied: Index,
}

impl StateMachine for Values {
    type Reply = ();
    type Image = Values;

    fn apply(&mut self, index: Index, command: &Bytes) -> Result<(), Undecodable> {
        self.applied = index;
        match command.split_first() {
            Some((key, [])) => drop(self.values.remove(key)),
            Some((key, value)) => drop(self.values.insert(*key, value.to_vec())),
            None => {}
        }
        Ok(())
    }

    fn advance(&mut self, index: Index) {
        self.applied = index;
    }

    fn applied(&self) -> Index {
        self.applied
    }

    fn image(&self) -> Values {
        self.clone()
    }

    fn write(image: Values, to: &mut dyn Write) -> io::Result<()> {
        to.write_all(&image.applied.0.to_le_bytes())?;
        image.values.iter().try_for_each(|(key, value)| {
            to.write_all(&[*key])?;
            to.write_all(value)
        })
    }

    fn restore(from: &mut dyn Read) -> io::Result<Values> {
        let mut applied = [0; 8];
        from.read_exact(&mut applied)?;
        let mut bytes = Vec::new();
        from.read_to_end(&mut bytes)?;
        let record =
            |record: &[u8]| record.split_first().map(|(key, value)| (*key, value.to_vec()));
        let values = bytes.chunks(1 + VALUE_BYTES).filter_map(record).collect();
        Ok(Values { values, applied: Index(u64::from_le_bytes(applied)) })
    }

    fn state_bytes_max(&self) -> Option<u64> {
        Some(8 + (self.values.len() * (1 + VALUE_BYTES)) as u64)
    }

    fn gives_space_back(command: &Bytes) -> bool {
        command.len() == 1
    }
}

struct Nowhere;

impl Transport for Nowhere {
    fn send(&mut self, _: Envelope) {}

    fn send_snapshot(&mut self, _: &SnapshotEnvelope) -> Carried {
        Carried::Taken
    }
}

/// The server `s1` on this disk, in a cluster with these others.
fn open(disk: &SimDisk, others: &[Member]) -> (DataDir, Replica<Values>) {
    let options = LogOptions {
        wal: wal::Options::with_segment_bytes(SEGMENT_BYTES),
        recent_bytes_max: 1 << 20,
        preallocation: Preallocation::Inline,
        snapshots: SnapshotOptions { piece_bytes_max: 4096, ..SnapshotOptions::default() },
        log_io: LogIo::Inline,
    };
    let id = NodeId::new("s1").expect("a name");
    let mut data_dir =
        DataDir::open(disk.disk(), id, "demo", || Incarnation(1)).expect("a whole disk");
    let member = data_dir.identity().member;
    if !data_dir.is_founded() {
        let voters = std::iter::once(&member).chain(others);
        let voter = |(at, it): (usize, &Member)| Voter { member: *it, address: format!("h:{at}") };
        let voters = voters.enumerate().map(voter).collect();
        let configuration = Configuration::new(voters).expect("voters");
        data_dir
            .create_cluster(InitialCluster { name: "demo".into(), configuration }, &options)
            .expect("room");
    }
    let loaded = data_dir.load(&options, Values::default).expect("a whole log");
    let config = Config {
        snapshot_every_bytes: 4 * SEGMENT_BYTES,
        tail_bytes: SEGMENT_BYTES,
        ..Config::new(member, data_dir.identity().boot)
    };
    (data_dir, Replica::new(config, loaded, 1).expect("a sound log"))
}

/// A cluster of one, and what it has acknowledged.
struct Server {
    disk: SimDisk,
    replica: Replica<Values>,
    _data_dir: DataDir,
    acknowledged: BTreeMap<u8, Vec<u8>>,
    events: Vec<SnapshotEvent>,
}

impl Server {
    fn start(disk: &SimDisk, acknowledged: BTreeMap<u8, Vec<u8>>) -> Server {
        let (data_dir, replica) = open(disk, &[]);
        let (disk, events) = (disk.clone(), Vec::new());
        let mut server = Server { disk, replica, _data_dir: data_dir, acknowledged, events };
        while server.replica.status().role != RoleName::Leader {
            server.pass(1);
        }
        server.pass(100);
        assert_eq!(server.values(), &server.acknowledged, "what was acknowledged is there");
        server
    }

    fn restart(self) -> Server {
        let Server { disk, replica, acknowledged, .. } = self;
        drop(replica);
        drop(self._data_dir);
        Server::start(&disk, acknowledged)
    }

    fn values(&self) -> &BTreeMap<u8, Vec<u8>> {
        &self.replica.machine().expect("it has its state").values
    }

    fn advance(&mut self) {
        while self.replica.run_once(&mut Nowhere).expect("a sound disk") {}
        while let Some(job) = self.replica.take_job() {
            self.replica.finish_job(job.run(), Duration::ZERO);
            while self.replica.run_once(&mut Nowhere).expect("a sound disk") {}
        }
        self.events.extend(self.replica.take_snapshot_events());
    }

    fn pass(&mut self, ticks: u32) {
        for _ in 0..ticks {
            self.replica.tick();
            self.advance();
        }
    }

    fn propose(&mut self, command: Vec<u8>) -> Result<(), ProposeError> {
        let (key, value) = command.split_first().expect("a key");
        let (key, value) = (*key, value.to_vec());
        self.replica.propose(Token(1), Payload::new(command));
        self.pass(10);
        match self.replica.take_completions().pop() {
            Some(Completion::Applied(..)) => {
                match value.is_empty() {
                    true => drop(self.acknowledged.remove(&key)),
                    false => drop(self.acknowledged.insert(key, value)),
                }
                assert_eq!(self.values(), &self.acknowledged);
                Ok(())
            }
            Some(Completion::Refused(_, error)) => {
                assert_eq!(self.values(), &self.acknowledged, "nothing happened");
                Err(error)
            }
            other => unreachable!("{other:?}"),
        }
    }

    fn set(&mut self, key: u8, value: u8) -> Result<(), ProposeError> {
        self.propose([vec![key], vec![value; VALUE_BYTES]].concat())
    }

    fn delete(&mut self, key: u8) -> Result<(), ProposeError> {
        self.propose(vec![key])
    }

    /// Sets keys until one is refused, however long that is waited for, and says which.
    fn fill(&mut self) -> u8 {
        let refused = (0..=255).find_map(|key| {
            self.set(key, 7).err()?;
            self.pass(1000);
            Some((key, self.set(key, 7).err()?))
        });
        let (key, error) = refused.expect("the disk is small");
        assert!(matches!(error, ProposeError::NoSpace { .. }), "{error}");
        key
    }

    fn unfinished(&self) -> Vec<String> {
        let mut files = self.disk.files();
        files.retain(|it| it.ends_with(".writing") && !it.ends_with("/next.writing"));
        files
    }
}

#[test]
fn a_disk_that_the_state_has_filled_is_freed_by_deletes() {
    let disk = SimDisk::new();
    disk.set_room(Some(7 * SEGMENT_BYTES));
    let mut server = Server::start(&disk, BTreeMap::new());
    let first = server.fill();
    assert!(first > 60, "most of the disk was used: {first}");
    let space = server.replica.disk_space();
    assert!(space.is_some_and(|space| space.shortage.is_some()));
    assert_eq!(server.unfinished(), [""; 0]);

    server = server.restart();
    assert!(server.set(first, 8).is_err(), "it is as full as before");
    for key in 0..first / 2 {
        server.delete(key).expect("a delete gives space back");
    }
    server.pass(2000);
    for key in 0..first / 4 {
        server.set(key, 9).expect("there is space again");
    }
    server.restart();
}

#[test]
fn a_disk_that_others_have_filled_takes_deletes_and_the_next_snapshot() {
    let disk = SimDisk::new();
    let mut server = Server::start(&disk, BTreeMap::new());
    (0..20).for_each(|key| server.set(key, 1).expect("there is space"));
    server.pass(20);
    // What the log lets go of is taken by the others at once.
    let others_take_all = |server: &Server| server.disk.set_room(Some(server.disk.used()));
    others_take_all(&server);
    server.events.clear();
    let refused = (0..1000).find_map(|round: u32| {
        others_take_all(&server);
        server.set((round % 20) as u8, 2).err()
    });
    assert!(matches!(refused, Some(ProposeError::NoSpace { .. })), "{refused:?}");
    let written = |event: &SnapshotEvent| matches!(event, SnapshotEvent::Written { .. });
    assert!(server.events.iter().any(written), "the space for one was held: {:?}", server.events);
    for key in (0..20).chain(0..20) {
        others_take_all(&server);
        server.delete(key).expect("there is room for deletes");
    }
    server = server.restart();
    assert_eq!(server.values().len(), 0);
    disk.set_room(None);
    server.pass(20);
    server.set(1, 3).expect("there is space again");
}

#[test]
fn a_snapshot_that_does_not_fit_leaves_nothing_and_is_named_as_the_cause() {
    let disk = SimDisk::new();
    let mut server = Server::start(&disk, BTreeMap::new());
    // No space is held on a disk that was full from the beginning.
    disk.set_room(Some(disk.used()));
    for key in 0..100 {
        if server.set(key, 1).is_err() {
            break;
        }
    }
    let lacking = server.replica.disk_space().and_then(|space| space.shortage);
    assert!(matches!(lacking, Some(SpaceShortage::Snapshot { .. })), "{lacking:?}");
    assert_eq!(server.unfinished(), [""; 0]);
    server = server.restart();
    assert_eq!(server.unfinished(), [""; 0]);
}

/// What a follower says.
#[derive(Default)]
struct Said(Vec<Message>);

impl Transport for Said {
    fn send(&mut self, envelope: Envelope) {
        self.0.push(envelope.message);
    }

    fn send_snapshot(&mut self, _: &SnapshotEnvelope) -> Carried {
        Carried::Taken
    }
}

/// A server that follows a leader with more space, and the end of its log.
struct Follower {
    replica: Replica<Values>,
    _data_dir: DataDir,
    leader: Member,
    last: Position,
    events: Vec<Event>,
    runs_jobs: bool,
}

impl Follower {
    fn start(disk: &SimDisk) -> Follower {
        let leader = Member { id: NodeId::new("s2").expect("a name"), incarnation: Incarnation(2) };
        let (data_dir, replica) = open(disk, &[leader]);
        let last = Position { index: replica.node().last().index, term: Term(1) };
        Follower { replica, _data_dir: data_dir, leader, last, events: Vec::new(), runs_jobs: true }
    }

    /// The leader sends these commands, and says that all before them is committed. Returns how
    /// many were taken.
    fn take(&mut self, commands: &[Vec<u8>]) -> u64 {
        let entry = |(index, command): (u64, &Vec<u8>)| Entry {
            index: Index(index),
            term: Term(1),
            kind: EntryKind::Command,
            payload: Payload::new(command.clone()),
        };
        let entries: Vec<Entry> = (self.last.index.0 + 1..).zip(commands).map(entry).collect();
        let (previous, commit) = (self.last, self.last.index);
        let message = Message::Append {
            previous,
            tag: Default::default(),
            entries: entries.into(),
            commit,
            heartbeat_seq: 0,
        };
        let (from, to) = (self.leader, self.replica.node().me());
        self.replica.step(Envelope { from, to, term: Term(1), message });
        let mut said = Said::default();
        while self.replica.run_once(&mut said).expect("a sound disk") {}
        while self.runs_jobs
            && let Some(job) = self.replica.take_job()
        {
            self.replica.finish_job(job.run(), Duration::ZERO);
            while self.replica.run_once(&mut said).expect("a sound disk") {}
        }
        self.replica.tick();
        self.events.extend(self.replica.take_events());
        let matched = said.0.iter().filter_map(|message| match message {
            Message::AppendAccepted { matched } => Some(*matched),
            _ => None,
        });
        let before = std::mem::replace(
            &mut self.last.index,
            matched.max().unwrap_or_default().max(previous.index),
        );
        self.last.index.0 - before.0
    }
}

#[test]
fn a_follower_with_less_space_than_its_leader_takes_the_deletes_before_a_set() {
    let set = |key: u8| [vec![key], vec![7; VALUE_BYTES]].concat();
    let disk = SimDisk::new();
    let mut follower = Follower::start(&disk);
    (0..20).for_each(|key| assert_eq!(follower.take(&[set(key)]), 1));
    let mut taken = 0;
    loop {
        disk.set_room(Some(disk.used()));
        if follower.take(&[set(1)]) == 0 {
            break;
        }
        taken += 1;
        assert!(taken < 1000, "the disk is full");
    }
    follower.events.clear();
    // A snapshot after the deletes would free space, so none is finished.
    follower.runs_jobs = false;
    for key in 0..20 {
        disk.set_room(Some(disk.used()));
        assert_eq!(follower.take(&[vec![key], set(key)]), 1, "the delete is taken alone");
        assert_eq!(follower.take(&[set(key)]), 0);
    }
    let told =
        |event: &&Event| matches!(event, Event::DiskFull { .. } | Event::DiskSpaceFreed { .. });
    assert_eq!(follower.events.iter().find(told), None, "that was told before");
}
