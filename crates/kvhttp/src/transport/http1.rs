//! An HTTP/1.1 connection.

use std::convert::Infallible;
use std::pin::{Pin, pin};
use std::rc::Rc;
use std::task::{Context, Poll};

use bytes::Bytes;
use futures_util::StreamExt;
use http::Request;
use http_body::{Body, Frame, SizeHint};
use hyper::body::Incoming;
use hyper::server::conn::http1::Builder;
use hyper::service::service_fn;
use hyper_util::rt::TokioIo;
use tokio::io::{AsyncRead, AsyncWrite};

use super::HEADER_BYTES_MAX;
use super::body::{RequestBody, ResponseBody};
use super::connection::{Connection, InFlight};
use super::socket::Socket;
use crate::rpc::ResponseAborted;

pub(super) async fn serve<T: AsyncRead + AsyncWrite + Unpin + 'static>(
    connection: &Rc<Connection>,
    socket: Socket<T>,
) {
    let service = service_fn(|mut request: Request<Incoming>| {
        connection.identify(&mut request);
        let in_flight = connection.begin_request();
        async move {
            let Connection { router, channel, .. } = &*in_flight.0;
            let request = request.map(|body| RequestBody::http1(&router.worker, body));
            let response = router.respond(request, *channel).await;
            Ok::<_, Infallible>(response.map(|body| Http1Body { body, _in_flight: in_flight }))
        }
    });
    let protocol = async {
        let mut protocol = pin!(
            Builder::new()
                .max_buf_size(HEADER_BYTES_MAX as usize)
                .writev(true)
                .serve_connection(TokioIo::new(socket.share()), service)
        );
        // An error concerns only this client, and hyper has responded if that was possible.
        tokio::select! {
            biased;
            _ = protocol.as_mut() => return,
            () = connection.stopping() => protocol.as_mut().graceful_shutdown(),
        }
        let _ = protocol.await;
    };
    tokio::select! {
        biased;
        () = socket.drive(protocol) => {}
        () = connection.evicted() => {}
    }
}

struct Http1Body {
    body: ResponseBody,
    _in_flight: InFlight,
}

impl Body for Http1Body {
    type Data = Bytes;
    type Error = ResponseAborted;

    fn poll_frame(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, ResponseAborted>>> {
        match &mut self.body {
            ResponseBody::Whole(data) if data.is_empty() => Poll::Ready(None),
            ResponseBody::Whole(data) => Poll::Ready(Some(Ok(Frame::data(std::mem::take(data))))),
            ResponseBody::Stream(chunks) => chunks.poll_next_unpin(context).map_ok(Frame::data),
        }
    }

    fn size_hint(&self) -> SizeHint {
        match &self.body {
            ResponseBody::Whole(data) => SizeHint::with_exact(data.len() as u64),
            ResponseBody::Stream(_) => SizeHint::default(),
        }
    }
}
