//! A backup in etcd's format, as a stream that a client writes straight to a file. A helper thread
//! encodes the state, and waits whenever the client has not read the previous chunks.

use std::io::{self, BufWriter, Write};
use std::time::Duration;

use bytes::Bytes;
use raft::node::SnapshotPoint;
use tokio::sync::{mpsc, oneshot};
use tokio::task::spawn_blocking;
use tokio::time::timeout;

use super::limits::Permit;
use crate::etcd_file::EtcdBackup;
use crate::service::{ErrorKind, ServiceError};
use crate::store::{LoadError, Store};

const CHUNK_BYTES_MAX: usize = 64 << 10;

/// A client that reads nothing for this long loses its download, which frees the state and the
/// permit that the download holds.
const STALL_TIMEOUT: Duration = Duration::from_secs(60);

/// A backup that is being downloaded. Dropping it stops the helper thread.
#[derive(Debug)]
pub struct Backup {
    chunks: mpsc::Receiver<Bytes>,
    remaining_bytes: u64,
    /// Why the encoding has failed. It is sent before the chunks end.
    failure: oneshot::Receiver<ServiceError>,
}

impl Backup {
    /// Returns when the size of the backup is known.
    pub(super) async fn start(
        (point, store): (SnapshotPoint, Store),
        permit: Permit,
    ) -> Result<Backup, ServiceError> {
        let (size_sender, size) = oneshot::channel();
        let (encoded_sender, encoded) = mpsc::channel(1);
        let (relayed_sender, chunks) = mpsc::channel(1);
        let (failure_sender, mut failure) = oneshot::channel();
        spawn_blocking(move || {
            // After an error the stream is shorter than its size, which `next` reports.
            let mut size_sender = Some(size_sender);
            let encoded = encode(point, store, &mut size_sender, encoded_sender.clone());
            if let Err(Ok(unreadable)) = encoded.map_err(io::Error::downcast::<LoadError>) {
                let _ = failure_sender.send(unreadable.into());
            }
            drop(permit);
        });
        tokio::spawn(relay(encoded, relayed_sender));
        let unknown = |_| ServiceError::not_applied(ErrorKind::Internal, "cannot encode the state");
        let remaining_bytes = size.await.map_err(|_| failure.try_recv().unwrap_or_else(unknown))?;
        Ok(Backup { chunks, remaining_bytes, failure })
    }

    /// The number of bytes that [`next`](Self::next) has yet to return.
    #[must_use]
    pub fn remaining_bytes(&self) -> u64 {
        self.remaining_bytes
    }

    /// Returns the next chunk, or `None` after the last one.
    ///
    /// # Errors
    /// The download was aborted.
    pub async fn next(&mut self) -> Result<Option<Bytes>, ServiceError> {
        if self.remaining_bytes == 0 {
            return Ok(None);
        }
        let chunk = self.chunks.recv().await.ok_or_else(|| {
            let seconds = STALL_TIMEOUT.as_secs();
            let message = format!("the snapshot was not read for {seconds} seconds; save it again");
            let stalled = ServiceError::not_applied(ErrorKind::Timeout, message);
            self.failure.try_recv().unwrap_or(stalled)
        })?;
        self.remaining_bytes = self.remaining_bytes.saturating_sub(chunk.len() as u64);
        Ok(Some(chunk))
    }
}

/// Applies [`STALL_TIMEOUT`], which the helper thread cannot do while it is blocked.
async fn relay(mut from: mpsc::Receiver<Bytes>, to: mpsc::Sender<Bytes>) {
    while let Ok(Ok(slot)) = timeout(STALL_TIMEOUT, to.reserve()).await {
        tokio::select! {
            chunk = from.recv() => match chunk {
                Some(chunk) => slot.send(chunk),
                None => return,
            },
            () = to.closed() => return,
        }
    }
}

fn encode(
    point: SnapshotPoint,
    store: Store,
    size: &mut Option<oneshot::Sender<u64>>,
    chunks: mpsc::Sender<Bytes>,
) -> io::Result<()> {
    let backup = EtcdBackup::new(&point, &store)?;
    size.take().and_then(|size| size.send(backup.bytes()).ok()).ok_or(io::ErrorKind::BrokenPipe)?;
    let mut out = BufWriter::with_capacity(CHUNK_BYTES_MAX, ChunkWriter(chunks));
    backup.write(&mut out)?;
    out.flush()
}

struct ChunkWriter(mpsc::Sender<Bytes>);

impl Write for ChunkWriter {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        let chunk = bytes.get(..CHUNK_BYTES_MAX).unwrap_or(bytes);
        let sent = self.0.blocking_send(Bytes::copy_from_slice(chunk));
        sent.map(|()| chunk.len()).map_err(|_| io::ErrorKind::BrokenPipe.into())
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}
