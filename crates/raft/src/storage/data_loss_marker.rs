//! The data loss marker, which prevents a server from starting after it has lost history.
//!
//! A salvage discards the damaged part of a log, which then looks intact. Without the marker, the
//! server could start and vote twice in one term. A rolled-back directory gets the marker too.
//!
//! ```text
//! lost-history    text for the operator: a version line, then a description of the loss, the
//!                 most important part first
//! ```
//!
//! Only the existence of the file matters, so a corrupt marker has the same effect.

use std::io;

use thiserror::Error;
use wal::{Disk, Inspector, OpenError, Plan, Salvage};

use super::atomic_file::{read_note, replace_file};
use super::floor::Floor;

/// The file's name, in the server's directory or in that of its log.
const NAME: &str = "lost-history";
const FIRST_LINE: &str = "lost history, version 1\n";

/// The reason why a salvage failed.
#[derive(Debug, Error)]
pub enum SalvageLogError {
    /// The marker could not be written. The log is unchanged.
    #[error("cannot write the lost-history marker {path}: {source}")]
    Note {
        /// The directory.
        path: String,
        /// The cause.
        source: io::Error,
    },
    /// The marker was written, but the salvage did not finish and must be run again.
    #[error(transparent)]
    Log(#[from] OpenError),
}

/// Salvages a log according to `plan`, and prevents the server from starting with the result. It
/// can be retried after an interruption at any point.
///
/// The marker is durable before the log is modified, so no crash leaves a shortened log without a
/// marker.
///
/// # Errors
/// The disk failed, or the log cannot be salvaged in this way.
pub fn salvage_log(
    data_dir: &dyn Disk,
    log: &Inspector,
    plan: &Plan,
    account: &str,
) -> Result<Salvage, SalvageLogError> {
    write_data_loss_marker(data_dir, account)
        .map_err(|source| SalvageLogError::Note { path: data_dir.path(""), source })?;
    let salvage = log.carry_out(plan)?;
    // This comes last, because the plan of a retry depends on the floor.
    let reset = Floor::reset(data_dir);
    reset
        .map_err(|error| wal::Failure::new("reset the floor in", data_dir.path(""), error))
        .map_err(OpenError::from)?;
    Ok(salvage)
}

/// Durably writes the marker, after which the server refuses to start. `account` is appended to the
/// text of an existing marker, unless that text already contains it.
///
/// Call this *before* the log is modified.
///
/// # Errors
/// The disk failed.
pub fn write_data_loss_marker(disk: &dyn Disk, account: &str) -> io::Result<()> {
    let earlier = read_data_loss_marker(disk)?.unwrap_or_default();
    if !account.trim().is_empty() && earlier.contains(account.trim_end()) {
        // The file is complete, but its rename may not be durable yet.
        return disk.sync();
    }
    let text = format!("{FIRST_LINE}{earlier}{}\n", account.trim_end());
    replace_file(disk, NAME, |file| wal::disk::write_all_at(file, text.as_bytes(), 0)).map(drop)
}

/// The text of the marker in a directory, or `None` if there is no marker.
///
/// # Errors
/// The directory cannot be listed.
pub fn read_data_loss_marker(disk: &dyn Disk) -> io::Result<Option<String>> {
    let Some(text) = read_note(disk, NAME)? else { return Ok(None) };
    let text = text.unwrap_or_else(|error| format!("{error}\n"));
    Ok(Some(text.strip_prefix(FIRST_LINE).unwrap_or(&text).to_string()))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::storage::atomic_file::NOTE_BYTES_MAX;
    use wal::sim_disk::SimDisk;

    #[test]
    fn a_note_survives_a_power_cut_in_these_very_bytes() {
        let medium = SimDisk::new();
        assert_eq!(read_data_loss_marker(medium.disk().as_ref()).unwrap(), None);
        write_data_loss_marker(medium.disk().as_ref(), "entries 4..=7 were given up").unwrap();
        medium.crash(1);
        assert_eq!(
            medium.contents(NAME).unwrap(),
            b"lost history, version 1\nentries 4..=7 were given up\n"
        );
    }

    #[test]
    fn a_second_note_keeps_the_first() {
        let medium = SimDisk::new();
        for account in ["first", "second\n"] {
            write_data_loss_marker(medium.disk().as_ref(), account).unwrap();
        }
        let text = read_data_loss_marker(medium.disk().as_ref()).unwrap();
        assert_eq!(text.as_deref(), Some("first\nsecond\n"));
    }

    #[test]
    fn a_note_that_rotted_is_one_all_the_same() {
        for rotten in [&b""[..], b"\xff\xfe", &[b'x'; 100_000]] {
            let medium = SimDisk::new();
            let disk = medium.disk();
            let file = disk.create(NAME).unwrap();
            wal::disk::write_all_at(file.as_ref(), rotten, 0).unwrap();
            let text = read_data_loss_marker(disk.as_ref()).unwrap().expect("it is there");
            assert!(text.len() as u64 <= 2 * NOTE_BYTES_MAX);
        }
        let medium = SimDisk::new();
        write_data_loss_marker(medium.disk().as_ref(), "gone").unwrap();
        medium.spoil_sector(NAME, 0);
        assert!(read_data_loss_marker(medium.disk().as_ref()).unwrap().is_some());
    }
}
