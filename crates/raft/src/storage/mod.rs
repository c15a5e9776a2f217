//! A server's persistent state: its [`Identity`], its initial cluster ([`DataDir`]), its log
//! ([`LogStore`]) and its snapshots ([`SnapshotStore`]).
//!
//! The layout of a data directory:
//!
//! ```text
//! LOCK           locked while a server or a tool uses the directory
//! identity       the server ID, incarnation, boot number and bootstrap stage, in two copies
//! founding       the initial name and members of the cluster
//! founded-at     the time at which this server bootstrapped the cluster, if it did
//! stopped-at     the `Floor`: a committed entry that the log must reach
//! log/           the write-ahead log
//! boots          the latest known epoch of each peer
//! suspect        after a failed log read: the segments that the next start verifies in full
//! lost-history   after a lossy repair or a rollback: prevents the server from starting
//! stale-address  after the cluster has changed this server's address: the configured address
//! quarantined    while the state machine may be wrong: the reason
//! restoring      during a snapshot restore: prevents a start, and becomes the identity
//! snapshots/     one file for each snapshot of the state machine, and the attachments
//! ```
//!
//! After a [`QuorumLossRecovery`], all files except the lock and the identity are in
//! `recovered-N/`.
//!
//! [`DataDirReport`] inspects a data directory without modifying it.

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
mod rivals;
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
pub use identity::{BootId, Identity, IdentityError, Predecessor, Stage, SuccessionCause};
pub use inspect::DataDirReport;
#[doc(hidden)]
pub use inspect::{DamagedFile, FileRole, SnapshotHealth};
pub use log_io::{LogIo, Waker, WriteMode};
pub use log_store::{LogError, LogFindings, LogOptions, LogStore, Preallocation, TornTail};
pub use peer_epochs::{DirEpoch, EpochCheck, PeerEpochs};
pub use quorum_loss::{
    Gap, QuorumLossError, QuorumLossRecovery, RecoveryOptions, RecoveryReport, RestoreOptions,
    check_restore_disk, check_restore_target, restore_snapshot, restore_snapshot_reserving,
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
