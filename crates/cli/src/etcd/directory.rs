//! Finds out whether a data directory belongs to a cluster already, without writing to it.

use std::ops::ControlFlow;
use std::path::Path;
use std::sync::Arc;

use kvstore::server::ServeError;
use kvstore::server::layout::Layout;
use raft::node::{Configuration, EntryKind, Member};
use raft::storage::{DataDirError, DataDirReport, SnapshotFile, Stage, entry_kind};
use wal::{Disk, Inspector, Item, Payload, ReadOnlyDisk, Record};

/// What the data directory of a member says about it.
#[derive(Clone, Debug)]
pub(super) struct Membership {
    pub(super) id: String,
    pub(super) cluster: String,
    /// The address at which the cluster lists the member. A new member may not know it yet.
    pub(super) address: Option<String>,
}

/// Returns `None` if the directory is missing or empty, or if its bootstrap is incomplete.
pub(super) fn membership(data: &Path) -> Result<Option<Membership>, ServeError> {
    Ok(read(&Layout::Member.locate(data)?)?)
}

fn read(path: &Path) -> Result<Option<Membership>, DataDirError> {
    // The server creates a missing directory, and reports one that it cannot open.
    let Ok(disk) = ReadOnlyDisk::open(path) else { return Ok(None) };
    let Some(mut report) = DataDirReport::read(&*disk)? else { return Ok(None) };
    let (Some(identity), Some(cluster)) = (&report.identity, &report.initial_cluster) else {
        return report.lost.pop().map_or(Ok(None), Err);
    };
    if matches!(identity.stage, Stage::New | Stage::Agreed(_)) {
        return Ok(None);
    }
    // A member that moves gets a new incarnation, so any list that has this one is current.
    let member = identity.member;
    let address = address_in(&cluster.configuration, member)
        .or_else(|| in_snapshots(report.active_dir.as_deref().unwrap_or(&*disk), member))
        .or_else(|| in_log(report.log.as_ref()?, member));
    Ok(Some(Membership { id: member.id.to_string(), cluster: cluster.name.clone(), address }))
}

fn address_in(configuration: &Configuration, member: Member) -> Option<String> {
    configuration.address_of_member(member).map(str::to_owned)
}

fn in_snapshots(directory: &dyn Disk, member: Member) -> Option<String> {
    let snapshots = directory.subdirectory("snapshots").ok()?;
    snapshots.list().ok()?.iter().find_map(|name| {
        address_in(&SnapshotFile::open(&*snapshots, name).ok()?.metadata().configuration, member)
    })
}

fn in_log(log: &Arc<dyn Disk>, member: Member) -> Option<String> {
    let mut address = None;
    let visit = |item| {
        if let Item::Record(Record::Entry { tag, payload: Payload::Whole(bytes), .. }) = item
            && entry_kind(tag) == Some(EntryKind::Configuration)
        {
            address = Configuration::decode(&bytes).ok().and_then(|it| address_in(&it, member));
        }
        if address.is_some() { ControlFlow::Break(()) } else { ControlFlow::Continue(()) }
    };
    Inspector::open(Arc::clone(log)).ok()?.dump(visit).ok()?;
    address
}
