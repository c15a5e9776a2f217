//! `GET /v1/activity`: what the clients of the cluster do, as `kvctl top` shows it.

use http::{Response, StatusCode};

use super::context::Context;
use super::error::Error;
use super::response::{self, JSON, Output};
use crate::activity::{Span, summary};
use crate::body::ResponseBody;

pub(super) async fn activity(context: &Context) -> Result<Response<ResponseBody>, Error> {
    let Context { call, query, .. } = context;
    let span = if query.flag("long")? { Span::Long } else { Span::Recent };
    let report = call.handle().activity(call.caller(), call.timeout()).await?;
    let mut output = Output::new(&context.worker);
    output.bytes(summary(&report, span).to_string().as_bytes()).await?;
    output.text("\n");
    Ok(response::whole(StatusCode::OK, JSON, output.finish()?))
}
