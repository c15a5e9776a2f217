//! The page's requests to the HTTP addresses of the demo's servers.

use std::error::Error;
use std::net::SocketAddrV4;

use bytes::Bytes;
use http_body_util::{BodyExt, Empty};
use hyper::body::{Body, Incoming};
use hyper::client::conn::http1::handshake;
use hyper::header::HOST;
use hyper::{Method, Request, StatusCode};
use hyper_util::rt::TokioIo;
use serde_json::Value;
use tokio::net::TcpStream;
use tokio::task::spawn_local;

use super::reports::Reports;
use super::{Response, error};
use crate::demo::cluster::DemoCluster;
use crate::demo::network::State;
use crate::exit::Exit;
use crate::failure::Failure;

/// Passes a request to a server, and returns its response as a stream.
pub(super) async fn pass(
    demo: &DemoCluster,
    reports: &Reports,
    request: Request<Incoming>,
) -> Response {
    let faults = demo.faults();
    let running = demo.layout.servers.iter().filter(|it| faults.state(&it.id) == State::Running);
    // Any server handles any request, but only one with a majority succeeds.
    let best = running.max_by_key(|it| (demo.has_majority(&faults, &it.id), reports.led(&it.id)));
    let Some(server) = best else {
        let failure = Failure::new(Exit::Unreachable, "no server is running");
        return error(StatusCode::SERVICE_UNAVAILABLE, &failure);
    };
    let id = &server.id;
    let Ok(stream) = TcpStream::connect(server.http).await else {
        let failure = Failure::new(Exit::Unreachable, format!("cannot connect to {id}"));
        return error(StatusCode::SERVICE_UNAVAILABLE, &failure);
    };
    let is_write = matches!(*request.method(), Method::PUT | Method::DELETE)
        && request.uri().path().starts_with("/v1/kv");
    match send(stream, request).await {
        Ok(response) => {
            if is_write && response.status().is_success() {
                demo.timeline.add_acknowledgement();
            }
            response.map(BodyExt::boxed_unsync)
        }
        Err(_) => {
            let text = format!("{id} closed the connection; a write may have been applied");
            error(StatusCode::GATEWAY_TIMEOUT, &Failure::new(Exit::Unknown, text))
        }
    }
}

/// Returns the JSON document at `path`, or `None` after any error.
pub(super) async fn get_json(address: SocketAddrV4, path: &str) -> Option<Value> {
    let request = Request::get(path).header(HOST, address.to_string());
    let request = request.body(Empty::<Bytes>::new()).ok()?;
    let response = send(TcpStream::connect(address).await.ok()?, request).await.ok()?;
    serde_json::from_slice(&response.into_body().collect().await.ok()?.to_bytes()).ok()
}

async fn send<B>(stream: TcpStream, request: Request<B>) -> hyper::Result<hyper::Response<Incoming>>
where
    B: Body<Data = Bytes, Error: Into<Box<dyn Error + Send + Sync>>> + 'static,
{
    // Without this, a body could wait for the acknowledgement of its header.
    let _ = stream.set_nodelay(true);
    let (mut sender, connection) = handshake(TokioIo::new(stream)).await?;
    spawn_local(connection);
    sender.send_request(request).await
}
