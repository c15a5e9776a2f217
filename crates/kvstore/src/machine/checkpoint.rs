//! The snapshots of a store that has value files.

use std::io::{self, BufWriter, Read, Write};

use bytes::Bytes;
use raft::StateMachine;
use raft::storage::{Attachment, Attachments, SnapshotError, SnapshotFile};

use super::observed::Machine;
use super::{BUFFER_BYTES, load, write_record};
use crate::store::{References, SnapshotLoader, Store};
use crate::value_files::{RestoredFiles, ValueFiles};

pub(super) fn prepare(image: &Store) -> Vec<Attachment> {
    image.value_files().into_iter().for_each(|files| files.trim_queues());
    let Some(files) = image.writable_files() else { return Vec::new() };
    files.prepare_checkpoint(image.checkpoint_bytes_max(), || image.stored_values())
}

/// Without files it writes a self-contained snapshot.
pub(crate) fn write(image: Store, listed: &[Attachment], out: &mut dyn Write) -> io::Result<()> {
    if listed.is_empty() {
        return image.write_snapshot(out);
    }
    let files = image.value_files().and_then(|files| files.checkpoint_files(listed));
    let files =
        files.ok_or_else(|| io::Error::other("another checkpoint has changed the files"))?;
    write_referring(&image, References::Files(&files), out)
}

pub(crate) fn write_referring(
    image: &Store,
    references: References<'_>,
    out: &mut dyn Write,
) -> io::Result<()> {
    let mut out = BufWriter::with_capacity(BUFFER_BYTES, out);
    image.load_records(
        Some(references),
        |record| write_record(&mut out, record),
        io::Error::from,
    )?;
    out.flush()
}

/// The large values that the snapshot itself contains go to new files as it loads.
pub(crate) fn restore(
    input: &mut dyn Read,
    attachments: &Attachments,
    listed: Vec<Attachment>,
) -> io::Result<Store> {
    load(
        input,
        SnapshotLoader::with_files(RestoredFiles::new(ValueFiles::new(attachments), listed)),
    )
}

/// Like [`SnapshotFile::read_state`]. For a checkpoint in a data directory, `read` gets the state
/// that a self-contained snapshot would have.
///
/// # Errors
/// The file or one of its value files is damaged, or `read` has failed.
pub fn read_saved_state<T>(
    file: &SnapshotFile,
    read: impl FnOnce(&mut dyn Read) -> io::Result<T>,
) -> Result<T, SnapshotError> {
    if !file.has_attachments() {
        return file.read_state(read);
    }
    convert(file.restore::<Machine>()?.into_store(), read).map_err(|error| file.damaged(&error))
}

/// Like [`read_saved_state`], without the keys whose values are damaged. It also returns those.
///
/// # Errors
/// The file itself is damaged, or `read` has failed.
pub fn read_intact_state<T>(
    file: &SnapshotFile,
    read: impl FnOnce(&mut dyn Read) -> io::Result<T>,
) -> Result<(T, Vec<Bytes>), SnapshotError> {
    if !file.has_attachments() {
        return Ok((file.read_state(read)?, Vec::new()));
    }
    let mut machine = file.restore::<Machine>()?;
    machine.discard_unreadable().map_err(|error| file.damaged(&error))?;
    let lost_keys = std::mem::take(&mut machine.lost_keys);
    Ok((convert(machine.into_store(), read).map_err(|error| file.damaged(&error))?, lost_keys))
}

/// Loads a backup or a checkpoint. The large values of a backup go to `scratch`.
#[cfg(feature = "server")]
pub(crate) fn load_saved_store(
    file: &SnapshotFile,
    scratch: std::sync::Arc<ValueFiles>,
) -> Result<Store, SnapshotError> {
    if file.has_attachments() {
        return file.restore().map(Machine::into_store);
    }
    let mut not_written = None;
    let loaded = file.read_state(|input| {
        load_into_scratch(input, &scratch).inspect_err(|error| {
            not_written = Some(error.kind()).filter(|it| *it == io::ErrorKind::StorageFull);
        })
    });
    let path = "the temporary file of values".to_owned();
    not_written.map_or(loaded, |kind| Err(SnapshotError::Write { path, source: kind.into() }))
}

#[cfg(feature = "server")]
pub(super) fn load_into_scratch(
    input: &mut dyn Read,
    scratch: &std::sync::Arc<ValueFiles>,
) -> io::Result<Store> {
    load_or_fail(input, RestoredFiles::new(scratch.clone(), Vec::new()))
}

/// Loads a store, and fails rather than keep large values in memory if the disk is full.
#[cfg(feature = "server")]
pub(crate) fn load_or_fail(input: &mut dyn Read, files: RestoredFiles) -> io::Result<Store> {
    let scratch = files.values().clone();
    let mut loader = SnapshotLoader::with_files(files);
    let mut flushed = Ok(());
    let loaded = super::each_record(input, |record| {
        loader.take(record).map_err(|error| error.to_string())?;
        flushed = scratch.flush_scratch();
        flushed.as_ref().map_err(ToString::to_string).copied()
    });
    flushed.and(loaded)?;
    loader.finish().map_err(super::malformed)
}

/// Passes the self-contained snapshot of a store to `read`, as a stream.
pub(super) fn convert<T>(
    store: Store,
    read: impl FnOnce(&mut dyn Read) -> io::Result<T>,
) -> io::Result<T> {
    std::thread::scope(|scope| {
        let (mut reader, mut writer) = io::pipe()?;
        let writing = scope.spawn(move || store.write_snapshot(&mut writer));
        let result = read(&mut reader);
        drop(reader);
        // The error of one side makes the other one fail too.
        match writing.join() {
            Ok(Err(error)) if error.kind() != io::ErrorKind::BrokenPipe => Err(error),
            _ => result,
        }
    })
}
