//! The periodic check of each server's log, which records its floor, and the removal of a log while
//! its server runs. `only_voter` does both to a server that has no peers.

use raft::node::Index;
use raft::storage::{DataDirReport, Floor};
use wal::sim_disk::{Fate, SimDisk};

use crate::check::Broken;
use crate::check::lost_log::{FLOOR_IS_TRUE, REMOVAL_IS_NOTICED};

use super::world::World;

/// The file with the floor.
pub(super) const RECORD: &str = "stopped-at";

/// The floor that a start would find after a power failure.
pub(super) fn durable_floor(disk: &SimDisk) -> Option<Floor> {
    let copy = disk.fork();
    copy.crash_with(|_| Fate::Lose);
    DataDirReport::read(&*copy.disk()).ok()??.recorded_floor
}

/// The index with which the record begins, whether it is valid and durable or not.
fn recorded_index(disk: &SimDisk) -> Option<Index> {
    let record = String::from_utf8(disk.contents(RECORD)?).ok()?;
    record.split(' ').next()?.parse().ok().map(Index)
}

/// The files of the log's segments, oldest first.
pub(super) fn segments(disk: &SimDisk) -> Vec<String> {
    disk.files().into_iter().filter(|it| it.starts_with("log/") && it.ends_with(".wal")).collect()
}

impl World {
    pub(super) fn check_log(&mut self, server: usize) -> Result<(), Broken> {
        let now = self.now();
        let it = &mut self.servers[server];
        let Some(process) = it.process.as_mut().filter(|_| it.busy_until <= now) else {
            return Ok(());
        };
        let (member, limit) = (process.node().me(), process.node().durable());
        let write = match process.driver.replica_mut().check_log() {
            Ok(write) => write,
            Err(fatal) => return self.on_fatal(server, fatal),
        };
        if self.checks.lost_logs.is_removed(member) {
            let what = format!("{member} checks its log, and continues without it");
            return self.checks.switches.judge(Err(Broken::new(REMOVAL_IS_NOTICED, what)));
        }
        let Some(write) = write else { return Ok(()) };
        let before = recorded_index(&it.disk);
        write.run();
        let recorded = recorded_index(&it.disk).filter(|index| Some(*index) != before);
        if it.disk.disk().list().is_err() {
            self.cut_power(server);
        }
        let limit = limit.min(self.checks.committed());
        match recorded.unwrap_or_default() {
            index if index <= limit => Ok(()),
            index => {
                let what = format!("{member} records {index}, but may record only {limit}");
                self.checks.switches.judge(Err(Broken::new(FLOOR_IS_TRUE, what)))
            }
        }
    }

    /// Removes all segments of a running member. False if the cluster could not bear that.
    pub(super) fn remove_log(&mut self, server: usize) -> bool {
        let it = &self.servers[server];
        // A new member may still be replaying the time at which the cluster had one voter.
        let has_peers = |node: &&raft::node::Node| node.configuration().voters().len() > 1;
        let Some(node) = it.node().filter(has_peers).filter(|_| self.may_harm(server)) else {
            return false;
        };
        self.checks.lost_logs.on_removed(node);
        self.budget.lose(it.member());
        segments(&it.disk).iter().for_each(|file| assert!(it.disk.destroy(file)));
        true
    }
}
