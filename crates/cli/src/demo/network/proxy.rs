//! The proxy in front of one server. The first frame of a connection says who has made it.
//!
//! A partition is silent, like a real one: frames disappear, and a server does not learn that the
//! sender on the other side has closed its connection. TCP never delivers a stream with a gap, so a
//! connection that has lost a frame is closed when the partition ends, and the servers connect
//! again. A proxy ends with its server, so connections to a dead server are refused on both sides.

use std::collections::VecDeque;
use std::io;
use std::net::SocketAddrV4;
use std::thread::{self, JoinHandle};

use bytes::{BufMut, BytesMut};
use kvstore::wire::frame::{self, FRAME_BYTES_MAX, HANDSHAKE_FRAME_BYTES_MAX};
use kvstore::wire::{Frame, Hello, Message, Role};
use tokio::io::{AsyncReadExt, AsyncWriteExt, copy_bidirectional};
use tokio::net::tcp::{ReadHalf, WriteHalf};
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::oneshot;
use tokio::time::{Duration, Instant, sleep_until};

use super::messages::{Delivery, Describer};
use super::{Network, accept};
use crate::demo::layout::ServerLayout;

/// A sender must wait while this many of its bytes are in flight.
const IN_FLIGHT_BYTES_MAX: usize = 8 << 20;

const READ_BYTES: usize = 64 << 10;

/// It has a thread of its own, so that a blocked terminal delays no heartbeat. Dropping it closes
/// the port and all connections.
pub(crate) struct Proxy {
    stop: Option<oneshot::Sender<()>>,
    thread: Option<JoinHandle<()>>,
}

impl Proxy {
    pub(in crate::demo) fn start(layout: &ServerLayout, network: &Network) -> io::Result<Proxy> {
        let listener = std::net::TcpListener::bind(layout.address)?;
        listener.set_nonblocking(true)?;
        let mut builder = tokio::runtime::Builder::new_current_thread();
        let runtime = builder.enable_all().build()?;
        let listener = {
            let _context = runtime.enter();
            TcpListener::from_std(listener)?
        };
        runtime.spawn(relay_all(listener, layout.clone(), network.clone()));
        let (stop, stopped) = oneshot::channel();
        let thread = thread::Builder::new().spawn(move || drop(runtime.block_on(stopped)))?;
        Ok(Proxy { stop: Some(stop), thread: Some(thread) })
    }
}

impl Drop for Proxy {
    fn drop(&mut self) {
        self.stop = None;
        // The port must be free when this returns, because the server may be restarted at once.
        let _ = self.thread.take().map(JoinHandle::join);
    }
}

async fn relay_all(listener: TcpListener, layout: ServerLayout, network: Network) {
    loop {
        tokio::spawn(relay(accept(&listener).await, layout.clone(), network.clone()));
    }
}

async fn relay(mut incoming: TcpStream, layout: ServerLayout, network: Network) -> io::Result<()> {
    let (hello, peer) = read_hello(&mut incoming).await?;
    let Some(peer) = peer else {
        let mut server = connect(layout.listen, &hello).await?;
        return copy_bidirectional(&mut incoming, &mut server).await.map(drop);
    };
    let link = Link { from: &peer, to: &layout.id, network: &network };
    if link.is_cut() {
        // The peer gives up and dials again, so this connection must not outlive its end.
        tokio::select! {
            _ = incoming.read_u8() => {}
            () = link.restored() => {}
        }
        return Ok(());
    }
    let mut server = connect(layout.listen, &hello).await?;
    let ((from_peer, to_peer), (from_server, to_server)) = (incoming.split(), server.split());
    let back = Link { from: &layout.id, to: &peer, network: &network };
    let result = tokio::select! {
        result = link.carry(from_peer, to_server) => result,
        result = back.carry(from_server, to_peer) => result,
    };
    link.restored().await;
    result
}

