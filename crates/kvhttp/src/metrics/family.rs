//! Encodes families of metrics from values that were measured elsewhere.

use std::fmt;

use kvstore::metrics::Histogram;
use prometheus_client::encoding::{DescriptorEncoder, MetricEncoder, NoLabelSet};
use prometheus_client::metrics::MetricType;

/// The names and values of the labels of one series.
pub(super) type Labels = Vec<(&'static str, String)>;

/// The encoder appends `_total` to the name of every counter, but some of etcd's counters lack that
/// suffix. Their names end with this marker, which [`remove_marked_suffixes`] removes with it.
pub(super) const NO_SUFFIX: &str = ":no_suffix";

pub(super) fn remove_marked_suffixes(text: &str) -> String {
    let (marker, mut result) = (format!("{NO_SUFFIX}_total"), String::with_capacity(text.len()));
    for line in text.split_inclusive('\n') {
        // A label may contain any text, and follows the name.
        match line.split_once(&marker).filter(|(name, _)| !name.contains('{')) {
            Some((name, rest)) => result.extend([name, rest]),
            None => result.push_str(line),
        }
    }
    result
}

/// The value of one series.
#[derive(Clone, Copy, Debug)]
pub(super) enum Sample<'a> {
    /// The encoder appends `_total` to the name.
    Counter(u64),
    /// A counter of seconds.
    Seconds(f64),
    Gauge(u64),
    SignedGauge(i64),
    FloatGauge(f64),
    Histogram(&'a Histogram),
    /// A histogram with other bounds: its sum, and the bound and the count of each bucket.
    Buckets(f64, &'a [(f64, u64)]),
}

pub(super) struct Families<'a>(pub(super) DescriptorEncoder<'a>);

impl Families<'_> {
    /// Encodes a metric without labels.
    pub(super) fn one(&mut self, name: &str, help: &str, sample: Sample<'_>) -> fmt::Result {
        sample.encode(self.0.encode_descriptor(name, help, None, sample.metric_type())?)
    }

    /// Encodes metrics without labels whose names start with `prefix`.
    pub(super) fn each(
        &mut self,
        prefix: &str,
        metrics: &[(&str, &str, Sample<'_>)],
    ) -> fmt::Result {
        metrics
            .iter()
            .try_for_each(|(name, help, it)| self.one(&format!("{prefix}{name}"), help, *it))
    }

    /// Encodes a metric with labels, unless it has no series.
    pub(super) fn many<'s>(
        &mut self,
        name: &str,
        help: &str,
        series: impl IntoIterator<Item = (Labels, Sample<'s>)>,
    ) -> fmt::Result {
        let mut series = series.into_iter().peekable();
        let Some((_, first)) = series.peek() else { return Ok(()) };
        let mut family = self.0.encode_descriptor(name, help, None, first.metric_type())?;
        series.try_for_each(|(labels, sample)| sample.encode(family.encode_family(&labels)?))
    }
}

impl Sample<'_> {
    pub(super) fn flag(flag: bool) -> Sample<'static> {
        Sample::Gauge(flag.into())
    }

    fn metric_type(self) -> MetricType {
        match self {
            Sample::Counter(_) | Sample::Seconds(_) => MetricType::Counter,
            Sample::Gauge(_) | Sample::SignedGauge(_) | Sample::FloatGauge(_) => MetricType::Gauge,
            Sample::Histogram(_) | Sample::Buckets(..) => MetricType::Histogram,
        }
    }

    fn encode(self, mut encoder: MetricEncoder<'_>) -> fmt::Result {
        match self {
            Sample::Counter(value) => encoder.encode_counter::<NoLabelSet, _, u64>(&value, None),
            Sample::Seconds(value) => encoder.encode_counter::<NoLabelSet, _, f64>(&value, None),
            Sample::Gauge(value) => encoder.encode_gauge(&value),
            Sample::SignedGauge(value) => encoder.encode_gauge(&value),
            Sample::FloatGauge(value) => encoder.encode_gauge(&value),
            Sample::Histogram(histogram) => {
                let buckets: Vec<(f64, u64)> = histogram.buckets().collect();
                Sample::Buckets(histogram.sum().as_secs_f64(), &buckets).encode(encoder)
            }
            Sample::Buckets(sum, buckets) => {
                let count = buckets.iter().map(|(_, count)| count).sum();
                encoder.encode_histogram::<NoLabelSet>(sum, count, buckets, None)
            }
        }
    }
}
