//! The request headers `Authorization` and `Accept`.

use base64::prelude::{BASE64_STANDARD, Engine};
use http::header::ACCEPT;
use http::{HeaderMap, HeaderName};
use kvstore::wire::auth::Secret;

use super::error::Error;

/// The value of `Authorization`.
#[derive(PartialEq, Eq)]
pub(super) enum Credentials<'a> {
    Token(&'a [u8]),
    /// A user and a password. `None` if they cannot be decoded.
    Basic(Option<(String, Secret)>),
}

impl Credentials<'_> {
    /// A value without a known scheme is a token, as on etcd's API.
    pub(super) fn parse(value: &[u8]) -> Credentials<'_> {
        let after = |scheme: &[u8]| {
            let (given, rest) = value.split_at_checked(scheme.len())?;
            given.eq_ignore_ascii_case(scheme).then(|| rest.trim_ascii())
        };
        let Some(encoded) = after(b"Basic ") else {
            return Credentials::Token(after(b"Bearer ").unwrap_or(value));
        };
        let text = BASE64_STANDARD.decode(encoded).ok().and_then(|it| String::from_utf8(it).ok());
        let parts = text.as_deref().and_then(|text| text.split_once(':'));
        Credentials::Basic(parts.map(|(user, password)| (user.into(), Secret(password.into()))))
    }
}

/// The value of a header that must not be repeated.
pub(super) fn only(headers: &HeaderMap, name: HeaderName) -> Result<Option<&[u8]>, Error> {
    let mut values = headers.get_all(&name).into_iter();
    match (values.next(), values.next()) {
        (value, None) => Ok(value.map(|value| value.as_bytes())),
        _ => Err(Error::usage(format!("the header `{name}` is given more than once"))),
    }
}

/// Whether `Accept` names JSON, and does not prefer bytes. Wildcards select bytes.
pub(super) fn prefers_json(headers: &HeaderMap) -> bool {
    let quality = |wanted: &str| {
        let values = headers.get_all(ACCEPT).into_iter().filter_map(|value| value.to_str().ok());
        let qualities = values.flat_map(|value| value.split(',')).filter_map(|range| {
            let mut parts = range.split(';').map(str::trim);
            parts.next().filter(|media_type| media_type.eq_ignore_ascii_case(wanted))?;
            let weight = parts.find_map(|it| it.strip_prefix("q=").or(it.strip_prefix("Q=")));
            weight.map_or(Some(1.0), |weight| weight.parse().ok())
        });
        qualities.fold(0.0, f32::max)
    };
    let json = quality("application/json");
    json > 0.0 && json >= quality("application/octet-stream")
}
