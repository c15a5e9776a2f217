//! A real etcd of one member, asked through its JSON gateway. Its leases get the program's numbers
//! as their ids.

use std::collections::BTreeMap;
use std::net::{SocketAddrV4, TcpStream};
use std::process::{Child, Command, Stdio};

use base64::prelude::{BASE64_STANDARD, Engine};
use bytes::Bytes;
use kvstore::store::SetLease;
use kvstore::store::txn::{Comparison, Operand, Transaction, TxnOperation};
use kvstore::wire::request::{Content, Order};
use kvstore::{ChangeKind, Keys, Relation};
use serde_json::{Value, json};
use tempfile::TempDir;
use verify::cluster::{eventually, free_addresses};
use verify::http::{Exchange, Gateway, Request};

use crate::step::{Answer, Entry, Event, Found, LeaseStep, Step, WatchStep};
use crate::{LIMIT, System};

pub(crate) fn is_installed() -> bool {
    Command::new("etcd").arg("--version").output().is_ok_and(|it| it.status.success())
}

pub(crate) struct Etcd {
    address: SocketAddrV4,
    connection: TcpStream,
    watches: BTreeMap<u64, Exchange>,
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
        // The shortest TTL is one and a half election timeouts, which must not exceed a second.
        command.args(["--election-timeout", "600"]);
        let process = Process(command.stdout(Stdio::null()).stderr(Stdio::null()).spawn().unwrap());
        let connection = eventually("etcd to answer", LIMIT, || {
            let connection = TcpStream::connect(addresses[0]).ok()?;
            connection.set_read_timeout(Some(LIMIT)).unwrap();
            let answer = post(&connection, "kv/range", &range(&"a".into())).ok()?;
            answer.get("header").and(Some(connection))
        });
        let (address, watches) = (addresses[0], BTreeMap::new());
        Etcd { address, connection, watches, _process: process, _directory: directory }
    }

    /// The response, or the refusal as an [`Answer`].
    fn post(&mut self, path: &str, body: &Value) -> Result<Value, Answer> {
        let response = post(&self.connection, path, body).unwrap();
        let Some(error) = response.get("error").map(Value::to_string) else { return Ok(response) };
        let refusals = [
            ("future revision", Answer::Future),
            ("has been compacted", Answer::Compacted),
            ("duplicate key", Answer::WrittenTwice),
            ("lease not found", Answer::NoSuchLease),
            ("key not found", Answer::NoLeaseToKeep),
        ];
        let refusal = refusals.into_iter().find(|(text, _)| error.contains(text));
        Err(refusal.unwrap_or_else(|| panic!("{path} {body}: {error}")).1)
    }

    fn single(&mut self, operation: &TxnOperation, at: Option<u64>) -> Result<Answer, Answer> {
        let (method, mut body) = request(operation);
        if let Some(at) = at {
            body["revision"] = json!(at);
        }
        let response = self.post(&format!("kv/{}", method.replace('_', "")), &body)?;
        Ok(Answer::single(at.unwrap_or(revision(&response)), found(operation, &response)))
    }

    fn txn(&mut self, txn: &Transaction) -> Result<Answer, Answer> {
        let compare: Vec<Value> = txn.comparisons.iter().map(compare).collect();
        let [success, failure] = [&txn.then, &txn.otherwise].map(|list| {
            let named = |(name, body)| json!({ format!("request_{name}"): body });
            list.iter().map(request).map(named).collect::<Vec<_>>()
        });
        let body = json!({ "compare": compare, "success": success, "failure": failure });
        let response = self.post("kv/txn", &body)?;
        let succeeded = response["succeeded"] == true;
        let operations = if succeeded { &txn.then } else { &txn.otherwise };
        let results = operations.iter().zip(list(&response["responses"]));
        let results = results.map(|(operation, response)| {
            found(operation, &response[format!("response_{}", request(operation).0)])
        });
        Ok(Answer::Done { revision: revision(&response), succeeded, results: results.collect() })
    }

    fn lease(&mut self, id: u64, step: LeaseStep) -> Result<Answer, Answer> {
        let answer = |ttl: &Value, keys| match number(ttl) {
            0 => Answer::NoSuchLease,
            ttl_seconds => Answer::Lease { ttl_seconds, keys },
        };
        Ok(match step {
            LeaseStep::Grant { ttl_seconds } => {
                self.post("lease/grant", &json!({ "ID": id, "TTL": ttl_seconds }))?;
                Answer::Accepted
            }
            LeaseStep::Revoke => {
                let response = self.post("lease/revoke", &json!({ "ID": id }))?;
                Answer::Revoked { revision: revision(&response) }
            }
            LeaseStep::KeepAlive => {
                let response = self.post("lease/keepalive", &json!({ "ID": id }))?;
                answer(&response["result"]["TTL"], Vec::new())
            }
            LeaseStep::Show => {
                let response = self.post("lease/timetolive", &json!({ "ID": id, "keys": true }))?;
                answer(&response["grantedTTL"], sorted(list(&response["keys"]).map(bytes)))
            }
        })
    }

    fn watch(&mut self, watch: u64, step: &WatchStep) -> Answer {
        match step {
            WatchStep::Begin(filter, since) => {
                let mut create = range(&filter.keys);
                create["start_revision"] = json!(since.unwrap_or(0));
                create["prev_kv"] = json!(filter.previous);
                let filters =
                    [(!filter.puts).then_some("NOPUT"), (!filter.deletes).then_some("NODELETE")];
                create["filters"] = filters.into_iter().flatten().collect();
                let (gateway, request) =
                    (Gateway { address: self.address }, json!({ "create_request": create }));
                let mut stream = gateway.send("POST", "/v3/watch", "", &request.to_string());
                let message = stream.next().unwrap();
                assert_eq!(message["result"]["created"], true, "{message}");
                self.watches.insert(watch, stream);
                Answer::Accepted
            }
            WatchStep::ReadThrough(last) => Answer::read_through(*last, || {
                let message = self.watches.get_mut(&watch).unwrap().next();
                let message = message.unwrap_or_else(|| panic!("watch {watch} has ended"));
                assert!(message["result"].is_object(), "watch {watch}: {message}");
                match number(&message["result"]["compact_revision"]) {
                    0 => Ok(list(&message["result"]["events"]).map(event).collect()),
                    oldest => Err(oldest),
                }
            }),
            WatchStep::Cancel => {
                self.watches.remove(&watch);
                Answer::Accepted
            }
        }
    }
}

