//! What clients ask.

use super::{Golden, every, units};
use crate::store::command::Command;
use crate::store::{Condition, Operation};
use crate::wire::admin::{Change, MemberChange, Transfer};
use crate::wire::query::{Features, PinnedRevision, ScanAt};
use crate::wire::request::{
    Consistency, Content, Get, Log, Order, Request, Route, Scan, Selection, Status, Write,
};
use crate::wire::snapshot::SnapshotRequest;
use bytes::{Bytes, BytesMut};

const A: Bytes = Bytes::from_static(b"a");
const B: Bytes = Bytes::from_static(b"b");

fn get() -> Get {
    let (consistency, route) = (Consistency::Linearizable, Route::Any);
    Get { timeout_ms: 5000, consistency, route, key: A }
}

fn scan() -> Scan {
    Scan {
        timeout_ms: 5000,
        consistency: Consistency::Linearizable,
        route: Route::Any,
        order: Order::Ascending,
        content: Content::KeysAndValues,
        limit: None,
        selection: Selection::Prefix(A),
        after: None,
    }
}

fn save() -> SnapshotRequest {
    SnapshotRequest { timeout_ms: 5000, consistency: Consistency::Linearizable, route: Route::Any }
}

fn write() -> Write {
    let operation = Operation::Set { key: b"a", value: b"1", condition: Condition::None };
    let command = Command { session: None, operation }.to_bytes();
    Write { timeout_ms: 5000, route: Route::Any, command }
}

fn change(change: MemberChange) -> Request {
    Request::Change(Change { timeout_ms: 5000, change })
}

fn of_every_kind() -> Vec<(&'static str, Request)> {
    every!(Request {
        "get" Request::Get(_) => Request::Get(get()),
        "write" Request::Write(_) => Request::Write(write()),
        "scan" Request::Scan(_) => Request::Scan(scan()),
        "status" Request::Status(_) => Request::Status(Status { timeout_ms: 1000 }),
        "log" Request::Log(_) => Request::Log(Log { timeout_ms: 1000, from: 2, limit: 100 }),
        "change" Request::Change(_) => change(MemberChange::Remove { id: "s3".into() }),
        "transfer" Request::Transfer(_) => Request::Transfer(Transfer { timeout_ms: 5, to: None }),
        "save" Request::Snapshot(_) => Request::Snapshot(save()),
        "query" Request::Query(_) => Request::Query(super::history::query()),
        "watch" Request::Watch(_) => Request::Watch(super::history::watch()),
        "lease" Request::Lease(_) => Request::Lease(super::history::keep_alive()),
        "scan-at" Request::ScanAt(_) => Request::ScanAt(ScanAt {
            at: PinnedRevision { revision: crate::Revision(300), cluster: Some(*b"01234567") },
            scan: Box::new(scan()),
        }),
        "features" Request::Features(_) => Request::Features(Features { timeout_ms: 5000 }),
    })
}

fn changes() -> Vec<(&'static str, MemberChange)> {
    let (id, address) = (|| "s5".to_owned(), || Some("127.0.0.1:10004".to_owned()));
    every!(MemberChange {
        "add-voter" MemberChange::AddVoter { address: None, .. } =>
            MemberChange::AddVoter { id: id(), address: None },
        "add-voter-at" MemberChange::AddVoter { address: Some(_), .. } =>
            MemberChange::AddVoter { id: id(), address: address() },
        "add-learner" MemberChange::AddLearner { .. } =>
            MemberChange::AddLearner { id: id(), address: address() },
        "promote" MemberChange::Promote { .. } => MemberChange::Promote { id: id() },
        "remove" MemberChange::Remove { .. } => MemberChange::Remove { id: id() },
        "replace" MemberChange::Replace { .. } =>
            MemberChange::Replace { old: "s3".to_owned(), new: id(), address: address() },
    })
}

fn scans() -> Vec<(String, Scan)> {
    let orders = units!(Order { "ascending" Ascending, "descending" Descending, });
    let contents = units!(Content {
        "keys-and-values" KeysAndValues,
        "keys-only" KeysOnly,
        "count-only" CountOnly,
    });
    let selections = every!(Selection {
        "prefix" Selection::Prefix(_) => Selection::Prefix(B),
        "from" Selection::Range { to: None, .. } => Selection::Range { from: A, to: None },
        "range" Selection::Range { to: Some(_), .. } => Selection::Range { from: A, to: Some(B) },
    });
    let orders = orders.into_iter().map(|(name, order)| (name, Scan { order, ..scan() }));
    let contents = contents.into_iter().map(|(name, content)| (name, Scan { content, ..scan() }));
    let selections = selections.into_iter();
    let selections = selections.map(|(name, selection)| (name, Scan { selection, ..scan() }));
    let going_on = ("after", Scan { limit: Some(300), after: Some(B), ..scan() });
    let scans = orders.chain(contents).chain(selections).chain([going_on]);
    scans.map(|(name, scan)| (format!("scan/{name}"), scan)).collect()
}

pub(super) fn add(golden: &mut Golden) {
    let mut requests: Vec<(String, Request)> = Vec::new();
    requests.extend(of_every_kind().into_iter().map(|(name, it)| (name.to_owned(), it)));
    requests.extend(scans().into_iter().map(|(name, scan)| (name, Request::Scan(scan))));
    let changes = changes().into_iter();
    requests.extend(changes.map(|(name, it)| (format!("change/{name}"), change(it))));
    for (name, consistency) in units!(Consistency { "linearizable" Linearizable, "stale" Stale, }) {
        let get = Request::Get(Get { consistency, ..get() });
        requests.push((format!("get/{name}"), get));
        requests.push((
            format!("save/{name}"),
            Request::Snapshot(SnapshotRequest { consistency, ..save() }),
        ));
        requests.push((format!("scan/{name}"), Request::Scan(Scan { consistency, ..scan() })));
    }
    for (name, route) in units!(Route { "any" Any, "leader-only" LeaderOnly, }) {
        requests.push((format!("get/{name}"), Request::Get(Get { route, ..get() })));
        requests.push((format!("write/{name}"), Request::Write(Write { route, ..write() })));
    }
    let transfer = Transfer { timeout_ms: 5, to: Some("s2".to_owned()) };
    requests.push(("transfer/to".to_owned(), Request::Transfer(transfer)));
    for (name, request) in requests {
        let mut bytes = BytesMut::new();
        request.encode(&mut bytes, 6).unwrap();
        golden.add_frame(format!("request/{name}"), &bytes, &request, Request::decode);
    }
}
