//! The files of the web UI, which are embedded in the program. They contain no data of the cluster,
//! so they need no login.

use bytes::Bytes;
use http::header::{
    CACHE_CONTROL, CONTENT_LENGTH, CONTENT_SECURITY_POLICY, CONTENT_TYPE, REFERRER_POLICY,
    X_CONTENT_TYPE_OPTIONS,
};
use http::{HeaderValue, Response};

macro_rules! embed {
    ($($name:literal,)*) => {
        &[$(($name, include_bytes!(concat!("../ui/", $name))),)*]
    };
}

/// Every file under `ui/`, in alphabetical order.
#[rustfmt::skip]
static FILES: &[(&str, &[u8])] = embed![
    "api.js",
    "base.css",
    "clients/chart.js",
    "clients/clients.css",
    "clients/tables.js",
    "clients/view.js",
    "cluster/cluster.css",
    "cluster/columns.js",
    "cluster/headline.js",
    "cluster/logs.js",
    "cluster/model.js",
    "cluster/notes.js",
    "cluster/sentences.js",
    "cluster/servers.js",
    "cluster/timeline.js",
    "cluster/types.js",
    "cluster/view.js",
    "cluster/words.js",
    "demo/client.js",
    "demo/commands.js",
    "demo/controls.js",
    "demo/demo.css",
    "demo/diagram.js",
    "demo/geometry.js",
    "demo/markdown.js",
    "demo/messages.js",
    "demo/network.js",
    "demo/panel.js",
    "demo/partition.js",
    "demo/parts.js",
    "demo/tutorial.js",
    "dom.js",
    "icon.svg",
    "index.html",
    "keys/access.js",
    "keys/bytes.js",
    "keys/changes.js",
    "keys/detail.js",
    "keys/diff.js",
    "keys/edit.js",
    "keys/editor.js",
    "keys/encoding.js",
    "keys/format.js",
    "keys/history.js",
    "keys/keys.css",
    "keys/list.js",
    "keys/listing.js",
    "keys/live.js",
    "keys/outcome.js",
    "keys/pending.js",
    "keys/refresh.js",
    "keys/route.js",
    "keys/store.js",
    "keys/text.js",
    "keys/value.js",
    "keys/view.js",
    "login.js",
    "main.js",
    "pace.js",
    "theme.js",
    "usage/usage.css",
    "usage/view.js",
    "user.js",
];

/// The page runs only its own scripts, contacts only its own server, and cannot parse text as HTML.
const POLICY: &str = "default-src 'none'; script-src 'self'; style-src 'self'; img-src 'self'; \
    connect-src 'self'; base-uri 'none'; form-action 'none'; frame-ancestors 'none'; \
    require-trusted-types-for 'script'";

/// Returns the response to a `GET` of `/` or `/ui/NAME`, or `None` if there is no such file.
#[must_use]
pub fn ui_file(path: &str) -> Option<Response<Bytes>> {
    let name = match path {
        "/" => "index.html",
        // The page's URLs are relative, so it works only at `/`.
        _ => path.strip_prefix("/ui/").filter(|name| *name != "index.html")?,
    };
    let (_, contents) = FILES.iter().find(|(listed, _)| *listed == name)?;
    let mut response = Response::new(Bytes::from_static(contents));
    let headers = response.headers_mut();
    headers.insert(CONTENT_LENGTH, HeaderValue::from(contents.len()));
    for (header, value) in [
        (CONTENT_TYPE, content_type(name)?),
        (CONTENT_SECURITY_POLICY, POLICY),
        (X_CONTENT_TYPE_OPTIONS, "nosniff"),
        (REFERRER_POLICY, "no-referrer"),
        // After an upgrade, a browser must not combine cached files with new ones.
        (CACHE_CONTROL, "no-cache"),
    ] {
        headers.insert(header, HeaderValue::from_static(value));
    }
    Some(response)
}

fn content_type(name: &str) -> Option<&'static str> {
    match name.rsplit_once('.')?.1 {
        "html" => Some("text/html; charset=utf-8"),
        "css" => Some("text/css; charset=utf-8"),
        "js" => Some("text/javascript; charset=utf-8"),
        "svg" => Some("image/svg+xml"),
        _ => None,
    }
}
