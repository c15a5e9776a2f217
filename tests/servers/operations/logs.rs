//! The log of a server: its formats and levels, silent followers, and summaries.

use std::io::{Read, Write};
use std::net::TcpStream;
use std::process::Stdio;
use std::time::Duration;

use rustix::process::{Pid, Signal, kill_process};
use serde_json::Value;
use verify::cluster::{Cluster, EventStream, clean_command, eventually};

const KVCTL: &str = env!("CARGO_BIN_EXE_kvctl-under-test");
const LIMIT: Duration = Duration::from_secs(60);

fn events(stream: &EventStream) -> Vec<Value> {
    stream.lines().iter().map(|line| serde_json::from_str(line).expect(line)).collect()
}

/// Whether `text` is a time such as `2026-03-02T09:14:07.218Z`.
fn is_timestamp(text: &str) -> bool {
    text.replace(|it: char| it.is_ascii_digit(), "0") == "0000-00-00T00:00:00.000Z"
}

/// Returns the log of a server that starts with `options` and `--insecure`, and then shuts down.
fn log_with(options: &[&str], data: &str) -> Vec<String> {
    let cluster = Cluster::new(KVCTL, 1);
    let mut command = clean_command(KVCTL);
    command.args(["serve", "--id", "s1", "--insecure", "--config"]).arg(cluster.config());
    command.args(options).arg("--data").arg(cluster.directory().join(data));
    command.arg("--exit-with").arg(std::process::id().to_string());
    let child = command.stdin(Stdio::null()).stderr(Stdio::piped()).spawn().unwrap();
    cluster.leader();
    kill_process(Pid::from_child(&child), Signal::TERM).unwrap();
    let output = child.wait_with_output().unwrap();
    assert!(output.status.success(), "{output:?}");
    String::from_utf8(output.stderr).unwrap().lines().map(str::to_owned).collect()
}

#[test]
fn a_file_name_cannot_forge_a_line_in_either_format() {
    let data = "a\n2026-01-01T00:00:00.000Z ERROR s1 forged \"\u{1b}[2J";
    let mut names = Vec::new();
    for line in log_with(&["--log-format", "text"], data) {
        let words: Vec<&str> = line.split_whitespace().collect();
        assert!(is_timestamp(words[0]) && ["INFO", "WARN"].contains(&words[1]), "{line}");
        assert!(words[2] == "s1" && !line.contains(char::is_control), "{line}");
        names.push(words[3].to_owned());
    }
    assert!(names.contains(&"listening".to_owned()) && names.ends_with(&["stopped".to_owned()]));

    let lines = log_with(&[], data);
    let events: Vec<Value> = lines.iter().map(|it| serde_json::from_str(it).expect(it)).collect();
    for event in &events {
        assert!(is_timestamp(event["time"].as_str().unwrap()) && event["time_ms"].is_u64());
        assert!(event["severity"] == "info" || event["severity"] == "warn", "{event}");
        assert!(!event["story"].as_str().unwrap().contains(char::is_control), "{event}");
    }
    let listening = events.iter().find(|event| event["event"] == "listening").unwrap();
    assert!(listening["data"].as_str().unwrap().ends_with(data), "{listening}");
}

#[test]
fn the_level_warn_omits_normal_operation() {
    let lines = log_with(&["--log-level", "warn"], "s1");
    assert!(lines.iter().all(|line| line.contains(r#""severity":"warn""#)), "{lines:#?}");
    assert!(lines.iter().any(|line| line.contains(r#""kind":"insecure""#)), "{lines:#?}");
}

#[test]
fn the_leader_reports_a_silent_follower_and_its_return() {
    let cluster = Cluster::started(KVCTL, 3);
    let follower = cluster.follower();
    // A busy machine can cause an election at any time, so the logs of all servers are searched.
    let find = |name: &str, after: &Value| {
        let mut all = cluster.servers().iter().flat_map(|server| events(server.events()));
        all.find(|event| {
            let is_later = event["time_ms"].as_u64() >= after["time_ms"].as_u64();
            event["event"] == name && event["follower"] == follower.as_str() && is_later
        })
    };
    cluster.server(&follower).pause();
    let silent = eventually("follower-silent", LIMIT, || find("follower-silent", &Value::Null));
    assert_eq!(silent["severity"], "warn");
    assert!(silent["silent_ms"].as_u64() >= Some(2000), "{silent}");
    cluster.server(&follower).resume();
    let back = eventually("follower-back", LIMIT, || find("follower-back", &silent));
    assert!(back["silent_ms"].as_u64() >= silent["silent_ms"].as_u64(), "{back}");
}

#[test]
fn repetitions_are_counted_after_they_stop_and_at_shutdown() {
    let mut cluster = Cluster::started(KVCTL, 1);
    cluster.leader();
    let (address, log) = (cluster.server("s1").address(), cluster.server("s1").events().clone());
    // A client that is configured for TLS retries against this plaintext server.
    let connect_with_tls = |_| {
        let mut socket = TcpStream::connect(address).unwrap();
        socket.set_read_timeout(Some(LIMIT)).unwrap();
        socket.write_all(&[[0x16, 3, 1, 2, 0].as_slice(), &[1; 512]].concat()).unwrap();
        let _ = socket.read_to_end(&mut Vec::new());
    };
    let counts = || -> Vec<u64> {
        let rejections = events(&log).into_iter().filter(|event| event["event"] == "tls-rejected");
        rejections.map(|event| event["repeated"].as_u64().unwrap_or(1)).collect()
    };
    (0..50).for_each(connect_with_tls);
    eventually("a summary", LIMIT, || (counts().iter().sum::<u64>() == 50).then_some(()));
    (0..20).for_each(connect_with_tls);
    cluster.server_mut("s1").stop();
    log.wait_for_event("stopped", LIMIT);
    assert_eq!(counts().iter().sum::<u64>(), 70);
    assert!(counts().len() < 20, "{:?}", counts());
}
