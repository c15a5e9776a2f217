//! The handshake that upgrades a gateway request to a WebSocket (RFC 6455, section 4.2).
//!
//! The connection then makes one ordinary call. As in etcd, that call gets no header of the
//! handshake except a token, which a browser can pass only as a subprotocol or as a cookie.

use base64::Engine;
use base64::prelude::BASE64_STANDARD;
use bytes::Bytes;
use http::header::{
    AUTHORIZATION, CONNECTION, COOKIE, SEC_WEBSOCKET_ACCEPT, SEC_WEBSOCKET_KEY,
    SEC_WEBSOCKET_PROTOCOL, SEC_WEBSOCKET_VERSION, UPGRADE,
};
use http::request::Parts;
use http::{HeaderMap, HeaderName, HeaderValue, Method, Request, Response, StatusCode};
use tungstenite::handshake::derive_accept_key;

use crate::body::{ResponseBody, text};

/// The extension of a response that accepts an upgrade. It has the head of the call to make.
#[derive(Clone, Debug)]
pub(crate) struct Upgrade(pub(crate) Parts);

pub(crate) fn is_upgrade(head: &Parts) -> bool {
    lists(&head.headers, UPGRADE, "websocket") && lists(&head.headers, CONNECTION, "upgrade")
}

/// Accepts or rejects an upgrade. Any path is accepted, and errors of the call arrive as messages.
pub(crate) fn handshake(head: Parts) -> Response<ResponseBody> {
    let accept = match accept_key(&head) {
        Ok(accept) => accept,
        Err(status) => {
            let reason = status.canonical_reason().unwrap_or_default();
            let mut response = text(status, format!("{reason}\n"));
            response.headers_mut().insert(SEC_WEBSOCKET_VERSION, HeaderValue::from_static("13"));
            return response;
        }
    };
    let mut response = Response::new(ResponseBody::Whole(Bytes::new()));
    *response.status_mut() = StatusCode::SWITCHING_PROTOCOLS;
    let headers = response.headers_mut();
    headers.insert(UPGRADE, HeaderValue::from_static("websocket"));
    headers.insert(CONNECTION, HeaderValue::from_static("Upgrade"));
    headers.insert(SEC_WEBSOCKET_ACCEPT, accept);
    if subprotocols(&head.headers).starts_with("Bearer") {
        headers.insert(SEC_WEBSOCKET_PROTOCOL, HeaderValue::from_static("Bearer"));
    }
    let (mut call, ()) = Request::new(()).into_parts();
    call.headers.extend(authorization(&head.headers).map(|value| (AUTHORIZATION, value)));
    (call.method, call.uri) = (Method::POST, head.uri);
    response.extensions_mut().insert(Upgrade(call));
    response
}

fn accept_key(head: &Parts) -> Result<HeaderValue, StatusCode> {
    if head.method != Method::GET {
        return Err(StatusCode::METHOD_NOT_ALLOWED);
    }
    let is_nonce = |key: &&HeaderValue| BASE64_STANDARD.decode(key).is_ok_and(|it| it.len() == 16);
    let key = head.headers.get(SEC_WEBSOCKET_KEY).filter(is_nonce);
    let key = key.filter(|_| lists(&head.headers, SEC_WEBSOCKET_VERSION, "13"));
    let accept = key.and_then(|key| derive_accept_key(key.as_bytes()).try_into().ok());
    accept.ok_or(StatusCode::BAD_REQUEST)
}

/// The token in the cookie `token`, or else in the subprotocols `Bearer, TOKEN`.
fn authorization(headers: &HeaderMap) -> Option<HeaderValue> {
    let cookie = items(headers, COOKIE, b';').find_map(|cookie| cookie.strip_prefix(b"token="));
    let token = match cookie {
        Some([b'"', token @ .., b'"']) => token,
        Some(token) => token,
        None => subprotocols(headers).split_once("Bearer,")?.1.trim().as_bytes(),
    };
    HeaderValue::from_bytes(&[b"Bearer ", token].concat()).ok()
}

fn subprotocols(headers: &HeaderMap) -> &str {
    headers.get(SEC_WEBSOCKET_PROTOCOL).and_then(|it| it.to_str().ok()).unwrap_or_default()
}

fn lists(headers: &HeaderMap, name: HeaderName, wanted: &str) -> bool {
    items(headers, name, b',').any(|item| item.eq_ignore_ascii_case(wanted.as_bytes()))
}

fn items(headers: &HeaderMap, name: HeaderName, separator: u8) -> impl Iterator<Item = &[u8]> {
    let values = headers.get_all(name).into_iter().map(HeaderValue::as_bytes);
    values.flat_map(move |it| it.split(move |byte| *byte == separator)).map(<[u8]>::trim_ascii)
}
