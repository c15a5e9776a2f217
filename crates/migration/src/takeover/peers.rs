//! Requests to the peer ports of the other members, and what was last seen there.

use std::cell::RefCell;
use std::collections::BTreeMap;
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
use kvstore::server::{StandaloneTls, TAKEOVER_PATH, connect_from};
use kvstore::tls::server_name;
use raft::takeover::{MemberId, Status};
use tokio::io::{AsyncRead, AsyncWrite};
use tokio::task::spawn_blocking;
use tokio::time::timeout;
use tokio_rustls::TlsConnector;

use super::messages::{Call, Origin, Peer, Plan, Record, Report, Request, Vote};

/// No message is larger. A plan with the most members and the longest URLs has about 600 kB.
pub(super) const MESSAGE_BYTES_MAX: usize = 1 << 20;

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
    Waiting(Status),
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
}

impl Peers {
    pub(super) fn new(tls: &StandaloneTls) -> Peers {
        let (tls, source) = (tls.for_dialing_peers().map(TlsConnector::from), tls.source_address());
        Peers { tls, source, seen: RefCell::default(), serving: RefCell::default() }
    }

    /// The members that wait for the takeover.
    pub(super) fn waiting(&self) -> Vec<(Peer, Status)> {
        let waiting = |(peer, seen): &(Peer, Seen)| match seen {
            Seen::Waiting(status) => Some((peer.clone(), *status)),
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
        let seen = timeout(PROBE_TIMEOUT, self.try_probe(peer, record)).await;
        let seen = seen.unwrap_or_else(|elapsed| Err(elapsed.into()));
        seen.unwrap_or_else(|error| {
            Seen::Absent(format!("does not respond at {}: {error}", peer.address))
        })
    }

    async fn try_probe(&self, peer: &Peer, record: &Record) -> io::Result<Seen> {
        let origin = record.origin;
        let other = |what| Seen::Absent(format!("is not at {}, which {what}", peer.address));
        let response = self.send(peer, (Method::GET, TAKEOVER_PATH), whole(Vec::new())).await?;
        if response.status() == StatusCode::NOT_FOUND {
            let members = self.send(peer, (Method::GET, "/members"), whole(Vec::new())).await?;
            let id = members.headers().get("x-etcd-cluster-id").and_then(|id| id.to_str().ok());
            let is_same =
                id.and_then(|id| u64::from_str_radix(id, 16).ok()) == Some(origin.cluster);
            return Ok(if is_same {
                Seen::Etcd
            } else {
                other("belongs to another cluster or program")
            });
        }
        Ok(match decode(&response)? {
            Some(Report::Waiting(theirs, status, _))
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
            Some(Report::Waiting(_, status, _)) => Seen::Waiting(status),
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
        let request = self.send(peer, (Method::GET, "/downgrade/enabled"), whole(Vec::new()));
        let status = timeout(PROBE_TIMEOUT, request).await.map(|it| it.map(|it| it.status()));
        matches!(status, Ok(Ok(StatusCode::OK | StatusCode::NOT_FOUND)))
    }

    /// Returns `None` if the member does not respond.
    pub(super) async fn call(&self, peer: &Peer, origin: Origin, request: Request) -> Option<Vote> {
        let body = whole(serde_json::to_vec(&Call { origin, to: peer.id, request }).ok()?);
        let response =
            timeout(CALL_TIMEOUT, self.send(peer, (Method::PUT, TAKEOVER_PATH), body)).await;
        decode(&response.ok()?.ok()?).ok()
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
        decode(
            &self
                .send(peer, (Method::PUT, &target), BodyExt::boxed(StreamBody::new(chunks)))
                .await?,
        )
    }

    async fn send(
        &self,
        peer: &Peer,
        (method, path): (Method, &str),
        body: Body,
    ) -> io::Result<Response<Bytes>> {
        let request =
            hyper::Request::builder().method(method).uri(path).header(HOST, &peer.address);
        let request = request.body(body).map_err(io::Error::other)?;
        let dials = peer.addresses().map(|at| Box::pin(self.connect(at, peer.has_tls())));
        let socket = select_ok(dials).await?.0;
        exchange(socket, request).await
    }

    async fn connect(&self, address: String, has_tls: bool) -> io::Result<Box<dyn Socket>> {
        let socket = connect_from(self.source, &address).await?;
        if !has_tls {
            return Ok(Box::new(socket));
        }
        let tls = self.tls.as_ref().ok_or_else(|| io::Error::other("it needs --peer-cert-file"))?;
        let host = server_name(&address).ok_or(io::ErrorKind::InvalidInput)?;
        Ok(Box::new(tls.connect(host, socket).await?))
    }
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
