//! Compares the keys of an earlier state with the current ones.

use std::collections::BTreeMap;
use std::collections::btree_map::Entry;

use bytes::Bytes;
use kvstore::store::Order;
use kvstore::{ErrorKind, KeyValue, Keys, LeaseId, List, ListStream, Revision};
use tokio::task::spawn_blocking;

use super::spool::{Action, Spool, Step};
use crate::args::RevertArgs;
use crate::backup::{Target, restore};
use crate::context::CommandContext;
use crate::exit::Exit;
use crate::failure::Failure;
use crate::key_filter::KeyFilter;
use crate::local_time;
use crate::requests::Selection;
use crate::snapshot::{Console, hex};

const OTHER_CLUSTER: &str = "the archive belongs to another cluster, or to one before a restore";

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
    RevertArgs { rev, time, from, storage, identities, .. }: RevertArgs,
) -> Result<(Spool, Revision), Failure> {
    let mut spool = Spool::new()?;
    let Some(archive) = from else {
        if storage.is_given() || !identities.identity.is_empty() {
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
    let target = Target::new(rev, time);
    let console = Console::from(context);
    // Only root can learn the ID in this way.
    let page = context.client().cluster().feed(u64::MAX, u64::MAX).await.ok();
    let failed = |text: String| Failure::new(Exit::Unexpected, text);
    let read = spawn_blocking(move || {
        let scratch = std::env::temp_dir();
        let (replay, moment, cluster_id) =
            restore((&archive, &storage), &identities, target, (&scratch, &console))?;
        console.note(&format!("read {} from the archive", local_time::describe(moment)));
        if page.is_some_and(|page| hex(&page.cluster_id) != cluster_id) {
            console.warn(OTHER_CLUSTER);
        }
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

/// Returns the steps that turn the current keys into the earlier ones.
pub(super) async fn plan(
    context: &CommandContext,
    filter: &KeyFilter,
    mut earlier: Spool,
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
        }
        let step = match (old, new) {
            (Some(old), Some(new)) if (&old.value, old.lease) == (&new.value, new.lease) => {
                continue;
            }
            (Some(old), Some(new)) => {
                Step { action: Action::Change, seen: new.mod_revision, ..old }
            }
            (Some(old), None) => old,
            (None, new) => {
                let seen = new.map_or(Revision(0), |it| it.mod_revision);
                Step { action: Action::Delete, seen, ..creation(key, Bytes::new(), None) }
            }
        };
        differences.push(&step)?;
    }
    skip_ended_leases(context, differences).await
}

/// This is a pass of its own, because a server ends a scan that is not read for long.
async fn skip_ended_leases(context: &CommandContext, mut steps: Spool) -> Result<Spool, Failure> {
    let (mut plan, mut has_ended) = (Spool::new()?, BTreeMap::new());
    for step in steps.steps()? {
        let mut step = step?;
        if let Some(id) = step.lease {
            if let Entry::Vacant(unknown) = has_ended.entry(id) {
                // Any other error may only mean that this user cannot list the keys of the lease.
                let error = context.client().lease_info(id).await.err();
                unknown.insert(error.is_some_and(|it| it.kind() == ErrorKind::LeaseLost));
            }
            if has_ended.get(&id) == Some(&true) {
                step.action = Action::Skip;
            }
        }
        plan.push(&step)?;
    }
    Ok(plan)
}
