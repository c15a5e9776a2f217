//! A server without peers loses the end of its log, is copied while it runs, and finally has its
//! log removed.
//!
//! The ordinary runs harm only a minority of the voters, so they cannot check this. Here, one
//! replica runs without a service. Each loss is tried on a fork of its disk.

use std::io::{self, Read, Write};

use bytes::Bytes;
use raft::bootstrap::InitialCluster;
use raft::node::{
    Config, Configuration, Envelope, Incarnation, Index, NodeId, Payload, ProposeError, ReadId,
    RoleName, Voter,
};
use raft::replica::{Carried, Completion, Replica, SnapshotEnvelope, Token, Transport};
use raft::storage::{DataDir, DataDirError, FloorWrite, LogIo, LogOptions, Preallocation};
use raft::{StateMachine, Undecodable};
use wal::sim_disk::{Fate, Random, SimDisk};

use crate::check::Broken;
use crate::check::lost_log::{FLOOR_IS_TRUE, LOSS_IS_NOTICED, REMOVAL_IS_NOTICED};
use crate::checks::Checks;
use crate::damage::last_batches;
use crate::log_checks::{RECORD, segments};
use crate::rng::RandomExt;

const STEPS: u64 = 80;

/// More than an election or a write needs.
const TURNS_MAX: u64 = 200;

impl Checks {
    pub(crate) fn check_only_voter(&mut self, seed: u64) -> Result<(), Broken> {
        self.switches.judge(run(seed))
    }
}

/// A state machine that only knows its last index.
#[derive(Default)]
struct LastApplied(Index);

impl StateMachine for LastApplied {
    type Reply = ();
    type Image = Index;

    fn apply(&mut self, index: Index, _: &Bytes) -> Result<(), Undecodable> {
        self.0 = index;
        Ok(())
    }

    fn advance(&mut self, index: Index) {
        self.0 = index;
    }

    fn applied(&self) -> Index {
        self.0
    }

    fn image(&self) -> Index {
        self.0
    }

    fn write(image: Index, to: &mut dyn Write) -> io::Result<()> {
        to.write_all(&image.0.to_le_bytes())
    }

    fn restore(from: &mut dyn Read) -> io::Result<Self> {
        let mut bytes = [0; 8];
        from.read_exact(&mut bytes)?;
        Ok(Self(Index(u64::from_le_bytes(bytes))))
    }
}

struct NoPeers;

impl Transport for NoPeers {
    fn send(&mut self, _: Envelope) {}

    fn send_snapshot(&mut self, _: &SnapshotEnvelope) -> Carried {
        Carried::NotNow
    }
}

fn log_options(log_io: LogIo) -> LogOptions {
    let mut options = LogOptions::with_segment_bytes(16 << 10);
    options.wal.log_id = Some(wal::LogId(1));
    LogOptions { preallocation: Preallocation::Inline, log_io, ..options }
}

fn open(disk: &SimDisk) -> Result<DataDir, DataDirError> {
    DataDir::open(disk.disk(), NodeId::new("s1").expect("valid"), "sim", || Incarnation(1))
}

/// Where the log ends if a server starts on a disk that has just lost power.
fn last_at_start(disk: &SimDisk) -> Result<Index, DataDirError> {
    let loaded = open(disk)?.load(&log_options(LogIo::Inline), LastApplied::default)?;
    Ok(loaded.state.last.index)
}

fn after_power_loss(disk: &SimDisk) -> SimDisk {
    let fork = disk.fork();
    fork.crash_with(|_| Fate::Lose);
    fork
}

struct Server {
    replica: Replica<LastApplied>,
    /// A write of the floor that has not run yet, and what was acknowledged before it.
    floor_write: Option<(FloorWrite, Index)>,
    _data_dir: DataDir,
}

impl Server {
    fn start(disk: &SimDisk, rng: &mut Random) -> Result<Server, Broken> {
        let options = log_options(if rng.permille(500) { LogIo::Manual } else { LogIo::Inline });
        let data_dir = open(disk).expect("the identity is intact");
        let loaded = data_dir.load(&options, LastApplied::default);
        let loaded = loaded.map_err(|error| Broken::new(FLOOR_IS_TRUE, error.to_string()))?;
        let mut config = Config::new(data_dir.identity().member, data_dir.identity().boot);
        (config.snapshot_every_bytes, config.tail_bytes) = (rng.pick(&[4000, u64::MAX]), 0);
        let replica = Replica::new(config, loaded, rng.draw()).expect("it starts");
        let mut server = Server { replica, floor_write: None, _data_dir: data_dir };
        // It can confirm reads once it has committed an entry of its term.
        let is_ready = |it: &Server| {
            let node = it.replica.node();
            node.role() == RoleName::Leader && node.term_at(node.commit()) == Some(node.term())
        };
        for _ in 0..TURNS_MAX {
            if !is_ready(&server) {
                server.turn()?;
            }
        }
        Ok(server)
    }

    /// A write on the disk's thread completes in the turn after the one that has begun it.
    fn turn(&mut self) -> Result<Vec<Completion<()>>, Broken> {
        self.replica.run_flush();
        self.replica.tick();
        let stopped = |error| Broken::new(REMOVAL_IS_NOTICED, format!("it stops: {error}"));
        while self.replica.run_once(&mut NoPeers).map_err(stopped)? {}
        while let Some(job) = self.replica.take_job() {
            self.replica.finish_job(job.run(), std::time::Duration::ZERO);
        }
        Ok(self.replica.take_completions())
    }

