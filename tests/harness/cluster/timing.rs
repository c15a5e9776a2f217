//! The election timeout of a cluster under test.
//!
//! A leader steps down if one sync takes longer than the shortest election timeout. The product's
//! default is 500 ms, which a disk that is shared by many tests can exceed. A membership change
//! then ends with an unknown outcome, and a test's leader becomes a follower.

/// The setting of every cluster whose test does not choose one.
pub const TEST_ELECTION: &str = "election = \"1500ms..2s\"";

/// The product's default, for tests and benchmarks of the timeout itself.
pub const PRODUCT_TIMING: &str = "[raft]\nelection = \"500ms..1s\"\n";

/// The line of a configuration that sets the election timeout.
pub(super) fn election_line(config: &str) -> Option<&str> {
    config.lines().find(|line| line.starts_with("election ="))
}

/// Adds [`TEST_ELECTION`] to a configuration that sets no election timeout.
pub(super) fn with_election(config: &str) -> String {
    let table = format!("[raft]\n{TEST_ELECTION}\n");
    if election_line(config).is_some() {
        config.to_owned()
    } else if config.contains("[raft]\n") {
        config.replace("[raft]\n", &table)
    } else {
        format!("{config}\n{table}")
    }
}
