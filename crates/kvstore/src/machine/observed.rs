//! The state machine of a server: the store, and what the service must know about the moment at
//! which a command was applied.

use std::collections::VecDeque;
use std::io::{self, Read, Write};
use std::ops::{ControlFlow, Range};
use std::sync::Arc;

use bytes::Bytes;
use raft::node::Index;
use raft::storage::{Attachment, Attachments};
use raft::{BackgroundWork, SlowCommand, StateMachine, Undecodable};

use super::background::{BackgroundCommand, INLINE_WORK_MAX};
use super::{apply_prefetched, checkpoint};
use crate::store::auth::AuthError;
use crate::store::{
    FeatureLevel, LoadError, LogCommand, Mutation, Revision, SessionTag, Store, TreePath, View,
    WriteError, WriteResult,
};
use crate::value_files::ValueFiles;

/// The number of denied commands that are remembered for `kvctl log`.
const DENIED_MAX: usize = 1 << 16;

/// A smaller history is cheap to write again, and does not postpone snapshots.
const POSTPONING_BYTES_MIN: u64 = 16 << 20;

/// Limits what the history adds to the log, which a restart has to replay.
const POSTPONING_BYTES_MAX: u64 = 256 << 20;

/// A store that is observed while it applies commands. Observations are not replicated state.
#[derive(Debug)]
pub struct Machine {
    store: Store,
    observer: Observer,
    /// The keys that a recovery has discarded, because their values are damaged.
    pub(crate) lost_keys: Vec<Bytes>,
}

#[derive(Debug, Default)]
struct Observer {
    /// The nonces of the sessions whose commands are recorded.
    nonces: Range<u64>,
    /// A transaction was applied after the last view was pinned.
    has_unpinned_txn: bool,
    /// The revision of the last pinned view.
    pinned_revision: Revision,
    observations: Observations,
    /// A copy of the store is wanted as of this entry.
    image_index: Option<u64>,
    image: Option<Box<Store>>,
    /// The indexes of the latest commands that were denied, in ascending order.
    denied: VecDeque<u64>,
    /// `denied` is complete for the entries after this one.
    denials_known_after: u64,
}

/// What happened since the observations were last taken.
#[derive(Debug, Default)]
pub struct Observations {
    /// The commands of the observed sessions, in log order.
    pub(crate) commands: Vec<(SessionTag, Index, WriteResult)>,
    /// The store just before each compaction that followed a transaction or a change, in log order.
    /// Results and watch events are read from the history, which the compaction may remove.
    pub(crate) pinned_views: Vec<Arc<View>>,
}

impl Machine {
    /// Observes `store` from now on.
    #[must_use]
    pub fn new(store: Store) -> Machine {
        let observer = Observer { denials_known_after: store.applied(), ..Observer::default() };
        Machine { store, observer, lost_keys: Vec::new() }
    }

    /// The store.
    #[must_use]
    pub fn store(&self) -> &Store {
        &self.store
    }

    pub(crate) fn into_store(self) -> Store {
        self.store
    }

    /// See [`Store::skip_ahead`].
    pub(crate) fn skip_ahead(&mut self, gap: u64) {
        self.store.skip_ahead(gap);
    }

    /// See [`Store::skip_entries`].
    pub(crate) fn skip_entries(&mut self, gap: u64) {
        self.store.skip_entries(gap);
    }

    /// Records the commands of the sessions with these nonces. A machine that replaces this one
    /// when a snapshot is installed starts without them.
    pub(crate) fn observe_sessions(&mut self, nonces: Range<u64>) {
        self.observer.nonces = nonces;
    }

    /// Whether the command at this index was denied, if that is known.
    #[cfg(feature = "server")]
    pub(crate) fn was_denied(&self, index: Index) -> Option<bool> {
        let Observer { denied, denials_known_after, .. } = &self.observer;
        (index.0 > *denials_known_after).then(|| denied.binary_search(&index.0).is_ok())
    }

    /// Takes what has happened since the last call.
    pub fn take_observations(&mut self) -> Observations {
        self.observer.has_unpinned_txn = false;
        std::mem::take(&mut self.observer.observations)
    }

    /// Requests a copy of the store as of the entry `index`, in place of an earlier request. There
    /// is none if a later entry has been applied, or if a snapshot is installed first.
    pub(crate) fn keep_image_at(&mut self, index: Index) {
        self.observer.image_index = Some(index.0);
    }

    /// That copy, once its entry has been applied.
    pub(crate) fn take_image(&mut self) -> Option<Box<Store>> {
        self.observer.before_entry(&self.store);
        self.observer.image.take()
    }

