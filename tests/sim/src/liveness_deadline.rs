//! The time limit of a liveness check.
//!
//! The simulated network reorders snapshot chunks, which TCP does not. Each reordered chunk stalls
//! the transfer for 20 heartbeats, so the duration of a transfer has no useful fixed bound.

use std::collections::BTreeMap;

use raft::node::SnapshotId;

use super::agenda::Moment;
use super::world::World;

/// A deadline that restarts whenever a server receives a new part of a snapshot. A transfer that
/// stalls, or receives the same bytes again, does not postpone it.
pub(super) struct LivenessDeadline {
    micros: u64,
    at: Moment,
    /// The most that each server has received of each snapshot.
    received_bytes: BTreeMap<(usize, SnapshotId), u64>,
}

impl LivenessDeadline {
    pub(super) fn new(now: Moment, micros: u64) -> LivenessDeadline {
        LivenessDeadline { micros, at: now + micros, received_bytes: BTreeMap::new() }
    }

    pub(super) fn has_passed(&mut self, world: &World) -> bool {
        for server in &world.servers {
            let receiving = server.process.as_ref().and_then(|it| it.driver.replica().receiving());
            let Some((_, snapshot, bytes)) = receiving else { continue };
            let most = self.received_bytes.entry((server.number, snapshot)).or_default();
            if bytes > *most {
                (*most, self.at) = (bytes, world.now() + self.micros);
            }
        }
        world.now() > self.at
    }
}
