//! `export`: the keys of one revision as JSON lines. A server ends a scan that its client stops
//! reading, and its revision may be compacted by then. So the scan never waits long for the reader
//! of standard output: what a slow reader has not taken goes to a temporary file.
//!
//! Until the scan is complete, the output ends inside a line. An export that fails or is killed
//! therefore leaves invalid JSON, which `import` refuses.
//!
//! A trailer would detect more kinds of truncation, but every reader of JSON Lines would have to
//! know it.

use std::collections::BTreeSet;
use std::fs::File;
use std::io::{self, Read, Seek, Write};
use std::time::{Duration, Instant};

use kvstore::{ErrorKind, LeaseId, ListStream};
use serde_json::json;
use tokio::task::{JoinHandle, spawn_blocking};
use tokio::time::timeout;

use super::leased_keys::{is_lock_key, not_copied};
use super::write::keys_in_words;
use crate::args::ExportArgs;
use crate::context::CommandContext;
use crate::exit::Exit;
use crate::failure::Failure;
use crate::key_output::{self, Shown};
use crate::output::Format;
use crate::requests::Selection;

const CHUNK_BYTES: usize = 1 << 20;
/// A reader that takes longer for a chunk is slow. Servers wait 30 s.
const CHUNK_TIMEOUT: Duration = Duration::from_secs(2);
const LINE_END: &str = "}\n";
/// A key with at most this TTL is not worth copying. Either a running program renews it, and
/// creates it again in another cluster, or it is about to expire.
const TRANSIENT_TTL_MAX: Duration = Duration::from_secs(5 * 60);

/// A scan that is being printed.
struct Export {
    stream: ListStream,
    /// So many keys were left out. Without their holders they would never expire.
    leased_keys: u64,
    /// Their leases, except for those of locks.
    leases: BTreeSet<LeaseId>,
    /// The end of the previous chunk's last line, with which the next chunk begins.
    held_back: Vec<u8>,
}

/// `kvctl export`.
pub(super) async fn run(context: &CommandContext, args: ExportArgs) -> Result<(), Failure> {
    let start = Instant::now();
    let prefix = args.keys.into_prefix();
    let list = args.at.apply(context.client().list(&prefix));
    let stream = context.stream(&Selection::Prefix(prefix), list).await?;
    let beginning = stream.cursor();
    let (leased_keys, leases, held_back) = Default::default();
    let mut export = Export { stream, leased_keys, leases, held_back };
    let printed = print_all(&mut export, |stream| context.trace(stream.revision(), start)).await;
    if export.leased_keys > 0 {
        let text = format!("skipped {} attached to a lease", keys_in_words(export.leased_keys));
        context.notice(&text, &json!({ "skipped_leases": export.leased_keys }));
    }
    if printed.is_ok() && export.stream.cursor() == beginning {
        context.note(
            "no keys found; the argument is a key prefix, for example: kvctl export app/ > FILE",
        );
    }
    printed.map_err(|failure| {
        failure.detail("the output is incomplete").hint("run the export again")
    })?;
    if args.skip_leased {
        return Ok(());
    }
    for id in export.leases {
        let why = match context.client().lease_info(id).await {
            Ok(lease) if lease.ttl <= TRANSIENT_TTL_MAX => continue,
            Ok(lease) => format!("its TTL is {}s", lease.ttl.as_secs()),
            // An earlier revision is often exported because its keys were deleted by mistake.
            Err(it) if it.kind() == ErrorKind::LeaseLost && args.at.revision().is_none() => {
                continue;
            }
            Err(error) => format!("its TTL is unknown: {error}"),
        };
        let what = format!("the output lacks keys with a lease, such as lease {id} ({why})");
        return Err(not_copied(what));
    }
    Ok(())
}

async fn print_all(export: &mut Export, on_received: impl Fn(&ListStream)) -> Result<(), Failure> {
    while let Some(chunk) = next_chunk(export).await? {
        let mut printing = print(chunk);
        let Ok(printed) = timeout(CHUNK_TIMEOUT, &mut printing).await else {
            let rest = spool(export).await?;
            on_received(&export.stream);
            printing.await.map_err(io::Error::other)??;
            return print_spooled(rest).await;
        };
        printed.map_err(io::Error::other)??;
    }
    on_received(&export.stream);
    Ok(())
}

/// Returns the next part of the output, or `None` after the last one.
async fn next_chunk(export: &mut Export) -> Result<Option<Vec<u8>>, Failure> {
    let mut chunk = std::mem::take(&mut export.held_back);
    while chunk.len() < CHUNK_BYTES {
        let Some(entry) = export.stream.next().await? else {
            return Ok((!chunk.is_empty()).then_some(chunk));
        };
        match entry.lease {
            Some(id) => {
                export.leased_keys += 1;
                export.leases.extend((!is_lock_key(&entry.key, id)).then_some(id));
            }
            None => key_output::print_line(&mut chunk, Format::Jsonl, &entry, Shown::Value)?,
        }
    }
    export.held_back = chunk.split_off(chunk.len() - LINE_END.len());
    Ok(Some(chunk))
}

/// On another thread, so that the scan and Ctrl-C do not wait for the reader.
pub(super) fn print(chunk: Vec<u8>) -> JoinHandle<io::Result<()>> {
    spawn_blocking(move || {
        crate::output::stdout().write_all(&chunk).and_then(|()| io::stdout().flush())
    })
}

/// The rest of the scan, in a file without a name.
async fn spool(export: &mut Export) -> Result<File, Failure> {
    let mut file = tempfile::tempfile().map_err(spool_failed)?;
    while let Some(chunk) = next_chunk(export).await? {
        file.write_all(&chunk).map_err(spool_failed)?;
    }
    file.rewind().map_err(spool_failed)?;
    Ok(file)
}

async fn print_spooled(file: File) -> Result<(), Failure> {
    loop {
        let mut chunk = Vec::new();
        if (&file).take(CHUNK_BYTES as u64).read_to_end(&mut chunk).map_err(spool_failed)? == 0 {
            return Ok(());
        }
        print(chunk).await.map_err(io::Error::other)??;
    }
}

fn spool_failed(error: io::Error) -> Failure {
    let directory = std::env::temp_dir();
    let what = format!("cannot buffer the output in {}: {error}", directory.display());
    Failure::new(Exit::Unexpected, what).hint("set TMPDIR to use another directory")
}
