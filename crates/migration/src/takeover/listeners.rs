//! Serves this member's ports until its server starts: the takeover at the peer port, probes at
//! the listeners for metrics, and relays at those for clients.

use std::convert::Infallible;
use std::io::{self, Write};
use std::net::SocketAddr;
use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use http_body_util::{BodyExt, Full, Limited};
use hyper::body::Incoming;
use hyper::header::ORIGIN;
use hyper::server::conn::http1;
use hyper::service::service_fn;
use hyper::{Method, Request, Response, StatusCode};
use hyper_util::rt::{TokioIo, TokioTimer};
use kvstore::config::{HttpUrl, Scheme, ServerConfig, socket_path};
use kvstore::server::{
    Greeting, Rehearsal, StandaloneTls, StreamListener, TAKEOVER_PATH, raise_file_limit,
};
use tokio::io::{AsyncRead, AsyncWrite};
use tokio::net::{TcpListener, TcpStream};
use tokio::task::{JoinSet, spawn_blocking, spawn_local};
use tokio::time::{sleep, timeout};
use tokio_rustls::TlsAcceptor;

use super::error::Error;
use super::launch::Options;
use super::messages::{CHECKPOINT, Checksum};
use super::peers::{MESSAGE_BYTES_MAX, Peers};
use super::relay::{self, AddedTls};
use super::states::Summed;
use super::voter::Voter;
use super::waiting::is_ready;

/// The connections of one listener. A further one waits.
const CONNECTIONS_MAX: usize = 8192;
/// How long the other side may be silent during a handshake or a request.
const READ_TIMEOUT: Duration = Duration::from_secs(30);
/// The pause after an error such as too many open files.
const ACCEPT_DELAY: Duration = Duration::from_millis(100);

type Reply = Response<Full<Bytes>>;

/// The addresses at which the server will listen, except for the Unix sockets of clients.
pub(super) struct Ports {
    options: Options,
    clients: Vec<HttpUrl>,
    metrics: Vec<HttpUrl>,
    tls: StandaloneTls,
    pub(super) rehearsal: Rc<Rehearsal>,
    relay_tls: Option<Rc<AddedTls>>,
}

impl Ports {
    pub(super) fn new(
        options: &Options,
        server: Option<&ServerConfig>,
        (tls, rehearsal): (StandaloneTls, Rehearsal),
    ) -> Ports {
        let tcp =
            |urls: &[HttpUrl]| Vec::from_iter(urls.iter().filter(|url| !url.is_unix).cloned());
        Ports {
            options: options.clone(),
            clients: tcp(server.map_or(&[], ServerConfig::http_listeners)),
            metrics: tcp(server.map_or(&[], |server| &server.metrics_listen)),
            relay_tls: AddedTls::new(&tls).map(Rc::new),
            tls,
            rehearsal: Rc::new(rehearsal),
        }
    }

    /// Starts the listeners, and returns the tasks of the relays. The others end with the runtime.
    pub(super) async fn serve(
        &self,
        voter: &Rc<Voter>,
        peers: &Rc<Peers>,
    ) -> Result<JoinSet<()>, Error> {
        let mut relays = JoinSet::new();
        // Each relayed connection needs two files. The server reports a limit that stays low.
        raise_file_limit(2 * CONNECTIONS_MAX as u64);
        for url in &self.clients {
            let (peers, has_tls) = (Rc::clone(peers), url.scheme == Some(Scheme::Https));
            let tls = self.relay_tls.clone().filter(|_| !has_tls);
            let serve =
                move |socket, _| relay::relay(socket, (has_tls, tls.clone()), Rc::clone(&peers));
            relays.spawn_local(accept_all(bind(&url.address).await?, serve));
        }
        for address in &self.options.peer_addresses {
            let listener = (address.clone(), Rc::clone(&self.rehearsal));
            let state = (Rc::clone(voter), Rc::clone(peers));
            let serve =
                move |socket, source| serve_peer((socket, source), listener.clone(), state.clone());
            spawn_local(accept_all(bind(address).await?, serve));
        }
        for url in &self.metrics {
            let tls = self
                .tls
                .for_metrics()
                .filter(|_| url.scheme == Some(Scheme::Https))
                .map(TlsAcceptor::from);
            let (voter, peers) = (Rc::clone(voter), Rc::clone(peers));
            let serve = move |socket, _| {
                serve_probes(socket, tls.clone(), (Rc::clone(&voter), Rc::clone(&peers)))
            };
            spawn_local(accept_all(bind(&url.address).await?, serve));
        }
        Ok(relays)
    }
}

