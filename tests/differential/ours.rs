//! A real server, asked through `kvstore::Client`. It writes many snapshots and is killed now and
//! then, so much of the history that is read has been through a snapshot and the log.

use std::collections::BTreeMap;
use std::time::Duration;

use kvstore::store::SetLease;
use kvstore::store::txn::{Comparison, Operand, TxnOperation};
use kvstore::wire::request::{Content, Order};
use kvstore::{
    Change, ChangeKind, Client, Compare, Error, ErrorKind, Events, KeyValue, Keys, LeaseId,
    LeaseInfo, Op, OpResult, Revision, Txn, Watcher,
};
use tokio::runtime::{Builder, Runtime};
use tokio::sync::mpsc::{UnboundedReceiver, UnboundedSender, unbounded_channel};
use tokio::time::timeout;
use verify::cluster::{Cluster, Settings};

use crate::step::{Answer, Entry, Event, Found, LeaseStep, Step, WatchStep};
use crate::{LIMIT, System};

const STEPS_BETWEEN_KILLS: u64 = 3_000;

pub(crate) struct Ours {
    cluster: Cluster,
    kv: Client,
    runtime: Runtime,
    steps: u64,
    leases: LeaseIds,
    watches: BTreeMap<u64, UnboundedReceiver<Result<Events, Error>>>,
}

/// The ids that the server has chosen, in the order of the program's numbers.
#[derive(Default)]
struct LeaseIds(Vec<LeaseId>);

impl LeaseIds {
    fn id(&self, number: LeaseId) -> LeaseId {
        self.0[number.get() as usize - 1]
    }

    fn number(&self, id: LeaseId) -> u64 {
        self.0.iter().rposition(|it| *it == id).expect("a lease that was granted") as u64 + 1
    }
}

impl Ours {
    pub(crate) fn start() -> Ours {
        let extra = "[raft]\nsnapshot_every = \"64KiB\"\n[wal]\nsegment = \"4MiB\"\n".to_owned();
        let settings = Settings { servers: 1, extra, parent: Some(crate::memory_directory()) };
        let mut cluster = Cluster::with(env!("CARGO_BIN_EXE_kvctl-under-test"), &settings);
        cluster.start_all();
        let builder = Client::builder().endpoints([&*cluster.server("s1").address().to_string()]);
        let kv = builder.timeout(LIMIT).build().unwrap();
        let runtime = Builder::new_current_thread().enable_all().build().unwrap();
        cluster.server("s1").events().wait_for_event("feature-level", LIMIT);
        Ours {
            cluster,
            kv,
            runtime,
            steps: 0,
            leases: LeaseIds::default(),
            watches: BTreeMap::new(),
        }
    }

    fn watch(&mut self, number: u64, step: &WatchStep) -> Answer {
        match step {
            WatchStep::Begin(filter, since) => {
                let watch = self.kv.watch(filter.keys.clone());
                let watch = since.map(Revision).into_iter().fold(watch, kvstore::Watch::since);
                let watch = if filter.previous { watch.with_previous() } else { watch };
                let watch = if filter.puts { watch } else { watch.only(ChangeKind::Delete) };
                let watch = if filter.deletes { watch } else { watch.only(ChangeKind::Put) };
                let watcher = self.runtime.block_on(watch.into_future()).unwrap();
                let (sender, receiver) = unbounded_channel();
                self.runtime.spawn(forward(watcher, sender));
                self.watches.insert(number, receiver);
                Answer::Accepted
            }
            WatchStep::ReadThrough(last) => Answer::read_through(*last, || self.receive(number)),
            WatchStep::Cancel => {
                self.watches.remove(&number);
                Answer::Accepted
            }
        }
    }

    fn receive(&mut self, watch: u64) -> Result<Vec<Event>, u64> {
        let receiver = self.watches.get_mut(&watch).unwrap();
        let received = self.runtime.block_on(async { timeout(LIMIT, receiver.recv()).await });
        let received =
            received.ok().flatten().unwrap_or_else(|| panic!("watch {watch} misses an event"));
        let Events { revision, changes, .. } = received.map_err(|error| {
            error.oldest_revision().unwrap_or_else(|| panic!("watch {watch}: {error:?}")).0
        })?;
        assert!(!changes.is_empty(), "no progress notice was asked for");
        assert!(changes.iter().all(|it| it.entry.mod_revision == revision), "{changes:?}");
        Ok(changes.into_iter().map(|change| event(&self.leases, change)).collect())
    }
}

impl System for Ours {
    fn run(&mut self, step: &Step) -> Answer {
        self.steps += 1;
        if self.steps.is_multiple_of(STEPS_BETWEEN_KILLS) {
            self.cluster.kill_all();
            self.cluster.start_all();
        }
        if let Step::Watch(number, step) = step {
            return self.watch(*number, step);
        }
        self.runtime.block_on(ask(&self.kv, &mut self.leases, step.clone())).unwrap_or_else(
            |error| match error.kind() {
                ErrorKind::Compacted => Answer::Compacted,
                ErrorKind::Refused if error.to_string().contains("in the future") => Answer::Future,
                ErrorKind::Refused if error.to_string().contains("twice") => Answer::WrittenTwice,
                ErrorKind::LeaseLost if error.to_string().contains("no such key") => {
                    Answer::NoLeaseToKeep
                }
                ErrorKind::LeaseLost => Answer::NoSuchLease,
                _ => panic!("{step:?}: {error:?}"),
            },
        )
    }
}

/// Reads a watch while other steps run, so that its requests wait in the server for their events.
async fn forward(mut watcher: Watcher, sender: UnboundedSender<Result<Events, Error>>) {
    loop {
        let events = tokio::select! {
            events = watcher.next() => events,
            () = sender.closed() => return,
        };
        let has_ended = events.is_err();
        if sender.send(events).is_err() || has_ended {
            return;
        }
    }
}

