//! A real server, asked through `kvstore::Client`. It writes many snapshots and is killed now and
//! then, so much of the history that is read has been through a snapshot and the log.

use std::time::Duration;

use kvstore::store::txn::{Comparison, Operand, TxnOperation};
use kvstore::wire::request::{Content, Order};
use kvstore::{Client, Compare, Error, ErrorKind, KeyValue, Keys, Op, OpResult, Revision, Txn};
use tokio::runtime::{Builder, Runtime};
use verify::cluster::{Cluster, Settings};

use crate::System;
use crate::program::{Answer, Entry, Found, Step};

const STEPS_BETWEEN_KILLS: u64 = 3_000;

pub(crate) struct Ours {
    cluster: Cluster,
    kv: Client,
    runtime: Runtime,
    steps: u64,
}

impl Ours {
    pub(crate) fn start() -> Ours {
        let extra = "[raft]\nsnapshot_every = \"64KiB\"\n[wal]\nsegment = \"4MiB\"\n".to_owned();
        let settings = Settings { servers: 1, extra, parent: Some(crate::memory_directory()) };
        let mut cluster = Cluster::with(env!("CARGO_BIN_EXE_kvctl-under-test"), &settings);
        cluster.start_all();
        let builder = Client::builder().endpoints([&*cluster.server("s1").address().to_string()]);
        let kv = builder.timeout(Duration::from_secs(60)).build().unwrap();
        let runtime = Builder::new_current_thread().enable_all().build().unwrap();
        cluster.server("s1").events().wait_for_event("feature-level", Duration::from_secs(60));
        Ours { cluster, kv, runtime, steps: 0 }
    }
}

impl System for Ours {
    fn run(&mut self, step: &Step) -> Answer {
        self.steps += 1;
        if self.steps.is_multiple_of(STEPS_BETWEEN_KILLS) {
            self.cluster.kill_all();
            self.cluster.start_all();
        }
        self.runtime.block_on(ask(&self.kv, step.clone())).unwrap_or_else(|error| {
            match error.kind() {
                ErrorKind::Compacted => Answer::Compacted,
                ErrorKind::Refused if error.to_string().contains("in the future") => Answer::Future,
                ErrorKind::Refused if error.to_string().contains("twice") => Answer::WrittenTwice,
                _ => panic!("{step:?}: {error:?}"),
            }
        })
    }
}

async fn ask(kv: &Client, step: Step) -> Result<Answer, Error> {
    Ok(match step {
        Step::Write(TxnOperation::Set { key, value, .. }) => {
            Answer::single(kv.set(key, value).await?.revision.0, Found::Set)
        }
        Step::Write(delete) => {
            let deleted = match delete.keys() {
                Keys::Key(key) => kv.delete(key).await?,
                Keys::Prefix(prefix) => kv.delete_prefix(prefix).await?,
                other => panic!("only a transaction deletes {other}"),
            };
            Answer::single(deleted.revision.0, Found::Count(deleted.keys))
        }
        Step::Read(get, at) => read(kv, get, at.map(Revision)).await?,
        Step::Compact(at) => kv.compact(Revision(at)).await.map(|_| Answer::CompactionDone)?,
        Step::Txn(txn) => {
            let call = txn.comparisons.into_iter().map(compare).fold(kv.txn(), Txn::when);
            let call = txn.then.into_iter().map(op).fold(call, Txn::then);
            let done = txn.otherwise.into_iter().map(op).fold(call, Txn::otherwise).await?;
            let results = done.results()?.iter().cloned().map(found).collect();
            Answer::Done { revision: done.revision.0, succeeded: done.succeeded, results }
        }
    })
}

async fn read(kv: &Client, get: TxnOperation, at: Option<Revision>) -> Result<Answer, Error> {
    let TxnOperation::Get { keys, order, content, limit } = get else { panic!("{get}") };
    let list = match keys {
        Keys::Key(key) => {
            let read = at.into_iter().fold(kv.get(key), kvstore::Get::at_revision);
            let read = read.with_revision().await?;
            return Ok(Answer::single(read.revision.0, found(OpResult::Get(read.found))));
        }
        Keys::Prefix(prefix) => kv.list(prefix),
        Keys::Range(from, Some(to)) => kv.list_range(from..to),
        Keys::Range(from, None) => kv.list_range(from..),
        other => panic!("{other}"),
    };
    let list = at.into_iter().fold(list, kvstore::List::at_revision);
    let list = limit.into_iter().fold(list, kvstore::List::limit);
    let list = if order == Order::Descending { list.descending() } else { list };
    let page = match content {
        Content::KeysAndValues => list.await?,
        Content::KeysOnly => list.keys_only().await?,
        Content::CountOnly => {
            let count = list.count().with_revision().await?;
            return Ok(Answer::single(count.revision.0, Found::Count(count.found)));
        }
    };
    Ok(Answer::single(page.revision.0, found(OpResult::List(page))))
}

fn compare(Comparison { keys, relation, operand }: Comparison) -> Compare {
    match operand {
        Operand::Value(value) => Compare::value(keys, relation, value),
        Operand::Version(version) => Compare::version(keys, relation, version),
        Operand::CreateRevision(revision) => Compare::create_revision(keys, relation, revision),
        Operand::ModRevision(revision) => Compare::mod_revision(keys, relation, revision),
        Operand::Lease(lease) => Compare::lease(keys, relation, kvstore::LeaseId::new(lease)),
    }
}

fn op(operation: TxnOperation) -> Op {
    match operation {
        TxnOperation::Set { key, value, .. } => Op::set(key, value).into(),
        TxnOperation::Delete(keys) => Op::delete(keys),
        TxnOperation::Get { keys, order, content, limit } => {
            let get = limit.into_iter().fold(Op::get(keys), kvstore::GetOp::limit);
            let get = if order == Order::Descending { get.descending() } else { get };
            Op::from(match content {
                Content::KeysAndValues => get,
                Content::KeysOnly => get.keys_only(),
                Content::CountOnly => get.count(),
            })
        }
    }
}

fn found(result: OpResult) -> Found {
    let (has_more, entries) = match result {
        OpResult::Get(entry) => (false, Vec::from_iter(entry)),
        OpResult::List(page) => (page.has_more, page.entries),
        OpResult::Count(count) => return Found::Count(count),
        OpResult::Delete(deleted) => return Found::Count(deleted.keys),
        OpResult::Set(_) => return Found::Set,
        other => panic!("{other:?}"),
    };
    let entry = |it: KeyValue| Entry {
        create_revision: it.create_revision.0,
        mod_revision: it.mod_revision.0,
        version: it.version,
        key: it.key,
        value: it.value,
    };
    Found::Entries { entries: entries.into_iter().map(entry).collect(), has_more }
}
