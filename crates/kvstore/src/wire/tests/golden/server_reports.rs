//! The messages with which members request and send their reports.

use std::sync::Arc;

use bytes::BytesMut;
use proptest::prelude::*;
use raft::node::{Boot, Configuration, Incarnation, Index, Position, Term};

use super::super::document::status_report;
use super::clients::activity;
use super::details::latency;
use super::{Golden, every};
use crate::wire::peer::Recipient;
use crate::wire::server_report::{
    self, ENTRIES_MAX, EVENT_BYTES_MAX, EVENTS_MAX, RecentEvent, ReportMessage, SERVER_REPORT,
    ServerReport, WARNINGS_MAX,
};
use crate::wire::{DecodeError, Frame, frame};

const TO: Recipient = Recipient { incarnation: Incarnation(9), boot: Boot(3) };

fn report() -> ServerReport {
    ServerReport {
        status: status_report(),
        is_auth_enabled: true,
        log: vec![Position { index: Index(41), term: Term(6) }],
        events: vec![RecentEvent { time_ms: 300, json: "{}".to_owned() }],
        latency: None,
    }
}

fn body(message: &ReportMessage) -> Vec<u8> {
    encoded(message)[frame::HEADER_BYTES..].to_vec()
}

fn encoded(message: &ReportMessage) -> BytesMut {
    let mut bytes = BytesMut::new();
    server_report::encode(&mut bytes, TO, message).unwrap();
    bytes
}

fn decode(body: Vec<u8>) -> Result<ReportMessage, DecodeError> {
    let frame = Frame { kind: SERVER_REPORT, request_id: 0, body: body.into() };
    server_report::decode(&frame).map(|(_, message)| message)
}

pub(super) fn add(golden: &mut Golden) {
    for (name, message) in every!(ReportMessage {
        "request" ReportMessage::Request => ReportMessage::Request,
        "report" ReportMessage::Report(_) => ReportMessage::Report(Arc::new(report())),
        "activity-request" ReportMessage::ActivityRequest => ReportMessage::ActivityRequest,
        "activity" ReportMessage::Activity(_) => ReportMessage::Activity(activity()),
        "report-with-latency" ReportMessage::ReportWithLatency(..) =>
            ReportMessage::ReportWithLatency(Arc::new(report()), latency()),
    }) {
        let (name, bytes) = (format!("server-report/{name}"), encoded(&message));
        golden.add_frame(name, &bytes, &(TO, message), server_report::decode);
    }
}

#[test]
fn the_largest_report_is_accepted_and_a_larger_one_is_not() {
    let mut largest = report();
    largest.status.members[0].address = "a".repeat(Configuration::ADDRESS_BYTES_MAX as usize);
    largest
        .status
        .members
        .resize(Configuration::MEMBERS_MAX as usize, largest.status.members[0].clone());
    largest.status.warnings = vec!["w".repeat(1024); WARNINGS_MAX];
    largest.log = vec![largest.log[0]; ENTRIES_MAX];
    largest.events =
        vec![RecentEvent { time_ms: u64::MAX, json: "e".repeat(EVENT_BYTES_MAX) }; EVENTS_MAX];
    let is_accepted = |report| decode(body(&ReportMessage::Report(Arc::new(report)))).is_ok();
    assert!(is_accepted(largest.clone()));
    let enlargements: [fn(&mut ServerReport); 6] = [
        |it| it.status.members.push(it.status.members[0].clone()),
        |it| it.status.warnings.push(String::new()),
        |it| it.status.node = "n".repeat(100_000),
        |it| it.log.push(it.log[0]),
        |it| it.events.push(it.events[0].clone()),
        |it| it.events[0].json.push('e'),
    ];
    for (number, enlarge) in enlargements.into_iter().enumerate() {
        let mut report = largest.clone();
        enlarge(&mut report);
        assert!(!is_accepted(report), "enlargement {number}");
    }
}

proptest! {
    #[test]
    fn a_corrupted_report_is_rejected_or_decodes_to_one_that_round_trips(
        edits in proptest::collection::vec(any::<(prop::sample::Index, u8)>(), 1..4),
        cut in 0..2_usize,
    ) {
        let mut bytes = body(&ReportMessage::Report(Arc::new(report())));
        edits.iter().for_each(|(at, byte)| *at.get_mut(&mut bytes) = *byte);
        bytes.truncate(bytes.len() - cut);
        if let Ok(message) = decode(bytes) {
            prop_assert_eq!(decode(body(&message)), Ok(message));
        }
    }
}
