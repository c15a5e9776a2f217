//! Runs a replica in real time. The caller owns the loop: it passes its inputs to [`Driver::poll`],
//! and then waits for more input until the returned timeout expires. The loop can have its own
//! thread or be part of a server's event loop.

use std::sync::Arc;
use std::time::{Duration, Instant};

use bytes::Bytes;

use crate::node::{Change, Envelope, Event, Member, NodeId, Payload, ReadId, Term};
use crate::replica::{
    Completion, Fatal, Job, JobDone, Replica, SnapshotEnvelope, SnapshotEvent, Token, Transport,
};
use crate::storage::state_machine::StateMachine;

/// An input to the replica.
#[derive(Debug)]
pub enum Input {
    /// A message from another server.
    Message(Envelope),
    /// A snapshot transfer message from another server.
    Snapshot(SnapshotEnvelope),
    /// A part of a message from this member has arrived; see
    /// [`Node::on_receiving`](crate::node::Node::on_receiving).
    Receiving(Member),
    /// A part of a snapshot transfer message from this member has arrived.
    ReceivingSnapshot(Member),
    /// The snapshot connection to or from this member was lost.
    SnapshotStreamLost(Member),
    /// A command to replicate.
    Propose(Token, Payload),
    /// A read to confirm.
    Read(ReadId),
    /// A membership change.
    Change(Token, Change),
    /// A request to transfer leadership to this voter.
    Transfer(Token, NodeId),
    /// A request to transfer leadership to the voter with the most up-to-date log.
    TransferToAny(Token),
    /// The process of this member, which led this term, has exited; see
    /// [`Node::on_leader_crashed`](crate::node::Node::on_leader_crashed).
    LeaderCrashed(Member, Term),
    /// This member has restarted, and no more messages from its previous process will arrive; see
    /// [`Node::on_restarted`](crate::node::Node::on_restarted).
    Restarted(Member),
}

impl Input {
    /// Proposes a command. Unlike [`Payload::new`] this computes no checksum, which the replica
    /// would compute again.
    pub fn propose(token: Token, command: impl Into<Bytes>) -> Self {
        Input::Propose(token, Payload { bytes: command.into(), checksum: 0 })
    }
}

/// A monotonic clock, which returns the time since an arbitrary fixed instant.
pub type Clock = Arc<dyn Fn() -> Duration + Send + Sync>;

/// A replica and the clock that generates its ticks. All times are readings of that clock.
///
/// Dropping a driver waits for the log's background writes. The directory can be opened again once
/// the driver, its [`DataDir`](crate::storage::DataDir) and every job taken from it are dropped.
///
/// # Example
///
/// This example runs a single-server cluster on disk. It fills the inbox directly, whereas a server
/// would fill it from its sockets.
///
/// ```
/// use std::hash::{BuildHasher, RandomState};
/// use std::time::Duration;
///
/// use raft::bootstrap::InitialCluster;
/// use raft::node::{Config, Configuration, Incarnation, NodeId, Voter};
/// use raft::replica::{Completion, Replica, Token};
/// use raft::storage::{DataDir, LogOptions, RealDisk};
/// use raft::{Driver, Input};
/// # use raft::node::{Envelope, Index};
/// # use raft::replica::{Carried, SnapshotEnvelope};
/// # #[derive(Default)]
/// # struct Length(u64, Index);
/// # impl raft::StateMachine for Length {
/// #     type Reply = u64;
/// #     type Image = ();
/// #     fn apply(&mut self, at: Index, it: &bytes::Bytes) -> Result<u64, raft::Undecodable> {
/// #         (self.0, self.1) = (self.0 + it.len() as u64, at);
/// #         Ok(self.0)
/// #     }
/// #     fn advance(&mut self, index: Index) {
/// #         self.1 = index;
/// #     }
/// #     fn applied(&self) -> Index {
/// #         self.1
/// #     }
/// #     fn image(&self) {}
/// #     fn write(_: (), _: &mut dyn std::io::Write) -> std::io::Result<()> {
/// #         Ok(())
/// #     }
/// #     fn restore(_: &mut dyn std::io::Read) -> std::io::Result<Self> {
/// #         Ok(Self::default())
/// #     }
/// # }
/// # struct Nowhere;
/// # impl raft::Transport for Nowhere {
/// #     fn send(&mut self, _: Envelope) {}
/// #     fn send_snapshot(&mut self, _: &SnapshotEnvelope) -> Carried {
/// #         Carried::NotNow
/// #     }
/// # }
///
/// let directory = tempfile::tempdir()?;
/// let options = LogOptions::with_segment_bytes(1 << 20);
/// let disk = RealDisk::open(directory.path())?;
/// // A directory that was lost comes back as another life of its server, never as the same.
/// let draw = || Incarnation(RandomState::new().hash_one(()));
/// let mut data_dir = DataDir::open(disk, NodeId::new("s1")?, "demo", draw)?;
/// let me = data_dir.identity().member;
/// let voter = Voter { member: me, address: "127.0.0.1:7001".into() };
/// let configuration = Configuration::new(vec![voter])?;
/// data_dir.create_cluster(InitialCluster { name: "demo".into(), configuration }, &options)?;
///
/// // `Length` is a state machine that counts the bytes of its commands.
/// let loaded = data_dir.load(&options, Length::default)?;
/// let replica = Replica::new(Config::new(me, data_dir.identity().boot), loaded, 1)?;
/// let tick = Duration::from_millis(1);
/// let mut driver = Driver::in_real_time(replica, tick);
///
/// let mut inbox = vec![Input::propose(Token(7), "four")];
/// let length = loop {
///     // `Nowhere` is a transport without anybody to talk to.
///     driver.poll(inbox.drain(..), &mut Nowhere)?;
///     match driver.take_completions().pop() {
///         Some(Completion::Applied(Token(7), _, length)) => break length,
///         // It has not elected itself yet.
///         Some(_) => inbox.push(Input::propose(Token(7), "four")),
///         None => {}
///     }
/// };
/// assert_eq!(length, 4);
/// driver.stop().close()?;
/// # Ok::<(), Box<dyn std::error::Error>>(())
/// ```
pub struct Driver<M: StateMachine> {
    replica: Replica<M>,
    clock: Clock,
    tick: Duration,
    /// The time up to which ticks have been delivered.
    ticked: Duration,
    ticks_per_turn_max: u32,
}

