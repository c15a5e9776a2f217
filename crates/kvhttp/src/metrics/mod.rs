//! `/metrics`, in the text format of Prometheus. A metric has etcd's name if it has the same
//! meaning there, so that existing dashboards and alerts work. The help texts are also the
//! descriptions in `docs/reference/METRICS.md`.
//!
//! A metric of etcd that has no counterpart is absent, because a constant value would look healthy.

mod calls;
mod family;
mod health;
mod latency;
mod peers;
mod process;
mod quotas;
mod server;
mod store;

use std::fmt;
use std::sync::Arc;
use std::time::Duration;

use kvstore::frontend::Handle;
use kvstore::metrics::{FromMetrics, RenderMetrics, ServerMetrics, WatchMetrics};
use kvstore::service::{Admin, Caller, Inspection, Report, ResponseBody};
use kvstore::store::prefix_quota::QuotaStatus;
use prometheus_client::collector::Collector;
use prometheus_client::encoding::{DescriptorEncoder, prometheus_text};
use prometheus_client::registry::Registry;

pub(crate) use self::calls::{Api, CallCounts, CountedCall, RequestCounts};
use self::family::Families;
pub(crate) use self::health::HealthCounts;

pub(crate) const CONTENT_TYPE: &str = prometheus_text::CONTENT_TYPE;

/// The time that the event loop has to report its metrics.
const TIMEOUT: Duration = Duration::from_secs(5);

/// The measurements that one response reports.
#[derive(Debug)]
pub(crate) struct Scrape {
    pub(crate) server: Box<ServerMetrics>,
    pub(crate) requests: Arc<RequestCounts>,
    pub(crate) watches: WatchMetrics,
    /// The quotas that the client may see.
    pub(crate) quotas: Vec<QuotaStatus>,
    pub(crate) has_grpc_histograms: bool,
}

/// Returns the metrics of the event loop, or `None` if it does not respond.
pub(crate) async fn of_server(handle: &Handle) -> Option<Box<ServerMetrics>> {
    let response = handle.admin(Caller::Server, Admin::Inspect(Inspection::Metrics), TIMEOUT);
    let response = tokio::time::timeout(TIMEOUT, response).await.ok()?.ok()?;
    let ResponseBody::Report(report) = response.body else { return None };
    let Report::Metrics(server) = *report else { return None };
    Some(server)
}

/// Returns the body of `/metrics`.
pub(crate) fn render(scrape: Scrape) -> Option<String> {
    let (mut registry, mut text) = (Registry::default(), String::new());
    registry.register_collector(Box::new(scrape));
    prometheus_text::encode(&mut text, &registry).ok()?;
    Some(family::remove_marked_suffixes(&text))
}

impl crate::FrontEnd {
    /// Renders the metrics of a support bundle, with the calls that this front end has served. It
    /// omits the quotas, because their prefixes are parts of keys.
    #[must_use]
    pub fn render_metrics(front_end: Option<&Self>) -> RenderMetrics {
        let requests = front_end.map(|it| Arc::clone(&it.shared.counts)).unwrap_or_default();
        FromMetrics(Arc::new(move |server, watches| {
            let (requests, quotas) = (Arc::clone(&requests), Vec::new());
            render(Scrape { server, requests, watches, quotas, has_grpc_histograms: false })
        }))
    }
}

impl Collector for Scrape {
    fn encode(&self, encoder: DescriptorEncoder<'_>) -> fmt::Result {
        let out = &mut Families(encoder);
        server::encode(out, &self.server)?;
        peers::encode(out, &self.server)?;
        latency::encode(out, &self.server)?;
        store::encode(out, &self.server, self.watches)?;
        quotas::encode(out, &self.quotas)?;
        self.requests.encode(out)?;
        if self.has_grpc_histograms {
            self.requests.encode_histograms(out)?;
        }
        self.requests.health.encode(out)?;
        process::encode(out)
    }
}
