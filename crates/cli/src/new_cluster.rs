//! What `serve`, `recover` and `snapshot restore` all say about a new cluster.

use kvstore::server::FirstRevisionError;

use crate::exit::Exit;
use crate::failure::Failure;

/// The HTTP address of a server without a configuration file. The port is etcd's.
pub(crate) const DEFAULT_HTTP_ADDRESS: &str = "127.0.0.1:2379";

/// Follows the commands that start the servers of a new cluster.
pub(crate) const HTTP_NOTE: &str =
    "To serve etcd's API, a server needs `http` in the configuration file, or --http HOST:PORT.";

/// The failure of a recovery or a restore that could reuse revisions of the old cluster.
pub(crate) fn no_first_revision(error: FirstRevisionError) -> Failure {
    if let FirstRevisionError::MinimumOutOfRange { .. } = error {
        return Failure::usage(error.to_string());
    }
    Failure::new(Exit::Refused, error.to_string())
        .detail("nothing was changed: fencing tokens could decrease in the new cluster")
        .hint("correct the system clock and run this command again")
        .hint("or add --min-revision N, where N is above every revision that clients have seen")
}
