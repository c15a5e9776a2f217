//! Compares the keys of an earlier state with the current ones.
//!
//! A key with a lease belongs to a running program, which expects no other writer. A revert
//! therefore never deletes such a key, and never moves it to an earlier lease. A key whose lease
//! has ended may be a session that must stay expired, so it is restored only with `--ttl`.

use std::collections::BTreeMap;
use std::collections::btree_map::Entry;

use archive::{Catalog, StorageOptions, restore};
use bytes::Bytes;
use kvstore::store::Order;
use kvstore::{ErrorKind, KeyValue, Keys, LeaseId, List, ListStream, Revision};
use tokio::task::spawn_blocking;

use super::spool::{Action, Spool, Step};
use crate::args::RevertArgs;
use crate::backup;
use crate::commands::leased_keys::is_lock_key;
use crate::context::CommandContext;
use crate::exit::Exit;
use crate::failure::Failure;
use crate::key_filter::KeyFilter;
use crate::local_time;
use crate::requests::Selection;
use crate::snapshot::{Console, hex};

fn creation(key: Bytes, value: Bytes, lease: Option<LeaseId>) -> Step {
    Step { action: Action::Create, key, value, lease, seen: Revision(0) }
}

/// Lists the keys of a filter, and possibly others.
pub(super) fn list(context: &CommandContext, filter: &KeyFilter) -> List {
    let client = context.client();
    match &filter.keys {
        Keys::Key(key) => client.list_range(key..=key),
        Keys::Prefix(prefix) => client.list(prefix),
        Keys::Range(from, Some(to)) => client.list_range(from..to),
        _ => client.list(""),
    }
}

async fn next(stream: &mut ListStream, filter: &KeyFilter) -> Result<Option<KeyValue>, Failure> {
    loop {
        match stream.next().await? {
            Some(entry) if !filter.contains(&entry.key) => {}
            entry => return Ok(entry),
        }
    }
}

/// Returns the steps that would create the earlier keys, in ascending order, and their revision.
pub(super) async fn earlier_keys(
    context: &CommandContext,
    filter: KeyFilter,
    RevertArgs { rev, time, from, storage, identities, other_cluster, .. }: RevertArgs,
) -> Result<(Spool, Revision), Failure> {
    let mut spool = Spool::new()?;
    let Some(archive) = from else {
        if StorageOptions::from(&storage).is_given() || !identities.identity.is_empty() {
            return Err(Failure::usage("the options for an archive need --from DEST"));
        }
        let revision = rev.unwrap_or_default();
        let stream = list(context, &filter).at_revision(revision).stream().await;
        let mut stream = stream.map_err(|error| match error.kind() {
            ErrorKind::Compacted => Failure::from(error).hint("to use an archive, add --from DEST"),
            _ => error.into(),
        })?;
        while let Some(KeyValue { key, value, lease, .. }) = next(&mut stream, &filter).await? {
            spool.push(&creation(key, value, lease))?;
        }
        return Ok((spool, revision));
    };
    let target = backup::target(rev, time);
    let console = Console::from(context);
    let own_id = if other_cluster { None } else { Some(cluster_id(context).await?) };
    let failed = |text: String| Failure::new(Exit::Unexpected, text);
    let read = spawn_blocking(move || {
        let archive = backup::open((&archive, &storage), &identities, &console)?;
        let catalog = Catalog::require(&archive)?;
        own_id.map_or(Ok(()), |own| check_cluster(&catalog.cluster_id, &own))?;
        let (replay, moment) = restore(&archive, &catalog, target, &std::env::temp_dir())?;
        console.note(&format!("read {} from the archive", local_time::describe(moment)));
        let view = replay.store().view();
        let scanned = view.scan_records(&filter.keys.to_range(), Order::Ascending);
        for record in scanned.filter(|it| filter.contains(it.key)).filter_map(|it| it.record) {
            let record = record.load().map_err(|error| failed(error.to_string()))?;
            let [key, value] = [record.key(), record.entry().value].map(Bytes::copy_from_slice);
            spool.push(&creation(key, value, record.lease()))?;
        }
        Ok((spool, moment.revision))
    });
    read.await.map_err(|error| failed(error.to_string()))?
}

