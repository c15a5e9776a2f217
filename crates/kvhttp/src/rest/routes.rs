//! The table of routes. The permission tests require a case for each route and parameter.

use bytes::Bytes;
use http::header::ALLOW;
use http::{HeaderValue, Method, StatusCode};

use super::error::{Error, quoted};
use super::url::decode_key;

/// One method on one path of the REST API.
#[derive(Debug)]
#[non_exhaustive]
pub struct RestRoute {
    /// The method. A route for `GET` also serves `HEAD`.
    pub method: &'static str,
    /// The path. If it ends with a slash, a key follows.
    pub path: &'static str,
    /// The names of the query parameters.
    pub parameters: &'static [&'static str],
    pub(super) endpoint: Endpoint,
}

#[derive(Clone, Copy, Debug)]
pub(super) enum Endpoint {
    Get,
    Put,
    Delete,
    List,
    History,
    Usage,
    Watch,
    Status,
    Cluster,
    User,
    LogIn,
    LogOut,
    Events,
    Activity,
    Envelope,
}

pub(crate) static ROUTES: [RestRoute; 15] = [
    route("GET", "/v1/kv/", Endpoint::Get, &["rev", "stale"]),
    route("PUT", "/v1/kv/", Endpoint::Put, &["ttl", "fence"]),
    route("DELETE", "/v1/kv/", Endpoint::Delete, &["fence"]),
    route(
        "GET",
        "/v1/kv",
        Endpoint::List,
        &[
            "key",
            "prefix",
            "start",
            "end",
            "search",
            "delimiter",
            "limit",
            "cursor",
            "rev",
            "keys_only",
            "stale",
        ],
    ),
    route(
        "GET",
        "/v1/history",
        Endpoint::History,
        &["key", "prefix", "limit", "cursor", "rev", "stale"],
    ),
    route("GET", "/v1/usage", Endpoint::Usage, &["prefix", "delimiter", "depth", "limit", "stale"]),
    route("GET", "/v1/watch", Endpoint::Watch, &["key", "prefix", "rev", "after", "prev"]),
    route("GET", "/v1/status", Endpoint::Status, &[]),
    route("GET", "/v1/cluster", Endpoint::Cluster, &["local"]),
    route("GET", "/v1/user", Endpoint::User, &[]),
    route("POST", "/v1/token", Endpoint::LogIn, &[]),
    route("DELETE", "/v1/token", Endpoint::LogOut, &[]),
    route("GET", "/v1/events", Endpoint::Events, &[]),
    route("GET", "/v1/activity", Endpoint::Activity, &["long"]),
    route("POST", "/v1/request", Endpoint::Envelope, &[]),
];

const fn route(
    method: &'static str,
    path: &'static str,
    endpoint: Endpoint,
    parameters: &'static [&'static str],
) -> RestRoute {
    RestRoute { method, path, parameters, endpoint }
}

impl RestRoute {
    fn has_key(&self) -> bool {
        self.path.ends_with('/')
    }
}

fn routes_of(path: &str) -> impl Iterator<Item = &'static RestRoute> {
    ROUTES.iter().filter(move |it| path == it.path || it.has_key() && path.starts_with(it.path))
}

/// Returns the route of a request, and the key in its path. The key is empty if the route has none.
pub(super) fn find(method: &Method, path: &str) -> Result<(&'static RestRoute, Bytes), Error> {
    let name = if method == Method::HEAD { "GET" } else { method.as_str() };
    let Some(route) = routes_of(path).find(|route| route.method == name) else {
        let allowed = allowed(path)?;
        let (name, others) = (quoted(name), allowed.to_str().unwrap_or_default());
        let error = Error::usage(format!("the method {name} is not allowed here; use {others}"));
        return Err(error.with_status(StatusCode::METHOD_NOT_ALLOWED).with_header(ALLOW, allowed));
    };
    match path.strip_prefix(route.path).filter(|_| route.has_key()) {
        Some(key) => Ok((route, decode_key(key)?)),
        None => Ok((route, Bytes::new())),
    }
}

/// The value of `Allow` for a path.
pub(super) fn allowed(path: &str) -> Result<HeaderValue, Error> {
    let methods =
        routes_of(path).map(|it| if it.method == "GET" { "GET, HEAD" } else { it.method });
    let methods = methods.collect::<Vec<_>>().join(", ");
    // The kind is not `not_found`, so that a script cannot take a typo for a missing key.
    HeaderValue::try_from(methods).ok().filter(|it| !it.is_empty()).ok_or_else(|| {
        let known = "/v1/kv/KEY, /v1/kv, /v1/history, /v1/usage, /v1/watch, /v1/status, \
                     /v1/cluster, /v1/activity, /v1/user, /v1/token, /v1/events or /v1/request";
        let error = Error::usage(format!("unknown path {}; use {known}", quoted(path)));
        error.with_status(StatusCode::NOT_FOUND)
    })
}