impl<M: StateMachine> Driver<M> {
    /// Creates a driver for `replica`. `tick` is the heartbeat interval divided by
    /// [`heartbeat_ticks`](crate::node::Config::heartbeat_ticks), which is
    /// [ten](crate::node::Config::TICKS_PER_HEARTBEAT) by default. All timeouts of the node,
    /// including the election timeout, are multiples of `tick`.
    pub fn new(mut replica: Replica<M>, tick: Duration, clock: Clock) -> Self {
        let ticks_per_turn_max = replica.node().heartbeat_ticks();
        let ticked = clock();
        let watched = Arc::clone(&clock);
        let nanos = |time: Duration| u64::try_from(time.as_nanos()).unwrap_or(u64::MAX);
        let tick_nanos = nanos(tick).max(1);
        replica.set_disk_timer(Box::new(move || nanos(watched()) / tick_nanos));
        Self { replica, clock, tick, ticked, ticks_per_turn_max }
    }

    /// Creates a driver that uses the system's monotonic clock; see [`new`](Self::new).
    pub fn in_real_time(replica: Replica<M>, tick: Duration) -> Self {
        let begun = Instant::now();
        Self::new(replica, tick, Arc::new(move || begun.elapsed()))
    }

    /// Changes the length of a tick from now on, which slows down or speeds up the heartbeats and
    /// all timeouts. Disk latency is still measured in the original ticks.
    #[doc(hidden)]
    pub fn set_tick(&mut self, tick: Duration) {
        if tick != self.tick {
            (self.tick, self.ticked) = (tick, (self.clock)());
        }
    }

    /// Runs one [`turn`](Self::turn), and returns how long the caller may wait for more input
    /// before it must call again. Zero means that more work is ready.
    ///
    /// # Errors
    /// The replica has stopped, in this call or earlier; see [`Fatal`].
    pub fn poll(
        &mut self,
        inbox: impl IntoIterator<Item = Input>,
        transport: &mut dyn Transport,
    ) -> Result<Duration, Fatal> {
        let deadline = self.turn(inbox, transport)?;
        Ok(deadline.saturating_sub((self.clock)()))
    }

