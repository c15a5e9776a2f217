//! A cluster for tests of writes that reach the leader and cannot be committed. In an ordinary
//! cluster, such a test must send its write before the leader steps down.

use std::net::SocketAddrV4;

use super::run::RUN_LIMIT;
use super::{Cluster, Run, Settings, eventually};

/// An election timeout that is longer than any test.
const NO_ELECTIONS: &str = "[raft]\nheartbeat = \"50ms\"\nelection = \"30m..1h\"\n";

impl Cluster {
    /// Starts two voters, of which s1 remains the leader even while s2 is paused.
    ///
    /// s1 starts alone, because a single voter does not wait for its election timeout.
    pub fn with_fixed_leader(program: &str) -> Cluster {
        let extra = NO_ELECTIONS.to_owned();
        let mut cluster = Cluster::with(program, &Settings { servers: 1, extra, parent: None });
        cluster.start_all();
        cluster.leader();
        let id = cluster.start_joining();
        cluster.kvctl(&["member", "add", &id, "--timeout=30s"]).expect_code(0);
        cluster.wait_until_level(RUN_LIMIT);
        let joined = cluster.server(&id).events().wait_for_event("follower", RUN_LIMIT);
        assert!(joined["election_timeout_ms"].as_u64() >= Some(30 * 60_000), "{joined}");
        cluster
    }

    /// Calls `write` with the address of s1 while s2 is paused. The cluster must come from
    /// [`Cluster::with_fixed_leader`].
    ///
    /// A short timeout can expire before the command has connected. The command then exits with 3
    /// or 7, which mean that nothing was written, and is run again.
    pub fn without_quorum(&self, mut write: impl FnMut(SocketAddrV4) -> Run) -> Run {
        self.server("s2").pause();
        let run = eventually("a write that reaches the leader", RUN_LIMIT, || {
            let run = write(self.server("s1").address());
            (!matches!(run.code, Some(3 | 7))).then_some(run)
        });
        self.server("s2").resume();
        run
    }
}
