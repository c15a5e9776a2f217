//! The sending half of an HTTP/2 stream.

use std::future::poll_fn;
use std::pin::Pin;
use std::task::{Context, Poll};

use bytes::Bytes;
use h2::SendStream;
use h2::server::SendResponse;
use http::{HeaderMap, Response};
use tokio::time::timeout;

use super::SLOW_CLIENT_TIMEOUT;
use crate::rpc::ResponseAborted;

/// A stream whose response has not begun.
pub(crate) struct Responder(SendResponse<Bytes>);

/// A stream whose response headers have been sent.
pub(crate) struct Sender(SendStream<Bytes>);

impl From<h2::Error> for ResponseAborted {
    fn from(_: h2::Error) -> ResponseAborted {
        ResponseAborted
    }
}

impl Responder {
    pub(super) fn new(respond: SendResponse<Bytes>) -> Responder {
        Responder(respond)
    }

    /// Waits for `future`, unless the client cancels the stream or the connection closes first.
    pub(crate) async fn unless_reset<T>(
        &mut self,
        future: Pin<&mut impl Future<Output = T>>,
    ) -> Result<T, ResponseAborted> {
        unless(future, |context| self.0.poll_reset(context).is_ready()).await
    }

    pub(crate) fn start(mut self, head: Response<()>) -> Result<Sender, ResponseAborted> {
        Ok(Sender(self.0.send_response(head, false)?))
    }

    /// Sends a response that has only headers.
    pub(crate) fn end(mut self, head: Response<()>) -> Result<(), ResponseAborted> {
        self.0.send_response(head, true)?;
        Ok(())
    }
}

impl Sender {
    /// See [`Responder::unless_reset`].
    pub(crate) async fn unless_reset<T>(
        &mut self,
        future: Pin<&mut impl Future<Output = T>>,
    ) -> Result<T, ResponseAborted> {
        unless(future, |context| self.0.poll_reset(context).is_ready()).await
    }

    /// Sends data as flow control permits. The library would buffer any amount without a timeout.
    pub(crate) async fn send(&mut self, mut data: Bytes) -> Result<(), ResponseAborted> {
        while !data.is_empty() {
            self.0.reserve_capacity(data.len());
            let mut capacity = self.0.capacity();
            if capacity == 0 {
                let granted = poll_fn(|context| self.0.poll_capacity(context));
                let granted = Box::pin(timeout(SLOW_CLIENT_TIMEOUT, granted)).await;
                capacity = granted.ok().flatten().ok_or(ResponseAborted)??;
            }
            let part = match capacity < data.len() {
                true => data.split_to(capacity),
                false => std::mem::take(&mut data),
            };
            self.0.send_data(part, false)?;
        }
        Ok(())
    }

    pub(super) fn end(mut self) -> Result<(), ResponseAborted> {
        Ok(self.0.send_data(Bytes::new(), true)?)
    }

    pub(crate) fn end_with(mut self, trailers: HeaderMap) -> Result<(), ResponseAborted> {
        Ok(self.0.send_trailers(trailers)?)
    }
}

async fn unless<T>(
    mut future: Pin<&mut impl Future<Output = T>>,
    mut is_reset: impl FnMut(&mut Context<'_>) -> bool,
) -> Result<T, ResponseAborted> {
    poll_fn(|context| match future.as_mut().poll(context) {
        Poll::Pending if is_reset(context) => Poll::Ready(Err(ResponseAborted)),
        polled => polled.map(Ok),
    })
    .await
}
