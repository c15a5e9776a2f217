//! Reclaiming disk space: which runs enable it, and the check that a cluster at rest keeps no
//! snapshot that is much larger than its state.

use raft::StateMachine;
use raft::replica::ReclaimOptions;
use wal::sim_disk::Random;

use crate::check::Broken;

use super::agenda::SECOND;
use super::liveness_deadline::LivenessDeadline;
use super::rng::RandomExt;
use super::server::Server;
use super::world::World;

/// This covers the longest pause after failed snapshots, with the longest interval.
const RECLAIM_MAX: u64 = 60 * SECOND;

/// Simulated states are small, so the headers of a snapshot file are a large part of it.
const HEADERS_BYTES_MAX: u64 = 2000;

/// The settings of a run.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct ReclaimPlan {
    /// With 0, servers write snapshots only as their logs grow.
    pub(super) interval_ticks: u32,
    pub(super) freed_bytes_min: u64,
}

impl ReclaimPlan {
    pub(super) fn draw(rng: &mut Random) -> ReclaimPlan {
        let interval_ticks = rng.pick(&[0, 0, 10, 60]);
        ReclaimPlan { interval_ticks, freed_bytes_min: rng.pick(&[200, 1000]) }
    }

    pub(super) fn options(self, seed: u64) -> Option<ReclaimOptions> {
        let ReclaimPlan { interval_ticks, freed_bytes_min } = self;
        (interval_ticks > 0).then_some(ReclaimOptions { interval_ticks, freed_bytes_min, seed })
    }
}

impl World {
    /// Without faults and clients, each server replaces a snapshot of a much larger state.
    pub(super) fn await_reclaim(&mut self) -> Result<(), Broken> {
        let Some(options) = self.plan.reclaim.options(0) else { return Ok(()) };
        let mut deadline = LivenessDeadline::new(self.now(), RECLAIM_MAX);
        while let Some(what) = self.servers.iter().find_map(|it| excess(it, options)) {
            if deadline.has_passed(self) {
                let broken = Broken::new("disk space is reclaimed", what);
                return self.checks.switches.judge(Err(broken));
            }
            (0..100).try_for_each(|_| self.step())?;
        }
        self.checks.reclaimed += 1;
        Ok(())
    }
}

/// Describes the server's snapshot if it is too large for its state.
fn excess(server: &Server, options: ReclaimOptions) -> Option<String> {
    let replica = server.process.as_ref().filter(|_| !server.is_old)?.driver.replica();
    let (state, snapshot) =
        (replica.machine()?.state_bytes_max()?, replica.status().snapshot_bytes);
    (snapshot > 2 * state + options.freed_bytes_min + HEADERS_BYTES_MAX).then(|| {
        format!("{} keeps a snapshot of {snapshot} bytes for a state of {state}", server.member())
    })
}
