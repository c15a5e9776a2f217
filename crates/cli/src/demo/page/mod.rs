//! The demo's web server. It belongs to the demo's own process, so the page outlives every server.
//!
//! | request | response |
//! |---|---|
//! | `GET /`, `/ui/*` | the files of the web UI |
//! | `GET /v1/cluster` | every server's own report, the faults and the timeline (`reports.rs`) |
//! | `POST /demo/command` | runs the experiment in the body |
//! | `POST /demo/request` | reads or writes a key at one server (`request.rs`) |
//! | `GET`, `POST /demo/tutorial` | the tutorial's text, and one of its commands (`tutorial.rs`) |
//! | `GET /demo/messages` | the Raft messages, as server-sent events |
//! | anything else | is passed to a running server (`upstream.rs`) |
//!
//! The timeline shows keys and values, and the demo knows no users. Once auth has been enabled, the
//! page is therefore only a proxy for the servers' own page.

mod reports;
mod request;
mod tutorial;
mod upstream;

use std::convert::Infallible;
use std::net::Ipv4Addr;
use std::rc::Rc;
use std::time::Duration;

use bytes::Bytes;
use futures_util::stream;
use http_body_util::combinators::UnsyncBoxBody;
use http_body_util::{BodyExt, Full, Limited, StreamBody};
use hyper::body::{Frame, Incoming};
use hyper::header::{CACHE_CONTROL, CONTENT_TYPE, HeaderValue, X_CONTENT_TYPE_OPTIONS};
use hyper::server::conn::http1;
use hyper::service::service_fn;
use hyper::{Method, Request, StatusCode};
use hyper_util::rt::{TokioIo, TokioTimer};
use serde_json::{Value, json};
use tokio::net::{TcpListener, lookup_host};
use tokio::sync::broadcast::error::RecvError;
use tokio::task::spawn_local;
use tokio::time::timeout;

use super::cluster::DemoCluster;
use super::experiment::Experiment;
use super::layout::free_port;
use super::network::accept;
use crate::exit::Exit;
use crate::failure::Failure;

const USUAL_PORT: u16 = 8080;
const BODY_BYTES_MAX: usize = 4096;
const BODY_TIMEOUT: Duration = Duration::from_secs(10);
const KEEP_ALIVE_INTERVAL: Duration = Duration::from_secs(10);

type Response = hyper::Response<UnsyncBoxBody<Bytes, hyper::Error>>;

pub(super) struct Page {
    listener: TcpListener,
    url: String,
}

impl Page {
    /// Listens on `address`, or else on `host`.
    pub(super) async fn bind(address: Option<&str>, host: Ipv4Addr) -> Result<Page, Failure> {
        let address =
            address.map_or_else(|| free_port(host, USUAL_PORT).to_string(), str::to_owned);
        let failed = |error| {
            Failure::new(Exit::Unexpected, format!("cannot listen on {address}: {error}"))
                .hint("choose another address for the page with --http")
        };
        let resolved: Vec<_> = lookup_host(&address).await.map_err(failed)?.collect();
        if !resolved.iter().all(|it| it.ip().is_loopback()) {
            return Err(Failure::usage(format!("{address} is not a loopback address"))
                .detail("the page has no login, and controls processes on this machine")
                .hint("use --http 127.0.0.1:8080, and reach it with: ssh -L 8080:127.0.0.1:8080"));
        }
        let listener = TcpListener::bind(resolved.as_slice()).await.map_err(failed)?;
        let url = format!("http://{}/", listener.local_addr().map_err(failed)?);
        Ok(Page { listener, url })
    }

    pub(super) fn url(&self) -> &str {
        &self.url
    }

    pub(super) async fn serve(self, demo: Rc<DemoCluster>) {
        let site = Rc::new(Site { demo });
        loop {
            let stream = accept(&self.listener).await;
            let site = Rc::clone(&site);
            let service = service_fn(move |request| {
                let site = Rc::clone(&site);
                async move { Ok::<_, Infallible>(site.respond(request).await) }
            });
            let mut builder = http1::Builder::new();
            builder.timer(TokioTimer::new());
            spawn_local(builder.serve_connection(TokioIo::new(stream), service));
        }
    }
}

struct Site {
    demo: Rc<DemoCluster>,
}

