//! The request for what fills the store, and its response.

use super::{Golden, encoded};
use crate::store::Revision;
use crate::store::usage::{RowKind, Usage, UsageQuery, UsageReport, UsageRow};
use crate::wire::Consistency;
use crate::wire::frame::Message;
use crate::wire::usage::UsageRequest;

pub(super) fn add(golden: &mut Golden) {
    let query = UsageQuery { prefix: "a".into(), delimiter: "/".into(), depth: 2, limit: 30 };
    let request = UsageRequest { timeout_ms: 1000, consistency: Consistency::Stale, query };
    let bytes = encoded(1, &request);
    golden.add_frame("usage/request", &bytes, &request, |it| UsageRequest::decode_body(&it.body));

    let usage = Usage { keys: 3, live_bytes: 300, history_bytes: 5 };
    let kinds = [RowKind::Prefix, RowKind::Key, RowKind::Others];
    let rows = kinds.map(|kind| UsageRow { depth: 1, kind, name: "a/".into(), usage });
    let report = UsageReport { revision: Revision(7), rows: rows.into() };
    let bytes = encoded(1, &report);
    golden.add_frame("usage/report", &bytes, &report, |it| UsageReport::decode_body(&it.body));
}
