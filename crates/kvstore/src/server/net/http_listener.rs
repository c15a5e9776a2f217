//! The HTTP address: binds it, and passes its connections to the workers.

use std::io::{self, Write};
use std::net::SocketAddr;
use std::rc::Rc;

use tokio::net::{TcpListener, TcpStream};
use tokio::task::{JoinSet, yield_now};
use tokio::time::sleep;

use super::bind::Bound;
use super::connection_limits::{ConnectionKind, ConnectionLimits};
use super::listener::{ACCEPT_PAUSE, notice_vanished};
use crate::frontend::{HttpConnection, WorkerPool};
use crate::server::error::ServeError;
use crate::server::events::HttpListening;
use crate::server::options::{Exposure, HttpLaunch, Settings};

/// The connections that are accepted before the event loop gets a turn. A flood of connections
/// would otherwise keep the thread busy for longer than an election timeout.
const ACCEPTS_PER_TURN: u64 = 16;

/// The HTTP address of a server that does not listen yet.
pub(crate) struct BoundHttp {
    listeners: Listeners,
    listens_on: Vec<SocketAddr>,
    pub(crate) launch: HttpLaunch,
}

enum Listeners {
    /// Connections are refused until the server has opened its data.
    Later(Bound),
    /// An optional address listens at once, because another program could still take a port that
    /// is only bound, and that must not stop the server.
    Listening(Vec<TcpListener>),
}

impl BoundHttp {
    /// Binds the address, and records its URL or a warning in `settings`. Returns `None` if the
    /// address is optional and cannot be used.
    pub(in crate::server) async fn take(
        launch: HttpLaunch,
        exposure: Exposure,
        settings: &mut Settings,
    ) -> Result<Option<BoundHttp>, ServeError> {
        let (listen, advertised) = (launch.listen_address(), &launch.address.advertised);
        let taken = Bound::take(listen, exposure).await.and_then(|bound| {
            let warnings = bound.http_warnings(listen, advertised, exposure);
            let listens_on = bound.addresses().to_vec();
            let listeners = match launch.is_optional {
                true => Listeners::Listening(start_listening(bound, &launch)?),
                false => Listeners::Later(bound),
            };
            Ok((listeners, listens_on, warnings))
        });
        let (listeners, listens_on, warnings) = match taken {
            Ok(taken) => taken,
            Err(ServeError::Listen { source, .. }) if launch.is_optional => {
                settings.warnings.push(format!(
                    "etcd's API is not served: cannot listen on {listen}: {source}; choose another \
                     address with --http"
                ));
                return Ok(None);
            }
            Err(error) => return Err(error),
        };
        settings.warnings.extend(warnings);
        settings.client_url = Some(launch.url());
        Ok(Some(BoundHttp { listeners, listens_on, launch }))
    }

    /// Starts to accept connections, and returns the function that announces it.
    pub(in crate::server) fn accept(
        self,
        tasks: &mut JoinSet<()>,
        workers: &Rc<WorkerPool>,
        limits: &Rc<ConnectionLimits>,
    ) -> Result<impl FnOnce() + use<>, ServeError> {
        let BoundHttp { listeners, listens_on, launch } = self;
        let listeners = match listeners {
            Listeners::Later(bound) => start_listening(bound, &launch)?,
            Listeners::Listening(listeners) => listeners,
        };
        for (listener, address) in listeners.into_iter().zip(&listens_on) {
            tasks.spawn_local(accept(listener, *address, Rc::clone(workers), Rc::clone(limits)));
        }
        let event = HttpListening { url: launch.url(), listens_on };
        Ok(move || (launch.on_listening)(&event))
    }
}

fn start_listening(bound: Bound, launch: &HttpLaunch) -> Result<Vec<TcpListener>, ServeError> {
    let address = launch.listen_address().to_owned();
    bound.listen().map_err(|source| ServeError::Listen { address, source })
}

async fn accept(
    listener: TcpListener,
    address: SocketAddr,
    workers: Rc<WorkerPool>,
    limits: Rc<ConnectionLimits>,
) {
    let is_loopback = address.ip().is_loopback();
    for count in 1_u64.. {
        if count.is_multiple_of(ACCEPTS_PER_TURN) {
            yield_now().await;
        }
        let Ok((socket, _)) = listener.accept().await else {
            sleep(ACCEPT_PAUSE).await;
            continue;
        };
        // A socket that cannot be set up has been closed by its client.
        let Ok(mut stream) = prepare(socket) else { continue };
        limits.make_room_for_client().await;
        match limits.admit_http() {
            Some(slot) => workers.serve_http(HttpConnection { stream, is_loopback, slot }),
            None => {
                let _ = stream.write(refusal(&limits).as_bytes());
                // The search for an idle connection has looked at all of them.
                yield_now().await;
            }
        }
    }
}

fn prepare(socket: TcpStream) -> io::Result<std::net::TcpStream> {
    socket.set_nodelay(true)?;
    notice_vanished(&socket)?;
    socket.into_std()
}

/// The response to a connection above the limit. An HTTP/2 client sees only that it was closed.
fn refusal(limits: &ConnectionLimits) -> String {
    let text = limits.refusal(ConnectionKind::Client);
    format!(
        "HTTP/1.1 503 Service Unavailable\r\nconnection: close\r\n\
         content-length: {}\r\n\r\n{text}\n",
        text.len() + 1
    )
}
