//! Decides when a leader records the remaining time of leases in the log.
//!
//! A lease gets one checkpoint when it has not been renewed for a while. After that, the leader
//! only advances the lease clock, which takes one small entry for all leases. A keep-alive removes
//! the checkpoint with a *reset*. All times in this file are on the lease clock.
//!
//! Without checkpoints, every new leader would restart the full TTL, and a lease of seven days
//! would survive weekly restarts. The *lease clock* is the sum of the time that all leaders have
//! measured, and a checkpoint is the time on that clock at which a lease ends.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use crate::store::{
    CHECKPOINT_LEASES_MAX, Grant, LeaseCheckpoint, LeaseOrigin, LeaseRecord, Leases,
};

/// A lease gets no checkpoint within this many heartbeat intervals after its timer was started.
const IDLE_HEARTBEATS_MIN: u32 = 20;

/// A lease that was created by a set is rarely renewed. Until its first keep-alive, its checkpoint
/// is due after at most this time.
const SET_IDLE_MAX: Duration = Duration::from_secs(60);

/// The minimum interval between two commands, except for resets and after a full command.
const INTERVAL_HEARTBEATS_MIN: u32 = 10;

/// The clock is recorded at intervals of this fraction of the time that the leader has led. A
/// leader change therefore loses a bounded share of that time, and a stable leader rarely writes.
const CLOCK_INTERVAL_DIVISOR: u32 = 10;
const CLOCK_INTERVAL_MAX: Duration = Duration::from_secs(60);

/// The checkpoints of one leader, for one term.
///
/// Invariants: `due_at` and `queue` hold the same leases. At most one command is in flight.
#[derive(Debug, Default)]
pub(super) struct Checkpoints {
    heartbeat: Duration,
    /// When this leader started its timers.
    led_since: Duration,
    /// The leases up to this one were granted under earlier leaders.
    inherited_through: Option<Grant>,
    /// When each lease gets a checkpoint, unless it is renewed before.
    due_at: BTreeMap<Grant, Duration>,
    queue: BTreeSet<(Duration, Grant)>,
    /// No lease gets a checkpoint before this time, so that one command has many leases.
    next_batch_at: Duration,
    /// The leases that were renewed while they had a checkpoint or one was in flight.
    resets: BTreeSet<Grant>,
    /// The leases that get a checkpoint from the command in flight.
    in_flight: Option<BTreeSet<Grant>>,
    /// The number of commands that were applied or refused.
    ended: u64,
}

impl Checkpoints {
    pub(super) fn new(heartbeat: Duration, leases: &Leases, clock: Duration) -> Checkpoints {
        let inherited_through = leases.last_grant();
        Checkpoints { heartbeat, led_since: clock, inherited_through, ..Checkpoints::default() }
    }

    /// The timer of a lease was started without a keep-alive.
    pub(super) fn on_first_seen(&mut self, leases: &Leases, lease: LeaseRecord, clock: Duration) {
        if leases.checkpoint_ms(lease.grant).is_some() {
            return;
        }
        let half_ttl = lease.ttl.duration() / 2;
        let idle = match lease.origin {
            // This leader may be replaced before half of the TTL has passed, and so may the next.
            _ if Some(lease.grant) <= self.inherited_through => Duration::ZERO,
            LeaseOrigin::Set => half_ttl.min(SET_IDLE_MAX),
            LeaseOrigin::Grant => half_ttl,
        };
        self.schedule_after(lease.grant, clock, idle);
    }

    /// A holder that renews more often than every half TTL never causes a checkpoint.
    pub(super) fn on_renewed(&mut self, lease: LeaseRecord, clock: Duration) {
        self.schedule_after(lease.grant, clock, lease.ttl.duration() / 2);
    }

    /// Queues a reset and returns true if the lease has a checkpoint, or one is in flight.
    pub(super) fn request_reset(&mut self, leases: &Leases, grant: Grant) -> bool {
        let is_in_flight = self.in_flight.as_ref().is_some_and(|it| it.contains(&grant));
        let needs_reset = is_in_flight || leases.checkpoint_ms(grant).is_some();
        if needs_reset {
            self.resets.insert(grant);
        }
        needs_reset
    }

