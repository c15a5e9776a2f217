//! The REST API under `/v1/`, for curl and shell scripts. `docs/using/REST_API.md` describes it.
//!
//! A handler translates its request into calls of the `Handle`, which decides on consistency and
//! permissions. A response is encoded completely before it is sent, within the server's memory
//! budget, so a slow reader never holds a view of the store.
//!
//! | file | contents |
//! |---|---|
//! | `routes.rs` | the methods, paths and parameters |
//! | `url.rs`, `headers.rs`, `preconditions.rs`, `cursor.rs` | the parsers |
//! | `filter.rs`, `delimiter.rs` | the search and the delimiter of a list |
//! | `envelope.rs` | a request whose URL is in its body |
//! | `context.rs` | a parsed request, and its caller |
//! | `get.rs`, `write.rs`, `pages.rs`, `usage.rs` | the handlers for keys |
//! | `status.rs`, `cluster.rs`, `commands.rs`, `user.rs` | reports on the cluster and the caller |
//! | `token.rs` | login and logout |
//! | `activity.rs` | what the clients of the cluster do |
//! | `watch.rs`, `events.rs`, `sse.rs` | the handlers with server-sent events |
//! | `response.rs`, `error.rs` | response bodies, and errors with their status codes |

mod activity;
mod cluster;
mod commands;
mod context;
mod cursor;
mod delimiter;
mod envelope;
mod error;
mod events;
mod filter;
mod get;
mod headers;
mod pages;
mod preconditions;
mod properties;
mod response;
mod routes;
mod sse;
mod status;
mod token;
mod url;
mod usage;
mod user;
mod watch;
mod write;

use std::rc::Rc;

use bytes::Bytes;
use http::header::{
    ALLOW, CACHE_CONTROL, CONTENT_LENGTH, WWW_AUTHENTICATE, X_CONTENT_TYPE_OPTIONS,
};
use http::request::Parts;
use http::{HeaderValue, Method, Response, StatusCode};
use kvstore::service::Caller;
use tokio::task::spawn_local;

use self::context::{Context, REQUEST_BYTES};
use self::envelope::Envelope;
use self::error::Error;
pub(crate) use self::properties::check_parsers;
use self::routes::Endpoint;
pub(crate) use self::routes::ROUTES;
pub use self::routes::RestRoute;
use crate::body::{RequestBody, ResponseBody};
use crate::rpc::Worker;

pub(crate) fn serves(path: &str) -> bool {
    path == "/v1" || path.starts_with("/v1/")
}

/// The body of the response to a request whose URL and headers exceed `bytes_max`.
pub(crate) fn head_too_large(bytes_max: u32) -> String {
    let message = format!(
        "the URL and headers are too long (limit {bytes_max} bytes); for a long key, use POST \
         /v1/request with a first line such as `GET /v1/kv/KEY` in the body"
    );
    format!("{}\n", Error::new(StatusCode::URI_TOO_LONG, "refused", message).to_json())
}

/// Identifies the caller of another request as the REST API would.
pub(crate) async fn caller(worker: &Rc<Worker>, head: Parts) -> Option<Caller> {
    let query = url::Query::parse("", &[]).ok()?;
    let context = Context::new(worker, head, query).await.ok()?;
    Some(context.call.caller())
}

/// Serves a request. `admitted` is the verdict of the rules for browsers.
pub(crate) async fn serve(
    worker: &Rc<Worker>,
    admitted: Result<(), (StatusCode, String)>,
    head: Parts,
    mut body: RequestBody,
) -> Response<ResponseBody> {
    let is_from_script = head.headers.contains_key("x-requested-with");
    let result = match admitted {
        Ok(()) => route(worker, head, &mut body).await,
        Err((status, reason)) => Err(Error::foreign(status, &reason)),
    };
    discard_in_background(worker, body);
    let mut response = result.unwrap_or_else(Error::into_response);
    let headers = response.headers_mut();
    // A page with its own login form must not make the browser show a password dialog.
    if let Some(challenge) = headers.get_mut(WWW_AUTHENTICATE)
        && is_from_script
        && challenge.as_bytes().starts_with(b"Basic")
    {
        *challenge = HeaderValue::from_static(r#"Bearer realm="kvctl""#);
    }
    headers.insert(X_CONTENT_TYPE_OPTIONS, HeaderValue::from_static("nosniff"));
    headers.insert(CACHE_CONTROL, HeaderValue::from_static("no-store"));
    // A browser sends no `Origin` for an image or a script, but does present its certificate.
    headers.insert("cross-origin-resource-policy", HeaderValue::from_static("same-origin"));
    response
}

async fn route(
    worker: &Rc<Worker>,
    head: Parts,
    body: &mut RequestBody,
) -> Result<Response<ResponseBody>, Error> {
    if head.method == Method::OPTIONS {
        let mut response = response::whole(StatusCode::OK, "text/plain", Bytes::new());
        response.headers_mut().insert(ALLOW, routes::allowed(head.uri.path())?);
        return Ok(response);
    }
    let (mut route, mut key) = routes::find(&head.method, head.uri.path())?;
    let query = url::Query::parse(head.uri.query().unwrap_or_default(), route.parameters)?;
    let mut context = Context::new(worker, head, query).await?;
    if matches!(route.endpoint, Endpoint::Envelope) {
        let envelope = Envelope::read(worker, &context.call, &context.headers, body).await?;
        let (method, path, query) = envelope.target()?;
        (route, key) = routes::find(&method, path)?;
        context.query = url::Query::parse(query, route.parameters)?;
        context.envelope = Some(envelope);
        // The length includes the first line, so it is not that of a value.
        context.headers.remove(CONTENT_LENGTH);
    }
    if matches!(route.endpoint, Endpoint::Watch | Endpoint::Events) {
        context.call = context.call.lasting().await;
    }
    let response = match route.endpoint {
        Endpoint::Get => get::get(&context, key).await,
        Endpoint::Put => write::put(&context, key, body).await,
        Endpoint::Delete => write::delete(&context, key).await,
        Endpoint::List => pages::list(&context).await,
        Endpoint::History => pages::history(&context).await,
        Endpoint::Usage => usage::usage(&context).await,
        Endpoint::Watch => return watch::watch(context).await,
        Endpoint::Status => status::status(&context).await,
        Endpoint::Cluster => cluster::cluster(&context).await,
        Endpoint::User => user::user(&context).await,
        Endpoint::LogIn => token::log_in(&context, body).await,
        Endpoint::LogOut => token::log_out(&context).await,
        Endpoint::Events => return events::events(context).await,
        Endpoint::Activity => activity::activity(&context).await,
        Endpoint::Envelope => Err(Error::usage("/v1/request cannot be nested; name another path")),
    }?;
    if let (Some(mut read), ResponseBody::Whole(body)) = (context.read.take(), response.body()) {
        read.add_bytes(body.len());
    }
    Ok(response)
}

/// Reads and drops the rest of a body, up to a limit, while the response is sent. Some clients stop
/// sending when they see an error, and others read nothing until they have sent everything.
fn discard_in_background(worker: &Worker, mut body: RequestBody) {
    if !body.is_over()
        && let Ok(reservation) = worker.shared.requests.reserve(REQUEST_BYTES)
    {
        spawn_local(async move {
            body.discard().await;
            drop(reservation);
        });
    }
}
