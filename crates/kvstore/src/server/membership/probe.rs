//! Both sides of a probe: a handshake, after which the dialed server sends its standing and closes
//! the connection.

use std::io;
use std::time::Duration;

use raft::storage::EpochCheck;
use tokio::time::timeout;

use crate::membership::{Cause, Standing, State};
use crate::server::peer::dial::{self, Handshaken, Purpose};
use crate::server::state::{Server, SharedServer};
use crate::transport::buffered_socket::{BufferedSocket, Reading};
use crate::wire::frame::{self, FRAME_BYTES_MAX};
use crate::wire::standing::{self, STANDING_VERSION_MIN};

/// How long a standing may take to follow the welcome.
const TRANSFER_TIMEOUT: Duration = Duration::from_secs(5);

/// Probes an address, and reports the result.
pub(super) async fn run(server: SharedServer, address: String) {
    let response = request(&server, &address, Purpose::Probe).await;
    let server = &mut *server.borrow_mut();
    let standing =
        response.and_then(|(standing, connection)| verify(server, standing, &connection));
    let now = server.local.started.elapsed();
    server.local.membership.on_probed(&address, standing, now);
    server.membership_task.wake.notify_one();
}

/// Returns the standing of the server at an address, and the closed connection to it.
pub(super) async fn request(
    server: &SharedServer,
    address: &str,
    purpose: Purpose,
) -> Option<(Standing, Handshaken)> {
    let mut connection = dial::connect(server, None, address, purpose).await.ok()?;
    let has_standing = connection.session.version >= STANDING_VERSION_MIN;
    let read = async { if has_standing { read(&mut connection).await } else { None } };
    let standing = timeout(TRANSFER_TIMEOUT, read).await;
    connection.socket.close();
    Some((standing.ok()?.filter(|it| it.member == connection.session.member)?, connection))
}

/// Compares a standing with what this server knows about its sender.
fn verify(server: &mut Server, mut standing: Standing, from: &Handshaken) -> Option<Standing> {
    let Handshaken { session, certificate, .. } = from;
    if !server.authorizer.may_report(&server.local, certificate.as_ref(), session) {
        return None;
    }
    // A server that has moved dials no peer that could tell it of its rollback.
    let epochs = server.local.data_dir_mut()?.peer_epochs_mut();
    if matches!(epochs.check(session.member, session.epoch), EpochCheck::RolledBack { .. })
        && standing.state == State::Applicant(Cause::Moved)
        && standing.predecessor.is_none()
    {
        standing.state = State::Applicant(Cause::RolledBack);
    }
    Some(standing)
}

async fn read(Handshaken { socket, input, .. }: &mut Handshaken) -> Option<Standing> {
    loop {
        if let Some(frame) = frame::decode(input, FRAME_BYTES_MAX).ok()? {
            return standing::decode(&frame).ok();
        }
        if socket.ready(Reading::Wanted).await.ok()? {
            frame::make_room(input);
            if socket.try_read(input).ok()? == Some(0) {
                return None;
            }
        }
    }
}

/// Sends the standing of this server, and waits until the other side has read it and hung up.
pub(in crate::server) async fn respond(
    server: &SharedServer,
    socket: &BufferedSocket,
) -> io::Result<()> {
    let standing = {
        let local = &server.borrow().local;
        local.membership.standing(&local.own())
    };
    socket.append(|out| standing::encode(out, &standing)).map_err(io::Error::other)?;
    socket.flush();
    timeout(TRANSFER_TIMEOUT, socket.first_frame(&mut Default::default())).await?.map(drop)
}