    /// The command with everything that is due. `ttl_end` reads the timer of a lease.
    pub(super) fn take_due(
        &mut self,
        leases: &Leases,
        clock: Duration,
        ttl_end: impl Fn(Grant) -> Option<Duration>,
    ) -> Option<LeaseCheckpoint> {
        let mut command = self.command_with_resets(leases, clock)?;
        for grant in self.take_idle(clock) {
            let Some(end) = ttl_end(grant).filter(|_| leases.contains(grant)) else { continue };
            // Rounding must not shorten the lease.
            let end_ms = u64::try_from(end.as_nanos().div_ceil(1_000_000)).unwrap_or(u64::MAX);
            command.remaining_ms.push((grant, end_ms.saturating_sub(command.clock_ms)));
        }
        let is_empty = command.resets.is_empty() && command.remaining_ms.is_empty();
        (!is_empty || self.is_clock_due(leases, clock)).then(|| self.on_proposed(command))
    }

    /// The command with only the resets, if there are any.
    pub(super) fn take_resets(
        &mut self,
        leases: &Leases,
        clock: Duration,
    ) -> Option<LeaseCheckpoint> {
        let command = self.command_with_resets(leases, clock)?;
        (!command.resets.is_empty()).then(|| self.on_proposed(command))
    }

    pub(super) fn on_applied(&mut self) {
        self.in_flight = None;
        self.ended += 1;
    }

    /// Schedules the checkpoints of a refused command again. Its resets are requested again by the
    /// keep-alives that wait for them.
    pub(super) fn on_refused(&mut self, clock: Duration, has_timer: impl Fn(Grant) -> bool) {
        for grant in self.in_flight.take().into_iter().flatten() {
            if has_timer(grant) && !self.due_at.contains_key(&grant) {
                self.schedule_after(grant, clock, Duration::ZERO);
            }
        }
        self.ended += 1;
    }

    pub(super) fn ended(&self) -> u64 {
        self.ended
    }

    pub(super) fn unschedule(&mut self, grant: Grant) {
        if let Some(due_at) = self.due_at.remove(&grant) {
            self.queue.remove(&(due_at, grant));
        }
    }

    fn schedule_after(&mut self, grant: Grant, clock: Duration, idle: Duration) {
        self.unschedule(grant);
        let due_at = clock + idle.max(self.heartbeat * IDLE_HEARTBEATS_MIN);
        self.due_at.insert(grant, due_at);
        self.queue.insert((due_at, grant));
    }

    /// Starts the next command. `None` while another one is in flight.
    fn command_with_resets(&mut self, leases: &Leases, clock: Duration) -> Option<LeaseCheckpoint> {
        if self.in_flight.is_some() {
            return None;
        }
        let requested = std::iter::from_fn(|| self.resets.pop_first());
        let needed = requested.filter(|grant| leases.checkpoint_ms(*grant).is_some());
        Some(LeaseCheckpoint {
            clock_ms: u64::try_from(clock.as_millis()).unwrap_or(u64::MAX),
            resets: needed.take(CHECKPOINT_LEASES_MAX).collect(),
            remaining_ms: Vec::new(),
        })
    }

    /// The next batch of leases whose checkpoint is due.
    fn take_idle(&mut self, clock: Duration) -> Vec<Grant> {
        if clock < self.next_batch_at {
            return Vec::new();
        }
        let due = self.queue.iter().take_while(|(due_at, _)| *due_at <= clock);
        let idle: Vec<Grant> = due.map(|(_, grant)| *grant).take(CHECKPOINT_LEASES_MAX).collect();
        idle.iter().for_each(|grant| self.unschedule(*grant));
        if (1..CHECKPOINT_LEASES_MAX).contains(&idle.len()) {
            self.next_batch_at = clock + self.heartbeat * INTERVAL_HEARTBEATS_MIN;
        }
        idle
    }

    fn is_clock_due(&self, leases: &Leases, clock: Duration) -> bool {
        let recorded = Duration::from_millis(leases.clock_ms());
        let interval = recorded.saturating_sub(self.led_since) / CLOCK_INTERVAL_DIVISOR;
        let interval_min = self.heartbeat * INTERVAL_HEARTBEATS_MIN;
        leases.has_checkpoints()
            && clock >= recorded + interval.min(CLOCK_INTERVAL_MAX).max(interval_min)
    }

    fn on_proposed(&mut self, command: LeaseCheckpoint) -> LeaseCheckpoint {
        self.in_flight = Some(command.remaining_ms.iter().map(|(grant, _)| *grant).collect());
        command
    }
}