async fn cluster_id(context: &CommandContext) -> Result<String, Failure> {
    let status = context.client().cluster().status().await;
    let id = status.reports().find_map(|report| report.cluster_id);
    Ok(hex(&id.ok_or_else(|| status.without_answer())?))
}

fn check_cluster(archived: &str, own: &str) -> Result<(), Failure> {
    if archived == own {
        return Ok(());
    }
    Err(Failure::new(Exit::Refused, "the archive belongs to another cluster; nothing was changed")
        .detail(format!("it has the ID {}", archived.escape_debug()))
        .detail(format!("this cluster has the ID {own}; a restore creates a new ID"))
        .hint("check --from and the endpoints; to use this archive anyway, add --other-cluster"))
}

/// Which differences a revert undoes.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Scope {
    AllKeys,
    MissingKeys,
}

/// Returns the steps that turn the current keys into the earlier ones.
pub(super) async fn plan(
    context: &CommandContext,
    filter: &KeyFilter,
    mut earlier: Spool,
    scope: Scope,
) -> Result<Spool, Failure> {
    let mut current = context.stream(&Selection::Other, list(context, filter)).await?;
    let (mut differences, mut earlier) = (Spool::new()?, earlier.steps()?);
    let (mut then, mut now) = (earlier.next().transpose()?, next(&mut current, filter).await?);
    while then.is_some() || now.is_some() {
        let keys = [then.as_ref().map(|it| &it.key), now.as_ref().map(|it| &it.key)];
        let key = keys.into_iter().flatten().min().cloned().unwrap_or_default();
        let (old, new) = (then.take_if(|it| it.key == key), now.take_if(|it| it.key == key));
        if old.is_some() {
            then = earlier.next().transpose()?;
        }
        if new.is_some() {
            now = next(&mut current, filter).await?;
            if scope == Scope::MissingKeys {
                continue;
            }
        }
        step_between(old, new).iter().try_for_each(|step| differences.push(step))?;
    }
    Ok(differences)
}

/// Returns what happens to a key, or `None` if it has not changed.
fn step_between(old: Option<Step>, new: Option<KeyValue>) -> Option<Step> {
    let Some(new) = new else {
        // The holder of a lock is fenced by the revision that created its key.
        let action = if is_of_lock(old.as_ref()?) { Action::SkipLock } else { Action::Create };
        return Some(Step { action, ..old? });
    };
    let (seen, is_leased) = (new.mod_revision, new.lease.is_some());
    let Some(old) = old else {
        let step = creation(new.key, Bytes::new(), new.lease);
        let action = match is_leased {
            true if is_of_lock(&step) => Action::SkipLock,
            true => Action::SkipNewLease,
            false => Action::Delete,
        };
        return Some(Step { action, seen, ..step });
    };
    let action = match (old.lease.is_some(), is_leased) {
        (was_leased, _) if was_leased == is_leased && old.value == new.value => return None,
        (true, true) if is_of_lock(&old) => Action::SkipLock,
        (true, true) => Action::SkipLiveLease,
        // A permanent key that has got a lease would be lost with that lease.
        _ => Action::Change,
    };
    Some(Step { action, seen, ..old })
}

fn is_of_lock(step: &Step) -> bool {
    step.lease.is_some_and(|id| is_lock_key(&step.key, id))
}

/// This is a pass of its own, because a server ends a scan that is not read for long.
pub(super) async fn skip_ended_leases(
    context: &CommandContext,
    mut steps: Spool,
) -> Result<Spool, Failure> {
    let (mut plan, mut has_ended) = (Spool::new()?, BTreeMap::new());
    for step in steps.steps()? {
        let mut step = step?;
        if let (Action::Create | Action::Change, Some(id)) = (step.action, step.lease) {
            if let Entry::Vacant(unknown) = has_ended.entry(id) {
                // Any other error may only mean that this user cannot list the keys of the lease.
                let error = context.client().lease_info(id).await.err();
                unknown.insert(error.is_some_and(|it| it.kind() == ErrorKind::LeaseLost));
            }
            if has_ended.get(&id) == Some(&true) {
                step.action = Action::SkipEndedLease;
            }
        }
        plan.push(&step)?;
    }
    Ok(plan)
}
