//! A dedicated connection for a response of many frames: a scan or a snapshot.

use super::connect::Handshaken;
use super::connection::ANSWER_BYTES_MAX;
use crate::wire::{Response, frame};
use std::time::Duration;
use tokio::io::AsyncReadExt;
use tokio::time::timeout;

/// The connection that delivers a scan, or a snapshot.
#[derive(Debug)]
pub(super) struct StreamLink {
    pub(super) link: Handshaken,
}

/// How the delivery of a scan, or of a snapshot, was interrupted.
pub(super) enum Interrupted {
    Lost(String),
    TimedOut,
}

impl StreamLink {
    /// The server that delivers.
    pub(super) fn server(&self) -> String {
        self.link.welcome.node.clone()
    }

    /// The next answer, if it comes within `patience`.
    pub(super) async fn response(&mut self, patience: Duration) -> Result<Response, Interrupted> {
        let Handshaken { stream, input, .. } = &mut self.link;
        let read = async {
            loop {
                let decoded = frame::decode(input, ANSWER_BYTES_MAX);
                let garbage = |error: &dyn std::error::Error| {
                    Interrupted::Lost(format!("the server sent a malformed response: {error}"))
                };
                if let Some(frame) = decoded.map_err(|error| garbage(&error))? {
                    return Response::decode(&frame).map_err(|error| garbage(&error));
                }
                let lost = "connection lost before the response";
                match stream.read_buf(input).await {
                    Ok(0) => return Err(Interrupted::Lost(lost.into())),
                    Ok(_) => {}
                    Err(error) => return Err(Interrupted::Lost(format!("{lost}: {error}"))),
                }
            }
        };
        timeout(patience, read).await.unwrap_or(Err(Interrupted::TimedOut))
    }
}