async fn ask(kv: &Client, leases: &mut LeaseIds, step: Step) -> Result<Answer, Error> {
    Ok(match step {
        Step::Write(TxnOperation::Set { key, value, lease }) => {
            let set = match lease {
                SetLease::None => kv.set(key, value),
                SetLease::Existing(number) => kv.set(key, value).lease(leases.id(number)),
                SetLease::Keep => kv.set(key, value).keep_lease(),
                SetLease::New(ttl) => kv.set(key, value).ttl(ttl.duration()),
            };
            Answer::single(set.await?.revision.0, Found::Set)
        }
        Step::Write(delete) => {
            let deleted = match delete.keys() {
                Keys::Key(key) => kv.delete(key).await?,
                Keys::Prefix(prefix) => kv.delete_prefix(prefix).await?,
                other => panic!("only a transaction deletes {other}"),
            };
            Answer::single(deleted.revision.0, Found::Count(deleted.keys))
        }
        Step::Read(get, at) => read(kv, leases, get, at.map(Revision)).await?,
        Step::Compact(at) => kv.compact(Revision(at)).await.map(|_| Answer::Accepted)?,
        Step::Txn(txn) => {
            let (compare, op) = (|it| compare(leases, it), |it| op(leases, it));
            let call = txn.comparisons.into_iter().map(compare).fold(kv.txn(), Txn::when);
            let call = txn.then.into_iter().map(op).fold(call, Txn::then);
            let done = txn.otherwise.into_iter().map(op).fold(call, Txn::otherwise).await?;
            let results = done.results()?.iter().cloned().map(|it| found(leases, it)).collect();
            Answer::Done { revision: done.revision.0, succeeded: done.succeeded, results }
        }
        Step::Lease(number, step) => lease(kv, leases, number, step).await?,
        Step::ListLeases => {
            Answer::Leases(kv.list_leases().await?.iter().map(|it| leases.number(it.id)).collect())
        }
        Step::Watch(..) => unreachable!("Ours::watch takes these"),
    })
}

async fn lease(
    kv: &Client,
    leases: &mut LeaseIds,
    number: LeaseId,
    step: LeaseStep,
) -> Result<Answer, Error> {
    let answer = |it: LeaseInfo| Answer::Lease { ttl_seconds: it.ttl.as_secs(), keys: it.keys };
    Ok(match step {
        LeaseStep::Grant { ttl_seconds } => {
            leases.0.push(kv.grant_lease(Duration::from_secs(ttl_seconds)).await?);
            Answer::Accepted
        }
        LeaseStep::Revoke => {
            Answer::Revoked { revision: kv.revoke_lease(leases.id(number)).await?.revision.0 }
        }
        LeaseStep::KeepAlive => answer(kv.keep_alive_once(leases.id(number)).await?),
        LeaseStep::Show => answer(kv.lease_info(leases.id(number)).await?),
    })
}

async fn read(
    kv: &Client,
    leases: &LeaseIds,
    get: TxnOperation,
    at: Option<Revision>,
) -> Result<Answer, Error> {
    let TxnOperation::Get { keys, order, content, limit } = get else { panic!("{get}") };
    let list = match keys {
        Keys::Key(key) => {
            let read = at.into_iter().fold(kv.get(key), kvstore::Get::at_revision);
            let read = read.with_revision().await?;
            return Ok(Answer::single(read.revision.0, found(leases, OpResult::Get(read.found))));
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
    Ok(Answer::single(page.revision.0, found(leases, OpResult::List(page))))
}

fn compare(leases: &LeaseIds, Comparison { keys, relation, operand }: Comparison) -> Compare {
    match operand {
        Operand::Value(value) => Compare::value(keys, relation, value),
        Operand::Version(version) => Compare::version(keys, relation, version),
        Operand::CreateRevision(revision) => Compare::create_revision(keys, relation, revision),
        Operand::ModRevision(revision) => Compare::mod_revision(keys, relation, revision),
        Operand::Lease(lease) => {
            Compare::lease(keys, relation, LeaseId::new(lease).map(|it| leases.id(it)))
        }
    }
}

fn op(leases: &LeaseIds, operation: TxnOperation) -> Op {
    match operation {
        TxnOperation::Set { key, value, lease } => Op::from(match lease {
            SetLease::None => Op::set(key, value),
            SetLease::Existing(number) => Op::set(key, value).lease(leases.id(number)),
            SetLease::Keep => Op::set(key, value).keep_lease(),
            SetLease::New(ttl) => Op::set(key, value).ttl(ttl.duration()),
        }),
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

fn found(leases: &LeaseIds, result: OpResult) -> Found {
    let (has_more, entries) = match result {
        OpResult::Get(entry) => (false, Vec::from_iter(entry)),
        OpResult::List(page) => (page.has_more, page.entries),
        OpResult::Count(count) => return Found::Count(count),
        OpResult::Delete(deleted) => return Found::Count(deleted.keys),
        OpResult::Set(_) => return Found::Set,
        other => panic!("{other:?}"),
    };
    Found::Entries { entries: entries.into_iter().map(|it| entry(leases, it)).collect(), has_more }
}

fn event(leases: &LeaseIds, change: Change) -> Event {
    let previous = change.previous.map(|it| entry(leases, it));
    Event { kind: change.kind, entry: entry(leases, change.entry), previous }
}

fn entry(leases: &LeaseIds, found: KeyValue) -> Entry {
    Entry {
        create_revision: found.create_revision.0,
        mod_revision: found.mod_revision.0,
        version: found.version,
        lease: found.lease.map_or(0, |id| leases.number(id)),
        key: found.key,
        value: found.value,
    }
}