    /// Applies commands until the next one would take their total work above `work_max`, and
    /// returns that command. With any limit, it returns the first one if too many values are
    /// pending.
    ///
    /// # Errors
    /// A command cannot be decoded.
    pub fn apply_within<'a>(
        &mut self,
        work_max: u64,
        commands: impl Iterator<Item = (Index, &'a Bytes)>,
        mut answer: impl FnMut(WriteResult),
    ) -> Result<Option<BackgroundCommand>, Undecodable> {
        let observer = &mut self.observer;
        let (mut work_left, mut slow) = (work_max, None);
        let is_behind =
            work_max < u64::MAX && self.store.writable_files().is_some_and(|it| it.must_flush());
        apply_prefetched(&mut self.store, commands, |store, entry, command, path| {
            let left = work_left.checked_sub(store.work_of(&command.mutation, work_left));
            let Some(left) = left.filter(|_| !is_behind) else {
                slow = Some(BackgroundCommand::new(store.clone(), entry));
                return Ok(ControlFlow::Break(()));
            };
            work_left = left;
            answer(observer.apply(store, entry.0, command, path)?);
            Ok(ControlFlow::Continue(()))
        })?;
        Ok(slow)
    }

    /// Exchanges the store for a copy to which the next command was applied.
    pub(super) fn swap_store(
        &mut self,
        next: &mut Store,
        command: &LogCommand<'_>,
        reply: WriteResult,
    ) {
        let index = Index(next.applied());
        assert_eq!(index.0, self.store.applied() + 1, "a slow command must be the next entry");
        let observer = &mut self.observer;
        observer.before_command(&self.store, command);
        std::mem::swap(&mut self.store, next);
        observer.after_command(&self.store, (index, command), reply);
    }
}

impl Observer {
    fn apply(
        &mut self,
        store: &mut Store,
        index: Index,
        command: &LogCommand<'_>,
        path: &TreePath,
    ) -> Result<WriteResult, LoadError> {
        self.before_command(store, command);
        let applied = store.apply_decoded(index.0, command, path)?;
        self.after_command(store, (index, command), applied);
        Ok(applied)
    }

    #[inline]
    fn after_command(
        &mut self,
        store: &Store,
        (index, command): (Index, &LogCommand<'_>),
        applied: WriteResult,
    ) {
        if let Err(WriteError::Auth(error)) = applied {
            self.on_auth_error(index, error);
        }
        // A client can name any session. The result of its command is not that of a forwarded one.
        if let Some(tag) = command.session.filter(|tag| self.nonces.contains(&tag.session.nonce))
            && (command.is_forwarded() || !store.auth().is_enabled())
        {
            self.observations.commands.push((tag, index, applied));
        }
    }

    #[cold]
    fn on_auth_error(&mut self, index: Index, error: AuthError) {
        self.denied.extend(error.is_denial().then_some(index.0));
        if self.denied.len() > DENIED_MAX {
            self.denials_known_after = self.denied.pop_front().unwrap_or_default();
        }
    }

    #[inline]
    fn before_entry(&mut self, store: &Store) {
        if self.image_index == Some(store.applied()) {
            self.keep_image(store);
        }
    }

    #[cold]
    fn keep_image(&mut self, store: &Store) {
        (self.image_index, self.image) = (None, Some(Box::new(store.clone())));
    }

    #[inline]
    fn before_command(&mut self, store: &Store, command: &LogCommand<'_>) {
        match command.mutation {
            Mutation::Txn(_) | Mutation::LargeTxn(_) => self.has_unpinned_txn = true,
            Mutation::Compact(..) | Mutation::SkipTo(_) => self.pin_view(store),
            _ => {}
        }
        self.before_entry(store);
    }

    fn pin_view(&mut self, store: &Store) {
        if std::mem::take(&mut self.has_unpinned_txn) || self.pinned_revision != store.revision() {
            self.pinned_revision = store.revision();
            self.observations.pinned_views.push(Arc::new(store.view()));
        }
    }
}

impl AsRef<Machine> for Machine {
    fn as_ref(&self) -> &Machine {
        self
    }
}

impl StateMachine for Machine {
    type Reply = WriteResult;
    type Image = Store;

    const STATE_VERSION_MAX: u16 = FeatureLevel::SUPPORTED.0;
    // A second copy would double the memory of a large store. The simulator restores snapshots.
    const TEST_SNAPSHOTS: bool = false;
    const WRITES_PARITY: bool = true;

    fn apply(&mut self, index: Index, command: &Bytes) -> Result<WriteResult, Undecodable> {
        let applied = LogCommand::with_entry(command, |command| {
            self.observer.apply(&mut self.store, index, command, &TreePath::default())
        });
        let applied = applied.map_err(|error| super::undecodable(index, &error))?;
        applied.map_err(|error| super::undecodable(index, &error))
    }

    fn apply_all<'a>(
        &mut self,
        commands: impl Iterator<Item = (Index, &'a Bytes)>,
        answer: impl FnMut(WriteResult),
    ) -> Result<(), Undecodable> {
        self.apply_within(u64::MAX, commands, answer).map(drop)
    }

    fn apply_until_slow<'a>(
        &mut self,
        commands: impl Iterator<Item = (Index, &'a Bytes)>,
        answer: impl FnMut(WriteResult),
    ) -> Result<Option<Box<dyn SlowCommand<Machine>>>, Undecodable> {
        let slow = self.apply_within(INLINE_WORK_MAX, commands, answer)?;
        Ok(slow.map(|command| Box::new(command) as _))
    }

