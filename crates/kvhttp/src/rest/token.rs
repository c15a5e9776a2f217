//! `/v1/token`: a login whose token no other login shares, and its logout.

use http::header::AUTHORIZATION;
use http::{Response, StatusCode};
use kvstore::wire::auth::Secret;
use serde_json::{Value, json};

use super::context::Context;
use super::error::Error;
use super::headers::{self, Credentials};
use super::response;
use super::write::read_value;
use crate::body::{RequestBody, ResponseBody};

/// Enough for the longest name and password with every character escaped.
const LOGIN_BYTES_MAX: usize = 2 << 10;

pub(super) async fn log_in(
    context: &Context,
    body: &mut RequestBody,
) -> Result<Response<ResponseBody>, Error> {
    let (name, password) = parse_login(&read_value(context, body).await?.0).ok_or_else(|| {
        Error::usage(r#"the body must be JSON of the form {"name":"...","password":"..."}"#)
    })?;
    let Context { call, .. } = context;
    let token = call.handle().issue_private_token((&name, password), call.timeout()).await?;
    Ok(response::json(StatusCode::OK, &json!({ "token": token.0 })))
}

fn parse_login(body: &[u8]) -> Option<(String, Secret)> {
    let body = Some(body).filter(|body| body.len() <= LOGIN_BYTES_MAX)?;
    let login: Value = serde_json::from_slice(body).ok()?;
    let text = |field| login.get(field)?.as_str().map(str::to_owned);
    Some((text("name")?, Secret(text("password")?)))
}

pub(super) async fn log_out(context: &Context) -> Result<Response<ResponseBody>, Error> {
    let presented = headers::only(&context.headers, AUTHORIZATION)?.map(Credentials::parse);
    let Some(Credentials::Token(token)) = presented else {
        return Err(Error::usage("a logout needs its token in the header `Authorization`"));
    };
    context.call.handle().log_out(token, context.call.timeout()).await?;
    Ok(response::json(StatusCode::OK, &json!({})))
}
