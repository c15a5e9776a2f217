//! The page's requests to the HTTP addresses of the demo's servers.

use http_body_util::BodyExt;
use hyper::body::Incoming;
use hyper::{Method, Request, StatusCode};
use tokio::net::TcpStream;

use super::{Response, error};
use crate::demo::cluster::DemoCluster;
use crate::demo::http::send;
use crate::demo::network::State;
use crate::exit::Exit;
use crate::failure::Failure;

/// Passes a request to a server, and returns its response as a stream.
pub(super) async fn pass(demo: &DemoCluster, request: Request<Incoming>) -> Response {
    let faults = demo.faults();
    let running = demo.layout.servers.iter().filter(|it| faults.state(&it.id) == State::Running);
    // Any server handles any request, but only one with a majority succeeds.
    let best = running
        .max_by_key(|it| (demo.has_majority(&faults, &it.id), demo.last_reports.led(&it.id)));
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
