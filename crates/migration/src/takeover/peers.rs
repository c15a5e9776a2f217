//! Requests to the peer ports of the other members, and what was last seen there.

use std::cell::{Cell, RefCell};
use std::collections::{BTreeMap, BTreeSet};
use std::fs::File;
use std::io::{self, Read};
use std::net::IpAddr;
use std::time::Duration;

use bytes::Bytes;
use futures_util::future::{join_all, select_ok};
use futures_util::stream;
use http_body_util::combinators::BoxBody;
use http_body_util::{BodyExt, Full, Limited, StreamBody};
use hyper::body::Frame;
use hyper::client::conn::http1::handshake;
use hyper::header::HOST;
use hyper::{Method, Response, StatusCode};
use hyper_util::rt::TokioIo;
use kvstore::server::{DialError, StandaloneTls, TAKEOVER_PATH, connect_from};
use kvstore::tls::server_name;
use raft::takeover::{MemberId, Status};
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt};
use tokio::sync::watch;
use tokio::task::spawn_blocking;
use tokio::time::timeout;
use tokio_rustls::TlsConnector;

use super::messages::{Call, Origin, Peer, Plan, Record, Report, Request, Standing, Vote};

/// No message is larger. A plan with the most members and the longest URLs has about 600 kB.
pub(super) const MESSAGE_BYTES_MAX: usize = 1 << 20;

/// A name server may respond only to the second attempt, after five seconds each.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(12);
const PROBE_TIMEOUT: Duration = Duration::from_secs(3);
/// A call waits for a few syncs of the other member's disk.
const CALL_TIMEOUT: Duration = Duration::from_secs(10);
const CHUNK_BYTES: u64 = 1 << 20;

/// A connection with or without TLS.
trait Socket: AsyncRead + AsyncWrite + Unpin {}

impl<T: AsyncRead + AsyncWrite + Unpin> Socket for T {}

type Body = BoxBody<Bytes, io::Error>;

/// The conflict with a member that `--unfence` has missed.
pub(super) const OUTDATED: &str =
    "has begun a takeover after which etcd has committed more entries";

/// What runs at the peer URL of a member.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum Seen {
    /// Nothing that responds as this member, and why.
    Absent(String),
    /// etcd, with the same cluster ID.
    Etcd,
    /// kvctl, which waits for the takeover.
    Waiting(Standing),
    /// kvctl, with data that cannot be compared with this member's, and how it differs.
    Conflict(&'static str),
    /// kvctl, which knows the result.
    Decided(Plan),
}

impl Seen {
    /// A phrase that follows the name of the member.
    pub(super) fn describe(&self) -> String {
        match self {
            Seen::Absent(why) => why.clone(),
            Seen::Etcd => "runs etcd".to_owned(),
            Seen::Waiting(_) => "runs kvctl".to_owned(),
            Seen::Conflict(how) => format!("runs kvctl, but {how}"),
            Seen::Decided(_) => "has finished the takeover".to_owned(),
        }
    }
}

/// The plan that one of these members knows to be decided.
pub(super) fn decision<'a>(seen: impl IntoIterator<Item = &'a (Peer, Seen)>) -> Option<Plan> {
    seen.into_iter().find_map(|(_, seen)| match seen {
        Seen::Decided(plan) => Some(plan.clone()),
        _ => None,
    })
}

pub(super) struct Peers {
    tls: Option<TlsConnector>,
    source: Option<IpAddr>,
    /// The result of the last probe of each member.
    pub(super) seen: RefCell<BTreeMap<MemberId, (Peer, Seen)>>,
    /// For the members that run etcd, the result of the last [`Peers::is_etcd_serving`].
    pub(super) serving: RefCell<BTreeMap<MemberId, bool>>,
    /// The result of the last dial with the server's protocol: to each member that waits, and from
    /// this one to itself.
    pub(super) dials: RefCell<BTreeMap<MemberId, Result<(), DialError>>>,
    /// A member that runs etcd, and has had this one in its list of members.
    pub(super) listed_by: Cell<Option<MemberId>>,
    /// The members that have connected with that protocol.
    pub(super) callers: watch::Sender<BTreeSet<MemberId>>,
}

impl Peers {
    pub(super) fn new(tls: &StandaloneTls) -> Peers {
        let (tls, source) = (tls.for_dialing_peers().map(TlsConnector::from), tls.source_address());
        let (seen, serving, dials, listed_by, callers) = Default::default();
        Peers { tls, source, seen, serving, dials, listed_by, callers }
    }

    /// The members whose last dial has succeeded.
    pub(super) fn reached(&self) -> BTreeSet<MemberId> {
        self.dials.borrow().iter().filter(|(_, dial)| dial.is_ok()).map(|(id, _)| *id).collect()
    }

