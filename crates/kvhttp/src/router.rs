//! Passes a request that is not gRPC to the code that serves its path.

use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use http::header::{ALLOW, AUTHORIZATION, CONTENT_TYPE, LOCATION};
use http::request::Parts;
use http::{HeaderName, HeaderValue, Method, Request, Response, StatusCode, Uri};
use kvstore::frontend::LOCAL_CLIENTS_ONLY;
use kvstore::server::TAKEOVER_PATH;
use kvstore::service::Caller;
use kvstore::store::prefix_quota::QuotaStatus;
use percent_encoding::percent_decode_str;
use tokio::time::timeout;

use crate::body::{RequestBody, ResponseBody, text};
use crate::browser::{self, BrowserRules, Channel, may_be_from_page};
use crate::etcd::{health, peer_port};
use crate::metrics::{self, Api, Scrape};
use crate::probes::Probe;
use crate::rpc::{Call, Encoding, Routes, Worker};
use crate::{gateway, rest, ui};

const CLUSTER_ID: HeaderName = HeaderName::from_static("x-etcd-cluster-id");

/// How long a scrape waits for a login, and then for the quotas, before it omits their metrics.
const QUOTAS_TIMEOUT: Duration = Duration::from_secs(2);

/// Everything that is needed to serve requests. Each connection has a copy with its own handle.
#[derive(Clone)]
pub(crate) struct Router {
    pub(crate) worker: Rc<Worker>,
    pub(crate) routes: Rc<Routes>,
    pub(crate) browser: Rc<BrowserRules>,
    /// The response at `TAKEOVER_PATH`.
    pub(crate) takeover: Bytes,
    /// Whether the client may reach data only while auth is enabled.
    pub(crate) needs_auth: bool,
    /// Set if the client is beyond the limit on connections, and gets only health checks.
    pub(crate) refusal: Option<Arc<str>>,
}

impl Router {
    /// Whether the client gets only the paths that need no login.
    pub(crate) fn awaits_auth(&self) -> bool {
        self.needs_auth && !self.worker.handle.state().is_auth_enabled
    }

    /// While auth is disabled, any credentials pass.
    fn has_login(&self, head: &Parts) -> bool {
        head.headers.contains_key(AUTHORIZATION) && self.worker.handle.state().is_auth_enabled
    }

    /// Applies the rules for browsers. On a network, proxies and monitors use names of their own,
    /// so the `Host` is checked only where a page could otherwise reach keys.
    fn admit(&self, head: &Parts, channel: Channel) -> Result<(), (StatusCode, String)> {
        let path = head.uri.path();
        if channel == Channel::Network
            && (rest::serves(path) && !self.has_login(head)
                || gateway::serves(path) && may_be_from_page(head))
        {
            self.browser.check_host(head)?;
        }
        self.browser.check(head, channel)
    }

    pub(crate) async fn respond(
        &self,
        request: Request<RequestBody>,
        channel: Channel,
    ) -> Response<ResponseBody> {
        let (mut head, body) = request.into_parts();
        let settings = &self.worker.shared.settings;
        if browser::has_excluded_host(settings, &head, channel) {
            let reason = "this host name is not allowed\nhint: use TLS, or add the name without a \
                          port to `required_hosts` in [http] or to --host-whitelist\n";
            return text(StatusCode::MISDIRECTED_REQUEST, reason);
        }
        let refusal = self.refusal.as_deref().or(self.awaits_auth().then_some(LOCAL_CLIENTS_ONLY));
        if let Some(refusal) = refusal.filter(|_| PublicPath::parse(head.uri.path()).is_none()) {
            return text(StatusCode::SERVICE_UNAVAILABLE, format!("{refusal}\n"));
        }
        // REST and gRPC use the browser's client certificate, so they are closed to other origins.
        let origin = browser::cors_origin(settings, &head)
            .filter(|_| gateway::serves(head.uri.path()) || is_etcd_request(&head));
        // A browser adds the visitor's cookies to the WebSocket of any page.
        if origin.as_ref().is_some_and(|origin| origin == "*")
            && self.admit(&head, channel).is_err()
        {
            head.headers.remove(http::header::COOKIE);
        }
        let admitted = if origin.is_some() { Ok(()) } else { self.admit(&head, channel) };
        let mut response = self.route(head, body, channel, admitted).await;
        origin.into_iter().for_each(|origin| browser::allow_origin(response.headers_mut(), origin));
        response
    }

