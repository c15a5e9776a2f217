//! `GET /v1/usage`: what fills the store, as `kvctl du` shows it.

use std::time::Duration;

use http::{Response, StatusCode};
use kvstore::store::usage::UsageQuery;

use super::context::Context;
use super::error::Error;
use super::response::{self, JSON, Output};
use crate::body::ResponseBody;
use crate::json;

/// A large store takes longer than other requests may. The web UI waits for 15 seconds.
const TIMEOUT: Duration = Duration::from_secs(14);

pub(super) async fn usage(context: &Context) -> Result<Response<ResponseBody>, Error> {
    let Context { call, query, .. } = context;
    let number = |name, default| -> Result<u32, Error> {
        Ok(query.number(name, 0)?.map_or(default, |it| u32::try_from(it).unwrap_or(u32::MAX)))
    };
    let wanted = UsageQuery {
        prefix: query.get("prefix").cloned().unwrap_or_default(),
        delimiter: query.get("delimiter").cloned().unwrap_or_else(|| "/".into()),
        depth: number("depth", UsageQuery::DEPTH_DEFAULT)?,
        limit: number("limit", UsageQuery::LIMIT_DEFAULT)?,
    };
    let request = (wanted, query.consistency()?);
    let report = call.handle().usage(call.caller(), request, call.timeout().max(TIMEOUT)).await?;
    let mut output = Output::new(&context.worker);
    output.text(&format!("{{\"revision\":{},\"rows\":[", report.revision));
    for (index, row) in report.rows.iter().enumerate() {
        output.text(if index == 0 { "" } else { "," });
        output.object(json::usage_row(row)).await?;
    }
    output.text("]}\n");
    Ok(response::whole(StatusCode::OK, JSON, output.finish()?))
}
