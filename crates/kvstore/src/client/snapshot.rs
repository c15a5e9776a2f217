//! A snapshot of the whole state, as a client gets it. It may be larger than memory, so it comes on
//! a connection of its own, as a scan does, a part at a time.

use super::call::{Call, CallKind};
use super::diagnose;
use super::error::ClientError;
use super::stream_link::{Interrupted, StreamLink};
use super::transport::Transport;
use crate::wire::Response;
use crate::wire::request::{Consistency, Request};
use crate::wire::snapshot::{ExportFormat, ExportRequest, SnapshotPart, SnapshotRequest};
use bytes::Bytes;
use raft::node::{Configuration, Index, Position, SnapshotPoint, Term};
use std::time::Duration;

/// A snapshot of the cluster's state, as it arrives. It uses a dedicated connection until it is
/// dropped.
#[derive(Debug)]
pub struct SnapshotStream {
    link: StreamLink,
    server: String,
    point: SnapshotPoint,
    state_bytes: u64,
    /// The hash of all of the state, once it came.
    hash: Option<[u8; 16]>,
    timeout: Duration,
}

impl Transport {
    /// Reads the whole state, by default as a snapshot file contains it.
    ///
    /// # Errors
    /// No server could answer.
    pub(crate) async fn snapshot(
        &self,
        consistency: Consistency,
        format: Option<ExportFormat>,
    ) -> Result<SnapshotStream, ClientError> {
        let timeout = self.inner.options.timeout;
        let route = self.inner.route();
        let request = SnapshotRequest { timeout_ms: 0, consistency, route };
        let kind = match format {
            None => CallKind::Read(Request::Snapshot(request)),
            Some(format) => CallKind::Export(ExportRequest(request, format)),
        };
        let call = Call::new(&self.inner, kind, timeout);
        let response = call.run().await?;
        match (response, call.take_stream()) {
            (
                Response::SnapshotPart(SnapshotPart::Begin { index, term, configuration }),
                Some(link),
            ) => {
                let configuration = Configuration::decode(&configuration)
                    .map_err(|error| ClientError::Invalid(error.to_string()))?;
                let position = Position { index: Index(index), term: Term(term) };
                let point = SnapshotPoint { position, configuration };
                let server = link.server();
                let (state_bytes, hash) = (0, None);
                Ok(SnapshotStream { link, server, point, state_bytes, hash, timeout })
            }
            (other, _) => Err(ClientError::Invalid(diagnose::unexpected(other).to_string())),
        }
    }
}

impl SnapshotStream {
    /// Returns the log position and the membership of the snapshot.
    #[must_use]
    pub fn point(&self) -> &SnapshotPoint {
        &self.point
    }

    /// Returns the ID of the cluster.
    #[doc(hidden)]
    #[must_use]
    pub fn cluster_id(&self) -> Option<[u8; 16]> {
        self.link.link.welcome.cluster_id
    }

    /// Returns the ID of the server that sends the snapshot.
    #[must_use]
    pub fn server(&self) -> &str {
        &self.server
    }

    /// Returns the hash of the state as computed by the server, or `None` until all data has
    /// arrived.
    #[must_use]
    pub fn hash(&self) -> Option<[u8; 16]> {
        self.hash
    }

    /// Returns the next chunk of the state, or `None` after the last one.
    ///
    /// # Errors
    /// The transfer was interrupted.
    pub async fn next(&mut self) -> Result<Option<Bytes>, ClientError> {
        if self.hash.is_some() {
            return Ok(None);
        }
        match self.link.response(self.timeout).await {
            Ok(Response::SnapshotPart(SnapshotPart::State(state))) => {
                self.state_bytes += state.len() as u64;
                Ok(Some(state))
            }
            Ok(Response::SnapshotPart(SnapshotPart::End { state_bytes, hash }))
                if state_bytes == self.state_bytes =>
            {
                self.hash = Some(hash);
                Ok(None)
            }
            Ok(Response::Error(error)) => Err(self.failed(error.text)),
            Ok(_) => Err(self.failed("unexpected response during the snapshot".into())),
            Err(Interrupted::Lost(why)) => Err(self.failed(why)),
            Err(Interrupted::TimedOut) => {
                Err(self.failed("the snapshot transfer did not complete".into()))
            }
        }
    }

    fn failed(&self, why: String) -> ClientError {
        ClientError::ReadTimeout { server: self.server.clone(), timeout: self.timeout, why }
    }
}
