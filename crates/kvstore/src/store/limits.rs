//! What a store may hold. Clients know it too: a session has room for so many open requests.

use super::level::FeatureLevel;

/// The default limit protects the memory, so it holds only until values can be kept on disk.
const LIVE_BYTES_IN_MEMORY_MAX: u64 = 8 << 30;
const LIVE_BYTES_ON_DISK_MAX: u64 = 1 << 40;

/// The limits that the state machine itself enforces.
///
/// They are part of the replicated state: two servers with different ones would disagree about
/// what a command did. They are therefore not settings of a server.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct StoreLimits {
    /// Keys and values together; growing writes beyond it are refused. The default of 8 GiB rises
    /// to 1 TiB at [`FeatureLevel::LARGE`].
    pub live_bytes_max: u64,
    /// What the sessions may hold.
    pub sessions: SessionLimits,
}

impl Default for StoreLimits {
    fn default() -> StoreLimits {
        StoreLimits { live_bytes_max: LIVE_BYTES_IN_MEMORY_MAX, sessions: SessionLimits::default() }
    }
}

impl StoreLimits {
    /// The limit on keys and values that holds at `level`.
    #[doc(hidden)]
    #[inline]
    #[must_use]
    pub fn live_bytes_max_at(&self, level: FeatureLevel) -> u64 {
        match self.live_bytes_max {
            LIVE_BYTES_IN_MEMORY_MAX if level >= FeatureLevel::LARGE => LIVE_BYTES_ON_DISK_MAX,
            bytes => bytes,
        }
    }
}

/// How much the sessions of a store may hold. Part of the replicated state.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct SessionLimits {
    /// How many requests a session may have open, and so how many replies it keeps.
    pub session_window_max: u64,
    /// How many sessions are remembered.
    pub sessions_max: u64,
    /// How many bytes all sessions may take together. The one that is being served may exceed it.
    pub session_bytes_max: u64,
}

impl Default for SessionLimits {
    fn default() -> SessionLimits {
        SessionLimits {
            session_window_max: 4096,
            sessions_max: 16 * 1024,
            session_bytes_max: 64 * 1024 * 1024,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_default_limit_rises_with_the_level() {
        let (default, levels) = (StoreLimits::default(), [FeatureLevel::ETCD, FeatureLevel::LARGE]);
        let chosen = StoreLimits { live_bytes_max: 10, ..default };
        assert_eq!(levels.map(|level| default.live_bytes_max_at(level)), [8 << 30, 1 << 40]);
        assert_eq!(levels.map(|level| chosen.live_bytes_max_at(level)), [10, 10]);
    }
}