    /// Handles everything in `inbox` and the timers that are due. Returns the deadline for the next
    /// call as a **reading of the driver's [`Clock`]**, not as a time to wait. Use
    /// [`poll`](Self::poll) unless you have passed your own clock to [`new`](Self::new).
    ///
    /// Inputs are handled before ticks. After a pause, such as a suspended process or a slow disk,
    /// the node therefore sees the heartbeats that waited in the sockets before its election timer
    /// advances. One turn delivers at most one heartbeat interval of ticks and drops the rest, so
    /// timers may fire late but never early. Time spent on the disk during a turn is counted in the
    /// next turn, after the caller has read the sockets again.
    ///
    /// # Errors
    /// The replica has stopped, in this call or earlier; see [`Fatal`].
    pub fn turn(
        &mut self,
        inbox: impl IntoIterator<Item = Input>,
        transport: &mut dyn Transport,
    ) -> Result<Duration, Fatal> {
        self.replica.check_running()?;
        let now = (self.clock)();
        for input in inbox {
            match input {
                Input::Message(envelope) => self.replica.step(envelope),
                Input::Snapshot(envelope) => self.replica.step_snapshot(envelope),
                Input::Receiving(from) => self.replica.on_receiving(from),
                Input::ReceivingSnapshot(from) => self.replica.on_receiving_snapshot(from),
                Input::SnapshotStreamLost(from) => self.replica.on_snapshot_stream_lost(from),
                Input::Propose(token, command) => self.replica.propose(token, command),
                Input::Read(id) => self.replica.read(id),
                Input::Change(token, change) => self.replica.change_membership(token, &change),
                Input::Transfer(token, to) => self.replica.transfer_leadership(token, to),
                Input::TransferToAny(token) => self.replica.transfer_to_any(token),
                Input::LeaderCrashed(leader, term) => self.replica.on_leader_crashed(leader, term),
                Input::Restarted(member) => self.replica.on_restarted(member),
            }
        }
        let mut has_more = self.replica.run_once(transport)?;
        // A deferred write must wait until the caller has taken the completions, even after a tick.
        if self.pass_time(now) && !self.replica.write_deferred() {
            has_more = self.replica.run_once(transport)?;
        }
        Ok(match has_more {
            true => now,
            // The deadline is at most `ticks_per_turn_max` ticks away, because the next turn would
            // treat any further ticks as a pause and drop them.
            false => {
                let ticks = self.replica.ticks_until_due().min(self.ticks_per_turn_max);
                self.ticked + self.tick * ticks
            }
        })
    }

    /// Delivers the ticks that are due, and returns whether there were any.
    fn pass_time(&mut self, now: Duration) -> bool {
        let mut ticks = 0;
        while self.ticked + self.tick <= now && ticks < self.ticks_per_turn_max {
            self.ticked += self.tick;
            self.replica.tick();
            ticks += 1;
        }
        if self.ticked + self.tick <= now {
            self.ticked = now;
        }
        ticks > 0
    }

    /// Returns the next long-running job, which may run on any thread; see [`Replica::take_job`].
    pub fn take_job(&mut self) -> Option<Job<M>> {
        self.replica.take_job()
    }

    /// Handles the result of a job that ran for `took`. The caller should then run a turn.
    pub fn finish_job(&mut self, done: JobDone<M>, took: Duration) {
        self.replica.finish_job(done, took);
    }

    /// Runs all pending jobs on the calling thread. The server handles no messages meanwhile, so
    /// this is suitable only for a small state. The caller should then run a turn.
    pub fn run_jobs(&mut self) {
        while let Some(job) = self.take_job() {
            let begun = (self.clock)();
            let done = job.run();
            self.finish_job(done, (self.clock)().saturating_sub(begun));
        }
    }

    /// Takes the snapshot events since the last call, for logging.
    pub fn take_snapshot_events(&mut self) -> Vec<SnapshotEvent> {
        self.replica.take_snapshot_events()
    }

    /// Takes the completions since the last call.
    pub fn take_completions(&mut self) -> Vec<Completion<M::Reply>> {
        self.replica.take_completions()
    }

    /// Takes the events since the last call, for logging.
    pub fn take_events(&mut self) -> Vec<Event> {
        self.replica.take_events()
    }

    /// The replica.
    pub fn replica(&self) -> &Replica<M> {
        &self.replica
    }

    /// The replica, for operations that have no [`Input`]. The next turn executes any resulting
    /// actions.
    pub fn replica_mut(&mut self) -> &mut Replica<M> {
        &mut self.replica
    }

    /// Consumes the driver and returns the replica.
    pub fn stop(self) -> Replica<M> {
        self.replica
    }
}
