//! The store, watched: what it applies is noted until somebody asks.

use std::borrow::Cow;
use std::io::{self, Read, Write};
use std::sync::Mutex;

use bytes::Bytes;
use kvstore::service::{BackgroundCommand, Machine};
use kvstore::store::compression::expand;
use kvstore::store::{Applied, FeatureLevel, Store, StoreLimits, WriteResult};
use model::Verdict;
use raft::node::Index;
use raft::storage::{Attachment, Attachments};
use raft::{BackgroundWork, SlowCommand, StateMachine, Undecodable};

/// In one of so many portions, every command that deletes or compacts is applied in a job.
const SLOW_EVERY: u64 = 8;

/// In the other portions, only commands that wait for the disk or are very large exceed this work.
const WORK_MAX: u64 = 1 << 19;

/// A command that was applied, and the answer.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct AppliedCommand {
    pub(super) index: Index,
    /// The bytes in the log, which may be compressed.
    pub(super) entry: Bytes,
    pub(super) command: Bytes,
    pub(super) reply: Verdict,
}

impl AppliedCommand {
    fn new(index: Index, entry: &Bytes, reply: WriteResult) -> AppliedCommand {
        let command = Bytes::copy_from_slice(&expand(entry).expect("the store has decoded it"));
        AppliedCommand { index, entry: entry.clone(), command, reply: Applied::from_result(reply) }
    }
}

/// The result in a response of the service, which is never an error of users and permissions.
pub(super) fn released(result: WriteResult) -> Applied {
    Applied::from_result(result).expect("the service reports it as an error")
}

/// What a store did since the checks last asked.
#[derive(Default)]
pub(super) struct Recording {
    pub(super) commands: Vec<AppliedCommand>,
    /// The states that snapshots were taken of.
    pub(super) images: Vec<Store>,
    /// The store was read from a snapshot.
    pub(super) is_restored: bool,
    /// How many of the commands were applied in a job.
    pub(super) slow_commands: u64,
}

/// The production store and what it did since that was last asked.
pub(super) struct RecordingStore {
    pub(super) machine: Machine,
    recording: Mutex<Recording>,
}

impl RecordingStore {
    pub(super) fn new(limits: StoreLimits) -> RecordingStore {
        RecordingStore { machine: Machine::new(Store::new(limits)), recording: Mutex::default() }
    }

    fn restored(machine: Machine) -> RecordingStore {
        let recording = Mutex::new(Recording { is_restored: true, ..Recording::default() });
        RecordingStore { machine, recording }
    }

    pub(super) fn store(&self) -> &Store {
        self.machine.store()
    }

    pub(super) fn take_recording(&self) -> Recording {
        std::mem::take(&mut self.recording.lock().expect("nobody panics with it"))
    }
}

impl AsRef<Machine> for RecordingStore {
    fn as_ref(&self) -> &Machine {
        &self.machine
    }
}

impl SlowCommand<RecordingStore> for BackgroundCommand {
    fn run(&mut self) {
        SlowCommand::<Machine>::run(self);
    }

    fn must_run_again(&self) -> bool {
        SlowCommand::<Machine>::must_run_again(self)
    }

    fn failure(&self) -> Option<io::Error> {
        SlowCommand::<Machine>::failure(self)
    }

    fn finish(&mut self, store: &mut RecordingStore) -> WriteResult {
        let reply = self.finish(&mut store.machine);
        let (index, command) = self.entry();
        let recording = store.recording.get_mut().expect("nobody panics with it");
        recording.commands.push(AppliedCommand::new(index, command, reply));
        recording.slow_commands += 1;
        reply
    }
}

impl StateMachine for RecordingStore {
    type Reply = WriteResult;
    type Image = Store;

    const STATE_VERSION_MAX: u16 = Machine::STATE_VERSION_MAX;
    const TEST_SNAPSHOTS: bool = Machine::TEST_SNAPSHOTS;

    fn apply(&mut self, index: Index, command: &Bytes) -> Result<WriteResult, Undecodable> {
        let reply = StateMachine::apply(&mut self.machine, index, command)?;
        let applied = AppliedCommand::new(index, command, reply);
        self.recording.get_mut().expect("nobody panics with it").commands.push(applied);
        Ok(reply)
    }

    fn apply_until_slow<'a>(
        &mut self,
        commands: impl Iterator<Item = (Index, &'a Bytes)>,
        mut answer: impl FnMut(WriteResult),
    ) -> Result<Option<Box<dyn SlowCommand<Self>>>, Undecodable> {
        // Simulated stores are small. Each server begins its portions at other indexes, so a
        // command is slow on some servers only.
        let work_max = if self.store().applied().is_multiple_of(SLOW_EVERY) { 0 } else { WORK_MAX };
        let applied_log = &mut self.recording.get_mut().expect("nobody panics with it").commands;
        let commands: Vec<(Index, &Bytes)> = commands.collect();
        let mut answered = commands.iter();
        let slow = self.machine.apply_within(work_max, commands.iter().copied(), |reply| {
            let (index, command) = answered.next().expect("each command is answered once");
            applied_log.push(AppliedCommand::new(*index, command, reply));
            answer(reply);
        })?;
        let is_compressed =
            |(_, entry): &(Index, &Bytes)| matches!(expand(entry), Ok(Cow::Owned(_)));
        let applied = &commands[..commands.len() - answered.len()];
        assert!(
            self.store().level() >= FeatureLevel::LARGE || !applied.iter().any(is_compressed),
            "an earlier release cannot read a compressed entry"
        );
        Ok(slow.map(|command| Box::new(command) as _))
    }

    fn advance(&mut self, index: Index) {
        StateMachine::advance(&mut self.machine, index);
    }

    fn applied(&self) -> Index {
        StateMachine::applied(&self.machine)
    }

    fn image(&self) -> Store {
        self.recording.lock().expect("nobody panics with it").images.push(self.machine.image());
        self.machine.image()
    }

    fn state_version(image: &Store) -> u16 {
        Machine::state_version(image)
    }

    fn write(image: Store, out: &mut dyn Write) -> io::Result<()> {
        Machine::write(image, out)
    }

    fn state_bytes_max(&self) -> Option<u64> {
        self.machine.state_bytes_max()
    }

    fn gives_space_back(command: &Bytes) -> bool {
        Machine::gives_space_back(command)
    }

    fn restore(input: &mut dyn Read) -> io::Result<RecordingStore> {
        Machine::restore(input).map(RecordingStore::restored)
    }

    fn attach(self, attachments: &Attachments) -> RecordingStore {
        RecordingStore { machine: self.machine.attach(attachments), ..self }
    }

    fn prepare_snapshot(image: &Store) -> Vec<Attachment> {
        Machine::prepare_snapshot(image)
    }

    fn write_attached(image: Store, listed: &[Attachment], out: &mut dyn Write) -> io::Result<()> {
        Machine::write_attached(image, listed, out)
    }

    fn restore_attached(
        input: &mut dyn Read,
        attachments: &Attachments,
        listed: Vec<Attachment>,
    ) -> io::Result<RecordingStore> {
        Machine::restore_attached(input, attachments, listed).map(RecordingStore::restored)
    }

    fn background_work(&self) -> Option<BackgroundWork> {
        self.machine.background_work()
    }

    fn attached_bytes(&self) -> u64 {
        self.machine.attached_bytes()
    }

    fn wants_snapshot(&self) -> bool {
        self.machine.wants_snapshot()
    }

    fn working_bytes(&self) -> u64 {
        self.machine.working_bytes()
    }

    fn unattached_bytes(&self) -> u64 {
        self.machine.unattached_bytes()
    }
}
