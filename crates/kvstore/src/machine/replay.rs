//! Applies archived log entries to an archived state, outside a server.

use std::io::{self, Read, Write};
use std::sync::Arc;

use raft::node::{Configuration, Index, Position, SnapshotPoint, Term};

use super::checkpoint::load_into_scratch;
use super::malformed;
use crate::etcd_file::EtcdBackup;
use crate::store::{Revision, Store};
use crate::value_files::ValueFiles;
use crate::wire::feed::FeedEntry;
use crate::wire::response::EntryKind;

/// A store that follows a log. A clone takes constant time, and keeps its state.
#[derive(Clone, Debug)]
pub struct Replay {
    store: Store,
    point: SnapshotPoint,
    scratch: Arc<ValueFiles>,
}

impl Replay {
    /// Loads the complete state at `point`. `scratch` keeps its large values.
    ///
    /// # Errors
    /// `input` or `scratch` failed. With [`io::ErrorKind::InvalidData`], the state is invalid.
    pub fn load(
        input: &mut dyn Read,
        point: SnapshotPoint,
        scratch: Arc<ValueFiles>,
    ) -> io::Result<Replay> {
        let store = load_into_scratch(input, &scratch)?;
        match store.applied() == point.position.index.0 {
            true => Ok(Replay { store, point, scratch }),
            false => Err(malformed("the state belongs to another log index")),
        }
    }

    /// Continues a store that has applied the log up to `point`.
    pub(crate) fn of(store: Store, point: SnapshotPoint, scratch: Arc<ValueFiles>) -> Replay {
        Replay { store, point, scratch }
    }

    /// Applies the next entry.
    ///
    /// # Errors
    /// As for [`load`](Self::load). This replay must then be discarded.
    pub fn apply(&mut self, FeedEntry { term, kind, payload }: &FeedEntry) -> io::Result<()> {
        let index = self.store.applied() + 1;
        match kind {
            EntryKind::Command => drop(self.store.execute(index, payload).map_err(malformed)?),
            EntryKind::Empty => self.store.advance(index),
            EntryKind::Configuration => {
                self.point.configuration = Configuration::decode(payload).map_err(malformed)?;
                self.store.advance(index);
            }
        }
        self.point.position = Position { index: Index(index), term: Term(*term) };
        self.scratch.flush_scratch()
    }

    /// The store.
    pub fn store(&self) -> &Store {
        &self.store
    }

    /// The last applied entry, and the members at that entry.
    pub fn point(&self) -> &SnapshotPoint {
        &self.point
    }

    /// Writes the state as `kvctl snapshot save` receives it.
    ///
    /// # Errors
    /// `out` failed, or a value cannot be read.
    pub fn write_backup(&self, out: &mut dyn Write) -> io::Result<()> {
        self.store.clone().into_backup(self.store.level()).write_snapshot(out)
    }

    /// Writes one of etcd's snapshot files.
    ///
    /// # Errors
    /// As for [`write_backup`](Self::write_backup).
    pub fn write_for_etcd(&self, out: &mut dyn Write) -> io::Result<()> {
        EtcdBackup::new(&self.point, &self.store)?.write(out)
    }

    /// The revision of the state that begins with these bytes.
    #[must_use]
    pub fn revision_of(beginning: &[u8]) -> Option<Revision> {
        super::read_head(beginning).revision()
    }
}