    async fn route(
        &self,
        head: Parts,
        body: RequestBody,
        channel: Channel,
        admitted: Result<(), (StatusCode, String)>,
    ) -> Response<ResponseBody> {
        let serves_data = channel != Channel::MetricsOnly && self.worker.shared.settings.json_apis;
        if serves_data && rest::serves(head.uri.path()) {
            // The box keeps the futures of all other requests small.
            let response = Box::pin(rest::serve(&self.worker, admitted, head, body)).await;
            self.worker.shared.counts.count_response(Api::Rest, response.status());
            return response;
        }
        if let Some(location) = canonical_location(&head.uri) {
            let mut response = text(StatusCode::TEMPORARY_REDIRECT, "");
            response.headers_mut().insert(LOCATION, location);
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
        if serves_data && gateway::serves(head.uri.path()) {
            let response = match gateway::is_upgrade(&head) {
                true => gateway::handshake(head),
                false => gateway::serve(&self.worker, &self.routes, head, body).await,
            };
            self.worker.shared.counts.count_response(Api::Gateway, response.status());
            return response;
        }
        if serves_data && let Some(file) = ui::ui_file(head.uri.path()) {
            let is_read = head.method == Method::GET || head.method == Method::HEAD;
            return if is_read { file.map(ResponseBody::Whole) } else { allow_only("GET, HEAD") };
        }
        self.serve_public(&head, channel).await
    }

    /// Serves the two paths that etcd's peer port has for other programs, and that of a takeover.
    pub(crate) async fn respond_at_peer_port(
        &self,
        head: &Parts,
        channel: Channel,
    ) -> Response<ResponseBody> {
        if let Err((status, reason)) = self.browser.check(head, channel)
            && may_be_from_page(head)
        {
            return text(status, reason);
        }
        let json = |body: String| gateway::json(StatusCode::OK, ResponseBody::Whole(body.into()));
        match head.uri.path() {
            "/members" | "/version" if head.method != Method::GET => allow_only("GET"),
            "/version" => json(health::version()),
            TAKEOVER_PATH if head.method == Method::GET => {
                gateway::json(StatusCode::OK, ResponseBody::Whole(self.takeover.clone()))
            }
            "/members" => {
                let call = Call::new(Rc::clone(&self.worker), Encoding::Json, None);
                let Ok(members) = peer_port::member_list(call).await else {
                    return text(
                        StatusCode::SERVICE_UNAVAILABLE,
                        "the members are not known yet\n",
                    );
                };
                let id = format!("{:x}", self.worker.handle.state().cluster_id).try_into().ok();
                let mut response = json(members);
                response.headers_mut().extend(id.map(|id| (CLUSTER_ID, id)));
                response
            }
            _ => text(StatusCode::NOT_FOUND, "404 page not found\n"),
        }
    }

    /// Serves the paths that need no login.
    async fn serve_public(&self, head: &Parts, channel: Channel) -> Response<ResponseBody> {
        let Some(path) = PublicPath::parse(head.uri.path()) else {
            return text(StatusCode::NOT_FOUND, "404 page not found\n");
        };
        // etcd serves its metrics for any method, and some load balancers check them with `HEAD`.
        if head.method != Method::GET && !matches!(path, PublicPath::Metrics) {
            return allow_only("GET");
        }
        let call = Call::new(Rc::clone(&self.worker), Encoding::Json, None);
        let query = head.uri.query().unwrap_or("");
        let counts = &self.worker.shared.counts;
        let (status, body) = match path {
            PublicPath::Version => {
                return gateway::json(
                    StatusCode::OK,
                    ResponseBody::Whole(health::version().into()),
                );
            }
            PublicPath::Health => health::report(&call, &counts.health, query).await,
            PublicPath::Probe(probe) => probe.run(call.handle(), &counts.health, query).await,
            PublicPath::Metrics => match self
                .scrape(&call, head, channel)
                .await
                .and_then(metrics::render)
            {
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

    /// Collects the metrics, or returns `None` if the event loop does not respond.
    async fn scrape(&self, call: &Call, head: &Parts, channel: Channel) -> Option<Scrape> {
        let server = metrics::of_server(call.handle()).await?;
        let quotas = match server.has_prefix_quotas {
            true => Box::pin(self.visible_quotas(call, head, channel)).await,
            false => None,
        };
        // A scrape needs no login, so many of them must not delay heartbeats.
        call.take_turn().await;
        Some(Scrape {
            server,
            requests: self.worker.shared.counts.clone(),
            watches: call.handle().watch_metrics(),
            quotas: quotas.unwrap_or_default(),
            has_grpc_histograms: call.settings().grpc_histograms,
        })
    }

    /// A prefix is a part of keys. Unless the operator has published them, a scrape gets only the
    /// quotas of the prefixes that the same request could read through the REST API.
    async fn visible_quotas(
        &self,
        call: &Call,
        head: &Parts,
        channel: Channel,
    ) -> Option<Vec<QuotaStatus>> {
        if call.settings().public_quota_metrics {
            return call.handle().local_quotas(Caller::Server, QUOTAS_TIMEOUT).await.ok();
        }
        if channel == Channel::MetricsOnly || self.awaits_auth() {
            return None;
        }
        if channel == Channel::Network && !self.has_login(head) {
            self.browser.check_host(head).ok()?;
        }
        self.browser.check(head, channel).ok()?;
        let caller =
            timeout(QUOTAS_TIMEOUT, rest::caller(&self.worker, head.clone())).await.ok()??;
        // An ordinary scrape must not appear in the audit log as a denied request.
        if caller == Caller::Anonymous && call.handle().state().is_auth_enabled {
            return None;
        }
        call.handle().local_quotas(caller, QUOTAS_TIMEOUT).await.ok()
    }
}

/// Where etcd redirects a path with empty, `.` or `..` segments, such as `//health`. Only etcd's
/// paths are targets: in the REST API, such segments are part of a key.
fn canonical_location(uri: &Uri) -> Option<HeaderValue> {
    let path = uri.path();
    if !path.as_bytes().windows(2).any(|pair| matches!(pair, b"//" | b"/.")) {
        return None;
    }
    let mut clean = String::new();
    for segment in path.split('/') {
        match segment {
            "" | "." => {}
            ".." => clean.truncate(clean.rfind('/').unwrap_or(0)),
            _ => clean.extend(["/", segment]),
        }
    }
    clean.extend(path.ends_with('/').then_some('/'));
    if clean == path || !gateway::serves(&clean) && PublicPath::parse(&clean).is_none() {
        return None;
    }
    clean.extend(uri.query().into_iter().flat_map(|query| ["?", query]));
    clean.try_into().ok()
}

fn is_etcd_request(head: &Parts) -> bool {
    let path = head.uri.path();
    let is_call = head.method == Method::POST || gateway::is_upgrade(head);
    is_call && gateway::serves(path) || PublicPath::parse(path).is_some()
}

enum PublicPath {
    Version,
    Health,
    Metrics,
    Probe(Probe),
}

impl PublicPath {
    fn parse(path: &str) -> Option<PublicPath> {
        let path = &*percent_decode_str(path).decode_utf8_lossy();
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

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_paths_of_etcd_are_redirected() {
        for (path, expected) in [
            ("//health", Some("/health")),
            ("/a/../../health?x=//", Some("/health?x=//")),
            ("/readyz/.//non_learner", Some("/readyz/non_learner")),
            ("/v3//kv/range", Some("/v3/kv/range")),
            ("/health", None),
            ("//health/", None),
            ("/v3/.a", None),
            ("//v1/kv/a//b", None),
            ("//\\example.com", None),
        ] {
            let location = canonical_location(&path.parse().unwrap());
            assert_eq!(location, expected.map(HeaderValue::from_static), "{path}");
        }
    }
}
