//! Relays a client's connection to another member, over the peer port of that member.
//!
//! A client may reach only one server, as through a forwarded port, or the leader may be full. The
//! binary protocol still needs the leader for writes, and each member for its status. Forwarding
//! each request would need a second path for all of them, whereas a relay only copies bytes. The
//! other member trusts what the relay says about the client, as it does for a forwarded request.
//!
//! Forwarding would also move a write from the client's session into the member's, so the client's
//! retry could be applied twice.

use std::io;
use std::time::Duration;

use bytes::BytesMut;
use tokio::task::yield_now;
use tokio::time::timeout;

use crate::frontend::{Handle, wait_for};
use crate::server::peer;
use crate::server::state::SharedServer;
use crate::service::ErrorKind;
use crate::transport::buffered_socket::{BufferedSocket, Reading};
use crate::wire::auth::{AuthFailure, Login};
use crate::wire::frame::{self, Message};
use crate::wire::relay::{RELAY_FRAME_BYTES_MAX, Relay, Relayed};
use crate::wire::{Refused, RefusedReason, RequestOutcome};

/// How long the other side may take to send its message, and to read its last bytes.
const MESSAGE_TIMEOUT: Duration = Duration::from_secs(5);

/// Nothing more is read from one side while this much waits for the other.
const QUEUED_BYTES_MAX: usize = 256 << 10;

/// The room for one read.
const READ_BYTES: usize = 64 << 10;

/// Reads the message that follows the welcome.
pub(super) async fn read<M: Message>(
    socket: &BufferedSocket,
    input: &mut BytesMut,
) -> io::Result<M> {
    let frame = timeout(MESSAGE_TIMEOUT, socket.next_frame(input, RELAY_FRAME_BYTES_MAX)).await??;
    let frame = frame.ok().filter(|it| it.kind == M::KIND).ok_or(io::ErrorKind::InvalidData)?;
    M::decode_body(&frame.body).map_err(io::Error::other)
}

/// Serves a client that has requested a relay, until either side closes its connection.
pub(super) async fn serve(
    server: &SharedServer,
    handle: &Handle,
    (socket, mut input): (BufferedSocket, BytesMut),
    mut client: Relayed,
) -> io::Result<()> {
    let refuse = |text: String| send(&socket, &Refused::new(RefusedReason::Other(0), text));
    let Relay { to, login } = read(&socket, &mut input).await?;
    let unreachable = || refuse(format!("{} cannot relay to {to}", server.borrow().local.me.id));
    // After a crash, every client requests a relay to that member. The login would cost far more.
    let Some(listed) = peer::relay::destination(&server.borrow(), &to) else {
        return unreachable();
    };
    if let Some(Login { timeout_ms, user, password }) = login {
        match handle.log_in((&user, password), wait_for(timeout_ms)).await {
            Ok(caller) => client.caller = caller.unwrap_or(client.caller),
            Err(failure) if let ErrorKind::Auth(error) = failure.kind => {
                let outcome = RequestOutcome::NothingHappened;
                return send(&socket, &AuthFailure { error, outcome });
            }
            Err(error) => return refuse(format!("cannot log in: {}", error.message)),
        }
    }
    let Some((member, member_input)) = peer::relay::dial(server, &listed).await else {
        return unreachable();
    };
    send(&member, &client)?;
    copy_both_ways([(&socket, input), (&member, member_input)]).await
}

fn send(socket: &BufferedSocket, message: &impl Message) -> io::Result<()> {
    let encoded = socket.append(|out| frame::encode(out, 0, message, RELAY_FRAME_BYTES_MAX));
    socket.flush();
    encoded.map_err(io::Error::other)
}

/// Each socket comes with the bytes that were read from it already.
async fn copy_both_ways(sides: [(&BufferedSocket, BytesMut); 2]) -> io::Result<()> {
    let [(left, left_input), (right, right_input)] = sides;
    right.append(|out| out.extend_from_slice(&left_input));
    left.append(|out| out.extend_from_slice(&right_input));
    let reading = |to: &BufferedSocket| match to.queued_bytes() < QUEUED_BYTES_MAX {
        true => Reading::Wanted,
        false => Reading::Paused,
    };
    let remaining = loop {
        let (from, to, is_readable) = tokio::select! {
            ready = left.ready(reading(right)) => (left, right, ready?),
            ready = right.ready(reading(left)) => (right, left, ready?),
        };
        let read = |out: &mut BytesMut| {
            out.reserve(READ_BYTES);
            from.try_read(out)
        };
        if from.is_closed() || is_readable && matches!(to.append(read), Ok(Some(0)) | Err(_)) {
            break to;
        }
        to.flush();
        // A snapshot must not delay heartbeats.
        yield_now().await;
    };
    while remaining.queued_bytes() > 0 && !remaining.is_closed() {
        timeout(MESSAGE_TIMEOUT, remaining.ready(Reading::Paused)).await??;
    }
    Ok(())
}