    fn advance(&mut self, index: Index) {
        self.observer.before_entry(&self.store);
        self.store.advance(index.0);
    }

    fn applied(&self) -> Index {
        Index(self.store.applied())
    }

    fn image(&self) -> Store {
        self.store.clone()
    }

    fn write(image: Store, out: &mut dyn Write) -> io::Result<()> {
        image.write_snapshot(out)
    }

    fn state_version(image: &Store) -> u16 {
        image.level().0
    }

    fn state_bytes_max(&self) -> Option<u64> {
        Some(self.store.snapshot_space_bytes())
    }

    fn history_bytes(&self) -> u64 {
        let bytes = self.store.snapshot_history_bytes();
        if bytes < POSTPONING_BYTES_MIN { 0 } else { bytes.min(POSTPONING_BYTES_MAX) }
    }

    fn gives_space_back(command: &Bytes) -> bool {
        LogCommand::with_entry(command, |it| it.mutation.gives_space_back()) == Ok(true)
    }

    fn restore(input: &mut dyn Read) -> io::Result<Machine> {
        Store::from_snapshot(input).map(Machine::new)
    }

    fn attach(self, attachments: &Attachments) -> Machine {
        Machine { store: self.store.with_value_files(ValueFiles::new(attachments)), ..self }
    }

    fn prepare_snapshot(image: &Store) -> Vec<Attachment> {
        checkpoint::prepare(image)
    }

    fn write_attached(image: Store, listed: &[Attachment], out: &mut dyn Write) -> io::Result<()> {
        checkpoint::write(image, listed, out)
    }

    fn restore_attached(
        input: &mut dyn Read,
        attachments: &Attachments,
        listed: Vec<Attachment>,
    ) -> io::Result<Machine> {
        checkpoint::restore(input, attachments, listed).map(Machine::new)
    }

    fn background_work(&self) -> Option<BackgroundWork> {
        let files = Arc::clone(self.store.writable_files().filter(|files| files.can_flush())?);
        let checkpoint_bytes = self.store.checkpoint_bytes_max();
        Some(Box::new(move || files.flush_in_background(checkpoint_bytes)))
    }

    fn attached_bytes(&self) -> u64 {
        self.store.value_files().map_or(0, |files| files.file_bytes())
    }

    fn wants_snapshot(&self) -> bool {
        let files = self.store.writable_files();
        files.is_some_and(|files| files.wants_checkpoint(self.store.checkpoint_bytes_max()))
    }

    fn working_bytes(&self) -> u64 {
        self.store.working_bytes()
    }

    fn unattached_bytes(&self) -> u64 {
        self.store.checkpoint_files().map_or(0, |files| files.pending_bytes())
    }

    fn check_applicable(&self, command: &Bytes) -> io::Result<()> {
        // `apply` reports a command that cannot be decoded.
        let checked = LogCommand::with_entry(command, |it| self.store.check_decidable(it));
        Ok(checked.unwrap_or(Ok(()))?)
    }

    fn discard_unreadable(&mut self) -> io::Result<Option<String>> {
        let Some((keys, error)) = self.store.discard_unreadable()? else { return Ok(None) };
        self.lost_keys = keys;
        Ok(Some(format!("keys whose values are lost: {} ({error})", self.lost_keys.len())))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::store::txn::{Transaction, TxnOperation};
    use crate::store::{Action, FeatureLevel, SetLease, StoreLimits, WriteOutcome};

    #[test]
    fn an_image_has_exactly_the_requested_entries() {
        let command = Action::RaiseLevel(FeatureLevel::SUPPORTED).to_bytes(None);
        for (wanted, kept) in [(0, None), (1, Some(1)), (2, Some(2)), (3, Some(3)), (4, None)] {
            let mut machine = Machine::new(Store::new(StoreLimits::default()));
            machine.advance(Index(1));
            machine.keep_image_at(Index(wanted));
            machine.apply(Index(2), &command).unwrap().unwrap();
            machine.advance(Index(3));
            assert_eq!(machine.take_image().map(|image| image.applied()), kept);
        }
    }

    #[test]
    fn the_results_of_a_transaction_outlive_a_compaction_in_the_same_turn() {
        let set = TxnOperation::Set { key: "a".into(), value: "1".into(), lease: SetLease::None };
        let commands = [
            Action::RaiseLevel(FeatureLevel::SUPPORTED),
            Action::Txn(Transaction { then: vec![set], ..Transaction::default() }),
            Action::CompactThrough(Revision(2)),
        ];
        let commands = commands.map(|action| action.to_bytes(None));
        let (mut machine, mut replies) = (Machine::new(Store::new(StoreLimits::default())), vec![]);
        machine.apply_all((1..).map(Index).zip(&commands), |it| replies.push(it)).unwrap();
        let Ok(WriteOutcome::Txn(outcome)) = replies[1] else { panic!("{replies:?}") };
        assert!(machine.store().view().check_txn_results(outcome).is_err());
        let pinned = machine.take_observations().pinned_views;
        assert_eq!(
            pinned.iter().map(|it| it.check_txn_results(outcome)).collect::<Vec<_>>(),
            [Ok(())]
        );
    }
}
