//! The use and the limits of each prefix that has a quota.

use std::fmt;

use kvstore::escape::visible;
use kvstore::store::prefix_quota::QuotaStatus;

use super::family::{Families, Sample};

pub(super) fn encode(out: &mut Families<'_>, quotas: &[QuotaStatus]) -> fmt::Result {
    let mut gauge = |name: &str, help, value: fn(&QuotaStatus) -> Option<u64>| {
        // A label is UTF-8, and two prefixes must not get the same one.
        let labels = |it: &QuotaStatus| vec![("prefix", visible(&it.quota.prefix))];
        let series = quotas.iter().filter_map(|it| Some((labels(it), Sample::Gauge(value(it)?))));
        out.many(name, help, series)
    };
    gauge("kvctl_prefix_bytes", "The size of a prefix's keys and values.", |it| Some(it.bytes))?;
    gauge("kvctl_prefix_keys", "The number of keys with a prefix.", |it| Some(it.keys))?;
    gauge("kvctl_prefix_quota_bytes", "A prefix's limit on size.", |it| it.quota.bytes_max)?;
    gauge("kvctl_prefix_quota_keys", "A prefix's limit on keys.", |it| it.quota.keys_max)
}