    /// The members that wait for the takeover.
    pub(super) fn waiting(&self) -> Vec<(Peer, Status)> {
        let waiting = |(peer, seen): &(Peer, Seen)| match seen {
            Seen::Waiting(standing) => Some((peer.clone(), standing.status)),
            _ => None,
        };
        self.seen.borrow().values().filter_map(waiting).collect()
    }

    /// Probes every other member of `record` once.
    pub(super) async fn probe_all(&self, record: &Record) -> Vec<(Peer, Seen)> {
        let others = record.members.iter().filter(|peer| peer.id != record.me());
        join_all(others.map(async |peer| (peer.clone(), self.probe(peer, record).await))).await
    }

    pub(super) async fn probe(&self, peer: &Peer, record: &Record) -> Seen {
        self.try_probe(peer, record).await.unwrap_or_else(|error| {
            Seen::Absent(format!("does not respond at {}: {error}", peer.address))
        })
    }

    async fn try_probe(&self, peer: &Peer, record: &Record) -> io::Result<Seen> {
        let origin = record.origin;
        let other = |what| Seen::Absent(format!("is not at {}, which {what}", peer.address));
        let response = self.get(peer, TAKEOVER_PATH).await?;
        if response.status() == StatusCode::NOT_FOUND {
            let members = self.get(peer, "/members").await?;
            let id = members.headers().get("x-etcd-cluster-id").and_then(|id| id.to_str().ok());
            let is_same =
                id.and_then(|id| u64::from_str_radix(id, 16).ok()) == Some(origin.cluster);
            if is_same && is_listed(members.body(), record.me()) {
                self.listed_by.set(Some(peer.id));
            }
            return Ok(if is_same {
                Seen::Etcd
            } else {
                other("belongs to another cluster or program")
            });
        }
        Ok(match decode(&response)? {
            Some(Report::Waiting(theirs, Standing { status, .. }, _))
                if (theirs.cluster, status.member) != (origin.cluster, peer.id) =>
            {
                other("belongs to another member")
            }
            Some(Report::Waiting(theirs, ..)) if theirs != origin => {
                Seen::Conflict(origin.conflict_with(theirs))
            }
            Some(Report::Waiting(.., Some(end))) if record.is_ahead_of(end) => {
                Seen::Conflict(OUTDATED)
            }
            Some(Report::Waiting(_, standing, _)) => Seen::Waiting(standing),
            Some(Report::Decided(plan)) if plan.origin == origin => Seen::Decided(plan),
            Some(Report::Decided(plan)) if plan.origin.cluster == origin.cluster => {
                Seen::Conflict(origin.conflict_with(plan.origin))
            }
            Some(Report::Decided(_)) | None => {
                other("is a kvctl server without this member's data")
            }
        })
    }

    /// Whether etcd on that member can serve a linearizable read. Its `/health` may need a client
    /// certificate, but this path of the peer port makes such a read too. etcd 3.4 lacks it, and
    /// counts as serving whenever it responds.
    pub(super) async fn is_etcd_serving(&self, peer: &Peer) -> bool {
        let status = self.get(peer, "/downgrade/enabled").await.map(|it| it.status());
        matches!(status, Ok(StatusCode::OK | StatusCode::NOT_FOUND))
    }

    /// Whether an HTTP proxy is in front of every URL of a member that responds. This works while
    /// the member runs etcd.
    pub(super) async fn is_behind_http_proxy(&self, peer: &Peer) -> bool {
        // Only the first HTTP server on the way responds to these bytes. A proxy that also forwards
        // TCP passes them on, as it would the server's protocol.
        const NOT_HTTP: &[u8] = b"\0\0\0\x7f kvctl looks for an HTTP proxy\r\n\r\n";
        let ask = async |address: String| {
            let response = self.exchange(peer, &address, NOT_HTTP).await?;
            // The responses of Go's HTTP server, and of a waiting member of an earlier release.
            let members = [&b"\r\n\r\n400 Bad Request"[..], b"\r\n\r\n"];
            let is_other_server =
                response.starts_with(b"HTTP/") && !members.iter().any(|it| response.ends_with(it));
            Some(is_other_server || self.drops_hop_by_hop_headers(peer, &address).await)
        };
        let results = join_all(peer.addresses().map(ask)).await;
        results.contains(&Some(true)) && !results.contains(&Some(false))
    }

    /// Finds a proxy that is written in Go, like etcd. etcd rejects this request for its cluster
    /// ID, unless a proxy removes that header because `Connection` names it.
    async fn drops_hop_by_hop_headers(&self, peer: &Peer, address: &str) -> bool {
        let is_rejected = async |connection| {
            let request = format!(
                "GET /members/hashkv HTTP/1.1\r\nHost: {address}\r\nX-Etcd-Cluster-ID: 0\r\n\
                 Connection: {connection}\r\n\r\n"
            );
            let response = self.exchange(peer, address, request.as_bytes()).await?;
            Some(response.strip_prefix(b"HTTP/1.1 ")?.starts_with(b"412"))
        };
        is_rejected("close").await == Some(true)
            && is_rejected("close, X-Etcd-Cluster-ID").await == Some(false)
    }

