//! Passes a request that is not gRPC to the code that serves its path.

use std::rc::Rc;

use bytes::Bytes;
use http::header::{ALLOW, CONTENT_TYPE, X_CONTENT_TYPE_OPTIONS};
use http::{HeaderValue, Method, Request, Response, StatusCode};

use crate::browser::{BrowserRules, Channel};
use crate::etcd::{health, login_metrics};
use crate::rpc::{Call, Encoding, Routes, Worker};
use crate::transport::{RequestBody, ResponseBody};
use crate::{certificate_metrics, gateway};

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
        if let Err((status, reason)) = self.browser.check(&head, channel) {
            return text(status, reason);
        }
        match (head.uri.path(), &head.method) {
            (_, &Method::OPTIONS) => text(StatusCode::OK, ""),
            (path, _) if gateway::serves(path) => {
                gateway::serve(&self.worker, &self.routes, head, body).await
            }
            ("/version", &Method::GET) => {
                gateway::json(StatusCode::OK, ResponseBody::Whole(health::version().into()))
            }
            ("/health", &Method::GET) => {
                let call = Call::new(Rc::clone(&self.worker), Encoding::Json, None);
                let (status, report) = health::report(&call, head.uri.query().unwrap_or("")).await;
                text(status, report)
            }
            ("/metrics", &Method::GET) => {
                let call = Call::new(Rc::clone(&self.worker), Encoding::Json, None);
                let certificates = certificate_metrics::render(&self.worker.handle).await;
                text(StatusCode::OK, login_metrics(&call) + &certificates)
            }
            ("/version" | "/health" | "/metrics", _) => {
                let mut response = text(StatusCode::METHOD_NOT_ALLOWED, "Method Not Allowed\n");
                response.headers_mut().insert(ALLOW, HeaderValue::from_static("GET"));
                response
            }
            _ => text(StatusCode::NOT_FOUND, "404 page not found\n"),
        }
    }
}

fn text(status: StatusCode, text: impl Into<Bytes>) -> Response<ResponseBody> {
    let mut response = Response::new(ResponseBody::Whole(text.into()));
    *response.status_mut() = status;
    let headers = response.headers_mut();
    headers.insert(CONTENT_TYPE, HeaderValue::from_static("text/plain; charset=utf-8"));
    headers.insert(X_CONTENT_TYPE_OPTIONS, HeaderValue::from_static("nosniff"));
    response
}
