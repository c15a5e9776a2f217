//! Responses that are server-sent events. The next events are produced only when the connection
//! has room for them.

use std::time::Duration;

use bytes::Bytes;
use futures_util::{StreamExt, stream};
use http::header::CONTENT_TYPE;
use http::{HeaderValue, Response};

use super::context::Context;
use super::error::Error;
use crate::body::ResponseBody;

/// An idle stream sends a comment this often, so that proxies keep it open and clients can detect a
/// dead connection.
pub(super) const KEEP_ALIVE_INTERVAL: Duration = Duration::from_secs(10);

/// The events of one stream.
pub(super) trait Source: 'static {
    /// Waits for one or more complete events, or for a keep-alive.
    async fn next(&mut self, context: &Context) -> Result<Bytes, Error>;
}

/// Sends `greeting` and then the events of `source`. The last event is an `error`.
pub(super) fn respond(
    context: Context,
    greeting: String,
    source: impl Source,
) -> Response<ResponseBody> {
    let events = stream::unfold(Some((context, source)), async |state| {
        let (context, mut source) = state?;
        let next = async {
            let events = source.next(&context).await?;
            context.check_token_expiry().await.map(|()| events)
        };
        let events = tokio::select! {
            biased;
            _ = context.call.handle().wait_until(|it| it.is_leaving()) => Err(Error::stopping()),
            events = next => events,
        };
        Some(match events {
            Ok(events) => (events, Some((context, source))),
            Err(error) => (format!("event: error\ndata: {}\n\n", error.to_json()).into(), None),
        })
    });
    let body = stream::iter([greeting.into()]).chain(events).map(Ok);
    let mut response = Response::new(ResponseBody::Stream(body.boxed_local()));
    let headers = response.headers_mut();
    headers.insert(CONTENT_TYPE, HeaderValue::from_static("text/event-stream"));
    // nginx would otherwise hold events back until its buffer is full.
    headers.insert("x-accel-buffering", HeaderValue::from_static("no"));
    response
}
