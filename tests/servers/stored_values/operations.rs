//! The table of operations, each with the values that it must show on a new [`Server`].

use kvstore::client::SnapshotStream;
use kvstore::wire::Consistency::Linearizable;
use kvstore::wire::snapshot::ExportFormat;
use kvstore::{Client, Compare, Error, Keys, Op, OpResult, Relation, Revision, Txn};
use serde_json::{Value, json};
use verify::http::base64;

use super::calls::{
    Call, Outcome, describe, gateway, grpc, native, native_watch, rest_body, rest_pages,
    rest_watch, values,
};
use super::server::{BIG_KEYS, LARGE, LEASE, OLD, Server, campaign, large, small};

/// When an operation loads values.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Kind {
    /// It loads them for its response, and changes nothing.
    Read,
    /// It loads them for its response, after it was applied.
    Write,
    /// It cannot be applied without them.
    Command,
    /// It loads none, and needs no new entry to be applied.
    Stale,
    /// It loads none, and does not affect the other operations.
    Metadata,
    /// It loads none, although it replaces or removes stored values.
    Removal,
}

pub(super) struct Operation {
    pub(super) name: String,
    pub(super) kind: Kind,
    pub(super) expected: Vec<String>,
    call: Call,
}

impl Operation {
    pub(super) fn run(&self, server: &Server) -> Outcome {
        (self.call)(server, self.expected.len())
    }

    /// Runs it, and checks the values without printing the large ones in full.
    pub(super) fn check(&self, server: &Server) {
        let shown = self.run(server).unwrap_or_else(|it| panic!("{}: {}", self.name, it.message));
        let starts: Vec<String> = shown.iter().map(|value| format!("{value:.12}")).collect();
        assert!(shown == self.expected, "{} shows wrong values: {starts:?}", self.name);
    }
}

/// The operations of these kinds, in the order of the table.
pub(super) fn operations(kinds: &[Kind]) -> Vec<Operation> {
    let mut table = Table::default();
    table.native_operations();
    table.etcd_reads();
    table.etcd_writes();
    table.rest_reads();
    table.operations_without_loads();
    table.removals();
    table.0.into_iter().filter(|operation| kinds.contains(&operation.kind)).collect()
}

const NONE: [&str; 0] = [];
const OLD_VALUE: [&str; 1] = ["old value"];
const NEW_VALUE: [&str; 1] = ["new value"];
const HISTORY: [&str; 2] = ["old value", "new value"];
const BEFORE: [&str; 1] = ["before"];

/// A watch shows each value before its previous one.
const LIVE_EVENT: [&str; 2] = ["after", "before"];
const PAST_EVENT: [&str; 2] = ["new value", "old value"];

fn large_events() -> Vec<String> {
    (0..BIG_KEYS).flat_map(|number| [large(number), small(number)]).collect()
}

fn big() -> Vec<String> {
    (0..BIG_KEYS).map(large).collect()
}

#[derive(Default)]
struct Table(Vec<Operation>);

impl Table {
    fn add(&mut self, kind: Kind, name: &str, call: Call, expected: &[impl ToString]) {
        let expected = expected.iter().map(ToString::to_string).collect();
        self.0.push(Operation { name: name.to_owned(), kind, expected, call });
    }

    /// Adds a call over gRPC, and over the gateway if that has it.
    fn etcd(&mut self, kind: Kind, method: &'static str, request: Value, shown: &[impl ToString]) {
        self.add(kind, &format!("gRPC {method} {request}"), grpc(method, request.clone()), shown);
        if !describe(method).paths.is_empty() {
            self.add(kind, &format!("gateway {method} {request}"), gateway(method, request), shown);
        }
    }

    fn native_operations(&mut self) {
        use Kind::{Command, Read, Write};
        self.add(Read, "get", native(async |it| Ok(values(it.get("k").await?))), &NEW_VALUE);
        let call = native(async |it| Ok(values(it.get("k").at_revision(Revision(OLD)).await?)));
        self.add(Read, "get at a revision", call, &OLD_VALUE);
        self.add(Read, "list", native(async |it| Ok(values(it.list("big/").await?))), &big());
        let call =
            native(async |it| Ok(values(it.history("k").await?.into_iter().map(|it| it.entry))));
        self.add(Read, "history", call, &HISTORY);

        self.add(Read, "live watch", native_watch("w".into(), None), &LIVE_EVENT);
        self.add(Read, "past watch", native_watch("k".into(), Some(OLD + 1)), &PAST_EVENT);
        let call = native_watch(Keys::prefix("big/"), Some(LARGE));
        self.add(Read, "watch of a large revision", call, &large_events());

        // Only a backup in etcd's format has the history.
        let all = [HISTORY.map(str::to_owned).to_vec(), big()].concat();
        let call = native(async |it| backup(it.cluster().snapshot(Linearizable).await?).await);
        self.add(Read, "backup", call, &all[1..]);
        let call = native(async |it| {
            backup(it.cluster().export(Linearizable, ExportFormat::Etcd).await?).await
        });
        self.add(Read, "backup in etcd's format", call, &all);

        let call = txn(|it| it.then(Op::get(Keys::prefix("big/"))));
        self.add(Read, "read-only txn", call, &big());
        let is_before = || Compare::value("w", Relation::Equal, "before");
        let call = txn(move |it| it.when(is_before()).then(Op::get("k")));
        self.add(Read, "read-only txn with a comparison", call, &NEW_VALUE);
        let call = txn(|it| it.then(Op::set("w", "after")).then(Op::get("k")));
        self.add(Write, "txn with a get", call, &NEW_VALUE);
        let call = txn(move |it| it.when(is_before()).then(Op::delete("w")).then(Op::get("k")));
        self.add(Command, "txn with a comparison", call, &NEW_VALUE);
        let call = native(async |it| it.set("w", "after").if_value("before").await.map(nothing));
        self.add(Command, "set if value", call, &NONE);
        let call = native(async |it| it.delete("w").if_value("before").await.map(nothing));
        self.add(Command, "delete if value", call, &NONE);
    }

