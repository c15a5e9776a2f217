//! An HTTP client for the demo's servers.

use std::error::Error;
use std::net::SocketAddrV4;

use bytes::Bytes;
use http_body_util::{BodyExt, Empty};
use hyper::Request;
use hyper::body::{Body, Incoming};
use hyper::client::conn::http1::handshake;
use hyper::header::HOST;
use hyper_util::rt::TokioIo;
use serde_json::Value;
use tokio::net::TcpStream;
use tokio::task::spawn_local;

/// Returns the JSON document at `path`, or `None` after any error.
pub(super) async fn get_json(address: SocketAddrV4, path: &str) -> Option<Value> {
    let request = Request::get(path).header(HOST, address.to_string());
    let request = request.body(Empty::<Bytes>::new()).ok()?;
    let response = send(TcpStream::connect(address).await.ok()?, request).await.ok()?;
    serde_json::from_slice(&response.into_body().collect().await.ok()?.to_bytes()).ok()
}

pub(super) async fn send<B>(
    stream: TcpStream,
    request: Request<B>,
) -> hyper::Result<hyper::Response<Incoming>>
where
    B: Body<Data = Bytes, Error: Into<Box<dyn Error + Send + Sync>>> + 'static,
{
    // Without this, a body could wait for the acknowledgement of its header.
    let _ = stream.set_nodelay(true);
    let (mut sender, connection) = handshake(TokioIo::new(stream)).await?;
    spawn_local(connection);
    sender.send_request(request).await
}
