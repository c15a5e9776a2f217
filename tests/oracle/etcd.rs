//! A real etcd of one member, asked through its JSON gateway.

use std::io::{self, BufRead, BufReader, Read, Write};
use std::net::TcpStream;
use std::process::{Child, Command, Stdio};
use std::time::Duration;

use base64::prelude::{BASE64_STANDARD, Engine};
use bytes::Bytes;
use kvstore::store::txn::{Comparison, Operand, TxnOperation};
use kvstore::wire::request::{Content, Order};
use kvstore::{Keys, Relation};
use serde_json::{Value, json};
use tempfile::TempDir;
use verify::cluster::{eventually, free_addresses};

use crate::System;
use crate::program::{Answer, Entry, Found, Step};

const LIMIT: Duration = Duration::from_secs(60);

pub(crate) fn is_installed() -> bool {
    Command::new("etcd").arg("--version").output().is_ok_and(|it| it.status.success())
}

pub(crate) struct Etcd {
    connection: BufReader<TcpStream>,
    _process: Process,
    _directory: TempDir,
}

struct Process(Child);

impl Drop for Process {
    fn drop(&mut self) {
        let _ = self.0.kill();
        let _ = self.0.wait();
    }
}

impl Etcd {
    pub(crate) fn start() -> Etcd {
        let directory = tempfile::tempdir_in(crate::memory_directory()).unwrap();
        let addresses = free_addresses(2);
        let [client, peer] = [0, 1].map(|at| format!("http://{}", addresses[at]));
        let mut command = Command::new("etcd");
        // With a proxy in its environment the gateway would not dial its own server.
        command.env_clear().env("PATH", std::env::var_os("PATH").unwrap_or_default());
        command.arg("--data-dir").arg(directory.path().join("etcd"));
        command.args(["--listen-client-urls", &client, "--advertise-client-urls", &client]);
        command.args(["--listen-peer-urls", &peer, "--initial-advertise-peer-urls", &peer]);
        command.args(["--initial-cluster", &format!("default={peer}")]);
        let process = Process(command.stdout(Stdio::null()).stderr(Stdio::null()).spawn().unwrap());
        let connection = eventually("etcd to answer", LIMIT, || {
            let mut connection = BufReader::new(TcpStream::connect(addresses[0]).ok()?);
            connection.get_ref().set_read_timeout(Some(LIMIT)).ok()?;
            let answer = post(&mut connection, "range", &range(&"a".into())).ok()?;
            answer.get("header").and(Some(connection))
        });
        Etcd { connection, _process: process, _directory: directory }
    }
}

impl System for Etcd {
    fn run(&mut self, step: &Step) -> Answer {
        let (method, mut body) = match step {
            Step::Write(operation) | Step::Read(operation, _) => request(operation),
            Step::Compact(_) => ("compaction", json!({})),
            Step::Txn(txn) => {
                let compare: Vec<Value> = txn.comparisons.iter().map(compare).collect();
                let [success, failure] = [&txn.then, &txn.otherwise].map(|list| {
                    let named = |(name, body)| json!({ format!("request_{name}"): body });
                    list.iter().map(request).map(named).collect::<Vec<_>>()
                });
                ("txn", json!({ "compare": compare, "success": success, "failure": failure }))
            }
        };
        if let Step::Read(_, Some(at)) | Step::Compact(at) = step {
            body["revision"] = json!(at);
        }
        let answer = post(&mut self.connection, &method.replace('_', ""), &body).unwrap();
        let revision = number(&answer["header"]["revision"]);
        match (step, answer["message"].as_str()) {
            (_, Some(error)) if error.contains("future revision") => Answer::Future,
            (_, Some(error)) if error.contains("duplicate key") => Answer::WrittenTwice,
            (_, Some(error)) if !error.contains("has been compacted") => panic!("{body}: {error}"),
            (Step::Compact(_), _) => Answer::CompactionDone,
            (_, Some(_)) => Answer::Compacted,
            (Step::Write(write), None) => Answer::single(revision, found(write, &answer)),
            (Step::Read(get, at), None) => {
                Answer::single(at.unwrap_or(revision), found(get, &answer))
            }
            (Step::Txn(txn), None) => {
                let succeeded = answer["succeeded"] == true;
                let operations = if succeeded { &txn.then } else { &txn.otherwise };
                let results = operations.iter().zip(list(&answer["responses"]));
                let results = results.map(|(operation, response)| {
                    found(operation, &response[format!("response_{}", request(operation).0)])
                });
                Answer::Done { revision, succeeded, results: results.collect() }
            }
        }
    }
}

