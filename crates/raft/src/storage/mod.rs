//! What a server keeps on its disk: who it is ([`Identity`]), what its cluster was founded with
//! ([`DataDir`]), its log ([`LogStore`]) and its snapshots ([`SnapshotStore`]).
//!
//! A data directory:
//!
//! ```text
//! LOCK        held while a server runs on it
//! identity    two sectors: name, incarnation, this start, how far founding has come
//! founding    the pairs that its cluster is founded with, once it agreed to them or was taken in
//! founded-at  when this server founded its cluster, if it did
//! stopped-at  the `Floor`: how far the log was committed when the server stopped or crashed
//! log/        the write-ahead log
//! boots       the latest start of each other server that was seen
//! suspect     only after a read of the log failed: segments that the next start reads in full
//! lost-history    only after a lossy repair: the server must not start with what is left
//! stale-address   only after the cluster has changed this server's address: the configured one
//! quarantined     only while the state machine may be wrong: why
//! restoring   only while a snapshot is restored: no server starts; it becomes the identity
//! snapshots/  the state machine at some indexes, each a file of its own, and their attachments
//! ```
//!
//! After a recovery ([`QuorumLossRecovery`]) all but lock and identity lies in `recovered-N/`.
//!
//! [`DataDirReport`] looks at all of it without touching anything.

mod atomic_file;
mod attachments;
mod compaction;
mod damaged;
mod data_dir;
mod data_loss_marker;
mod entry;
mod floor;
mod founded_at;
mod hard_state;
mod identity;
mod inspect;
mod log_error;
mod log_io;
mod log_store;
mod peer_epochs;
mod presence;
mod quarantine;
mod quorum_loss;
mod reserved_space;
mod segment_prealloc;
mod snapshot_export;
mod snapshot_file;
mod snapshot_reader;
mod snapshot_store;
mod snapshot_trailer;
mod stale_address;
mod startup;
pub(crate) mod state_machine;
mod unreadable_segments;

#[doc(hidden)]
pub use atomic_file::lock_data_dir;
pub use attachments::{AddOptions, Attachment, AttachmentId, AttachmentSettings, Attachments};
pub use damaged::ReadBack;
pub use data_dir::{DataDir, DataDirError, check_data_loss_marker, recovered_directory};
pub use data_loss_marker::{
    SalvageLogError, read_data_loss_marker, salvage_log, write_data_loss_marker,
};
pub use entry::entry_kind;
pub use floor::{Floor, FloorWrite};
pub use hard_state::decode_hard_state;
pub use identity::{BootId, Identity, IdentityError, Stage};
pub use inspect::DataDirReport;
#[doc(hidden)]
pub use inspect::{DamagedFile, FileRole, SnapshotHealth};
pub use log_io::{LogIo, Waker, WriteMode};
pub use log_store::{LogError, LogFindings, LogOptions, LogStore, Preallocation, TornTail};
pub use peer_epochs::{DirEpoch, EpochCheck, PeerEpochs};
pub use quorum_loss::{
    Gap, QuorumLossError, QuorumLossRecovery, RecoveryOptions, RecoveryReport, RestoreOptions,
    check_restore_target, restore_snapshot, restore_snapshot_reserving,
};
#[doc(hidden)]
pub use quorum_loss::{
    StoppedState, StreamedState, restore_loaded, restore_member, restore_staged_member,
    restore_streamed,
};
pub use snapshot_export::{
    CORRUPT_RANGES_MAX, CorruptRange, SnapshotFile, SnapshotMetadata, SnapshotWriter,
};
pub use snapshot_file::{SnapshotError, StateHasher, StopFlag};
pub(crate) use snapshot_store::Lacking;
#[doc(hidden)]
pub use snapshot_store::staging::{LinkFile, StagedSnapshots};
pub use snapshot_store::{SnapshotOptions, SnapshotStore};
pub use startup::{SnapshotFindings, StartupState};
pub use wal::{Disk, RealDisk};
