//! The connections to the HTTP address, in the order in which they became idle.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::AtomicU64;
use std::sync::atomic::Ordering::Relaxed;

use crate::frontend::{ConnectionSlot, Permit, SlotMonitor};

#[derive(Debug, Default)]
pub(super) struct HttpConnections {
    /// Keyed by a time at or before the connection's last activity, and then by the time at which
    /// it was accepted. Workers do not update the keys, so a key is corrected when it is the first.
    /// Some of the connections have closed.
    monitors: BTreeMap<(u64, u64), SlotMonitor>,
    clock: Arc<AtomicU64>,
}

impl HttpConnections {
    /// Adds a connection. `clients` is the number of open client connections.
    pub(super) fn add(&mut self, permit: Permit, clients: u32) -> ConnectionSlot {
        if self.monitors.len() as u64 > 2 * u64::from(clients) {
            self.monitors.retain(|_, monitor| monitor.is_open());
        }
        let now = self.clock.load(Relaxed);
        let (slot, monitor) = ConnectionSlot::new(permit, &self.clock);
        self.monitors.insert((now, now), monitor);
        slot
    }

    pub(super) fn take_longest_idle(&mut self) -> Option<SlotMonitor> {
        // On a server that is full of watches, the search would reorder all of them in vain.
        self.monitors.values().find(|it| it.is_open() && it.idle_since().is_some())?;
        let mut busy = Vec::new();
        let mut found = None;
        while found.is_none()
            && let Some(((key, accepted), monitor)) = self.monitors.pop_first()
        {
            match monitor.idle_since() {
                _ if !monitor.is_open() => {}
                Some(since) if since <= key => found = Some(monitor),
                Some(since) => drop(self.monitors.insert((since, accepted), monitor)),
                None => busy.push(((self.clock.load(Relaxed), accepted), monitor)),
            }
        }
        self.monitors.extend(busy);
        found
    }

    pub(super) fn is_any_open(&self) -> bool {
        self.monitors.values().any(SlotMonitor::is_open)
    }
}