fn range(keys: &Keys) -> Value {
    let (key, end) = match keys {
        Keys::Key(key) => (key, Vec::new()),
        Keys::Range(from, to) => (from, to.as_ref().map_or(vec![0], |to| to.to_vec())),
        Keys::Prefix(prefix) => {
            let last = prefix.iter().rposition(|byte| *byte < 0xff).unwrap();
            (prefix, [&prefix[..last], &[prefix[last] + 1]].concat())
        }
        other => panic!("{other}"),
    };
    let mut range = json!({ "key": BASE64_STANDARD.encode(key) });
    if !end.is_empty() {
        range["range_end"] = BASE64_STANDARD.encode(end).into();
    }
    range
}

fn request(operation: &TxnOperation) -> (&'static str, Value) {
    let mut body = range(&operation.keys());
    match operation {
        TxnOperation::Set { value, .. } => {
            body["value"] = BASE64_STANDARD.encode(value).into();
            ("put", body)
        }
        TxnOperation::Delete(_) => ("delete_range", body),
        TxnOperation::Get { order, content, limit, .. } => {
            body["sort_order"] = json!(if *order == Order::Ascending { "NONE" } else { "DESCEND" });
            body["keys_only"] = json!(*content == Content::KeysOnly);
            body["count_only"] = json!(*content == Content::CountOnly);
            body["limit"] = json!(limit.unwrap_or(0));
            ("range", body)
        }
    }
}

fn compare(comparison: &Comparison) -> Value {
    let (target, field, operand) = match &comparison.operand {
        Operand::Value(value) => ("VALUE", "value", json!(BASE64_STANDARD.encode(value))),
        Operand::Version(version) => ("VERSION", "version", json!(version)),
        Operand::CreateRevision(revision) => ("CREATE", "create_revision", json!(revision.0)),
        Operand::ModRevision(revision) => ("MOD", "mod_revision", json!(revision.0)),
        Operand::Lease(lease) => ("LEASE", "lease", json!(lease)),
    };
    let mut body = range(&comparison.keys);
    (body["target"], body[field]) = (target.into(), operand);
    body["result"] = Value::from(match comparison.relation {
        Relation::Equal => "EQUAL",
        Relation::NotEqual => "NOT_EQUAL",
        Relation::Less => "LESS",
        Relation::Greater => "GREATER",
    });
    body
}

fn found(operation: &TxnOperation, response: &Value) -> Found {
    assert!(response.is_object(), "no response to {operation}");
    let entry = |it: &Value| Entry {
        key: bytes(&it["key"]),
        value: bytes(&it["value"]),
        create_revision: number(&it["create_revision"]),
        mod_revision: number(&it["mod_revision"]),
        version: number(&it["version"]),
    };
    match operation {
        TxnOperation::Set { .. } => Found::Set,
        TxnOperation::Delete(_) => Found::Count(number(&response["deleted"])),
        TxnOperation::Get { content: Content::CountOnly, .. } => {
            Found::Count(number(&response["count"]))
        }
        TxnOperation::Get { .. } => Found::Entries {
            entries: list(&response["kvs"]).map(entry).collect(),
            has_more: response["more"] == true,
        },
    }
}

// The gateway leaves out what is zero or empty.

fn number(field: &Value) -> u64 {
    field.as_str().map_or(0, |digits| digits.parse().unwrap())
}

fn bytes(field: &Value) -> Bytes {
    BASE64_STANDARD.decode(field.as_str().unwrap_or_default()).unwrap().into()
}

fn list(field: &Value) -> impl Iterator<Item = &Value> {
    field.as_array().into_iter().flatten()
}

/// One exchange of HTTP/1.1.
fn post(connection: &mut BufReader<TcpStream>, method: &str, body: &Value) -> io::Result<Value> {
    let body = body.to_string();
    let head = format!("POST /v3/kv/{method} HTTP/1.1\r\nHost: localhost\r\nContent-Length");
    connection.get_mut().write_all(format!("{head}: {}\r\n\r\n{body}", body.len()).as_bytes())?;
    let mut answer = Vec::new();
    if let Some(length) = read_headers(connection)? {
        connection.take(length).read_to_end(&mut answer)?;
    } else {
        while let Ok(length @ 1..) = u64::from_str_radix(&read_line(connection)?, 16) {
            connection.take(length).read_to_end(&mut answer)?;
            read_line(connection)?;
        }
        read_headers(connection)?;
    }
    Ok(serde_json::from_slice(&answer)?)
}

/// Reads up to an empty line. Returns the length of the body, unless that comes in chunks.
fn read_headers(connection: &mut impl BufRead) -> io::Result<Option<u64>> {
    let mut length = None;
    loop {
        let line = read_line(connection)?;
        if line.is_empty() {
            return Ok(length);
        }
        length = length.or(line.strip_prefix("Content-Length: ").and_then(|it| it.parse().ok()));
    }
}

fn read_line(connection: &mut impl BufRead) -> io::Result<String> {
    connection.lines().next().unwrap_or(Err(io::ErrorKind::UnexpectedEof.into()))
}
