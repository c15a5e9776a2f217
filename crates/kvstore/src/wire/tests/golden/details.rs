//! The request for a server's details, and its report.

use bytes::BytesMut;

use super::{Golden, encoded};
use crate::store::FeatureLevel;
use crate::wire::details::{DetailReport, Details, ReservedMember, WriteRefusal};
use crate::wire::frame::Message;
use crate::wire::latency::{Latency, LatencyReport};

pub(super) fn latency() -> LatencyReport {
    LatencyReport {
        sync: Some(Latency { recent_us: 300, slow_us: None }),
        sync_pending_us: 7,
        syncs_inline: true,
        round_trips: vec![("s2".to_owned(), Latency { recent_us: 9, slow_us: Some(300) })],
    }
}

fn report(refusal: WriteRefusal) -> DetailReport {
    DetailReport {
        version: "1.2.3".to_owned(),
        http_url: Some("http://h:2379".to_owned()),
        disk_free_bytes: Some(300),
        write_refusal: Some(refusal),
        damaged_entries: 2,
        settings: vec![("limits.quota".to_owned(), "2GiB".to_owned())],
        unconnected_voters: vec!["s3".to_owned()],
        name: None,
        etcd_files: None,
        differs_from: Vec::new(),
        last_term: None,
        build_commit: None,
        level_hold: None,
        ..DetailReport::default()
    }
}

fn named_report() -> DetailReport {
    DetailReport { name: Some("node.example".to_owned()), ..report(WriteRefusal::QUOTA) }
}

fn damage_report() -> DetailReport {
    DetailReport {
        damaged_values: 2,
        damaged_keys: vec!["a".into()],
        purge_step: Some("log".to_owned()),
        purge_bytes_left: 300,
        ..DetailReport::default()
    }
}

pub(super) fn add(golden: &mut Golden) {
    let request = Details { timeout_ms: 1000 };
    let bytes = encoded(1, &request);
    golden.add_frame("details/request", &bytes, &request, |it| Details::decode_body(&it.body));
    let differs_from = vec!["s2".to_owned()];
    let (build_commit, level_hold) = (Some("0123abcd".to_owned()), Some(FeatureLevel(0)));
    let reserved_members =
        vec![ReservedMember { number: 300, address: "h:2380".to_owned(), is_learner: true }];
    for (name, report) in [
        ("details/report/empty", DetailReport::default()),
        ("details/report/disk-full", report(WriteRefusal::DISK_FULL)),
        ("details/report/quota", report(WriteRefusal::QUOTA)),
        ("details/report/named", named_report()),
        ("details/report/mismatch", DetailReport { differs_from, ..DetailReport::default() }),
        ("details/report/term", DetailReport { last_term: Some(7), ..DetailReport::default() }),
        ("details/report/commit", DetailReport { build_commit, ..DetailReport::default() }),
        ("details/report/hold", DetailReport { level_hold, ..DetailReport::default() }),
        ("details/report/damage", damage_report()),
        ("details/report/latency", DetailReport { latency: Some(latency()), ..damage_report() }),
        (
            "details/report/other-cluster",
            DetailReport { sees_other_cluster: true, ..damage_report() },
        ),
        ("details/report/reserved", DetailReport { reserved_members, ..DetailReport::default() }),
    ] {
        let bytes = encoded(1, &report);
        golden.add_frame(name, &bytes, &report, |it| DetailReport::decode_body(&it.body));
    }
}

#[test]
fn a_report_may_have_later_fields_but_must_not_be_truncated() {
    let (report, mut body) = (report(WriteRefusal::QUOTA), BytesMut::new());
    report.encode_body(&mut body);
    for length in 0..body.len() {
        assert!(DetailReport::decode_body(&body.clone().freeze().slice(..length)).is_err());
    }
    body.extend_from_slice(b"\0\0\0\0\0\0\0\0\0\0\0\0\0\0\0later");
    assert_eq!(DetailReport::decode_body(&body.split().freeze()), Ok(report));
    named_report().encode_body(&mut body);
    assert!(DetailReport::decode_body(&body.clone().freeze().slice(..body.len() - 1)).is_err());
    body.extend_from_slice(b"\x01\x01d\0\0\0\0\0\0\0\0\0\0\0\0\0later");
    let with_files = DetailReport { etcd_files: Some("d".to_owned()), ..named_report() };
    assert_eq!(DetailReport::decode_body(&body.freeze()), Ok(with_files));
}
