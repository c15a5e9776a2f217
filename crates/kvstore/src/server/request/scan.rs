//! Reads many keys, or counts them. The answer is what the store was at one moment, however long it
//! takes.

use std::rc::Rc;

use bytes::Bytes;
use tokio::task::{spawn_local, yield_now};

use super::kind::{Access, Properties};
use crate::server::net::client_connection::ClientConnection;
use crate::server::state::Server;
use crate::store::{EntryRef, FeatureLevel, PageBudget, ScanStep, View};
use crate::wire::frame::FrameError;
use crate::wire::query::{ScanAt, StoreAnswer};
use crate::wire::request::{Content, Order, Route, Scan};
use crate::wire::response::{
    ChunkEnd, ErrorCode, ErrorReply, encode_scan_count, encode_scan_steps,
};

impl Properties for Scan {
    fn access(&self) -> Access {
        self.consistency.into()
    }

    fn route(&self) -> Route {
        self.route
    }

    fn timeout_ms(&self) -> u32 {
        self.timeout_ms
    }

    fn bytes(&self) -> usize {
        Scan::bytes(self)
    }

    fn detach_from_frame(&mut self) {
        self.each_bytes(|bytes| *bytes = Bytes::copy_from_slice(bytes));
    }
}

impl Properties for ScanAt {
    fn access(&self) -> Access {
        self.scan.access()
    }

    fn level(&self) -> FeatureLevel {
        FeatureLevel::HISTORY
    }

    fn route(&self) -> Route {
        self.scan.route
    }

    fn timeout_ms(&self) -> u32 {
        self.scan.timeout_ms
    }

    fn bytes(&self) -> usize {
        self.scan.bytes()
    }

    fn detach_from_frame(&mut self) {
        self.scan.detach_from_frame();
    }
}

impl Server {
    pub(super) fn answer_scan_at(
        &mut self,
        client: Rc<ClientConnection>,
        request_id: u64,
        ScanAt { at, scan }: ScanAt,
        view: View,
    ) {
        if at.cluster.zip(self.cluster_id()).is_some_and(|(tag, id)| !id.starts_with(&tag)) {
            let text = "the cursor is of another cluster, or from before a restore; begin the list \
                        again without it";
            let refusal = ErrorReply::nothing_happened(ErrorCode::Invalid, text);
            return self.answer(&client, request_id, &refusal);
        }
        match view.at(at.revision) {
            Ok(view) => self.answer_scan(client, request_id, *scan, view),
            Err(rejection) => self.answer(&client, request_id, &StoreAnswer::Rejected(rejection)),
        }
    }

    pub(super) fn answer_scan(
        &mut self,
        client: Rc<ClientConnection>,
        request_id: u64,
        request: Scan,
        view: View,
    ) {
        if !client.begin_stream() {
            let text = "too many scans of this connection are under way; read some first";
            let refusal = ErrorReply::nothing_happened(ErrorCode::Overloaded, text);
            return self.answer(&client, request_id, &refusal);
        }
        if request.content == Content::CountOnly {
            spawn_local(count_keys(client, request_id, request, view));
        } else {
            spawn_local(stream_scan(client, request_id, request, view));
        }
    }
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

/// Sends the answer to a scan, a frame at a time, as fast as the client takes it. The view is
/// what the store was at one moment, however long this lasts.
async fn stream_scan(client: Rc<ClientConnection>, request_id: u64, scan: Scan, view: View) {
    let mut range = scan.range();
    let mut left = scan.limit;
    loop {
        client.wait_for_room().await;
        if client.socket.is_closed() {
            break;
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
    client.end_stream();
}

/// Answers how many keys a scan would return. It counts in portions, so that other requests do
/// not wait for a large count.
async fn count_keys(client: Rc<ClientConnection>, request_id: u64, scan: Scan, view: View) {
    let limit = usize::try_from(scan.limit.unwrap_or(u64::MAX)).unwrap_or(usize::MAX);
    let mut range = scan.range();
    let mut counted = 0;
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
    client.end_stream();
}
