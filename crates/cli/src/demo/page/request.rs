//! `POST /demo/request`: a read or a write at one server, like `.on` in the shell. The REST API
//! would forward and retry a write, which hides what that server does with it.

use std::time::Duration;

use serde::Deserialize;
use serde_json::{Value, json};

use crate::demo::cluster::DemoCluster;
use crate::failure::Failure;

/// While time is frozen, a request waits for the user's steps.
const FROZEN_TIMEOUT: Duration = Duration::from_secs(100);

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct Request {
    server: String,
    key: String,
    /// Without a value, the request is a read.
    value: Option<String>,
    #[serde(default)]
    stale: bool,
}

/// Returns the value that was read, if any.
pub(super) async fn run(demo: &DemoCluster, body: &str) -> Result<Value, Failure> {
    let Request { server, key, value, stale } = serde_json::from_str(body)
        .map_err(|error| Failure::usage(format!("invalid request: {error}")))?;
    let timeout = if demo.faults().is_frozen { FROZEN_TIMEOUT } else { demo.context.timeout() };
    let context = demo.pin(&demo.context.clone().waiting_for(timeout), &server).await?;
    let client = context.client();
    let entry = match value {
        Some(value) => {
            client.set(key, value).await?;
            demo.timeline.add_acknowledgement();
            Ok(None)
        }
        None if stale => client.get(key).stale().await,
        None => client.get(key).await,
    }?;
    Ok(json!({ "value": entry.as_ref().map(|entry| String::from_utf8_lossy(&entry.value)) }))
}
