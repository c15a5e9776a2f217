//! Adds the servers that request to join from a reserved address.

use std::collections::BTreeMap;
use std::rc::Rc;
use std::time::Duration;

use raft::bootstrap::ServerAddr;
use raft::node::{Member, Node};
use tokio::task::{JoinHandle, spawn_local};
use tokio::time::sleep;

use super::Peers;
use super::dial::{self, Purpose};
use crate::server::local::LocalMember;
use crate::server::state::SharedServer;
use crate::service::{Host, awaited_members};

/// The pause between two checks for a server that may claim a reservation.
const CHECK_INTERVAL: Duration = Duration::from_millis(100);

/// Runs for as long as the server does.
pub(crate) async fn run(server: SharedServer) {
    let mut last_logged = None;
    // The dials run in parallel, so that one slow lookup delays no other server.
    let mut dials = BTreeMap::<Member, JoinHandle<()>>::new();
    loop {
        let awaited = server.borrow().local.members().and_then(awaited_members);
        if let Some(text) = awaited.as_ref().filter(|_| awaited != last_logged) {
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
        server.borrow_mut().record_configured_urls();
        sleep(CHECK_INTERVAL).await;
    }
}

/// A request to join proves nothing about the address that it states, so the leader dials that
/// address. A server with a wrong or unreachable address then does not use up the reservation.
async fn claim(server: &SharedServer, member: Member, at: &ServerAddr) {
    let Ok(reached) = dial::connect(server, Some(at), &at.address, Purpose::Raft).await else {
        return;
    };
    reached.socket.close();
    let server = &mut *server.borrow_mut();
    let is_claimant = reached.session.member == member && reached.session.cluster.is_none();
    if is_claimant
        && server.check_level_of(member.id, reached.session.level).is_ok()
        && server.replica_mut().is_some_and(|it| it.claim_reservation(member, &at.address))
    {
        server.inbox.wake();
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
        let describe = |(number, address): (u64, &str)| {
            let request = self.join_requests.iter().find(|it| it.address == address);
            let problem = match request.map(|it| it.member.id) {
                Some(id) if configuration.address_of(id).is_some() => {
                    format!("the server there is named {id}, like a member; give it another name")
                }
                Some(id) => format!("{id} requests to join; check that it is reachable there"),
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