    fn etcd_reads(&mut self) {
        use Kind::Read;
        self.etcd(Read, "KV/Range", key("k", json!({})), &NEW_VALUE);
        self.etcd(Read, "KV/Range", key("k", json!({ "revision": OLD })), &OLD_VALUE);
        self.etcd(Read, "KV/Range", big_keys(json!({})), &big());
        self.etcd(Read, "KV/RangeStream", big_keys(json!({})), &big());
        let by_value = big_keys(json!({ "sort_target": "VALUE", "sort_order": "ASCEND" }));
        self.etcd(Read, "KV/Range", by_value, &Vec::from_iter(big().into_iter().rev()));
        self.etcd(Read, "KV/Txn", json!({ "success": [get("k")] }), &NEW_VALUE);
        // One load covers several of these gets, and ends within the range.
        let all_big = json!({ "request_range": big_keys(json!({})) });
        let request = json!({ "success": [get("k"), get("absent"), all_big, get("w"), get("k")] });
        let shown = [&[NEW_VALUE[0].into()], &big()[..], &[BEFORE[0].into(), NEW_VALUE[0].into()]];
        self.etcd(Read, "KV/Txn", request, &shown.concat());
        let request = json!({ "compare": [is_before()], "success": [get("k")] });
        self.etcd(Read, "KV/Txn", request, &NEW_VALUE);

        let watch = |create| json!({ "create_request": create });
        let since = |revision| json!({ "prev_kv": true, "start_revision": revision });
        self.etcd(Read, "Watch/Watch", watch(key("w", json!({ "prev_kv": true }))), &LIVE_EVENT);
        self.etcd(Read, "Watch/Watch", watch(key("k", since(OLD + 1))), &PAST_EVENT);
        self.etcd(Read, "Watch/Watch", watch(big_keys(since(LARGE))), &large_events());

        self.etcd(Read, "Election/Leader", json!({ "name": base64("e") }), &["leader"]);
        self.etcd(Read, "Election/Observe", json!({ "name": base64("e") }), &["leader"]);
        self.etcd(Read, "Election/Campaign", campaign(), &NONE);
        self.etcd(Kind::Metadata, "Maintenance/Hash", json!({}), &NONE);
        self.etcd(Kind::Metadata, "Maintenance/HashKV", json!({}), &NONE);
        self.etcd(Read, "Maintenance/Snapshot", json!({}), &NONE);
    }

    fn etcd_writes(&mut self) {
        use Kind::{Command, Removal, Write};
        let request = key("w", json!({ "value": base64("after"), "prev_kv": true }));
        self.etcd(Write, "KV/Put", request, &BEFORE);
        self.etcd(Write, "KV/DeleteRange", key("w", json!({ "prev_kv": true })), &BEFORE);
        self.etcd(Write, "KV/DeleteRange", big_keys(json!({ "prev_kv": true })), &big());
        self.etcd(Write, "KV/Txn", json!({ "success": [put("w"), get("k")] }), &NEW_VALUE);

        let keep = key("w", json!({ "ignore_value": true }));
        self.etcd(Removal, "KV/Put", keep.clone(), &NONE);
        let request = json!({ "success": [{ "request_put": keep }, get("w")] });
        self.etcd(Write, "KV/Txn", request, &BEFORE);
        let request = json!({ "compare": [is_before()], "success": [put("w"), get("k")] });
        self.etcd(Command, "KV/Txn", request, &NEW_VALUE);
    }

    fn rest_reads(&mut self) {
        use Kind::Read;
        self.add(Read, "REST get", rest_body("GET /v1/kv/k".to_owned()), &NEW_VALUE);
        let call = rest_body(format!("GET /v1/kv/k?rev={OLD}"));
        self.add(Read, "REST get at a revision", call, &OLD_VALUE);
        self.add(Read, "REST list", rest_pages("/v1/kv", "prefix=big/"), &big());
        self.add(Read, "REST history", rest_pages("/v1/history", "key=k"), &HISTORY);
        self.add(Read, "REST live watch", rest_watch("key=w".to_owned()), &LIVE_EVENT);
        let call = rest_watch(format!("key=k&rev={}", OLD + 1));
        self.add(Read, "REST past watch", call, &PAST_EVENT);
        let call = rest_watch(format!("prefix=big/&rev={LARGE}"));
        self.add(Read, "REST watch of a large revision", call, &large_events());
    }

