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

/// What a data directory contains.
#[derive(Clone, Debug)]
pub(super) enum Contents {
    /// It is missing or empty.
    Nothing,
    /// The identity of a server whose bootstrap or join is incomplete.
    Waiting {
        id: String,
    },
    Member(Membership),
}

#[allow(clippy::result_large_err, reason = "a process reads the directory only at its start")]
pub(super) fn contents(data: &Path) -> Result<Contents, ServeError> {
    Ok(read(&Layout::Member.locate(data)?)?)
}

fn read(path: &Path) -> Result<Contents, DataDirError> {
    // The server creates a missing directory, and reports one that it cannot open.
    let Ok(disk) = ReadOnlyDisk::open(path) else { return Ok(Contents::Nothing) };
    let Some(mut report) = DataDirReport::read(&*disk)? else { return Ok(Contents::Nothing) };
    let waiting = report.identity.as_ref().map(|it| it.member.id.to_string());
    let waiting = waiting.map_or(Contents::Nothing, |id| Contents::Waiting { id });
    let (Some(identity), Some(cluster)) = (&report.identity, &report.initial_cluster) else {
        return report.lost.pop().map_or(Ok(waiting), Err);
    };
    if matches!(identity.stage, Stage::New | Stage::Agreed(_)) {
        return Ok(waiting);
    }
    // A member that moves gets a new incarnation, so any list that has this one is current.
    let member = identity.member;
    let address = address_in(&cluster.configuration, member)
        .or_else(|| in_snapshots(report.active_dir.as_deref().unwrap_or(&*disk), member))
        .or_else(|| in_log(report.log.as_ref()?, member));
    let (id, cluster) = (member.id.to_string(), cluster.name.clone());
    Ok(Contents::Member(Membership { id, cluster, address }))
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
