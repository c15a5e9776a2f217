//! Records a span for each sampled gRPC call, as etcd's distributed tracing does.
//!
//! A call that has a W3C `traceparent` header follows the decision of its client. Other calls are
//! sampled at the configured rate. `otlp` sends the spans to the collector.

mod otlp;

use std::cell::RefCell;
use std::rc::Rc;
use std::time::{Duration, Instant};

use http::HeaderMap;
use kvstore::clock;
use kvstore::config::TracingConfig;
use tokio::task::spawn_local;
use tokio::time::{sleep, timeout};
use tonic::Code;

/// How long finished spans are collected before they are sent.
const BATCH_DELAY: Duration = Duration::from_secs(1);

const EXPORT_TIMEOUT: Duration = Duration::from_secs(10);

/// The most spans that wait on one worker. Further ones are dropped.
const WAITING_MAX: usize = 2048;

/// The spans of one worker.
#[derive(Debug)]
pub(crate) struct Tracer {
    config: TracingConfig,
    /// The spans that wait. It is `None` while no task exports them.
    waiting: RefCell<Option<Vec<Span>>>,
}

/// One call.
#[derive(Clone, Debug)]
struct Span {
    trace: u128,
    id: u64,
    parent: Option<u64>,
    /// The path of the method.
    path: String,
    /// Both times are since 1970.
    start: Duration,
    end: Duration,
    code: Code,
}

/// Ends its span when it is dropped.
pub(crate) struct TracedCall {
    tracer: Rc<Tracer>,
    span: Span,
    started: Instant,
}

/// What a `traceparent` header says.
#[derive(Debug, PartialEq, Eq)]
struct Parent {
    trace: u128,
    id: u64,
    is_sampled: bool,
}

impl Tracer {
    /// Returns `None` if tracing is off.
    pub(crate) fn new(config: &TracingConfig) -> Option<Rc<Tracer>> {
        config.collector.as_ref()?;
        Some(Rc::new(Tracer { config: config.clone(), waiting: RefCell::default() }))
    }

    /// Starts the span of a call, if it is sampled.
    #[inline(never)]
    pub(crate) fn start(self: &Rc<Self>, path: &str, head: &HeaderMap) -> Option<Box<TracedCall>> {
        let random = || getrandom::u64().ok().map(|number| number.max(1));
        let parent = head.get("traceparent").and_then(|it| Parent::parse(it.to_str().ok()?));
        let trace = match (&parent, u64::from(self.config.per_million)) {
            (Some(parent), _) => parent.is_sampled.then_some(parent.trace)?,
            (None, 0) => return None,
            (None, rate) => {
                let low = random().filter(|number| number % 1_000_000 < rate)?;
                u128::from(random()?) << 64 | u128::from(low)
            }
        };
        let start = clock::unix_time();
        let span = Span {
            trace,
            id: random()?,
            parent: parent.map(|parent| parent.id),
            path: path.to_owned(),
            start,
            end: start,
            code: Code::Cancelled,
        };
        Some(Box::new(TracedCall { tracer: Rc::clone(self), span, started: Instant::now() }))
    }

    fn add(self: &Rc<Self>, span: Span) {
        let mut waiting = self.waiting.borrow_mut();
        let spans = waiting.get_or_insert_with(|| {
            spawn_local(Rc::clone(self).export());
            Vec::new()
        });
        if spans.len() < WAITING_MAX {
            spans.push(span);
        }
    }

    /// Sends batches until no span waits. A collector that fails must not affect calls, so a batch
    /// is never sent twice.
    async fn export(self: Rc<Self>) {
        loop {
            sleep(BATCH_DELAY).await;
            let Some(spans) = self.waiting.take().filter(|spans| !spans.is_empty()) else { return };
            self.waiting.replace(Some(Vec::new()));
            let _ = timeout(EXPORT_TIMEOUT, otlp::export(&self.config, spans)).await;
        }
    }
}

impl TracedCall {
    pub(crate) fn set_code(&mut self, code: Code) {
        self.span.code = code;
    }
}

impl Drop for TracedCall {
    fn drop(&mut self) {
        self.span.end = self.span.start + self.started.elapsed();
        self.tracer.add(self.span.clone());
    }
}

impl Parent {
    /// Later versions of the header may have further fields.
    fn parse(header: &str) -> Option<Parent> {
        let mut fields = header.split('-');
        let mut number = |digits| {
            let is_valid = |it: &&str| it.len() == digits && it.bytes().all(|it| it != b'+');
            u128::from_str_radix(fields.next().filter(is_valid)?, 16).ok()
        };
        let (version, trace, id, flags) = (number(2)?, number(32)?, number(16)?, number(2)?);
        let id = u64::try_from(id).ok().filter(|id| *id != 0 && trace != 0 && version != 0xff)?;
        Some(Parent { trace, id, is_sampled: flags & 1 == 1 })
    }
}

#[cfg(test)]
mod tests {
    use super::Parent;

    #[test]
    fn only_a_valid_header_names_a_parent() {
        let header = |trace: u128, id: u64, flags| format!("00-{trace:032x}-{id:016x}-{flags}");
        let parent = |is_sampled| Some(Parent { trace: 1 << 100, id: 2, is_sampled });
        assert_eq!(Parent::parse(&header(1 << 100, 2, "01")), parent(true));
        assert_eq!(Parent::parse(&header(1 << 100, 2, "02")), parent(false));
        let invalid = [header(0, 2, "01"), header(1, 0, "01"), header(1, 2, "+1"), "00-é".into()];
        assert!(invalid.iter().all(|header| Parent::parse(header).is_none()));
    }
}