    fn operations_without_loads(&mut self) {
        use Kind::{Metadata, Stale};
        let keys = [""; BIG_KEYS];
        let call = native(async |it| Ok(values(it.list("big/").keys_only().stale().await?)));
        self.add(Stale, "stale list of keys", call, &keys);
        let request = big_keys(json!({ "count_only": true, "serializable": true }));
        self.etcd(Stale, "KV/Range", request, &NONE);
        self.etcd(Stale, "Maintenance/Status", json!({}), &NONE);
        self.add(Stale, "metrics", rest_body("GET /metrics".to_owned()), &NONE);

        self.add(Metadata, "set", native(async |it| it.set("x", "1").await.map(nothing)), &NONE);
        let call = native(async |it| Ok(vec![it.count("big/").await?.to_string()]));
        self.add(Metadata, "count", call, &[BIG_KEYS]);
        let call = native(async |it| Ok(values(it.list("big/").keys_only().await?)));
        self.add(Metadata, "list of keys", call, &keys);
        let call = txn(|it| it.then(Op::get(Keys::prefix("big/")).keys_only()));
        self.add(Metadata, "txn with a list of keys", call, &keys);
        self.etcd(Metadata, "KV/Put", key("x", json!({ "value": base64("2") })), &NONE);
        self.etcd(Metadata, "KV/Range", big_keys(json!({ "count_only": true })), &NONE);
        self.etcd(Metadata, "KV/Range", big_keys(json!({ "keys_only": true })), &keys);
        let call = rest_pages("/v1/kv", "prefix=big/&keys_only=true&limit=1000");
        self.add(Metadata, "REST list of keys", call, &keys);
        self.add(Metadata, "REST status", rest_body("GET /v1/status".to_owned()), &NONE);
    }

    fn removals(&mut self) {
        use Kind::Removal;
        let revision = Revision(OLD + 1);
        let call =
            native(async move |it| it.set("k", "1").if_revision(revision).await.map(nothing));
        self.add(Removal, "set if revision", call, &NONE);
        let call = txn(|it| it.when(Compare::exists("k")).then(Op::set("k", "2")));
        self.add(Removal, "txn with a comparison of metadata", call, &NONE);
        let exists = key("k", json!({ "target": "MOD", "result": "GREATER", "mod_revision": 0 }));
        self.etcd(Removal, "KV/Txn", json!({ "compare": [exists], "success": [put("k")] }), &NONE);
        self.add(Removal, "delete", native(async |it| it.delete("k").await.map(nothing)), &NONE);
        self.add(Removal, "REST put", rest_body("PUT /v1/kv/big/00".to_owned()), &NONE);
        self.add(Removal, "REST delete", rest_body("DELETE /v1/kv/w".to_owned()), &NONE);
        self.etcd(Removal, "KV/DeleteRange", big_keys(json!({})), &NONE);
        self.add(Removal, "revoke", grpc("Lease/LeaseRevoke", json!({ "ID": LEASE })), &NONE);
        let call = native(async |it: Client| it.compact(Revision(LARGE + 3)).await.map(nothing));
        self.add(Removal, "compact", call, &NONE);
    }
}

fn nothing<T>(_: T) -> Vec<String> {
    Vec::new()
}

fn txn(build: impl Fn(Txn) -> Txn + Sync + 'static) -> Call {
    native(async move |client| {
        let results = build(client.txn()).await?.into_results()?;
        Ok(values(results.into_iter().flat_map(|result| match result {
            OpResult::Get(entry) => Vec::from_iter(entry),
            OpResult::List(page) => page.entries,
            _ => Vec::new(),
        })))
    })
}

/// The values of `k` and the large values that occur in a backup. Neither format compresses them.
async fn backup(mut stream: SnapshotStream) -> Result<Vec<String>, Error> {
    let mut bytes = Vec::new();
    while let Some(chunk) = stream.next().await? {
        bytes.extend_from_slice(&chunk);
    }
    let text = String::from_utf8_lossy(&bytes);
    Ok(HISTORY.map(str::to_owned).into_iter().chain(big()).filter(|it| text.contains(it)).collect())
}

fn key(name: &str, mut fields: Value) -> Value {
    fields["key"] = base64(name).into();
    fields
}

fn big_keys(mut fields: Value) -> Value {
    fields["range_end"] = base64("big0").into();
    key("big/", fields)
}

fn get(name: &str) -> Value {
    json!({ "request_range": key(name, json!({})) })
}

fn put(name: &str) -> Value {
    json!({ "request_put": key(name, json!({ "value": base64("after") })) })
}

fn is_before() -> Value {
    key("w", json!({ "target": "VALUE", "result": "EQUAL", "value": base64("before") }))
}
