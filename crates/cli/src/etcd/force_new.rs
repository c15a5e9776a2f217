//! `--force-new-cluster`: makes this member the only one, as `kvctl recover` does.
//!
//! etcd does so at every start, which splits a cluster that has grown again if the flag was left in
//! a unit file. Here a marker file records that the flag was used, until a start without it.

use std::fs::{self, File};
use std::io;
use std::path::Path;

use kvstore::config::Config;
use kvstore::server::layout::Layout;
use kvstore::server::{ServeError, prepare_forced_cluster};
use raft::storage::{QuorumLossError, RecoveryOptions};

use super::cluster::Start;
use super::hints;
use super::translation::Translation;
use crate::failure::Failure;
use crate::quote::quoted;

const FLAG: &str = "force-new-cluster";
const MARKER: &str = "force-new-cluster.done";

/// Acts on the flag before the server starts, and returns a warning about what it has done.
pub(super) fn apply(translation: &Translation, config: &Config) -> Result<Option<String>, Failure> {
    let Translation { settings, cluster, data, .. } = translation;
    let failed = |error| hints::failure(error, translation);
    let marker = Layout::Member.locate(data).map_err(failed)?.join(MARKER);
    if !settings.is_set(FLAG) {
        if marker.exists() {
            fs::remove_file(&marker).map_err(|error| Failure::file("remove", &marker, &error))?;
        }
        return Ok(None);
    }
    if marker.try_exists().map_err(|error| Failure::file("read", &marker, &error))? {
        let text = format!(
            "it is ignored, because the previous start had it too; remove the flag, or delete {} \
             to force a new cluster again",
            marker.display()
        );
        return Ok(Some(settings.about(FLAG, text)));
    }
    let state = Layout::Member.prepare(data).map_err(failed)?.state;
    let result = match cluster.start {
        Start::Restart => recover(translation, config)?,
        Start::Bootstrap | Start::Join => "it has no effect on an empty data directory",
    };
    // After a crash before this step, the member is alone, so the next start changes nothing.
    create_marker(&state).map_err(|error| Failure::file("create", &marker, &error))?;
    Ok(Some(settings.about(FLAG, format!("{result}; remove the flag before the next start"))))
}

fn recover(translation: &Translation, config: &Config) -> Result<&'static str, Failure> {
    let Translation { settings, cluster, data, .. } = translation;
    let failed = |error: ServeError| hints::failure(error, translation);
    let address = Some(cluster.me.url.address.clone());
    let wanted = RecoveryOptions { address, ..RecoveryOptions::default() };
    let recovery = match prepare_forced_cluster(data, config, &wanted) {
        Err(ServeError::QuorumLoss(QuorumLossError::NotNeeded { .. })) => {
            return Ok("this member is the only voter already");
        }
        prepared => prepared.map_err(failed)?,
    };
    if let Some(loss) = recovery.report().losses.first().cloned() {
        recovery.abandon().map_err(|error| failed(error.into()))?;
        let hint = format!("review what would be lost: kvctl recover --data {}", quoted(data));
        return Err(settings.error(FLAG, format!("the data is damaged: {loss}")).hint(hint));
    }
    recovery.carry_out().map_err(|error| failed(error.into()))?;
    Ok("this member now forms a new cluster, which lacks any writes that only the others received")
}

fn create_marker(state: &Path) -> io::Result<()> {
    File::create(state.join(MARKER))?.sync_all()?;
    File::open(state)?.sync_all()
}
