//! A cluster for tests of writes that reach the leader and cannot be committed. In an ordinary
//! cluster, such a test must send its write before the leader steps down.

use std::net::SocketAddrV4;

use super::run::RUN_LIMIT;
use super::{Cluster, Run, Settings, eventually};

impl Cluster {
    /// Starts two voters, of which s1 remains the leader even while s2 is paused.
    ///
    /// s1 has an election timeout that is longer than any test. It starts alone, because a single
    /// voter does not wait for that timeout. s2 cannot be elected without the vote of s1.
    pub fn with_fixed_leader(program: &str) -> Cluster {
        let extra = "[raft]\nheartbeat = \"50ms\"\nelection = \"30m..1h\"\n".to_owned();
        let mut cluster = Cluster::with(program, &Settings { servers: 1, extra, parent: None });
        cluster.start_all();
        cluster.leader();
        let id = cluster.start_joining();
        cluster.kvctl(&["member", "add", &id, "--timeout=30s"]).expect_code(0);
        cluster.wait_until_level(RUN_LIMIT);
        cluster
    }

    /// Calls `write` with the address of the fixed leader, while that leader cannot commit.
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
