//! `GET /v1/events`: the events that this server logs, as they happen. They contain paths and
//! addresses, so they need the role `root`.

use std::time::{Duration, Instant};

use bytes::Bytes;
use futures_util::FutureExt;
use http::Response;
use kvstore::server::LogSubscription;
use kvstore::service::Scope;
use tokio::time::timeout;

use super::context::Context;
use super::error::Error;
use super::response::Output;
use super::sse::{self, KEEP_ALIVE_INTERVAL, Source};
use crate::body::ResponseBody;

/// An idle stream checks its caller this often.
const CHECK_INTERVAL: Duration = Duration::from_secs(2);

/// The most events that are sent after one check of the caller.
const BATCH_MAX: usize = 256;

pub(super) async fn events(context: Context) -> Result<Response<ResponseBody>, Error> {
    context.call.check_access(Scope::Root).await?;
    let subscription = context.call.handle().subscribe_to_log();
    Ok(sse::respond(context, ": subscribed\n\n".to_owned(), subscription))
}

impl Source for LogSubscription {
    async fn next(&mut self, context: &Context) -> Result<Bytes, Error> {
        let keep_alive_at = Instant::now() + KEEP_ALIVE_INTERVAL;
        let mut output = Output::new(&context.worker);
        while output.len() == 0 {
            let mut records = Vec::new();
            if let Ok(first) = timeout(CHECK_INTERVAL, self.next()).await {
                records.push(first.ok_or_else(Error::stopping)?);
                let waiting = std::iter::from_fn(|| self.next().now_or_never()?);
                records.extend(waiting.take(BATCH_MAX - 1));
            }
            // The check follows the events, so none from after a revocation is sent.
            context.call.check_access(Scope::Root).await?;
            for record in records {
                output.bytes(format!("data: {}\n\n", record.to_json()).as_bytes()).await?;
            }
            if output.len() == 0 && Instant::now() >= keep_alive_at {
                output.text(": keep-alive\n\n");
            }
        }
        output.finish()
    }
}
