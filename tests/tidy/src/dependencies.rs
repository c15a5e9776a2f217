//! The rule about crates: dependencies point down only.

use super::Violation;
use super::source::Source;

/// For each package of the workspace, the packages of the workspace that it may use.
const MAY_USE: [(&str, &[&str]); 16] = [
    ("crates/wal/", &["wal"]),
    ("crates/raft/", &["wal"]),
    ("crates/etcdfile/", &[]),
    ("crates/kvstore/", &["etcdfile", "raft", "wal"]),
    ("crates/kvhttp/", &["kvstore"]),
    ("crates/migration/", &["etcdfile", "kvhttp", "kvstore", "raft", "wal"]),
    ("crates/archive/", &["kvstore", "raft"]),
    (
        "crates/cli/",
        &["archive", "etcdfile", "kvhttp", "kvstore", "migration", "raft", "tidy", "wal"],
    ),
    // Some benches put whole clusters to work, with the harness that the suites have.
    ("benches/", &["kvctl", "kvstore", "raft", "verify", "wal"]),
    ("tests/", &["kvctl", "kvhttp", "kvstore", "model", "raft", "tidy", "wal"]),
    // These build quickly because they do without the CLI and the HTTP front end.
    ("tests/model/", &["kvstore", "raft", "wal"]),
    ("tests/sim/", &["kvstore", "model", "raft", "wal"]),
    ("tests/model_checker/", &["raft"]),
    ("tests/bugs/", &[]),
    ("tests/sweep/", &[]),
    ("tests/tidy/", &[]),
];

const PACKAGES: [&str; 13] = [
    "wal",
    "raft",
    "kvstore",
    "kvhttp",
    "etcdfile",
    "migration",
    "archive",
    "kvctl",
    "benches",
    "verify",
    "model",
    "sim",
    "tidy",
];

/// A package uses only those below it. A package may name itself, which is how its own tests turn
/// on one of its features.
pub fn dependencies_point_down(manifest: &Source) -> Vec<Violation> {
    let allowed = MAY_USE.iter().find(|(folder, _)| {
        manifest.path().strip_prefix(folder).is_some_and(|rest| rest == "Cargo.toml")
    });
    let Some((_, allowed)) = allowed else {
        return Vec::new();
    };
    let mut in_dependencies = false;
    let mut violations = Vec::new();
    for (at, line) in manifest.lines().iter().enumerate() {
        if let Some(section) = line.strip_prefix('[') {
            in_dependencies = section.trim_end_matches(']').ends_with("dependencies");
            continue;
        }
        let name = line.split(['.', '=', ' ']).next().unwrap_or_default();
        if in_dependencies && PACKAGES.contains(&name) && !allowed.contains(&name) {
            violations
                .push(manifest.violation(at + 1, format!("`{name}` is not below this crate")));
        }
    }
    violations
}
