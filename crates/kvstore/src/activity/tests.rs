//! Sampling, the bounds of the tables, and the files of the audit log.

use std::sync::Arc;
use std::time::{Duration, Instant};

use bytes::Bytes;
use serde_json::Value;

use super::tables::{RowKey, Tables, prefix_of};
use super::{AuditLog, Client, Description, Outcome, Recorder, Subject};
use crate::config::AuditConfig;
use crate::service::{Caller, ErrorKind, ServiceError};
use crate::store::auth::AuthError;
use crate::store::command::{Command, Operation};
use crate::store::{Condition, Keys, LeaseId};
use crate::wire::activity::{Activity, ITEMS_MAX, Load, OTHERS};

fn recorder() -> Arc<Recorder> {
    Arc::new(Recorder::new(Instant::now(), Duration::from_millis(500)))
}

fn put(key: &[u8], took_us: u32) -> Description {
    let operation = Operation::Set { key, value: b"a secret", condition: Condition::None };
    let subject = Subject::of_command(&Command { session: None, operation }.to_bytes());
    Description { subject, outcome: Outcome::Ok(None), bytes: 1, took_us, waited_us: took_us }
}

fn audited(directory: &tempfile::TempDir, bytes_max: u64) -> Client {
    let (recorder, path) = (recorder(), directory.path().join("log/audit"));
    let config = AuditConfig { bytes_max, ..AuditConfig::default() };
    recorder.start_audit(AuditLog::open((&path, &config), "s1", |_| {}).unwrap());
    Client::new(&recorder, None)
}

/// Waits until the current file has a line with this text, and returns all of its lines.
fn lines_with(directory: &tempfile::TempDir, wanted: &str) -> Vec<Value> {
    let deadline = Instant::now() + Duration::from_mins(1);
    loop {
        let text = std::fs::read_to_string(directory.path().join("log/audit")).unwrap_or_default();
        if text.contains(wanted) && text.ends_with('\n') {
            return text.lines().map(|line| serde_json::from_str(line).unwrap()).collect();
        }
        assert!(Instant::now() < deadline, "no line has {wanted}");
        std::thread::sleep(Duration::from_millis(5));
    }
}

#[test]
fn a_prefix_ends_with_the_second_slash_or_the_first_word() {
    for (key, prefix) in [
        ("/registry/pods/default/web", "/registry/pods/"),
        ("app/port", "app/"),
        ("session-4711", "session"),
        ("", ""),
    ] {
        assert_eq!(prefix_of(key.as_bytes()), prefix.as_bytes());
    }
    assert_eq!(prefix_of(&[b'k'; 5000]).len(), 64);
}

#[test]
fn samples_add_up_to_the_number_of_requests() {
    let client = Client::new(&recorder(), None);
    let weights = Vec::from_iter((0..100_000).map(|_| client.sample((0, 1), 100)));
    assert!(weights[..128].iter().all(|weight| *weight == 1));
    assert!(weights.iter().filter(|weight| **weight > 0).count() < 1000);
    assert!((95_000..105_000).contains(&weights.iter().sum::<u32>()));
    assert_eq!([client.sample((0, 500_000), 100), client.sample((0, 1), 1 << 20)], [1, 1]);
}

#[test]
fn a_full_table_keeps_its_total_and_names_the_user_with_many_prefixes() {
    let (mut tables, mut report) = (Tables::default(), Activity::default());
    let load = Load { requests: 1, ..Load::default() };
    for number in 0..50_000_u32 {
        let user = if number % 2 == 0 { "flood".to_owned() } else { format!("user{number}") };
        let key = RowKey {
            operation: Some("put"),
            address: Some(None),
            user: Some(user.into()),
            prefix: Some(Bytes::from(number.to_string())),
        };
        tables.add(Duration::from_micros(u64::from(number) * 100), key, (load, 0));
    }
    tables.report(Duration::from_secs(6), &mut report);
    for rows in [&report.recent.rows, &report.long.rows] {
        assert!(rows.len() <= ITEMS_MAX);
        assert_eq!(rows.iter().map(|row| row.load.requests).sum::<u64>(), 50_000);
        let row = rows.iter().find(|row| row.user == "flood" && row.prefix == OTHERS).unwrap();
        assert!(row.load.requests > 20_000);
    }
    tables.report(Duration::from_mins(7), &mut report);
    assert!(report.long.rows.is_empty() && report.recent.rows.is_empty());
}

