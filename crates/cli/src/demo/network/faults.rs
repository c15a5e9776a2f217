//! The faults that are in effect, and which servers can communicate under them.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use crate::demo::control::Clock;

/// How long a message takes in slow motion. It is far below the election timeout there, so that
/// most elections succeed.
const SLOW_DELAY: Duration = Duration::from_millis(600);

/// The state of a server's process.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) enum State {
    #[default]
    Running,
    Paused,
    Stopped,
}

#[derive(Clone, Debug, Default)]
pub(crate) struct Faults {
    /// The sides of the partition, or none.
    pub(crate) sides: Vec<Vec<String>>,
    pub(crate) is_slow: bool,
    pub(crate) is_frozen: bool,
    pub(crate) stopped_clocks: BTreeSet<String>,
    pub(crate) states: BTreeMap<String, State>,
    /// The stopped servers that had no chance to shut down.
    pub(crate) killed: BTreeSet<String>,
}

impl Faults {
    /// A server that the demo has not started is on no side, and reaches all of them.
    pub(crate) fn separates(&self, one: &str, other: &str) -> bool {
        let side = |id| self.sides.iter().position(|side| side.iter().any(|it| it == id));
        side(one).zip(side(other)).is_some_and(|(one, other)| one != other)
    }

    pub(crate) fn state(&self, id: &str) -> State {
        self.states.get(id).copied().unwrap_or_default()
    }

    /// How many of `servers` respond to `id`, which counts itself.
    pub(crate) fn reached_by<'a>(&self, id: &str, servers: impl Iterator<Item = &'a str>) -> usize {
        servers.filter(|it| self.state(it) == State::Running && !self.separates(id, it)).count()
    }

    pub(crate) fn delay(&self) -> Duration {
        if self.is_slow { SLOW_DELAY } else { Duration::ZERO }
    }

    pub(in crate::demo) fn clock(&self, id: &str) -> Clock {
        match (self.stopped_clocks.contains(id), self.is_slow) {
            _ if self.is_frozen => Clock::Frozen,
            (true, _) => Clock::Stopped,
            (false, true) => Clock::Slow,
            (false, false) => Clock::Normal,
        }
    }
}
