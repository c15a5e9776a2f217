//! HTTP requests at `addr`. etcd serves its member list on its peer port, where programs that find
//! a cluster through DNS read it. It needs no login there, but the TLS settings of peers apply.

use std::collections::BTreeSet;
use std::io;
use std::net::SocketAddr;

use bytes::BytesMut;

use super::connection_limits::ConnectionLimits;
use crate::frontend::{DetachedHttpStream, HttpConnection, Layer, WorkerPool};
use crate::server::local::LocalMember;
use crate::server::state::SharedServer;
use crate::server::tls::Port;
use crate::service::Caller;
use crate::transport::buffered_socket::BufferedSocket;

/// As the length of a frame, each of these is far above the limit for a hello.
const METHOD_STARTS: [&[u8]; 7] = [b"GET ", b"HEAD", b"POST", b"PUT ", b"DELE", b"OPTI", b"PATC"];

/// Whether a connection that begins with `input` is to be served as HTTP. The caller has
/// checked that its listener accepts plaintext peers, unless it uses TLS.
pub(super) async fn admits(
    server: &SharedServer,
    socket: &BufferedSocket,
    input: &[u8],
    remote: SocketAddr,
) -> bool {
    let is_http = METHOD_STARTS.iter().any(|start| input.starts_with(start));
    if !is_http || server.borrow().settings.client_urls.is_empty() {
        return false;
    }
    let Some(tls) = server.borrow().tls.clone() else { return true };
    let Some(chain) = socket.tls_chain() else { return true };
    let members = server_addresses(&server.borrow().local);
    let checked = tls.check_peer_http(chain, remote, &members).await;
    checked
        .map_err(|reason| server.borrow().rejections.report(Port::Native, remote, reason))
        .is_ok()
}

/// The addresses of the members, and of the servers in the configuration.
pub(super) fn server_addresses(local: &LocalMember) -> Vec<String> {
    let listed = local.members().into_iter().flat_map(|it| it.addresses().map(|(_, at)| at));
    let configured = local.settings.config.servers.iter().map(|it| it.address.as_str());
    BTreeSet::from_iter(listed.chain(configured)).into_iter().map(str::to_owned).collect()
}

/// Passes an admitted connection to a worker.
pub(super) async fn serve(
    workers: &WorkerPool,
    limits: &ConnectionLimits,
    socket: BufferedSocket,
    input: BytesMut,
) -> io::Result<()> {
    let slot = limits.admit_http().await;
    let (socket, session) = socket.into_parts();
    let is_loopback = socket.local_addr().is_ok_and(|it| it.ip().to_canonical().is_loopback());
    let layer = session.map_or(Layer::Plaintext(None), |it| Layer::Tls(it, BytesMut::new()));
    workers.serve_http(HttpConnection {
        address: socket.peer_addr().ok(),
        stream: DetachedHttpStream { socket: socket.into_std()?, layer },
        caller: Caller::Anonymous,
        needs_auth: false,
        is_loopback,
        is_metrics_only: false,
        peer_port_input: Some(input.freeze()),
        slot,
    });
    Ok(())
}