impl System for Etcd {
    fn run(&mut self, step: &Step) -> Answer {
        let (Ok(answer) | Err(answer)) = match step {
            Step::Write(write) => self.single(write, None),
            Step::Read(get, at) => self.single(get, *at),
            Step::Txn(txn) => self.txn(txn),
            Step::Compact(at) => match self.post("kv/compaction", &json!({ "revision": at })) {
                Ok(_) | Err(Answer::Compacted) => Ok(Answer::Accepted),
                Err(refusal) => Err(refusal),
            },
            Step::Lease(id, step) => self.lease(id.get(), *step),
            Step::ListLeases => self.post("lease/leases", &json!({})).map(|response| {
                Answer::Leases(sorted(list(&response["leases"]).map(|it| number(&it["ID"]))))
            }),
            Step::Watch(number, step) => Ok(self.watch(*number, step)),
        };
        answer
    }

    /// Of the revision of a compaction, etcd loses the previous values at once, and the deletes
    /// when its compaction in the background has come so far.
    fn comparable(mut answer: Answer, compacted: u64) -> Answer {
        if let Answer::Events(revisions) = &mut answer {
            for events in revisions.iter_mut().filter(|it| it[0].entry.mod_revision == compacted) {
                events.retain(|event| event.kind == ChangeKind::Put);
                events.iter_mut().for_each(|event| event.previous = None);
            }
            revisions.retain(|events| !events.is_empty());
        }
        answer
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
        TxnOperation::Set { value, lease, .. } => {
            match lease {
                SetLease::None => {}
                SetLease::Existing(id) => body["lease"] = json!(id.get()),
                SetLease::Keep => body["ignore_lease"] = json!(true),
                SetLease::New(_) => panic!("etcd has no put that grants a lease"),
            }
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

fn event(event: &Value) -> Event {
    let kind = if event["type"] == "DELETE" { ChangeKind::Delete } else { ChangeKind::Put };
    Event { kind, entry: entry(&event["kv"]), previous: event.get("prev_kv").map(entry) }
}

fn entry(found: &Value) -> Entry {
    Entry {
        key: bytes(&found["key"]),
        value: bytes(&found["value"]),
        create_revision: number(&found["create_revision"]),
        mod_revision: number(&found["mod_revision"]),
        version: number(&found["version"]),
        lease: number(&found["lease"]),
    }
}

fn revision(response: &Value) -> u64 {
    number(&response["header"]["revision"])
}

fn sorted<T: Ord>(items: impl Iterator<Item = T>) -> Vec<T> {
    let mut items = Vec::from_iter(items);
    items.sort();
    items
}

/// Makes a call of the gateway on a connection that stays open.
fn post(connection: &TcpStream, path: &str, body: &Value) -> std::io::Result<Value> {
    let (line, body) = (&format!("POST /v3/{path}"), &body.to_string());
    let (_, response) = Request { line, host: "localhost", headers: "", body }.fetch(connection)?;
    Ok(serde_json::from_str(&response)?)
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
