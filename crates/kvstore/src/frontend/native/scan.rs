//! Scans and counts. The response shows the store at one revision, however long it takes to send.

use std::rc::Rc;
use std::time::Duration;

use bytes::Bytes;
use tokio::task::{spawn_local, yield_now};

use super::connection::ClientConnection;
use super::errors::encode_error;
use super::state::Native;
use crate::activity::InFlight;
use crate::frontend::handle::Handle;
use crate::frontend::views::release;
use crate::service::{ErrorKind, ServiceError};
use crate::store::{KeyRange, PageBudget, Record, ScannedKey, Unloaded, View};
use crate::wire::frame;
use crate::wire::query::{PinnedRevision, StoreAnswer};
use crate::wire::request::{Content, Order, Scan};
use crate::wire::response::{
    ChunkEnd, SCAN_CHUNK_BYTES_MAX, encode_scan_count, encode_scan_entries,
};

/// A view keeps every value in memory that is replaced while it is held. After this time a scan
/// gives up its view, and reads its revision from the history of a new one.
const VIEW_AGE_MAX: Duration = Duration::from_secs(600);

/// The frame header of a chunk, with its end, its revision and the tag of its count.
const CHUNK_HEAD_BYTES_MAX: usize = frame::HEADER_BYTES + 1 + 10 + 1;

impl Native {
    pub(super) fn begin_scan(
        &self,
        client: &Rc<ClientConnection>,
        (request_id, mut in_flight): (u64, InFlight),
        (at, scan): (Option<PinnedRevision>, Scan),
        view: View,
    ) {
        in_flight.set_outcome(None);
        let mut fail = |kind, message| {
            let error = ServiceError::not_applied(kind, message);
            in_flight.set_outcome(Some(&error));
            self.clients.fail(client, request_id, &error);
        };
        let clusters = at.and_then(|at| at.cluster).zip(self.handle.cluster_id());
        if clusters.is_some_and(|(tag, id)| !id.starts_with(&tag)) {
            let message = "the cursor is from another cluster or from before a restore; start the \
                           list again without it";
            return fail(ErrorKind::Invalid, message);
        }
        let view = match at.map(|at| view.clone().at(at.revision)) {
            None => view,
            Some(Ok(view)) => view,
            Some(Err(rejection)) => {
                return self.clients.respond(client, request_id, &StoreAnswer::Rejected(rejection));
            }
        };
        if !client.begin_stream() {
            let message =
                "too many scans are in flight on this connection; read their results first";
            return fail(ErrorKind::Overloaded, message);
        }
        let client = Rc::clone(client);
        if scan.content == Content::CountOnly {
            spawn_local(count_keys(
                self.handle.clone(),
                client,
                (request_id, in_flight),
                scan,
                view,
            ));
        } else {
            spawn_local(stream_scan(
                self.handle.clone(),
                client,
                (request_id, in_flight),
                scan,
                view,
            ));
        }
    }
}

/// A new view at the revision of an old one.
async fn renew(handle: &Handle, view: &View) -> Result<View, ServiceError> {
    View::clone(&*handle.current_view().await?).at(view.revision()).map_err(|rejection| {
        let seconds = VIEW_AGE_MAX.as_secs();
        let message = format!(
            "the scan has taken more than {seconds} s and {rejection}; read faster, or read a \
             smaller range"
        );
        ServiceError::not_applied(ErrorKind::Timeout, message)
    })
}

/// The keys of one frame.
struct Chunk<'a> {
    records: Vec<&'a Record>,
    end: ChunkEnd,
    /// The next chunk begins after this key.
    last_key: &'a [u8],
}

/// Selects keys until the frame is full or `limit` is reached. A chunk also ends after passing many
/// keys and versions of other revisions, even if it is empty, so that other requests do not wait.
fn select<'a>(view: &'a View, range: &KeyRange, scan: &Scan, limit: Option<u64>) -> Chunk<'a> {
    let mut chunk = Chunk { records: Vec::new(), end: ChunkEnd::Complete, last_key: &[] };
    let (mut bytes, mut skipped) = (CHUNK_HEAD_BYTES_MAX, 0);
    // An entry has two lengths, and three numbers that do not exceed the revision.
    let overhead = 3 + 4 + 3 * (view.revision().0.max(1).ilog2() as usize / 7 + 1);
    for ScannedKey { key, record, later_versions } in view.scan_records(range, scan.order) {
        if skipped >= PageBudget::default().steps {
            return Chunk { end: ChunkEnd::Continues, ..chunk };
        }
        skipped += later_versions + u64::from(record.is_none());
        if let Some(record) = record {
            let value_bytes =
                if scan.content == Content::KeysOnly { 0 } else { record.value_len() };
            let lease_bytes = record.lease().map_or(1, |_| 11);
            bytes += key.len() + value_bytes + lease_bytes + overhead;
            if Some(chunk.records.len() as u64) == limit {
                return Chunk { end: ChunkEnd::LimitReached, ..chunk };
            }
            if bytes > SCAN_CHUNK_BYTES_MAX && !chunk.records.is_empty() {
                return Chunk { end: ChunkEnd::Continues, ..chunk };
            }
            chunk.records.push(record);
        }
        chunk.last_key = key;
    }
    chunk
}

