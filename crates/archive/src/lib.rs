//! Continuous backups: an archive of base snapshots and of the log entries after them, from which
//! any moment can be restored. **This crate is a part of kvctl, and not an API for other
//! programs.** It can change in any release, but the format of an archive stays readable.
//!
//! Files are only created and deleted, never modified. A restore either produces a state that the
//! cluster had, or fails. `crates/archive/FORMAT.md` specifies the files.
//!
//! # Reading order
//!
//! 1. `layout` names the files, and `envelope` encodes one. Together they are the format.
//! 2. `storage` stores a file in a directory or a bucket, and [`Archive`] adds retries.
//! 3. [`run`] writes an archive.
//! 4. [`Catalog`] finds what it can restore, [`restore`] replays it, [`read_changes`] lists what it
//!    has changed, and [`verify()`] reads all of it.
//!
//! # Out of scope
//!
//! The `kvctl` program parses the arguments, handles signals, prints, and adds the hint and the
//! exit code to each [`Error`].

mod archive;
mod catalog;
mod changes;
mod destination;
mod envelope;
mod error;
mod keys;
mod layout;
mod prefetch;
mod replay;
mod reporter;
pub mod run;
mod settings;
mod storage;
mod target;
#[cfg(test)]
mod tests;
pub mod time;
mod verify;

pub use self::archive::Archive;
pub use self::catalog::{Catalog, Range};
pub use self::changes::{ArchivedRevision, ChangeQuery, Coverage, Shortfall, read_changes};
pub use self::destination::{BucketUrl, Destination, StorageOptions};
pub use self::error::{Cause, Error, Fallback, FileError, Unrestorable};
pub use self::keys::Keys;
pub use self::layout::Base;
pub use self::replay::restore;
pub use self::reporter::{Reporter, Step};
pub use self::settings::SettingsError;
pub use self::target::Target;
pub use self::verify::{Findings, verify};
