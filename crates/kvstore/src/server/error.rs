//! Why a server does not start, or stops without being asked to.

use std::io;
use std::path::PathBuf;

use raft::node::{InvalidNodeId, NodeId, RestoreError};
use raft::replica::Fatal;
use raft::storage::{DataDirError, LogError, QuorumLossError};
use tokio::sync::mpsc;

use crate::config::ConfigError;
use crate::store::LoadError;

/// Why a server did not start, or stopped without being asked to.
#[derive(Debug, thiserror::Error)]
pub enum ServeError {
    /// The configuration does not fit.
    #[error(transparent)]
    Config(#[from] ConfigError),
    /// A server's name cannot be one.
    #[error(transparent)]
    Id(#[from] InvalidNodeId),
    /// The address cannot be used.
    #[error("cannot listen on {address}: {source}{}", hint(.source))]
    Listen {
        /// The address.
        address: String,
        /// The cause.
        source: io::Error,
    },
    /// A server that joins must say where the others reach it.
    #[error(
        "{id} has no address because the configuration does not list it; use --addr HOST:PORT to \
         specify where the other servers can reach it"
    )]
    NoAddress {
        /// The server.
        id: String,
    },
    /// The configuration does not list a server that has a directory.
    #[error(
        "{unlisted}\n{} is its data directory; if the server joined an existing cluster, start it \
         with the same --join and --addr options, or add it to the configuration file",
        .path.display()
    )]
    JoinedLater {
        /// What the configuration lists instead.
        unlisted: Box<ConfigError>,
        /// The directory.
        path: PathBuf,
    },
    /// Other machines can reach the address in plaintext, and `--insecure` was not given.
    #[error(
        "{address} is reachable from other machines, and this server accepts plaintext; set up \
         [tls] with `kvctl cert init`, listen on 127.0.0.1, or use --insecure if the network is \
         trusted (also while [tls] has a transition)"
    )]
    Exposed {
        /// The address.
        address: String,
    },
    /// This server had lost its directory and founded its cluster a second time.
    #[error(
        "{peer} belongs to another cluster named {cluster:?}, which lists {id} with a different \
         data directory. {id} lost its data directory and bootstrapped a new cluster before it \
         reached the existing one. The existing cluster has none of the writes that {id} has \
         acknowledged since. Move {} away, start {id} with --join and the address of {peer}, then \
         run `kvctl member replace {id}`",
        .path.display()
    )]
    FoundedAgain {
        /// This server.
        id: NodeId,
        /// The name of both clusters.
        cluster: String,
        /// A server of the other one.
        peer: NodeId,
        /// The directory.
        path: PathBuf,
    },
    /// This server was restored or recovered, and so was another one.
    #[error(
        "{id} does not serve, because {peer} has already started another cluster of the same \
         name. Restore or recover only one server; the others join it with empty data \
         directories. Move {} away, start {id} again, and run `kvctl member sync`. To keep the \
         data of {id} instead, stop {peer}, move its data directory away, and delete {record}",
        .path.display()
    )]
    RivalCluster {
        /// This server.
        id: NodeId,
        /// A server of the other cluster.
        peer: NodeId,
        /// The data directory.
        path: PathBuf,
        /// The file that keeps this server from starting.
        record: String,
    },
    /// A command that is let in would not fit into the log.
    #[error(
        "[wal] segment ({segment_bytes} bytes) must be at least twice the maximum request size \
         ({command_bytes_max} bytes); raise [wal] segment or lower [limits] request"
    )]
    SegmentTooSmall {
        /// The size of a segment.
        segment_bytes: u64,
        /// The largest command.
        command_bytes_max: u64,
    },
    /// The data directory cannot be made or opened.
    #[error("cannot use the data directory {path}: {source}")]
    Data {
        /// The directory.
        path: PathBuf,
        /// The cause.
        source: io::Error,
    },
    /// The data directory is not usable.
    #[error(transparent)]
    DataDir(#[from] DataDirError),
    /// The data directory was not recovered.
    #[error(transparent)]
    QuorumLoss(#[from] QuorumLossError),
    /// What is on the disk does not hang together.
    #[error("the data directory is inconsistent: {0}")]
    Restore(#[from] RestoreError),
    /// The replica had to stop.
    #[error("stopped after a fatal error: {0}")]
    Fatal(#[from] Fatal),
    /// The operating system gave no random numbers.
    #[error("cannot get random numbers from the operating system: {0}")]
    Random(String),
    /// The event loop could not be made.
    #[error("cannot start: {0}")]
    Runtime(io::Error),
}

/// The state of a server that has just started differs from that of the majority.
#[derive(Debug, thiserror::Error)]
#[error("{0}")]
pub(super) struct InitialMismatch(pub(super) String);

/// The cause of a [`ServeError::Data`] whose damage no other server can repair.
#[derive(Debug, thiserror::Error)]
#[error("{0}, and the cluster has no other member with a copy")]
pub(super) struct OnlyCopyDamaged(pub(super) String);

impl From<getrandom::Error> for ServeError {
    fn from(error: getrandom::Error) -> ServeError {
        ServeError::Random(error.to_string())
    }
}

impl ServeError {
    /// Whether a committed command needs a damaged value. This does not count as
    /// [damage](Self::is_damage), because the next start can request a snapshot.
    #[must_use]
    pub fn is_unreadable_value(&self) -> bool {
        let ServeError::Fatal(Fatal::Log(LogError::Write(wal::WalError::Job(failure)))) = self
        else {
            return false;
        };
        failure.source.get_ref().is_some_and(|cause| cause.is::<LoadError>())
    }

    /// Whether the data on the disk is damaged.
    #[must_use]
    pub fn is_damage(&self) -> bool {
        match self {
            ServeError::DataDir(error)
            | ServeError::QuorumLoss(QuorumLossError::DataDir(error)) => error.is_damage(),
            ServeError::QuorumLoss(error) => {
                matches!(
                    error,
                    QuorumLossError::Nothing { .. } | QuorumLossError::Quarantined { .. }
                )
            }
            ServeError::Restore(RestoreError::Log(_) | RestoreError::TermLost { .. }) => true,
            ServeError::Fatal(Fatal::Log(error)) => error.is_damage(),
            ServeError::Data { source, .. } => source.get_ref().is_some_and(|cause| {
                cause.is::<InitialMismatch>() || cause.is::<OnlyCopyDamaged>()
            }),
            _ => false,
        }
    }
}

fn hint(error: &io::Error) -> &'static str {
    match error.kind() {
        io::ErrorKind::AddrInUse => {
            "; the port is in use by another program or another instance of this server"
        }
        io::ErrorKind::AddrNotAvailable => {
            "; no network interface on this machine has that address"
        }
        _ => "",
    }
}

/// Where tasks report an error that ends the server.
#[derive(Clone, Debug)]
pub(super) struct Failures {
    sender: mpsc::UnboundedSender<ServeError>,
}

impl Failures {
    pub(super) fn new() -> (Self, mpsc::UnboundedReceiver<ServeError>) {
        let (sender, receiver) = mpsc::unbounded_channel();
        (Self { sender }, receiver)
    }

    pub(super) fn report(&self, error: ServeError) {
        // `server::run` drops the receiver when it ends, and the server with it.
        let _ = self.sender.send(error);
    }
}
