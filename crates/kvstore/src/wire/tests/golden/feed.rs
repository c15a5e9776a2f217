//! The requests of a continuous backup, and their responses.

use super::{Golden, encoded};
use crate::store::Revision;
use crate::wire::feed::{Changes, FeedEntry, FeedPage, FeedRequest, Moment};
use crate::wire::frame::Message;
use crate::wire::response::EntryKind;
use crate::wire::snapshot::{ExportFormat, ExportRequest, SnapshotRequest};
use crate::wire::{Consistency, Route};

pub(super) fn add(golden: &mut Golden) {
    let request = FeedRequest { timeout_ms: 1000, after: 300, durable: 5 };
    let bytes = encoded(1, &request);
    golden.add_frame("feed/request", &bytes, &request, |it| FeedRequest::decode_body(&it.body));

    let present = Moment { index: 301, revision: Revision(7), time_ms: 1 << 40 };
    let entries = vec![FeedEntry { term: 3, kind: EntryKind::Command, payload: "ana".into() }];
    let changes = Changes { entries, moments: vec![present] };
    let (after_term, after_checksum) = (Some(2), Some(5));
    let page = FeedPage { cluster_id: [9; 16], present, after_term, after_checksum, changes };
    golden.add_frame("feed/page", &encoded(1, &page), &page, |it| FeedPage::decode_body(&it.body));

    let (consistency, route) = (Consistency::Linearizable, Route::Any);
    for (name, format) in [("etcd", ExportFormat::Etcd), ("replica", ExportFormat::Replica)] {
        let export =
            ExportRequest(SnapshotRequest { timeout_ms: 1000, consistency, route }, format);
        let (name, bytes) = (format!("export/{name}"), encoded(1, &export));
        golden.add_frame(&name, &bytes, &export, |it| ExportRequest::decode_body(&it.body));
    }
}
