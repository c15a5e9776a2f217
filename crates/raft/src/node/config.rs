//! The settings of a node: its identity, its timeouts in ticks, and its limits in bytes.

use super::types::{Boot, Member};

/// The settings of one node. They are validated once, when the node is restored.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct Config {
    /// This server.
    pub me: Member,
    /// The boot number of this server.
    pub boot: Boot,
    /// A random number of this process. As a leader, it puts the number into its first entry, so
    /// that other servers detect a term that rolled-back disks have used again; see
    /// [`TermTag`](super::TermTag).
    pub nonce: Option<u64>,
    /// Ticks between a leader's heartbeats.
    pub heartbeat_ticks: u32,
    /// The minimum election timeout, in ticks. It is also the duration of leader stickiness
    /// (4.2.3), and the time after which a leader without a quorum steps down (6.2).
    pub election_ticks_min: u32,
    /// The maximum election timeout, in ticks.
    pub election_ticks_max: u32,
    /// The number of election timeouts for which a voter with a higher priority must be healthy
    /// before leadership is transferred to it. A voter that recently lost leadership waits longer.
    pub priority_wait_timeouts: u32,
    /// The maximum size of a command, in bytes. A replica lowers it to the maximum record size of
    /// its log.
    pub command_bytes_max: u64,
    /// The maximum size of the entries in one message, in bytes. A larger entry is sent by itself.
    pub message_bytes_max: u64,
    /// The initial limit on the unacknowledged bytes in flight to one follower. The limit grows by
    /// the bytes that the follower has acknowledged in about the last election timeout.
    pub in_flight_bytes_min: u64,
    /// The upper bound of that limit. It takes precedence over the minimum.
    pub in_flight_bytes_max: u64,
    /// The limit on the bytes in flight to all followers together. Each follower may always have
    /// one message in flight, so that stalled followers cannot block the others.
    pub in_flight_total_bytes_max: u64,
    /// The limit on a leader's uncommitted proposals, in bytes. Further proposals are rejected as
    /// overloaded.
    pub uncommitted_bytes_max: u64,
    /// The maximum size of one batch of entries for the state machine, in bytes.
    pub apply_bytes_max: u64,
    /// The snapshot interval, in bytes of applied entries. Each snapshot is due after a random
    /// amount between half of the interval and all of it, so that servers rarely write snapshots at
    /// the same time. The state machine's [history](crate::StateMachine::history_bytes) can
    /// postpone a snapshot by up to four times this value.
    pub snapshot_every_bytes: u64,
    /// Raises the snapshot interval to at least this percentage of the latest snapshot's size. This
    /// bounds the write amplification of a large state.
    pub snapshot_growth_percent: u32,
    /// The bytes of log that are retained before a snapshot, for followers that lag slightly.
    pub tail_bytes: u64,
    /// The maximum bytes of log that are retained for followers that are receiving a snapshot.
    pub pinned_bytes_max: u64,
    /// The maximum size of the durable entries that are cached in memory, in bytes. Unless a
    /// follower or the state machine lags, the cache is limited to a sixteenth of this size.
    pub window_bytes_max: u64,
}

impl Config {
    /// The number of ticks that the driver delivers per heartbeat interval.
    pub const TICKS_PER_HEARTBEAT: u32 = 10;

    /// Returns the default settings, with an election timeout of 10 to 20 heartbeat intervals.
    #[must_use]
    pub fn new(me: Member, boot: Boot) -> Self {
        Self {
            me,
            boot,
            nonce: None,
            heartbeat_ticks: Self::TICKS_PER_HEARTBEAT,
            election_ticks_min: 10 * Self::TICKS_PER_HEARTBEAT,
            election_ticks_max: 20 * Self::TICKS_PER_HEARTBEAT,
            priority_wait_timeouts: 10,
            command_bytes_max: 2 << 20,
            message_bytes_max: 1 << 20,
            in_flight_bytes_min: 2 << 20,
            in_flight_bytes_max: 28 << 20,
            in_flight_total_bytes_max: 56 << 20,
            uncommitted_bytes_max: 64 << 20,
            apply_bytes_max: 4 << 20,
            snapshot_every_bytes: 64 << 20,
            snapshot_growth_percent: 100,
            tail_bytes: 16 << 20,
            pinned_bytes_max: 1 << 30,
            window_bytes_max: 32 << 20,
        }
    }

    /// The limit on configured timeouts. Derived timeouts are sums and small multiples of them, and
    /// must not overflow.
    const TICKS_MAX: u32 = u32::MAX / 8;

    /// Validates the settings, and describes the first invalid one.
    pub(super) fn check(&self) -> Result<(), String> {
        if self.heartbeat_ticks == 0 {
            return Err("the heartbeat interval must be at least one tick".into());
        }
        if self.heartbeat_ticks.max(self.election_ticks_max) > Self::TICKS_MAX {
            return Err(format!("a timeout is too long (limit {} ticks)", Self::TICKS_MAX));
        }
        if self.election_ticks_min < 2 * self.heartbeat_ticks {
            return Err(format!(
                "the election timeout ({} ticks) must be at least two heartbeats ({} ticks each)",
                self.election_ticks_min, self.heartbeat_ticks
            ));
        }
        if self.election_ticks_max < self.election_ticks_min {
            return Err("the maximum election timeout is less than the minimum".into());
        }
        // These limits must be positive, or the node could make no progress.
        let needed = [
            ("command_bytes_max", self.command_bytes_max),
            ("message_bytes_max", self.message_bytes_max),
            ("in_flight_bytes_max", self.in_flight_bytes_max),
            ("in_flight_total_bytes_max", self.in_flight_total_bytes_max),
            ("uncommitted_bytes_max", self.uncommitted_bytes_max),
            ("apply_bytes_max", self.apply_bytes_max),
        ];
        match needed.iter().find(|(_, bytes_max)| *bytes_max == 0) {
            Some((what, _)) => Err(format!("{what} must be greater than zero")),
            None => Ok(()),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::node::types::{Incarnation, NodeId};

    #[test]
    fn settings_that_make_no_sense_are_refused() {
        let me = Member { id: NodeId::new("s1").unwrap(), incarnation: Incarnation(1) };
        let check = |change: &dyn Fn(&mut Config)| {
            let mut config = Config::new(me, Boot(1));
            change(&mut config);
            config.check()
        };
        let wrong: [&dyn Fn(&mut Config); 12] = [
            &|it| it.heartbeat_ticks = 0,
            &|it| it.heartbeat_ticks = u32::MAX,
            &|it| it.election_ticks_max = u32::MAX,
            &|it| (it.election_ticks_min, it.election_ticks_max) = (u32::MAX, u32::MAX),
            &|it| it.election_ticks_min = 2 * it.heartbeat_ticks - 1,
            &|it| it.election_ticks_max = it.election_ticks_min - 1,
            &|it| it.command_bytes_max = 0,
            &|it| it.message_bytes_max = 0,
            &|it| it.in_flight_bytes_max = 0,
            &|it| it.in_flight_total_bytes_max = 0,
            &|it| it.uncommitted_bytes_max = 0,
            &|it| it.apply_bytes_max = 0,
        ];
        for (at, change) in wrong.iter().enumerate() {
            assert!(check(change).is_err(), "the {at}th");
        }
        let largest = |it: &mut Config| {
            it.heartbeat_ticks = Config::TICKS_MAX / 2;
            it.election_ticks_min = Config::TICKS_MAX;
            it.election_ticks_max = Config::TICKS_MAX;
        };
        assert_eq!(check(&largest), Ok(()));
        assert_eq!(check(&|_| ()), Ok(()));
    }
}
