//! What a takeover needs from the program that has etcd's flags, and what it reports to it.

use std::path::{Path, PathBuf};

use kvstore::config::Config;
use kvstore::server::{Level, StandaloneTls, takeover_cluster_name};
use kvstore::store::Ttl;
use raft::node::NodeId;

use super::directory::Directory;
use super::error::Error;
use super::messages::Record;
use super::plan::server_id_of;

/// The flags whose meaning does not depend on etcd's data.
#[derive(Clone, Debug)]
pub struct Options {
    /// `--name`.
    pub name: String,
    /// `--data-dir`.
    pub data: PathBuf,
    /// `--wal-dir`.
    pub wal_dir: Option<PathBuf>,
    /// `--force-new-cluster`.
    pub forces_new_cluster: bool,
    /// etcd raises a shorter TTL to this one.
    pub ttl_min: Ttl,
    /// Whether this member's peer URL is https.
    pub peers_have_tls: bool,
    /// The addresses of the peer listeners.
    pub peer_addresses: Vec<String>,
}

/// Who the server of this member will be.
#[derive(Clone, Debug)]
pub struct Identity {
    /// Its server ID.
    pub id: String,
    /// The name of its cluster.
    pub cluster: String,
    /// The address at which the cluster lists it.
    pub address: Option<String>,
}

/// The other flags. Each method fails with [`Error::Flags`].
pub trait Flags {
    /// The configuration of the server.
    fn configure(&self, identity: &Identity) -> Result<Config, Error>;
    /// Checks its log settings and its certificates, without creating a file.
    fn check_server(&self, identity: &Identity) -> Result<(), Error>;
    /// Loads the certificates. A self-signed one is kept in `directory`.
    fn load_tls(&self, identity: &Identity, directory: &Path) -> Result<StandaloneTls, Error>;
}

/// A step of a takeover.
#[derive(Clone, Copy, Debug)]
pub enum Progress<'a> {
    /// A message for the log.
    Log(Level, &'a str),
    /// The running member with this server ID lists this one. Startup scripts wait for that.
    Listed(NodeId),
    /// A rollout should replace the next member. The text is a status for the service manager.
    Ready(&'a str),
}

/// Receives the steps.
pub type OnProgress<'a> = &'a dyn Fn(Progress<'_>);

impl Options {
    pub(super) fn directory(&self) -> Directory {
        Directory::new(&self.data, self.wal_dir.as_deref())
    }

    /// Whether a server has used the data directory, in either layout.
    pub(super) fn has_server(&self) -> bool {
        let identities = [&self.data, &self.directory().kvctl()].map(|it| it.join("identity"));
        identities.iter().any(|path| path.symlink_metadata().is_ok())
    }

    /// Whether this member has taken over, and has not yet seen all others run a server.
    #[must_use]
    pub fn is_rollout_open(&self) -> bool {
        self.is_fenced() && !self.directory().has_final_fence()
    }

    /// Whether etcd can no longer start, because a takeover has begun.
    #[must_use]
    pub fn is_fenced(&self) -> bool {
        self.directory().is_fenced()
    }
}

impl Identity {
    pub(super) fn of(record: &Record) -> Identity {
        let me = record.members.iter().find(|peer| peer.id == record.me());
        Identity {
            id: me.map(|me| server_id_of(me, &record.members)).unwrap_or_default(),
            cluster: takeover_cluster_name(record.origin.cluster),
            address: me.map(|me| me.address.clone()),
        }
    }
}