async fn bind(address: &str) -> Result<StreamListener, Error> {
    if let Some(path) = socket_path(address) {
        return StreamListener::unix(path).map_err(Error::system);
    }
    let bound = TcpListener::bind(address).await.map(StreamListener::Tcp);
    bound.map_err(|error| Error::System(format!("cannot listen on {address}: {error}")))
}

/// The connections end with this task. An error of one of them concerns only its other side.
async fn accept_all<F>(listener: StreamListener, serve: impl Fn(TcpStream, SocketAddr) -> F)
where
    F: Future<Output = io::Result<()>> + 'static,
{
    let mut connections = JoinSet::new();
    loop {
        tokio::select! {
            Some(_) = connections.join_next() => {}
            accepted = listener.accept(), if connections.len() < CONNECTIONS_MAX => match accepted {
                Ok(None) => {}
                Ok(Some((socket, source))) => drop(connections.spawn_local(serve(socket, source))),
                Err(_) => sleep(ACCEPT_DELAY).await,
            },
        }
    }
}

async fn serve_http<F>(
    socket: impl AsyncRead + AsyncWrite + Unpin + 'static,
    respond: impl Fn(Request<Incoming>) -> F,
) -> io::Result<()>
where
    F: Future<Output = Reply>,
{
    let respond = &respond;
    let service =
        service_fn(move |request| async move { Ok::<_, Infallible>(respond(request).await) });
    let mut builder = http1::Builder::new();
    builder.timer(TokioTimer::new()).header_read_timeout(READ_TIMEOUT);
    builder.serve_connection(TokioIo::new(socket), service).await.map_err(io::Error::other)
}

fn reply(status: StatusCode, body: impl Into<Bytes>) -> Reply {
    let mut response = Response::new(Full::new(body.into()));
    *response.status_mut() = status;
    response
}

/// The server's own listener decides who may connect.
async fn serve_peer(
    connection: (TcpStream, SocketAddr),
    (listen, rehearsal): (String, Rc<Rehearsal>),
    (voter, peers): (Rc<Voter>, Rc<Peers>),
) -> io::Result<()> {
    let respond = async |request| match respond_to_peer(request, &voter, &peers).await {
        Ok(Some(json)) => reply(StatusCode::OK, json),
        // etcd's members send their messages here. To them, 403 and 410 mean "removed".
        Ok(None) => reply(
            StatusCode::SERVICE_UNAVAILABLE,
            "this member is waiting to take over etcd's data\n",
        ),
        Err(error) => reply(StatusCode::INTERNAL_SERVER_ERROR, error.to_string()),
    };
    match rehearsal.accept(connection, &listen).await? {
        Greeting::Http(socket, Ok(())) => serve_http(socket, &respond).await?,
        Greeting::Http(socket, Err(why)) => {
            serve_http(socket, async |_| reply(StatusCode::UNAUTHORIZED, why.clone())).await?;
        }
        Greeting::Member(id) if voter.record().known_members().any(|peer| peer.id == id) => {
            peers.callers.send_if_modified(|callers| callers.insert(id));
        }
        Greeting::Member(_) | Greeting::Other => {}
    }
    Ok(())
}