    fn propose(&mut self, rng: &mut Random) {
        let bytes = usize::try_from(rng.between(1, 900)).unwrap_or(1);
        self.replica.propose(Token(0), Payload::new(vec![1; bytes]));
    }
}

fn run(seed: u64) -> Result<(), Broken> {
    let (mut rng, disk) = (Random::new(seed), SimDisk::new());
    let mut data_dir = open(&disk).expect("it is empty");
    let voter = Voter { member: data_dir.identity().member, address: "s1:1".into() };
    let configuration = Configuration::new(vec![voter]).expect("valid");
    let cluster = InitialCluster { name: "sim".into(), configuration };
    data_dir.create_cluster(cluster, &log_options(LogIo::Inline)).expect("there is room");
    drop(data_dir);
    let mut server = Server::start(&disk, &mut rng)?;
    let (mut acknowledged, mut floor, mut copy) = (Index(0), Index(0), after_power_loss(&disk));
    for _ in 0..STEPS {
        (0..rng.below(3)).for_each(|_| server.propose(&mut rng));
        for completion in server.turn()? {
            if let Completion::Applied(_, index, ()) = completion {
                acknowledged = index;
            }
        }
        match rng.below(16) {
            0..=3 => {
                let write = server.replica.check_log().expect("the log exists");
                server.floor_write = write.map(|write| (write, acknowledged));
            }
            4..=7 => {
                let Some((write, covered)) = server.floor_write.take() else { continue };
                write.run();
                floor = covered;
            }
            8 => lose_the_end(&disk, floor, &mut rng)?,
            9 => finish_copy(&std::mem::replace(&mut copy, after_power_loss(&disk)), &disk)?,
            10 => {
                let Server { replica, _data_dir, .. } = server;
                match rng.below(3) {
                    0 => {
                        replica.close().expect("the disk works");
                        floor = acknowledged;
                    }
                    1 => drop(replica),
                    _ => drop((disk.crash(rng.draw()), replica)),
                }
                drop(_data_dir);
                server = Server::start(&disk, &mut rng)?;
                copy = after_power_loss(&disk);
            }
            _ => {}
        }
    }
    remove_log(server, &disk, &mut rng)
}

/// The server must refuse to start if the lost batches reach below the floor.
fn lose_the_end(disk: &SimDisk, floor: Index, rng: &mut Random) -> Result<(), Broken> {
    let (fork, batches) = (after_power_loss(disk), last_batches(disk).unwrap_or_default());
    let kept = rng.place(batches.len() + 1);
    for (file, range) in batches[kept..].iter().map(|batch| &batch.stretch) {
        let length = usize::try_from(range.end - range.start).unwrap_or_default();
        fork.damage(file, range.start, &vec![0; length]);
    }
    match last_at_start(&fork) {
        Ok(last) if last < floor => {
            let what = format!("the only voter starts with {last} entries, and had {floor}");
            Err(Broken::new(LOSS_IS_NOTICED, what))
        }
        _ => Ok(()),
    }
}

/// A copy that gets the record of the floor later than the log must start.
fn finish_copy(copy: &SimDisk, disk: &SimDisk) -> Result<(), Broken> {
    let Some(record) = disk.contents(RECORD) else { return Ok(()) };
    // The fork numbers its files like the original, so a new file may have the record's number.
    let original = disk.disk().file_id(RECORD).ok();
    while copy.disk().file_id(RECORD).ok().is_none_or(|id| Some(id) == original) {
        copy.destroy(RECORD);
        copy.disk().create(RECORD).expect("there is room");
    }
    copy.corrupt(RECORD, |bytes| *bytes = record);
    let started = last_at_start(copy).map(drop);
    started.map_err(|error| Broken::new(FLOOR_IS_TRUE, format!("a copy does not start: {error}")))
}

/// Afterwards every write must end without being applied, and reads must still be served.
fn remove_log(mut server: Server, disk: &SimDisk, rng: &mut Random) -> Result<(), Broken> {
    let broken = |what: &str| Err(Broken::new(REMOVAL_IS_NOTICED, what));
    let mut files = segments(disk);
    // Only the periodic check notices the removal of a segment that is no longer written.
    let is_oldest_only = rng.permille(300);
    files.truncate(if is_oldest_only { 1 } else { files.len() });
    files.iter().for_each(|file| assert!(disk.destroy(file)));
    if is_oldest_only || rng.permille(300) {
        drop(server.replica.check_log());
    }
    if is_oldest_only && !server.replica.node().is_log_removed() {
        return match last_at_start(&after_power_loss(disk)) {
            Ok(_) => Ok(()),
            Err(_) => broken("it continues without a segment that a start needs"),
        };
    }
    let (durable, mut completions) = (server.replica.node().durable(), Vec::new());
    for _ in 0..5 {
        server.propose(rng);
        completions.extend(server.turn()?);
    }
    if completions.iter().any(|it| matches!(it, Completion::Applied(_, at, ()) if *at > durable)) {
        return broken("the only voter acknowledges a write after its log was removed");
    }
    if completions.last() != Some(&Completion::Refused(Token(0), ProposeError::LogRemoved)) {
        return broken("the only voter does not refuse writes after its log was removed");
    }
    server.replica.read(ReadId(1));
    match server.turn()?.contains(&Completion::ReadReady(ReadId(1))) {
        true => Ok(()),
        false => broken("the only voter serves no reads after its log was removed"),
    }
}

#[test]
fn the_only_voter_notices_each_loss_and_reports_no_other() {
    for seed in 0..sweep::size(200, 40) {
        run(seed).unwrap_or_else(|broken| panic!("seed {seed}: {broken}"));
    }
}
