//! `/metrics`, in the text format of Prometheus. A metric has etcd's name if it has the same
//! meaning there, so that existing dashboards and alerts work.

mod calls;
mod family;
mod process;
mod server;

use std::fmt;
use std::sync::Arc;
use std::time::Duration;

use kvstore::metrics::ServerMetrics;
use kvstore::service::{Admin, Caller, Inspection, Report, ResponseBody};
use prometheus_client::collector::Collector;
use prometheus_client::encoding::{DescriptorEncoder, prometheus_text};
use prometheus_client::registry::Registry;

pub(crate) use self::calls::{Api, CallCounts, RequestCounts};
use self::family::Families;
use crate::rpc::Call;

pub(crate) const CONTENT_TYPE: &str = prometheus_text::CONTENT_TYPE;

/// The time that the event loop has to report its metrics.
const TIMEOUT: Duration = Duration::from_secs(5);

#[derive(Debug)]
struct Scrape {
    server: Box<ServerMetrics>,
    requests: Arc<RequestCounts>,
}

/// Returns the body of `/metrics`, or `None` if the event loop does not respond.
pub(crate) async fn render(call: &Call, requests: &Arc<RequestCounts>) -> Option<String> {
    let inspection = Admin::Inspect(Inspection::Metrics);
    let response = call.handle().admin(Caller::Server, inspection, TIMEOUT);
    let response = tokio::time::timeout(TIMEOUT, response).await.ok()?.ok()?;
    let ResponseBody::Report(report) = response.body else { return None };
    let Report::Metrics(server) = *report else { return None };
    // A scrape needs no login, so many of them must not delay heartbeats.
    call.take_turn().await;
    let (mut registry, mut text) = (Registry::default(), String::new());
    registry.register_collector(Box::new(Scrape { server, requests: Arc::clone(requests) }));
    prometheus_text::encode(&mut text, &registry).ok()?;
    Some(text)
}

impl Collector for Scrape {
    fn encode(&self, encoder: DescriptorEncoder<'_>) -> fmt::Result {
        let out = &mut Families(encoder);
        server::encode(out, &self.server)?;
        self.requests.encode(out)?;
        process::encode(out)
    }
}
