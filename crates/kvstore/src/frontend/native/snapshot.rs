//! Snapshots for clients. The state is written down on a helper thread, as a stream, and goes out a
//! part at a time, each when the client has taken the one before: what a client can make this
//! server hold is a version of the store and a few parts, and not for longer than it goes on taking
//! them.
//!
//! A backup is requested from the server, which can confirm it like a linearizable read. A copy of
//! a follower's files may lack acknowledged writes.

use std::io::{self, Write};
use std::rc::Rc;

use bytes::{Bytes, BytesMut};
use raft::node::SnapshotPoint;
use raft::storage::StateHasher;
use tokio::sync::mpsc;
use tokio::task::{spawn_blocking, spawn_local};

use super::connection::ClientConnection;
use super::state::Native;
use crate::etcd_file::EtcdBackup;
use crate::frontend::admin::too_many_downloads;
use crate::machine::write_base;
use crate::store::{FeatureLevel, Store};
use crate::wire::frame::{self, FRAME_BYTES_MAX};
use crate::wire::response::{ErrorCode, ErrorReply};
use crate::wire::snapshot::{ExportFormat, SNAPSHOT_PART_BYTES_MAX, SnapshotPart};

/// How a state is encoded, for a program that has this feature level.
#[derive(Clone, Copy)]
pub(super) enum Format {
    Kvctl(FeatureLevel),
    Export(ExportFormat, FeatureLevel),
}

impl Native {
    /// Begins to send a state.
    pub(super) fn send_snapshot(
        &self,
        client: &Rc<ClientConnection>,
        request_id: u64,
        state: (SnapshotPoint, Store),
        format: Format,
    ) {
        let Some(permit) = self.snapshot_downloads.try_acquire().filter(|_| client.begin_stream())
        else {
            return self.clients.fail(client, request_id, &too_many_downloads());
        };
        let client = Rc::clone(client);
        spawn_local(async move {
            send(&client, request_id, state, format).await;
            client.end_stream();
            drop(permit);
        });
    }
}

async fn send(
    client: &ClientConnection,
    request_id: u64,
    (mut point, image): (SnapshotPoint, Store),
    format: Format,
) {
    // Recorded starts are of no use in a backup, and the oldest client cannot decode them.
    point.configuration = point.configuration.with_starts(&[]);
    let begin = SnapshotPart::Begin {
        index: point.position.index.0,
        term: point.position.term.0,
        configuration: point.configuration.encode(),
    };
    // Its writer waits for room, so no more than two parts wait for the client.
    let (sender, mut parts) = mpsc::channel(1);
    spawn_blocking(move || write(&point, image, format, sender));
    let mut next = Some(Ok(begin));
    while let Some(part) = next {
        let is_last = !matches!(part, Ok(SnapshotPart::Begin { .. } | SnapshotPart::State(_)));
        let encoded = client.socket.append(|out| match &part {
            Ok(part) => part.encode(out, request_id),
            Err(refusal) => frame::encode(out, request_id, refusal, FRAME_BYTES_MAX),
        });
        match encoded {
            Ok(()) => client.socket.flush(),
            Err(_) => client.socket.close(),
        }
        if is_last {
            return;
        }
        client.wait_until_empty().await;
        if client.socket.is_closed() {
            // The snapshot's writer finds its channel closed, and ends.
            return;
        }
        next = parts.recv().await;
    }
    // The writer ended without a word; neither may its client wait.
    client.socket.close();
}

/// Writes a state as parts.
fn write(
    point: &SnapshotPoint,
    image: Store,
    format: Format,
    parts: mpsc::Sender<Result<SnapshotPart, ErrorReply>>,
) {
    let hash = StateHasher::new(point.position, &point.configuration);
    let buffer = BytesMut::new();
    let mut out = PartWriter { parts, hash, state_bytes: 0, buffer };
    let written = match format {
        Format::Kvctl(level) => image.into_backup(level).write_snapshot(&mut out),
        Format::Export(ExportFormat::Replica, level) => write_base(image, level, &mut out),
        Format::Export(ExportFormat::Etcd, _) => {
            EtcdBackup::new(point, &image).and_then(|it| it.write(&mut out))
        }
    };
    let last = match written.and_then(|()| out.flush()) {
        Ok(()) => {
            let (state_bytes, hash) = (out.state_bytes, out.hash.finish());
            Ok(SnapshotPart::End { state_bytes, hash })
        }
        Err(error) => Err(ErrorReply::nothing_happened(ErrorCode::Internal, error.to_string())),
    };
    // A client that has left needs no end.
    let _ = out.parts.blocking_send(last);
}

/// Gathers a stream into parts and waits until each is wanted.
struct PartWriter {
    parts: mpsc::Sender<Result<SnapshotPart, ErrorReply>>,
    hash: StateHasher,
    state_bytes: u64,
    buffer: BytesMut,
}

impl Write for PartWriter {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        let taken = bytes.len().min(SNAPSHOT_PART_BYTES_MAX - self.buffer.len());
        let taken_bytes = bytes.get(..taken).unwrap_or_default();
        self.hash.update(taken_bytes);
        self.state_bytes += taken as u64;
        self.buffer.extend_from_slice(taken_bytes);
        if self.buffer.len() >= SNAPSHOT_PART_BYTES_MAX {
            self.flush()?;
        }
        Ok(taken)
    }

    fn flush(&mut self) -> io::Result<()> {
        if self.buffer.is_empty() {
            return Ok(());
        }
        let part: Bytes = std::mem::take(&mut self.buffer).freeze();
        let sent = self.parts.blocking_send(Ok(SnapshotPart::State(part)));
        sent.map_err(|_| io::Error::other("the client has left"))
    }
}