impl Site {
    async fn respond(&self, request: Request<Incoming>) -> Response {
        let (head, body) = request.into_parts();
        if let Err((status, reason)) = kvhttp::check_loopback_request(&head) {
            return error(status, &Failure::from_text(Exit::Refused, &reason));
        }
        let (method, path) = (&head.method, head.uri.path());
        if let Some(file) = kvhttp::ui_file(path).filter(|_| method == Method::GET) {
            return file.map(whole);
        }
        let has_auth = self.demo.timeline.has_seen_auth();
        match (method, path) {
            _ if has_auth && path.starts_with("/demo/") => {
                let failure = Failure::new(Exit::Refused, "auth has been enabled in this demo");
                error(StatusCode::FORBIDDEN, &failure.hint("run experiments in the demo's shell"))
            }
            (&Method::POST, "/demo/command") => respond_with(self.run_command(body).await),
            (&Method::POST, "/demo/request") => {
                respond_with(async { request::run(&self.demo, &read(body).await?).await }.await)
            }
            (&Method::GET, "/demo/tutorial") => json(StatusCode::OK, &tutorial::text()),
            (&Method::POST, "/demo/tutorial") => {
                respond_with(async { tutorial::run(&self.demo, &read(body).await?).await }.await)
            }
            (&Method::GET, "/demo/messages") => self.messages(),
            (&Method::GET, "/v1/cluster") if !has_auth => {
                json(StatusCode::OK, &reports::gather(&self.demo).await)
            }
            _ => upstream::pass(&self.demo, Request::from_parts(head, body)).await,
        }
    }

    async fn run_command(&self, body: Incoming) -> Result<Value, Failure> {
        let line = read(body).await?;
        let experiment = Experiment::parse(&line.split_whitespace().collect::<Vec<_>>())?;
        let output = self.demo.run(experiment).await?;
        self.demo.timeline.announce("page", &output);
        Ok(json!({ "output": output }))
    }

    fn messages(&self) -> Response {
        let greeting = Some(": subscribed\n\n".to_owned());
        let state = (greeting, self.demo.network.messages.subscribe());
        let events = stream::unfold(state, async |(greeting, mut messages)| {
            let text = match greeting {
                Some(greeting) => greeting,
                None => match timeout(KEEP_ALIVE_INTERVAL, messages.recv()).await {
                    Ok(Ok(message)) => format!("data: {message}\n\n"),
                    Ok(Err(RecvError::Closed)) => return None,
                    Ok(Err(RecvError::Lagged(_))) | Err(_) => ": keep-alive\n\n".to_owned(),
                },
            };
            Some((Ok(Frame::data(Bytes::from(text))), (None, messages)))
        });
        typed(StatusCode::OK, "text/event-stream", StreamBody::new(events).boxed_unsync())
    }
}

async fn read(body: Incoming) -> Result<String, Failure> {
    let body = timeout(BODY_TIMEOUT, Limited::new(body, BODY_BYTES_MAX).collect());
    let body = body.await.ok().and_then(Result::ok).ok_or_else(|| {
        Failure::usage(format!("the request is incomplete, or exceeds {BODY_BYTES_MAX} bytes"))
    })?;
    Ok(String::from_utf8_lossy(&body.to_bytes()).into_owned())
}

fn respond_with(result: Result<Value, Failure>) -> Response {
    let status = |failure: &Failure| match failure.exit() {
        Exit::Usage => StatusCode::BAD_REQUEST,
        Exit::Unknown => StatusCode::GATEWAY_TIMEOUT,
        _ => StatusCode::CONFLICT,
    };
    result.map_or_else(|it| error(status(&it), &it), |value| json(StatusCode::OK, &value))
}

fn whole(bytes: Bytes) -> UnsyncBoxBody<Bytes, hyper::Error> {
    Full::new(bytes).map_err(|never| match never {}).boxed_unsync()
}

fn json(status: StatusCode, value: &Value) -> Response {
    typed(status, "application/json", whole(format!("{value}\n").into()))
}

/// An error in the format of the REST API.
fn error(status: StatusCode, failure: &Failure) -> Response {
    let (kind, message) = (failure.exit().name(), failure.to_string().replace("\n  ", "\n"));
    json(status, &json!({ "error": { "kind": kind, "message": message } }))
}

fn typed(
    status: StatusCode,
    content_type: &'static str,
    body: UnsyncBoxBody<Bytes, hyper::Error>,
) -> Response {
    let mut response = Response::new(body);
    *response.status_mut() = status;
    let headers = response.headers_mut();
    headers.insert(CONTENT_TYPE, HeaderValue::from_static(content_type));
    headers.insert(X_CONTENT_TYPE_OPTIONS, HeaderValue::from_static("nosniff"));
    headers.insert(CACHE_CONTROL, HeaderValue::from_static("no-store"));
    response
}
