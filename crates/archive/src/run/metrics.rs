//! Serves the metrics of a running backup in Prometheus' text format.

use std::convert::Infallible;
use std::sync::Arc;
use std::sync::atomic::AtomicU64;
use std::sync::atomic::Ordering::Relaxed;
use std::time::Duration;

use http_body_util::Full;
use hyper::body::{Bytes, Incoming};
use hyper::header::{CONTENT_TYPE, HeaderValue};
use hyper::server::conn::http1;
use hyper::service::service_fn;
use hyper::{Request, Response, StatusCode};
use hyper_util::rt::TokioIo;
use tokio::net::TcpListener;
use tokio::sync::Semaphore;
use tokio::time::{sleep, timeout};

use crate::archive::Archive;
use crate::time::now_ms;

const CONNECTIONS_MAX: usize = 64;
const CONNECTION_TIMEOUT: Duration = Duration::from_secs(10);

/// The metrics of a backup. Times are in Unix milliseconds, and 0 while they are unknown.
pub struct Metrics {
    archive: Arc<Archive>,
    /// The archive can restore every change up to this time.
    pub(super) current_ms: AtomicU64,
    pub(super) base_ms: AtomicU64,
    pub(super) revision: AtomicU64,
    pub(super) gaps: AtomicU64,
}

impl Metrics {
    /// The metrics of a backup that has not started yet.
    pub fn new(archive: Arc<Archive>) -> Metrics {
        let (current_ms, base_ms, revision, gaps) = Default::default();
        Metrics { archive, current_ms, base_ms, revision, gaps }
    }

    /// Responds to `GET /metrics`, and never returns.
    pub async fn serve(self: Arc<Self>, listener: TcpListener) {
        let slots = Arc::new(Semaphore::new(CONNECTIONS_MAX));
        while let Ok(slot) = Arc::clone(&slots).acquire_owned().await {
            let Ok((stream, _)) = listener.accept().await else {
                sleep(Duration::from_millis(100)).await;
                continue;
            };
            let metrics = Arc::clone(&self);
            let service = service_fn(move |request| {
                std::future::ready(Ok::<_, Infallible>(metrics.respond(&request)))
            });
            let mut builder = http1::Builder::new();
            let connection =
                builder.keep_alive(false).serve_connection(TokioIo::new(stream), service);
            tokio::spawn(async move { (timeout(CONNECTION_TIMEOUT, connection).await, slot).0 });
        }
    }

    fn respond(&self, request: &Request<Incoming>) -> Response<Full<Bytes>> {
        let (status, text) = match request.uri().path() {
            "/metrics" => (StatusCode::OK, self.text()),
            _ => (StatusCode::NOT_FOUND, "not found; use /metrics\n".to_owned()),
        };
        let mut response = Response::new(Full::from(text));
        *response.status_mut() = status;
        let kind = HeaderValue::from_static("text/plain; version=0.0.4; charset=utf-8");
        response.headers_mut().insert(CONTENT_TYPE, kind);
        response
    }

    fn text(&self) -> String {
        let now_ms = now_ms();
        let age = |time: &AtomicU64| match time.load(Relaxed) {
            0 => "+Inf".to_owned(),
            time_ms => {
                Duration::from_millis(now_ms.saturating_sub(time_ms)).as_secs_f64().to_string()
            }
        };
        let count = |counter: &AtomicU64| counter.load(Relaxed).to_string();
        let Archive { failed_requests, written_bytes, .. } = &*self.archive;
        let metrics = [
            (
                "age_seconds",
                "The time since the archive last had every change; infinite without a base.",
                age(&self.current_ms),
            ),
            ("base_age_seconds", "The age of the newest base.", age(&self.base_ms)),
            ("revision", "The latest restorable revision.", count(&self.revision)),
            ("gaps_total", "The gaps that this process has recorded.", count(&self.gaps)),
            ("storage_errors_total", "Failed requests to the storage.", count(failed_requests)),
            ("written_bytes_total", "The size of the written files.", count(written_bytes)),
        ];
        let lines = metrics.map(|(name, help, value)| {
            let kind = if name.ends_with("_total") { "counter" } else { "gauge" };
            let name = format!("kvctl_backup_{name}");
            format!("# HELP {name} {help}\n# TYPE {name} {kind}\n{name} {value}\n")
        });
        lines.concat()
    }
}
