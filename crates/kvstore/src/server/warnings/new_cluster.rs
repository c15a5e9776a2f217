//! Warns where a server may have missed its data, because its disk is not mounted or it was started
//! in another directory. Such a server finds an empty directory. It founds a new, empty cluster,
//! and says so for a day; or the configuration says that the cluster exists, and it waits.

use std::time::Duration;

use raft::bootstrap::{KnownAs, NextStep};
use raft::node::RoleName;

use crate::clock::unix_time;
use crate::server::events::bootstrap::JoinInstructions;
use crate::server::local::{LocalMember, Phase};
use crate::server::text::RoundedTime;

/// For so long a status says that the cluster is new.
const NEW_FOR: Duration = Duration::from_secs(24 * 3600);

/// On the first day of a cluster its leader warns that it is new. The others do not repeat
/// that. Nor does a leader whose configuration says that the cluster exists: a person has
/// confirmed it.
pub(super) fn new_cluster_warning(local: &LocalMember, created_at: Option<u64>) -> Option<String> {
    let leads = local.node()?.role() == RoleName::Leader;
    let is_known = local.settings.config.node.cluster_exists || local.settings.is_temporary;
    let created_at = created_at.filter(|_| leads && !is_known)?;
    let age = Duration::from_secs(unix_time().as_secs().saturating_sub(created_at));
    (age < NEW_FOR).then(|| {
        let age = RoundedTime(age);
        format!("NEW cluster, {age} old; if unexpected, see `kvctl help cluster`")
    })
}

/// Why this server founds no cluster and waits: its directory is empty, and its configuration
/// says that the cluster exists.
pub(crate) fn missing_data_warning(local: &LocalMember) -> Option<String> {
    let (Phase::Bootstrapping(runner), None) = (&local.phase, &local.damaged) else { return None };
    let (id, data, step) = (local.me.id, local.settings.data_path(), runner.step());
    if let NextStep::RequestJoin(cluster) = &step
        && cluster.known_as == KnownAs::OtherIncarnation
    {
        return Some(format!("{} is empty, and {}", data.display(), JoinInstructions(cluster)));
    }
    let waits = local.settings.config.node.cluster_exists
        && runner.discovery_is_over()
        && step == NextStep::FindCluster;
    waits.then(|| {
        format!(
            "{} is empty, but cluster_exists is set in the configuration, so {id} waits \
             instead of bootstrapping a cluster. If its disk is not mounted or its data is in \
             another directory, fix that and restart {id}. If its data is lost, start the \
             other servers, whose leader then replaces {id}. Remove cluster_exists only \
             to create a new, empty cluster",
            data.display()
        )
    })
}