/// Sends the response to a scan one frame at a time, as fast as the client reads it.
async fn stream_scan(
    handle: Handle,
    client: Rc<ClientConnection>,
    (request_id, mut in_flight): (u64, InFlight),
    scan: Scan,
    mut view: View,
) {
    let began = handle.now();
    let sent = send_chunks(&handle, &client, (request_id, &scan), &mut view, &mut in_flight).await;
    if let Err(error) = sent {
        in_flight.set_outcome(Some(&error));
        match client.socket.append(|out| encode_error(out, request_id, &error)) {
            Ok(()) => client.socket.flush(),
            Err(_) => client.socket.close(),
        }
    }
    release(view, handle.now().saturating_sub(began));
    client.end_stream();
}

async fn send_chunks(
    handle: &Handle,
    client: &ClientConnection,
    (request_id, scan): (u64, &Scan),
    view: &mut View,
    in_flight: &mut InFlight,
) -> Result<(), ServiceError> {
    let (mut range, mut left) = (scan.range(), scan.limit);
    let mut renew_at = handle.now() + VIEW_AGE_MAX;
    loop {
        client.wait_for_room().await;
        if client.socket.is_closed() {
            return Ok(());
        }
        if handle.now() >= renew_at {
            renew_at = handle.now() + VIEW_AGE_MAX;
            let renewed = renew(handle, view).await?;
            release(std::mem::replace(view, renewed), VIEW_AGE_MAX);
        }
        let Chunk { records, end, last_key } = select(view, &range, scan, left);
        let has_values = scan.content != Content::KeysOnly;
        let in_memory = records
            .iter()
            .map(|it| if has_values { it.inline_entry() } else { Some(it.without_value()) });
        let loaded;
        let entries = match in_memory.collect::<Option<Vec<_>>>() {
            Some(entries) => entries,
            None => {
                let unloaded = Unloaded::records(records.iter().copied().cloned().collect());
                loaded = handle.load(unloaded).await?;
                loaded.entries().collect()
            }
        };
        in_flight.add_bytes(entries.iter().map(|it| it.key.len() + it.value.len()).sum());
        let entries = entries.into_iter();
        let head = (view.revision(), end);
        match client.socket.append(|out| encode_scan_entries(out, request_id, head, entries)) {
            Ok(()) => client.socket.flush(),
            Err(_) => client.socket.close(),
        }
        if end != ChunkEnd::Continues {
            return Ok(());
        }
        left = left.map(|left| left - records.len() as u64);
        range = range.after(Bytes::copy_from_slice(last_key), scan.order);
        yield_now().await;
    }
}

/// Counts the keys that a scan would return. It works in portions, so that other requests do not
/// wait for a large count.
async fn count_keys(
    handle: Handle,
    client: Rc<ClientConnection>,
    (request_id, _in_flight): (u64, InFlight),
    scan: Scan,
    view: View,
) {
    let limit = usize::try_from(scan.limit.unwrap_or(u64::MAX)).unwrap_or(usize::MAX);
    let mut range = scan.range();
    let (mut counted, began) = (0, handle.now());
    while counted < limit && !client.socket.is_closed() {
        let (mut last, mut steps) = (None, 0);
        for step in view.scan_records(&range, Order::Ascending) {
            counted += usize::from(step.record.is_some());
            steps += 1 + step.later_versions;
            if counted == limit || steps >= PageBudget::default().steps {
                last = Some(step.key);
                break;
            }
        }
        match last {
            Some(key) => range = range.above(Bytes::copy_from_slice(key)),
            None => break,
        }
        yield_now().await;
    }
    let encoded = client
        .socket
        .append(|out| encode_scan_count(out, request_id, view.revision(), counted as u64));
    match encoded {
        Ok(()) => client.socket.flush(),
        Err(_) => client.socket.close(),
    }
    release(view, handle.now().saturating_sub(began));
    client.end_stream();
}
