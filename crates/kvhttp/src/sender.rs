//! The sending half of an HTTP/2 stream.
//!
//! An unfinished response is reset with `INTERNAL_ERROR`, after which clients resume a watch and do
//! not retry a write. The library would send `CANCEL`, which ends a watch permanently.

use std::future::poll_fn;
use std::pin::Pin;
use std::task::{Context, Poll};

use bytes::Bytes;
use h2::server::SendResponse;
use h2::{Reason, SendStream};
use http::{HeaderMap, Response};
use tokio::time::timeout;

use crate::body::SLOW_CLIENT_TIMEOUT;
use crate::rpc::ResponseAborted;

/// A stream whose response has not begun.
pub(crate) struct Responder {
    stream: SendResponse<Bytes>,
    has_responded: bool,
}

/// A stream whose response headers have been sent.
pub(crate) struct Sender {
    stream: SendStream<Bytes>,
    has_ended: bool,
}

impl Drop for Responder {
    fn drop(&mut self) {
        if !self.has_responded {
            self.stream.send_reset(Reason::INTERNAL_ERROR);
        }
    }
}

impl Drop for Sender {
    fn drop(&mut self) {
        if !self.has_ended {
            self.stream.send_reset(Reason::INTERNAL_ERROR);
        }
    }
}

impl From<h2::Error> for ResponseAborted {
    fn from(_: h2::Error) -> ResponseAborted {
        ResponseAborted
    }
}

impl Responder {
    pub(crate) fn new(respond: SendResponse<Bytes>) -> Responder {
        Responder { stream: respond, has_responded: false }
    }

    /// Waits for `future`, unless the client cancels the stream or the connection closes first.
    pub(crate) async fn unless_reset<T>(
        &mut self,
        future: Pin<&mut impl Future<Output = T>>,
    ) -> Result<T, ResponseAborted> {
        unless(future, |context| self.stream.poll_reset(context).is_ready()).await
    }

    pub(crate) fn start(mut self, head: Response<()>) -> Result<Sender, ResponseAborted> {
        self.has_responded = true;
        Ok(Sender { stream: self.stream.send_response(head, false)?, has_ended: false })
    }

    /// Resets a stream that was not processed. gRPC libraries retry it once, without a delay.
    pub(crate) fn refuse(mut self) {
        self.has_responded = true;
        self.stream.send_reset(Reason::REFUSED_STREAM);
    }

    /// Sends a response that has only headers.
    pub(crate) fn end(mut self, head: Response<()>) -> Result<(), ResponseAborted> {
        self.has_responded = true;
        self.stream.send_response(head, true)?;
        Ok(())
    }
}

impl Sender {
    /// See [`Responder::unless_reset`].
    pub(crate) async fn unless_reset<T>(
        &mut self,
        future: Pin<&mut impl Future<Output = T>>,
    ) -> Result<T, ResponseAborted> {
        unless(future, |context| self.stream.poll_reset(context).is_ready()).await
    }

    /// Sends data as flow control permits. The library would buffer any amount without a timeout.
    /// After each timeout, `may_wait` decides whether the client gets more time.
    pub(crate) async fn send(
        &mut self,
        mut data: Bytes,
        may_wait: impl Fn() -> bool,
    ) -> Result<(), ResponseAborted> {
        while !data.is_empty() {
            self.stream.reserve_capacity(data.len());
            let mut capacity = self.stream.capacity();
            if capacity == 0 {
                let granted = poll_fn(|context| self.stream.poll_capacity(context));
                let granted = Box::pin(timeout(SLOW_CLIENT_TIMEOUT, granted)).await;
                if granted.is_err() && may_wait() {
                    continue;
                }
                capacity = granted.ok().flatten().ok_or(ResponseAborted)??;
            }
            let part = match capacity < data.len() {
                true => data.split_to(capacity),
                false => std::mem::take(&mut data),
            };
            self.stream.send_data(part, false)?;
        }
        Ok(())
    }

    pub(crate) fn end(mut self) -> Result<(), ResponseAborted> {
        self.has_ended = true;
        Ok(self.stream.send_data(Bytes::new(), true)?)
    }

    pub(crate) fn end_with(mut self, trailers: HeaderMap) -> Result<(), ResponseAborted> {
        self.has_ended = true;
        Ok(self.stream.send_trailers(trailers)?)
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

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn an_unfinished_response_is_reset_as_an_internal_error() {
        let (near, far) = tokio::io::duplex(1 << 20);
        let (mut client, connection) = h2::client::handshake(near).await.unwrap();
        tokio::spawn(connection);
        let request = http::Request::post("http://a/").body(()).unwrap();
        let (response, mut requests) = client.send_request(request, false).unwrap();
        let mut server = h2::server::handshake(far).await.unwrap();
        let (_, respond) = server.accept().await.unwrap().unwrap();
        tokio::spawn(async move { server.accept().await });
        let sender = Responder::new(respond).start(Response::new(())).unwrap();
        let _unread = response.await.unwrap();
        drop(sender);
        let reason = poll_fn(|context| requests.poll_reset(context)).await.unwrap();
        assert_eq!(reason, Reason::INTERNAL_ERROR);
    }
}
