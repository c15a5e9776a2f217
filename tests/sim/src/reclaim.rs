//! Which runs reclaim disk space. They check that removing segments and snapshots between two
//! snapshots is safe, also during the purge that follows half of their starts. Simulated
//! stores rarely shrink enough for an early snapshot, so `tests/servers/operations/reclaim.rs`
//! checks that space is in fact released.

use raft::replica::ReclaimOptions;
use wal::sim_disk::Random;

use super::rng::RandomExt;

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
