//! Lets the members of a takeover test their peer connections while etcd can still be put back.
//!
//! A rehearsal is a `Server` without an event loop, a log or tasks. It dials and accepts with the
//! code and the settings of the later server, and closes each connection after the handshake. Its
//! servers are named after etcd's IDs, because the members' logs may disagree about their names.

use std::cell::RefCell;
use std::io;
use std::net::{Ipv4Addr, SocketAddr};
use std::path::Path;
use std::rc::Rc;
use std::sync::Arc;

use raft::bootstrap::ServerAddr;
use raft::node::{Incarnation, NodeId};
use raft::storage::DataDir;
use tokio::io::{AsyncRead, AsyncWrite};
use tokio::net::{TcpListener, TcpStream};

use super::PeerCredential;
use super::dial::{ConnectError, Purpose, connect, read_late_answer};
use crate::config::{Config, ServerConfig, Url};
use crate::server::error::{Failures, ServeError};
use crate::server::events::Logger;
use crate::server::events::event_log::EventLog;
use crate::server::net::listener::greeting::{Greeting, greet};
use crate::server::options::Launch;
use crate::server::settings::Settings;
use crate::server::state::{Server, SharedServer};
use crate::server::tls::{Port, ServerTls};

/// The dialer and the listener of a server that has not started. It needs a `LocalSet`.
pub struct Rehearsal(SharedServer);

/// Why a server could not connect to a peer.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum DialError {
    /// There was no response, which may be temporary.
    #[error("{0}")]
    Unreachable(String),
    /// Another program has responded, or one side has refused the other.
    #[error("{0}")]
    Refused(String),
}

fn server_id(member: u64) -> String {
    format!("{member:x}")
}

impl Rehearsal {
    /// Prepares the server `id` of `config`, which is etcd's member `me`. Each of `members` has its
    /// ID, its address and its peer URLs. A self-signed certificate is kept in `data`. The empty
    /// directory `scratch` can be removed once this has returned.
    ///
    /// # Errors
    /// The server would not start with these settings.
    pub fn new(
        (config, id): (&Config, &str),
        (me, members): (u64, Vec<(u64, String, Vec<Url>)>),
        (data, scratch): (&Path, &Path),
    ) -> Result<Rehearsal, ServeError> {
        let own = config.server(id)?.address.clone();
        let load = |tls| ServerTls::load(tls, id)?.add_self_signed(id, data, &[&own]);
        let tls = config.tls.as_ref().map(load).transpose()?;
        let mut launch = Launch::new(server_id(me), config.clone());
        launch.config.servers =
            Vec::from_iter(members.into_iter().map(|(member, address, peer_urls)| ServerConfig {
                id: server_id(member),
                address,
                peer_urls,
                ..ServerConfig::default()
            }));
        // As at a bootstrap, these URLs are trusted like those in the log, which will record them.
        launch.config.node.cluster_exists = false;
        (launch.address, launch.data) = (Some(own), Some(scratch.to_owned()));
        let wake = Arc::default();
        let settings = Settings::new(&launch, &wake)?;
        let failed = |source| ServeError::Data { path: scratch.to_owned(), source };
        let disk = wal::RealDisk::open(scratch).map_err(failed)?;
        let data_dir =
            DataDir::open(disk, settings.id, Some(&*config.cluster), || Incarnation(me))?;
        // The other side of a connection reports its refusal.
        let events = EventLog::new(Arc::new(|_| {}), Logger::new(id, |_| {}));
        let mut server = Server::new(settings, data_dir, tls, events, wake, Failures::new().0);
        server.authorizer.set_configured_servers(&server.local, &launch.config);
        Ok(Rehearsal(Rc::new(RefCell::new(server))))
    }

    /// Shakes hands with the rehearsal of a member, which may be this one.
    ///
    /// # Errors
    /// The server could not connect to that member either.
    pub async fn dial(&self, member: u64, address: &str) -> Result<(), DialError> {
        let id = NodeId::new(&server_id(member));
        let id = id.map_err(|error| DialError::Refused(error.to_string()))?;
        let to = ServerAddr { id, address: address.to_owned() };
        let Err(mut error) = connect(&self.0, Some(&to), address, Purpose::Raft).await else {
            return Ok(());
        };
        if let ConnectError::NoAnswer(socket) = &error
            && let Some(program) = read_late_answer(socket).await
        {
            error = ConnectError::OtherProgram(program);
        }
        Err(match error {
            ConnectError::OtherProgram(_) => DialError::Refused(format!("{error} at {address}")),
            _ if error.is_refusal() => DialError::Refused(error.to_string()),
            _ => DialError::Unreachable(format!("{address}: {error}")),
        })
    }

    /// Handles the beginning of a connection to the peer listener at `listen`.
    ///
    /// # Errors
    /// The connection has failed, or its TLS handshake has.
    pub async fn accept(
        &self,
        connection: (TcpStream, SocketAddr),
        listen: &str,
    ) -> io::Result<Greeting<impl AsyncRead + AsyncWrite + Unpin + use<>>> {
        greet(&self.0, connection, listen).await
    }

    /// Why servers with the same settings would refuse this one, although its certificate passes
    /// the TLS handshake. It needs neither the peer port nor another member.
    pub async fn certificate_problem(&self) -> Option<String> {
        let tls = self.0.borrow().tls.clone().filter(|tls| tls.config.verifies_peers())?;
        let listener = TcpListener::bind((Ipv4Addr::LOCALHOST, 0)).await.ok()?;
        let dialed = TcpStream::connect(listener.local_addr().ok()?).await.ok()?;
        let (accepted, remote) = listener.accept().await.ok()?;
        let address = self.0.borrow().local.address.clone();
        let dial = async { tls.connect(&dialed, &address).await.map_err(|it| it.to_string()) };
        let (_, accepted) =
            tokio::try_join!(dial, tls.accept(&accepted, Port::Native, remote)).ok()?;
        let Server { authorizer, local, .. } = &*self.0.borrow();
        let credential = PeerCredential::new(accepted.peer?, remote);
        authorizer.permission_of(local, &credential, local.me.id).err()
    }
}
