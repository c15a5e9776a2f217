//! `GET /v1/kv/KEY`.

use std::sync::Arc;

use bytes::Bytes;
use http::header::{ETAG, VARY};
use http::{HeaderName, HeaderValue, Response, StatusCode};
use kvstore::Revision;
use kvstore::store::{Content, FeatureLevel, KeyVersion, Keys, Record, Unloaded, View};

use super::context::Context;
use super::error::Error;
use super::headers::prefers_json;
use super::preconditions::{self, Preconditions, Verdict, entity_tag};
use super::response::{self, JSON, Output, borrowed, reserve_versions};
use crate::body::ResponseBody;
use crate::json;

/// The revision of the store that was read. A watch from the next one misses no change.
const REVISION: HeaderName = HeaderName::from_static("kvctl-revision");

pub(super) async fn get(context: &Context, key: Bytes) -> Result<Response<ResponseBody>, Error> {
    let (at, consistency) = (context.query.revision()?, context.query.consistency()?);
    let consistency = context.call.handle().consistency_at(consistency, at);
    let preconditions = Preconditions::parse(&context.headers)?;
    let view = context.read(&Keys::Key(key.clone()), (consistency, FeatureLevel::BASE)).await?;
    let view = view_at(view, at)?;
    context.worker.pacer.pace(view.record(&key).map_or(0, Record::value_len)).await;
    let (revision, found) = (view.revision(), view.record(&key).map(Unloaded::version));
    drop(view);
    let Some(found) = found else {
        return Err(Error::not_found(&key).with_header(REVISION, revision.0.into()));
    };
    let mod_revision = found.selected().state.mod_revision;
    let mut response = match preconditions.evaluate(Some(mod_revision)) {
        Verdict::Proceed => representation(context, found, revision).await?,
        Verdict::IfMatchFailed => return Err(preconditions::failed(&key, Some(mod_revision))),
        Verdict::IfNoneMatchFailed => {
            let mut response = Response::new(ResponseBody::Whole(Bytes::new()));
            *response.status_mut() = StatusCode::NOT_MODIFIED;
            response
        }
    };
    let headers = response.headers_mut();
    headers.insert(ETAG, entity_tag(mod_revision));
    headers.insert(REVISION, revision.0.into());
    headers.insert(VARY, HeaderValue::from_static("accept"));
    Ok(response)
}

async fn representation(
    context: &Context,
    found: Unloaded<KeyVersion>,
    revision: Revision,
) -> Result<Response<ResponseBody>, Error> {
    let found = context.call.handle().load(found).await?;
    let reservation = reserve_versions(&context.worker, [&found].into_iter())?;
    if !prefers_json(&context.headers) {
        let value = reservation.cover(found.value);
        return Ok(response::whole(StatusCode::OK, "application/octet-stream", value));
    }
    let mut object = json::entry(borrowed(&found), Content::KeysAndValues);
    object.insert("revision".to_owned(), revision.0.into());
    let mut output = Output::new(&context.worker);
    output.object(object).await?;
    output.text("\n");
    Ok(response::whole(StatusCode::OK, JSON, output.finish()?))
}

/// The view at an earlier revision, if one is given.
pub(super) fn view_at(view: Arc<View>, revision: Option<Revision>) -> Result<Arc<View>, Error> {
    let Some(revision) = revision else { return Ok(view) };
    Ok(Arc::new(View::clone(&view).at(revision)?))
}
