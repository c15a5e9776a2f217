//! Identifies this build of the program.

use std::io::{self, Write};

use kvstore::store::FeatureLevel;
use kvstore::wire::handshake::VersionRange;
use serde_json::{Value, json};

use crate::output::Answer;

/// The Git commit from which it was built, if `build.rs` has found one.
pub(crate) fn commit() -> Option<&'static str> {
    Some(env!("KVCTL_BUILD_COMMIT")).filter(|commit| !commit.is_empty())
}

/// What `kvctl version` prints. Scripts parse it, so the first two lines and the last one stay.
pub(crate) fn text() -> String {
    let (version, protocol) = (env!("CARGO_PKG_VERSION"), VersionRange::OURS);
    let level = FeatureLevel::SUPPORTED;
    let commit = commit().map(|commit| format!("commit {commit}\n")).unwrap_or_default();
    format!("kvctl {version}\nprotocol {protocol}\n{commit}feature level {level}\n")
}

/// The result of `kvctl version`.
pub(crate) struct Version;

impl Answer for Version {
    fn text(&self, out: &mut dyn Write) -> io::Result<()> {
        out.write_all(text().as_bytes())
    }

    fn json(&self) -> Value {
        json!({
            "version": env!("CARGO_PKG_VERSION"),
            "protocol_min": VersionRange::OURS.min,
            "protocol_max": VersionRange::OURS.max,
            "build_commit": commit(),
            "feature_level_max": FeatureLevel::SUPPORTED.0,
        })
    }
}
