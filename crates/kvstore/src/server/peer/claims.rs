//! Adds the servers that request to join from a reserved address.

use std::collections::BTreeMap;
use std::rc::Rc;
use std::time::Duration;

use raft::bootstrap::ServerAddr;
use raft::node::{Member, Node};
use tokio::task::{JoinHandle, spawn_local};
use tokio::time::sleep;

use super::dial::{self, ConnectError, Handshaken, Purpose};
use super::join_requests::JoinRequest;
use super::open_connection::OpenConnection;
use super::{Peers, inbound};
use crate::server::local::LocalMember;
use crate::server::state::SharedServer;
use crate::service::{Host, awaited_members};

/// The pause between two checks for a server that may claim a reservation.
const CHECK_INTERVAL: Duration = Duration::from_millis(100);

/// How long a server must have requested to join before it may do so without being reached.
const UNDIALED_CLAIM_AFTER: Duration = Duration::from_secs(5);

/// The pause before each dial to a reserved address from which no server requests to join.
const INVITE_INTERVAL: Duration = Duration::from_secs(2);

/// Runs for as long as the server does.
pub(crate) async fn run(server: SharedServer) {
    let (mut last_logged, mut invitations) = (None, Invitations::default());
    // The dials run in parallel, so that one slow lookup delays no other server.
    let mut dials = BTreeMap::<Member, JoinHandle<()>>::new();
    loop {
        let awaited = server.borrow().local.members().and_then(awaited_members);
        if let Some(text) = awaited.as_ref().filter(|_| awaited != last_logged) {
            // Warning `awaiting-members`: A restored cluster serves no clients until more members
            // have joined.
            server.borrow().events.warn("awaiting-members", text.clone());
        }
        last_logged = awaited;
        let claimants = server.borrow().peers.claimants(&server.borrow().local);
        dials.retain(|_, dial| !dial.is_finished());
        for (member, at) in claimants {
            let server = Rc::clone(&server);
            let start = || spawn_local(async move { claim(&server, member, &at).await });
            dials.entry(member).or_insert_with(start);
        }
        invitations.send(&server);
        server.borrow_mut().record_configured_urls();
        sleep(CHECK_INTERVAL).await;
    }
}

/// A request to join proves nothing about the address that it states, so the leader dials that
/// address. If another program or server responds there, the request does not use up the
/// reservation. If nothing responds for a while, the server joins over its own connection.
async fn claim(server: &SharedServer, member: Member, at: &ServerAddr) {
    let level = match dial::connect(server, Some(at), &at.address, Purpose::Raft).await {
        Ok(Handshaken { socket, session, .. }) => {
            socket.close();
            (session.member == member && session.cluster.is_none()).then_some(session.level)
        }
        Err(ConnectError::NobodyListens | ConnectError::Unreachable(_)) => {
            let server = server.borrow();
            let request = server.peers.join_request(member.id).filter(|it| {
                let session = &it.connection.session;
                (session.member, session.cluster, session.is_duplex) == (member, None, true)
                    && it.since.elapsed() > UNDIALED_CLAIM_AFTER
            });
            request.map(JoinRequest::level)
        }
        Err(_) => None,
    };
    let server = &mut *server.borrow_mut();
    if level.is_some_and(|level| server.check_level_of(member.id, level).is_ok())
        && server.replica_mut().is_some_and(|it| it.claim_reservation(member, &at.address))
    {
        server.inbox.wake();
    }
}

/// The leader's connections to reserved addresses, for servers that cannot dial it. Over such a
/// connection, the server learns of the cluster and requests to join.
#[derive(Default)]
struct Invitations(BTreeMap<String, JoinHandle<()>>);

impl Invitations {
    fn send(&mut self, server: &SharedServer) {
        let local = &server.borrow().local;
        let reservations =
            local.as_leader().map_or(&[][..], |it| it.configuration().reservations());
        self.0.retain(|address, task| {
            let is_reserved = reservations.iter().any(|it| it.address == *address);
            if !is_reserved {
                task.abort();
            }
            is_reserved
        });
        for address in reservations.iter().map(|it| &it.address) {
            let invite = || spawn_local(invite(Rc::clone(server), address.clone()));
            self.0.entry(address.clone()).or_insert_with(invite);
        }
    }
}

async fn invite(server: SharedServer, address: String) {
    loop {
        sleep(INVITE_INTERVAL).await;
        if server.borrow().peers.join_requests().any(|it| it.address == address) {
            continue;
        }
        let connected = dial::connect(&server, None, &address, Purpose::Raft).await;
        let Ok(Handshaken { socket, session, certificate, mut input, .. }) = connected else {
            continue;
        };
        let invitation = Invitation(&server, OpenConnection::new(socket, session, certificate));
        let status = server.borrow().local.bootstrap_status();
        if let Some(status) = status.filter(|_| invitation.1.session.cluster.is_none()) {
            invitation.1.send_bootstrap_status(&status);
            let _ = inbound::read_messages(&server, &invitation.1, &mut input, &mut None).await;
        }
    }
}

/// Ends the connection of an invitation, also if its task is aborted.
struct Invitation<'a>(&'a SharedServer, Rc<OpenConnection>);

impl Drop for Invitation<'_> {
    fn drop(&mut self) {
        self.1.socket.close();
        if let Ok(mut server) = self.0.try_borrow_mut() {
            server.peers.join_requests.remove(&self.1);
        }
    }
}

impl Peers {
    /// On the leader, the servers that request to join and may claim a reservation.
    fn claimants(&self, local: &LocalMember) -> Vec<(Member, ServerAddr)> {
        let Some(configuration) = local.as_leader().map(Node::configuration) else {
            return Vec::new();
        };
        let requests = self.join_requests.iter();
        let requests =
            requests.filter(|it| configuration.claim_by(it.member, &it.address).is_some());
        let claimant = |member: Member, address: &String| {
            (member, ServerAddr { id: member.id, address: address.clone() })
        };
        requests.map(|request| claimant(request.member, &request.address)).collect()
    }

    /// On the leader, a line for each open reservation.
    pub(crate) fn reservation_warnings(&self, local: &LocalMember) -> Vec<String> {
        let Some(configuration) = local.as_leader().map(Node::configuration) else {
            return Vec::new();
        };
        if let Some(text) = awaited_members(configuration) {
            return vec![text];
        }
        let founded = local.running().map(|it| &it.initial_cluster().configuration);
        let was_missed = |address| founded.is_some_and(|it| it.reservation_at(address).is_some());
        let describe = |(number, address)| {
            let request = self.join_requests.iter().find(|it| it.address == address);
            let problem = match request.map(|it| it.member.id) {
                Some(id) if configuration.address_of(id).is_some() => {
                    format!("the server there is named {id}, like a member; give it another name")
                }
                Some(id) => format!("{id} requests to join; check that it is reachable there"),
                None if was_missed(address) => {
                    "it has missed the bootstrap of this cluster. If it has data, keep that data, \
                     because the other servers may have lost theirs; see `kvctl help recovery`. \
                     Otherwise start it"
                        .to_owned()
                }
                None => "it has not started; start it with an empty data directory".to_owned(),
            };
            format!(
                "member {number:x} is reserved for {address}, but {problem}, or run `kvctl member \
                 remove {number:x}`"
            )
        };
        let reservations = configuration.reservations().iter();
        reservations.map(|it| (it.id, it.address.as_str())).map(describe).collect()
    }
}
