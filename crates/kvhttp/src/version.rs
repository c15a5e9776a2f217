//! The versions of etcd that a server reports.

/// The version of etcd that kvctl reports, and is tested against. Clients parse it to decide which
/// features they use, so it has no suffix.
pub const VERSION: &str = "3.7.5";

/// The same without the patch number, as etcd reports its cluster and storage versions.
pub(crate) const CLUSTER_VERSION: &str = "3.7.0";
