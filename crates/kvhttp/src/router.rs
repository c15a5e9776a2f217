//! Passes a request that is not gRPC to the code that serves its path.

use std::rc::Rc;

use bytes::Bytes;
use http::header::{ALLOW, CONTENT_TYPE, X_CONTENT_TYPE_OPTIONS};
use http::request::Parts;
use http::{HeaderValue, Method, Request, Response, StatusCode};

use crate::browser::{BrowserRules, Channel, may_be_from_page};
use crate::etcd::health;
use crate::metrics::{self, Api};
use crate::probes::Probe;
use crate::rpc::{Call, Encoding, Routes, Worker};
use crate::transport::{RequestBody, ResponseBody};
use crate::{gateway, rest, ui};

/// Everything that one worker needs to serve requests.
pub(crate) struct Router {
    pub(crate) worker: Rc<Worker>,
    pub(crate) routes: Routes,
    pub(crate) browser: BrowserRules,
}

impl Router {
    pub(crate) async fn respond(
        &self,
        request: Request<RequestBody>,
        channel: Channel,
    ) -> Response<ResponseBody> {
        let (head, body) = request.into_parts();
        let admitted = self.browser.check(&head, channel);
        if channel != Channel::MetricsOnly && rest::serves(head.uri.path()) {
            // The box keeps the futures of all other requests small.
            let response = Box::pin(rest::serve(&self.worker, admitted, head, body)).await;
            self.worker.shared.counts.count_response(Api::Rest, response.status());
            return response;
        }
        // etcd accepts any host, and a reverse proxy may send the name of its upstream group.
        if let Err((status, reason)) = admitted
            && (may_be_from_page(&head) || !is_etcd_request(&head))
        {
            return text(status, reason);
        }
        if head.method == Method::OPTIONS {
            return text(StatusCode::OK, "");
        }
        if channel != Channel::MetricsOnly && gateway::serves(head.uri.path()) {
            let response = gateway::serve(&self.worker, &self.routes, head, body).await;
            self.worker.shared.counts.count_response(Api::Gateway, response.status());
            return response;
        }
        if channel != Channel::MetricsOnly
            && let Some(file) = ui::ui_file(head.uri.path())
        {
            let is_read = head.method == Method::GET || head.method == Method::HEAD;
            return if is_read { file.map(ResponseBody::Whole) } else { allow_only("GET, HEAD") };
        }
        self.serve_public(&head).await
    }

    /// Serves the paths that need no login.
    async fn serve_public(&self, head: &Parts) -> Response<ResponseBody> {
        let Some(path) = PublicPath::parse(head.uri.path()) else {
            return text(StatusCode::NOT_FOUND, "404 page not found\n");
        };
        if head.method != Method::GET {
            return allow_only("GET");
        }
        let call = Call::new(Rc::clone(&self.worker), Encoding::Json, None);
        let query = head.uri.query().unwrap_or("");
        let (status, body) = match path {
            PublicPath::Version => {
                return gateway::json(
                    StatusCode::OK,
                    ResponseBody::Whole(health::version().into()),
                );
            }
            PublicPath::Health => health::report(&call, query).await,
            PublicPath::Probe(probe) => probe.run(call.handle(), query).await,
            PublicPath::Metrics => match metrics::render(&call, &self.worker.shared.counts).await {
                Some(metrics) => {
                    // A client that does not read it must not hold uncounted memory.
                    let Ok(memory) = self.worker.shared.responses.reserve(metrics.capacity())
                    else {
                        return text(StatusCode::SERVICE_UNAVAILABLE, "the server is overloaded\n");
                    };
                    let mut response = text(StatusCode::OK, memory.cover(metrics.into()));
                    let content_type = HeaderValue::from_static(metrics::CONTENT_TYPE);
                    response.headers_mut().insert(CONTENT_TYPE, content_type);
                    return response;
                }
                None => (StatusCode::SERVICE_UNAVAILABLE, "the server does not respond\n".into()),
            },
        };
        text(status, body)
    }
}

fn is_etcd_request(head: &Parts) -> bool {
    let path = head.uri.path();
    head.method == Method::POST && gateway::serves(path) || PublicPath::parse(path).is_some()
}

enum PublicPath {
    Version,
    Health,
    Metrics,
    Probe(Probe),
}

impl PublicPath {
    fn parse(path: &str) -> Option<PublicPath> {
        match path {
            "/version" => Some(PublicPath::Version),
            "/health" => Some(PublicPath::Health),
            "/metrics" => Some(PublicPath::Metrics),
            _ => Probe::at(path).map(PublicPath::Probe),
        }
    }
}

fn allow_only(methods: &'static str) -> Response<ResponseBody> {
    let mut response = text(StatusCode::METHOD_NOT_ALLOWED, "Method Not Allowed\n");
    response.headers_mut().insert(ALLOW, HeaderValue::from_static(methods));
    response
}

fn text(status: StatusCode, text: impl Into<Bytes>) -> Response<ResponseBody> {
    let mut response = Response::new(ResponseBody::Whole(text.into()));
    *response.status_mut() = status;
    let headers = response.headers_mut();
    headers.insert(CONTENT_TYPE, HeaderValue::from_static("text/plain; charset=utf-8"));
    headers.insert(X_CONTENT_TYPE_OPTIONS, HeaderValue::from_static("nosniff"));
    response
}