/// Returns the first bytes of a connection, and the sender's ID if it is a server. A server sends
/// nothing more before its hello is answered.
async fn read_hello(stream: &mut TcpStream) -> io::Result<(BytesMut, Option<String>)> {
    let mut input = BytesMut::new();
    let frame = loop {
        match frame::decode(&mut input.clone(), HANDSHAKE_FRAME_BYTES_MAX) {
            Ok(None) if stream.read_buf(&mut input).await? > 0 => {}
            decoded => break decoded.ok().flatten(),
        }
    };
    let hello = frame.filter(|it| it.kind == Hello::KIND).map(|it| Hello::decode_body(&it.body));
    let peer = match hello.and_then(Result::ok).map(|hello| hello.role) {
        Some(Role::Peer(peer) | Role::Snapshots(peer)) => Some(peer.node),
        Some(Role::Client(_)) | None => None,
    };
    Ok((input, peer))
}

async fn connect(address: SocketAddrV4, hello: &[u8]) -> io::Result<TcpStream> {
    let mut stream = TcpStream::connect(address).await?;
    stream.set_nodelay(true)?;
    stream.write_all(hello).await?;
    Ok(stream)
}

/// One direction of a connection between two servers.
struct Link<'a> {
    from: &'a str,
    to: &'a str,
    network: &'a Network,
}

impl Link<'_> {
    fn is_cut(&self) -> bool {
        self.network.faults.borrow().separates(self.from, self.to)
    }

    async fn restored(&self) {
        let mut faults = self.network.faults.subscribe();
        // The sender belongs to `self`, so waiting cannot fail.
        let _ = faults.wait_for(|faults| !faults.separates(self.from, self.to)).await;
    }

    /// Delivers frames in order, until the sender has closed the connection or it must be reset.
    async fn carry(&self, mut source: ReadHalf<'_>, mut sink: WriteHalf<'_>) -> io::Result<()> {
        let mut in_flight = VecDeque::<(Instant, BytesMut)>::new();
        let (mut input, mut describer) = (BytesMut::new(), Describer::default());
        let (mut is_open, mut has_gap) = (true, false);
        while is_open || !in_flight.is_empty() {
            let due = in_flight.front().map(|(due, _)| *due);
            let bytes: usize = in_flight.iter().map(|(_, frames)| frames.len()).sum();
            input.reserve(READ_BYTES);
            tokio::select! {
                biased;
                () = self.restored(), if has_gap => break,
                () = sleep_until(due.unwrap_or_else(Instant::now)), if due.is_some() => {
                    if let Some((_, frames)) = in_flight.pop_front() {
                        sink.write_all(&frames).await?;
                    }
                }
                count = source.read_buf(&mut input), if is_open && bytes < IN_FLIGHT_BYTES_MAX => {
                    is_open = count? > 0;
                }
            }
            let (mut frames, mut delay) = (BytesMut::new(), Duration::ZERO);
            while let Some(frame) = decode(&mut input)? {
                // A handshake has a timeout in real time, so it is never delayed.
                if frame.kind.is_peer() {
                    delay = self.network.faults.borrow().delay();
                }
                has_gap |= self.is_cut();
                self.report(&mut describer, &frame, Delivery { delay, is_lost: has_gap });
                if !has_gap {
                    encode(&frame, &mut frames)?;
                }
            }
            if delay.is_zero() && in_flight.is_empty() {
                sink.write_all(&frames).await?;
            } else if !frames.is_empty() {
                in_flight.push_back((Instant::now() + delay, frames));
            }
        }
        Ok(())
    }

    fn report(&self, describer: &mut Describer, frame: &Frame, delivery: Delivery) {
        let messages = &self.network.messages;
        if messages.receiver_count() > 0
            && let Some(message) = describer.describe(frame, (self.from, self.to), delivery)
        {
            // The last page may have closed since the check.
            let _ = messages.send(message.to_string().into());
        }
    }
}

fn decode(input: &mut BytesMut) -> io::Result<Option<Frame>> {
    frame::decode(input, FRAME_BYTES_MAX).map_err(io::Error::other)
}

fn encode(Frame { kind, request_id, body }: &Frame, out: &mut BytesMut) -> io::Result<()> {
    frame::encode_with(out, *kind, *request_id, FRAME_BYTES_MAX, |out| out.put_slice(body))
        .map_err(io::Error::other)
}
