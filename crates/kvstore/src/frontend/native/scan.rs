//! Scans and counts. The response shows the store at one revision, however long it takes to send.

use std::rc::Rc;
use std::time::Duration;

use bytes::Bytes;
use tokio::task::{spawn_local, yield_now};

use super::connection::ClientConnection;
use super::errors::error_reply;
use super::state::Native;
use crate::frontend::handle::Handle;
use crate::frontend::views::release;
use crate::service::{ErrorKind, ServiceError};
use crate::store::{EntryRef, PageBudget, ScanStep, View};
use crate::wire::frame::{self, FRAME_BYTES_MAX, FrameError};
use crate::wire::query::{PinnedRevision, StoreAnswer};
use crate::wire::request::{Content, Order, Scan};
use crate::wire::response::{ChunkEnd, encode_scan_count, encode_scan_steps};

/// A view keeps every value in memory that is replaced while it is held. After this time a scan
/// gives up its view, and reads its revision from the history of a new one.
const VIEW_AGE_MAX: Duration = Duration::from_secs(600);

impl Native {
    pub(super) fn begin_scan(
        &self,
        client: &Rc<ClientConnection>,
        request_id: u64,
        (at, scan): (Option<PinnedRevision>, Scan),
        view: View,
    ) {
        let fail = |kind, message| {
            self.clients.fail(client, request_id, &ServiceError::not_applied(kind, message));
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
            spawn_local(count_keys(self.handle.clone(), client, request_id, scan, view));
        } else {
            spawn_local(stream_scan(self.handle.clone(), client, request_id, scan, view));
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

/// What a scan shows of an entry.
fn visible(step: ScanStep<'_>, content: Content) -> ScanStep<'_> {
    match content {
        Content::KeysOnly => {
            ScanStep { entry: step.entry.map(|it| EntryRef { value: &[], ..it }), ..step }
        }
        Content::KeysAndValues | Content::CountOnly => step,
    }
}

/// Sends the response to a scan one frame at a time, as fast as the client reads it.
async fn stream_scan(
    handle: Handle,
    client: Rc<ClientConnection>,
    request_id: u64,
    scan: Scan,
    mut view: View,
) {
    let mut range = scan.range();
    let mut left = scan.limit;
    let began = handle.now();
    let mut renew_at = began + VIEW_AGE_MAX;
    loop {
        client.wait_for_room().await;
        if client.socket.is_closed() {
            break;
        }
        if handle.now() >= renew_at {
            renew_at = handle.now() + VIEW_AGE_MAX;
            match renew(&handle, &view).await.map_err(|error| error_reply(&error)) {
                Ok(renewed) => release(std::mem::replace(&mut view, renewed), VIEW_AGE_MAX),
                Err(reply) => {
                    let encode =
                        |out: &mut _| frame::encode(out, request_id, &reply, FRAME_BYTES_MAX);
                    match client.socket.append(encode) {
                        Ok(()) => client.socket.flush(),
                        Err(_) => client.socket.close(),
                    }
                    break;
                }
            }
        }
        let step = client.socket.append(|out| -> Result<_, FrameError> {
            let steps = view.scan(&range, scan.order);
            let steps = steps.map(|step| visible(step, scan.content));
            let chunk =
                encode_scan_steps(out, request_id, view.revision(), steps, left, client.level)?;
            let last_key = chunk.last_key.map(Bytes::copy_from_slice);
            Ok((chunk.end, chunk.entries, last_key))
        });
        client.socket.flush();
        match step {
            Ok((ChunkEnd::Continues, sent, Some(last_key))) => {
                left = left.map(|left| left.saturating_sub(sent));
                range = range.after(last_key, scan.order);
            }
            Ok(_) => break,
            Err(_) => {
                client.socket.close();
                break;
            }
        }
        yield_now().await;
    }
    release(view, handle.now().saturating_sub(began));
    client.end_stream();
}

/// Counts the keys that a scan would return. It works in portions, so that other requests do not
/// wait for a large count.
async fn count_keys(
    handle: Handle,
    client: Rc<ClientConnection>,
    request_id: u64,
    scan: Scan,
    view: View,
) {
    let limit = usize::try_from(scan.limit.unwrap_or(u64::MAX)).unwrap_or(usize::MAX);
    let mut range = scan.range();
    let (mut counted, began) = (0, handle.now());
    while counted < limit && !client.socket.is_closed() {
        let (mut last, mut steps) = (None, 0);
        for step in view.scan(&range, Order::Ascending) {
            counted += usize::from(step.entry.is_some());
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