#[test]
fn one_slow_client_does_not_replace_the_slow_requests_of_another() {
    let recorder = recorder();
    let client = |address: &str| Client::new(&recorder, address.parse().ok());
    client("127.0.0.2:1").record(&Caller::Anonymous, put(b"rare", 600_000), 1);
    for _ in 0..200 {
        client("127.0.0.3:1").record(&Caller::Anonymous, put(b"often", 700_000), 1);
    }
    assert_eq!(recorder.report(None).slow[0].keys, "rare");
    assert_eq!(recorder.take_slow_request().unwrap().request.keys, "often");
    assert!(recorder.take_slow_request().is_none());
}

#[test]
fn the_table_of_lease_holders_is_bounded() {
    let recorder = recorder();
    for id in 1..100_000 {
        let (lease, at) = (LeaseId::new(id).unwrap(), Duration::from_millis(id));
        recorder.holders().on_renewal(lease, ("ana".into(), None), at);
    }
    let holders = recorder.holders().lease_holders(|_, _| true);
    assert!((12_000..=16 << 10).contains(&holders[0].count));
}

#[test]
fn a_key_in_the_audit_log_stays_text() {
    let directory = tempfile::tempdir().unwrap();
    let client = audited(&directory, 1 << 20);
    let hostile = "a\"}\n{\u{1b}[2J\u{9b}\u{202e}";
    for key in [hostile.as_bytes(), b"\xff\x00", &[b'k'; 2000], b"last"] {
        client.record(&Caller::Anonymous, put(key, 1), 1);
    }
    let lines = lines_with(&directory, "last");
    assert_eq!(lines[0]["keys"][0]["key"], hostile);
    assert_eq!(lines[1]["keys"][0]["key_hex"], "ff00");
    assert_eq!(lines[2]["keys"][0]["truncated"], true);
    let text = std::fs::read_to_string(directory.path().join("log/audit")).unwrap();
    assert!(text.is_ascii() && !text.contains('\u{1b}') && !text.contains("secret"), "{text}");
}

#[test]
fn the_audit_log_stays_within_its_size() {
    let directory = tempfile::tempdir().unwrap();
    let client = audited(&directory, 10_000);
    for number in 0..=500 {
        client.record(&Caller::Anonymous, put(format!("key{number}").as_bytes(), 1), 1);
    }
    lines_with(&directory, "key500");
    let files = std::fs::read_dir(directory.path().join("log")).unwrap();
    let sizes = Vec::from_iter(files.map(|file| file.unwrap().metadata().unwrap().len()));
    assert!(sizes.len() == 2 && sizes.iter().all(|size| *size <= 5000), "{sizes:?}");
}

#[test]
fn lines_that_cannot_be_written_are_counted_in_the_audit_log() {
    let directory = tempfile::tempdir().unwrap();
    let (client, folder) = (audited(&directory, 1 << 20), directory.path().join("log"));
    std::fs::remove_dir_all(&folder).unwrap();
    for _ in 0..3 {
        client.record(&Caller::Anonymous, put(b"key", 1), 1);
    }
    while client.recorder().lost_audit_lines() < 3 {
        client.recorder().flush_audit();
    }
    assert!(client.recorder().audit_problem().is_some());
    std::fs::create_dir(&folder).unwrap();
    let lines = lines_with(&directory, "lost");
    assert_eq!((lines.len(), &lines[0]["lines"]), (1, &3.into()));
}

#[test]
fn a_large_request_hides_no_key_and_a_denied_one_takes_little_space() {
    let directory = tempfile::tempdir().unwrap();
    let client = audited(&directory, 1 << 30);
    let large = |outcome| {
        let mut description = Description { outcome, ..put(b"first", 1) };
        let filler = ("delete", Keys::Key(vec![1; 1024].into()));
        description.subject.keys.extend(std::iter::repeat_n(filler, 100));
        description.subject.keys.push(("delete", Keys::Key("victim".into())));
        description
    };
    let denied = ServiceError::not_applied(ErrorKind::Auth(AuthError::InvalidLogin), "denied");
    for _ in 0..1000 {
        client.record(&Caller::Anonymous, large(Outcome::Failed(denied.clone())), 1);
    }
    client.record(&Caller::Anonymous, large(Outcome::Ok(None)), 1);
    let lines = lines_with(&directory, "victim");
    let with = |result: &str| Vec::from_iter(lines.iter().filter(|it| it["result"] == result));
    assert!(with("denied").iter().all(|line| line["omitted_keys"] == 101));
    assert!(with("denied").len() < 1000);
    assert_eq!(with("denied").len() as u64 + client.recorder().lost_audit_lines(), 1000);
    assert_eq!(
        with("ok").iter().map(|it| it["keys"].as_array().unwrap().len()).sum::<usize>(),
        102
    );
}
