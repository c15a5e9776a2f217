//! `snapshot show`: the keys in a file. The file is read twice, since its hash is known to be right
//! only at its end, and no key is printed before that.

use std::io::{self, BufWriter, Write};
use std::path::Path;

use bytes::Bytes;
use kvstore::{KeyValue, read_intact_state, read_keys};
use raft::storage::SnapshotFile;

use super::console::Console;
use super::file;
use super::input::Snapshot;
use crate::exit::Exit;
use crate::failure::Failure;
use crate::key_output::{self, Shown};
use crate::output::{self, Format};

/// A table needs all its rows in memory, so more keys make several tables.
const TABLE_ROWS_MAX: usize = 10_000;

/// `kvctl snapshot show`.
pub(super) fn show(
    console: &Console,
    snapshot: Snapshot,
    path: &Path,
    prefix: &[u8],
) -> Result<(), Failure> {
    let format = console.format;
    let (mut out, mut rows) = (BufWriter::new(output::stdout()), Vec::new());
    let mut print = |entry: &KeyValue| match format {
        Format::Table => {
            if rows.len() == TABLE_ROWS_MAX {
                print_table(&mut out, &mut rows)?;
            }
            rows.push(key_output::row(entry, Shown::Value));
            Ok(())
        }
        Format::Value => key_output::print_line(&mut out, format, entry, Shown::Value),
        Format::Text | Format::Json | Format::Jsonl => {
            key_output::print_line(&mut out, Format::Jsonl, entry, Shown::Value)
        }
    };
    let mut lost_keys = Vec::new();
    match snapshot {
        Snapshot::Kvctl(file) => lost_keys = print_keys(&file, path, prefix, print)?,
        Snapshot::Etcd(etcd) => {
            etcd.warn(console);
            for key in etcd.keys_with_prefix(prefix) {
                print(&key?.into())?;
            }
        }
    }
    if format == Format::Table {
        print_table(&mut out, &mut rows)?;
    }
    out.flush()?;
    lost_keys.retain(|key| key.starts_with(prefix));
    if lost_keys.is_empty() {
        return Ok(());
    }
    let what = format!("keys that were left out because of damaged values: {}", lost_keys.len());
    let names = lost_keys.iter().map(|key| output::visible(key));
    Err(names.fold(Failure::new(Exit::Damaged, what), Failure::detail))
}

/// Returns the keys whose value files are damaged.
fn print_keys(
    snapshot: &SnapshotFile,
    path: &Path,
    prefix: &[u8],
    mut print: impl FnMut(&KeyValue) -> io::Result<()>,
) -> Result<Vec<Bytes>, Failure> {
    // A checkpoint is loaded completely before its first key is read.
    if !snapshot.has_attachments() {
        file::check(snapshot, path)?;
    }
    // An error of the output is kept apart: it is no damage of the file.
    let mut printed = Ok(());
    let read = read_intact_state(snapshot, |input| {
        read_keys(input, prefix, |entry| {
            printed = print(&entry);
            printed.as_ref().copied().map_err(|error| error.kind().into())
        })
    });
    printed?;
    read.map(|((), lost_keys)| lost_keys).map_err(|error| file::failure(&error))
}

fn print_table(out: &mut impl Write, rows: &mut Vec<Vec<String>>) -> io::Result<()> {
    let mut table = key_output::table(Shown::Value);
    rows.drain(..).for_each(|row| table.row(row));
    writeln!(out, "{table}")
}
