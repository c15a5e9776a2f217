//! The store, watched: what it applies is noted until somebody asks.

use std::io::{self, Read, Write};
use std::sync::Mutex;

use bytes::Bytes;
use kvstore::store::{Reply, Store, StoreLimits};
use raft::node::Index;
use raft::{StateMachine, Undecodable};

/// A command that was applied, and the answer.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Applied {
    pub(super) index: Index,
    pub(super) command: Bytes,
    pub(super) reply: Reply,
}

/// The production store and what it did since that was last asked.
pub(super) struct RecordingStore {
    pub(super) store: Store,
    applied_log: Mutex<Vec<Applied>>,
}

impl RecordingStore {
    pub(super) fn new(limits: StoreLimits) -> RecordingStore {
        RecordingStore::of(Store::new(limits))
    }

    fn of(store: Store) -> RecordingStore {
        RecordingStore { store, applied_log: Mutex::default() }
    }

    pub(super) fn take_applied(&self) -> Vec<Applied> {
        std::mem::take(&mut self.applied_log.lock().expect("nobody panics with it"))
    }
}

impl StateMachine for RecordingStore {
    type Reply = Reply;
    type Image = Store;

    fn apply(&mut self, index: Index, command: &Bytes) -> Result<Reply, Undecodable> {
        let reply = StateMachine::apply(&mut self.store, index, command)?;
        let reply = reply.reply().expect("a set or a delete");
        let applied = Applied { index, command: command.clone(), reply };
        self.applied_log.get_mut().expect("nobody panics with it").push(applied);
        Ok(reply)
    }

    fn apply_all<'a>(
        &mut self,
        commands: impl Iterator<Item = (Index, &'a Bytes)>,
        mut answer: impl FnMut(Reply),
    ) -> Result<(), Undecodable> {
        let applied_log = self.applied_log.get_mut().expect("nobody panics with it");
        let commands: Vec<(Index, &Bytes)> = commands.collect();
        let mut answered = commands.iter();
        self.store.apply_all(commands.iter().copied(), |reply| {
            let reply = reply.reply().expect("a set or a delete");
            let (index, command) = answered.next().expect("each command is answered once");
            applied_log.push(Applied { index: *index, command: Bytes::clone(command), reply });
            answer(reply);
        })
    }

    fn advance(&mut self, index: Index) {
        StateMachine::advance(&mut self.store, index);
    }

    fn applied(&self) -> Index {
        StateMachine::applied(&self.store)
    }

    fn image(&self) -> Store {
        self.store.image()
    }

    fn write(image: Store, out: &mut dyn Write) -> io::Result<()> {
        <Store as StateMachine>::write(image, out)
    }

    fn state_bytes_max(&self) -> Option<u64> {
        self.store.state_bytes_max()
    }

    fn gives_space_back(command: &Bytes) -> bool {
        <Store as StateMachine>::gives_space_back(command)
    }

    fn restore(input: &mut dyn Read) -> io::Result<RecordingStore> {
        <Store as StateMachine>::restore(input).map(RecordingStore::of)
    }
}