    /// Sends bytes on a new connection, and returns the start of the response.
    async fn exchange(&self, peer: &Peer, address: &str, request: &[u8]) -> Option<Vec<u8>> {
        let mut socket = self.connect(address.to_owned(), peer.has_tls()).await.ok()?;
        socket.write_all(request).await.and(socket.flush().await).ok()?;
        let (mut input, mut response) = (socket.take(4096), Vec::new());
        // What has arrived before an error is enough.
        let _ = timeout(PROBE_TIMEOUT, input.read_to_end(&mut response)).await;
        Some(response)
    }

    /// Returns `None` if the member does not respond.
    pub(super) async fn call(&self, peer: &Peer, origin: Origin, request: Request) -> Option<Vote> {
        let body = whole(serde_json::to_vec(&Call { origin, to: peer.id, request }).ok()?);
        decode(&self.send(peer, (Method::PUT, TAKEOVER_PATH), body, CALL_TIMEOUT).await.ok()?).ok()
    }

    async fn get(&self, peer: &Peer, path: &str) -> io::Result<Response<Bytes>> {
        self.send(peer, (Method::GET, path), whole(Vec::new()), PROBE_TIMEOUT).await
    }

    /// Sends a state to this path below that of the takeover. The caller limits the time.
    pub(super) async fn upload(&self, peer: &Peer, target: &str, state: File) -> io::Result<()> {
        let read = |file: File| {
            let mut chunk = Vec::with_capacity(CHUNK_BYTES as usize);
            let bytes = (&file).take(CHUNK_BYTES).read_to_end(&mut chunk)?;
            io::Result::Ok((bytes > 0).then(|| (Frame::data(chunk.into()), file)))
        };
        let chunks = stream::try_unfold(state, move |file| async move {
            spawn_blocking(move || read(file)).await?
        });
        let target = format!("{TAKEOVER_PATH}/{target}");
        let body = BodyExt::boxed(StreamBody::new(chunks));
        decode(&self.send(peer, (Method::PUT, &target), body, Duration::MAX).await?)
    }

    /// `limit` begins once there is a connection.
    async fn send(
        &self,
        peer: &Peer,
        (method, path): (Method, &str),
        body: Body,
        limit: Duration,
    ) -> io::Result<Response<Bytes>> {
        let request =
            hyper::Request::builder().method(method).uri(path).header(HOST, &peer.address);
        let request = request.body(body).map_err(io::Error::other)?;
        let dials = peer.addresses().map(|at| Box::pin(self.connect(at, peer.has_tls())));
        let socket = select_ok(dials).await?.0;
        timeout(limit, exchange(socket, request)).await?
    }

    async fn connect(&self, address: String, has_tls: bool) -> io::Result<Box<dyn Socket>> {
        let socket = timeout(CONNECT_TIMEOUT, connect_from(self.source, &address)).await??;
        if !has_tls {
            return Ok(Box::new(socket));
        }
        let tls = self.tls.as_ref().ok_or_else(|| io::Error::other("it needs --peer-cert-file"))?;
        let host = server_name(&address).ok_or(io::ErrorKind::InvalidInput)?;
        Ok(Box::new(timeout(PROBE_TIMEOUT, tls.connect(host, socket)).await??))
    }
}

/// Whether etcd's response to `/members` has this member.
fn is_listed(body: &[u8], member: MemberId) -> bool {
    let members: Vec<serde_json::Value> = serde_json::from_slice(body).unwrap_or_default();
    members.iter().any(|it| it.get("id").and_then(serde_json::Value::as_u64) == Some(member))
}

fn whole(bytes: Vec<u8>) -> Body {
    Full::from(bytes).map_err(|never| match never {}).boxed()
}

fn decode<T: serde::de::DeserializeOwned>(response: &Response<Bytes>) -> io::Result<T> {
    match response.status() {
        StatusCode::OK => Ok(serde_json::from_slice(response.body())?),
        status => Err(io::Error::other(format!(
            "{status}: {}",
            kvstore::escape::visible_short(response.body())
        ))),
    }
}

/// Makes one request on a new connection.
async fn exchange(
    socket: impl AsyncRead + AsyncWrite + Unpin,
    request: hyper::Request<Body>,
) -> io::Result<Response<Bytes>> {
    let (mut sender, connection) =
        handshake(TokioIo::new(socket)).await.map_err(io::Error::other)?;
    let response = async move {
        let (head, body) =
            sender.send_request(request).await.map_err(io::Error::other)?.into_parts();
        let body =
            Limited::new(body, MESSAGE_BYTES_MAX).collect().await.map_err(io::Error::other)?;
        Ok(Response::from_parts(head, body.to_bytes()))
    };
    // An error of the connection also ends the response.
    tokio::select! {
        response = response => response,
        never = async { (connection.await, std::future::pending().await).1 } => never,
    }
}