/// Returns `None` for a request that does not belong to a takeover.
async fn respond_to_peer(
    request: Request<Incoming>,
    voter: &Voter,
    peers: &Peers,
) -> io::Result<Option<Vec<u8>>> {
    let (head, body) = request.into_parts();
    // A web page must not reach a peer port on a loopback address.
    let rest =
        head.uri.path().strip_prefix(TAKEOVER_PATH).filter(|_| !head.headers.contains_key(ORIGIN));
    let plan = rest.and_then(|rest| u64::from_str_radix(rest.strip_prefix('/')?, 16).ok());
    Ok(Some(match (head.method, rest, plan) {
        (Method::GET, Some(""), _) => serde_json::to_vec(&voter.record().report(peers.reached()))?,
        // A candidate of an earlier release does not wait for the rehearsal.
        (Method::PUT, Some(""), _) if voter.is_fenced() || !peers.reached().is_empty() => {
            let body =
                timeout(READ_TIMEOUT, Limited::new(body, MESSAGE_BYTES_MAX).collect()).await?;
            let call = serde_json::from_slice(&body.map_err(io::Error::other)?.to_bytes())?;
            serde_json::to_vec(
                &voter.respond(call).map_err(|it| io::Error::other(it.to_string()))?,
            )?
        }
        (Method::PUT, Some(rest), _) if voter.is_fenced() && rest.get(1..) == Some(CHECKPOINT) => {
            serde_json::to_vec(&receive_checkpoint(body, voter).await?)?
        }
        (Method::PUT, _, Some(plan)) if voter.is_fenced() => {
            serde_json::to_vec(&receive_state(body, plan, voter).await?)?
        }
        _ => return Ok(None),
    }))
}

async fn copy_body<W: Write + Send + 'static>(mut body: Incoming, mut file: W) -> io::Result<W> {
    while let Some(frame) = timeout(READ_TIMEOUT, body.frame()).await? {
        let Ok(chunk) = frame.map_err(io::Error::other)?.into_data() else { continue };
        file = spawn_blocking(move || file.write_all(&chunk).map(|()| file)).await??;
    }
    Ok(file)
}

async fn receive_checkpoint(body: Incoming, voter: &Voter) -> io::Result<()> {
    let (states, (reader, writer)) = (Arc::clone(&voter.states), io::pipe()?);
    let stored = spawn_blocking(move || states.receive(reader));
    let copied = copy_body(body, writer).await.map(drop);
    stored.await?.and(copied)
}

async fn receive_state(body: Incoming, plan: u64, voter: &Voter) -> io::Result<()> {
    let file = Summed { out: voter.directory.temporary_file()?, sum: Checksum::default() };
    let file = copy_body(body, file).await?;
    let Summed { out, sum } =
        spawn_blocking(move || file.out.as_file().sync_all().map(|()| file)).await??;
    // The file of an accepted plan was verified, and must stay as it is.
    if voter.accepted() != Some(plan) {
        voter.directory.publish(out, &voter.directory.state(plan))?;
        voter.on_received(plan, sum);
    }
    Ok(())
}

/// This member is always live, because restarting it never helps.
async fn serve_probes(
    socket: TcpStream,
    tls: Option<TlsAcceptor>,
    (voter, peers): (Rc<Voter>, Rc<Peers>),
) -> io::Result<()> {
    let respond = async |request: Request<Incoming>| {
        let (path, query) = (request.uri().path(), request.uri().query().unwrap_or_default());
        let is_liveness = path.starts_with("/livez") || query.contains("serializable=true");
        let is_healthy = is_liveness || is_ready(&voter, &peers);
        let status = if is_healthy { StatusCode::OK } else { StatusCode::SERVICE_UNAVAILABLE };
        match path.split('/').nth(1) {
            Some("health") => reply(status, format!(r#"{{"health":"{is_healthy}","reason":""}}"#)),
            Some("livez" | "readyz") => {
                reply(status, if is_healthy { "ok\n" } else { "etcd has no quorum\n" })
            }
            _ => reply(
                StatusCode::SERVICE_UNAVAILABLE,
                "this member is waiting to take over etcd's data\n",
            ),
        }
    };
    match tls {
        Some(tls) => serve_http(timeout(READ_TIMEOUT, tls.accept(socket)).await??, &respond).await,
        None => serve_http(socket, &respond).await,
    }
}
