//! How a server that no cluster lists asks to be added to one, and how a cluster knows which
//! servers ask. Such a server connects to every member and announces its id and incarnation;
//! members answer on that connection with who belongs to the cluster, and forget it when the
//! connection ends.

use std::rc::Rc;
use std::time::Duration;

use raft::ClusterId;
use raft::bootstrap::BootstrapStatus;
use raft::node::Message;
use tokio::task::spawn_local;
use tokio::time::sleep;

use super::dial::{self, ConnectError, Handshaken, Purpose};
use super::join_requests::JOIN_REQUESTS_MAX;
use super::open_connection::OpenConnection;
use super::{Peers, inbound};
use crate::peer_identity::PeerSession;
use crate::server::error::ServeError;
use crate::server::events::Event;
use crate::server::events::event_log::EventLog;
use crate::server::local::{LocalMember, Phase};
use crate::server::state::{Server, SharedServer};
use crate::server::taken_id::check_refusal_for_taken_id;

/// Between two attempts to reach a member.
const ANNOUNCE_RETRY_AFTER: Duration = Duration::from_millis(200);

/// The side of the cluster.
impl Peers {
    /// A server that is in no cluster says so. It is told of this one on the same connection, since
    /// there may be no other.
    pub(super) fn on_non_member(
        &mut self,
        local: &LocalMember,
        events: &EventLog,
        connection: &Rc<OpenConnection>,
        status: &BootstrapStatus,
    ) {
        let member = connection.session.member;
        if !local.identity().is_non_member(member, status) {
            // A server that has restarted just after it was added needs the member list again, in
            // order to accept the leader's certificate.
            let own = local.bootstrap_status().filter(|own| own.may_respond_to(status));
            if let (BootstrapStatus::Joining { .. }, Some(own)) = (status, own) {
                connection.send_bootstrap_status(&own);
            }
            return;
        }
        if let BootstrapStatus::Joining { address } = status
            && local.is_member_of_cluster()
            && self.join_request(member.id).is_none_or(|request| request.member != member)
        {
            events.emit(&Event::JoinRequested { server: member.id, address: address.clone() });
        }
        self.join_requests.record(connection, status);
        if let Some(own) = local.bootstrap_status().filter(|own| own.may_respond_to(status)) {
            connection.send_bootstrap_status(&own);
        }
    }

    /// The members have changed: servers that ask to be added should know where to ask now.
    pub(crate) fn answer_join_requests(&mut self, local: &LocalMember) {
        let Some(status) = local.bootstrap_status() else { return };
        self.join_requests.answer_all(&status);
        if let Phase::Running(running) = &local.phase {
            self.join_requests.remove_members(running.node());
        }
    }
}

/// The side of the server that asks.
impl Server {
    /// A message of Raft came before this server is a member. True if it is one now.
    pub(super) fn join_by_append(
        &mut self,
        from: &PeerSession,
        message: &Message,
    ) -> Result<bool, ServeError> {
        // A damaged directory is set aside only after the addition is committed.
        let (Phase::Bootstrapping(runner), None) = (&mut self.local.phase, &self.local.damaged)
        else {
            return Ok(false);
        };
        let cluster = from.cluster.map(ClusterId);
        let Some(joined) = runner.join_by_append(cluster, message, &self.settings.log)? else {
            return Ok(false);
        };
        self.events.emit(&Event::Admitted { cluster: joined.name, by: from.member.id });
        self.advance_bootstrap()?;
        Ok(self.local.running().is_some())
    }
}

/// Announces this server at the addresses that it was started with, if it is to join a cluster. To
/// servers whose ids it knows it has connections already.
pub(crate) async fn request_to_join(server: SharedServer) {
    let mut join = server.borrow().settings.join.clone().unwrap_or_default();
    if join.len() > 1 {
        join.retain(|address| *address != server.borrow().local.address);
    }
    for address in join.into_iter().take(JOIN_REQUESTS_MAX) {
        spawn_local(announce(Rc::clone(&server), address));
    }
}

/// Keeps this server announced at one address until it is a member.
async fn announce(server: SharedServer, address: String) {
    let joined = server.borrow().bootstrap.joined();
    let mut last_refusal = String::new();
    while matches!(server.borrow().local.phase, Phase::Bootstrapping(_)) {
        tokio::select! {
            () = joined.notified() => return,
            refusal = announce_once(&server, &address) => {
                if let Some(refusal) = refusal.filter(|refusal| *refusal != last_refusal) {
                    let checked = check_refusal_for_taken_id(&server.borrow().local, &refusal);
                    if let Err(error) = checked {
                        return server.borrow().failures.report(error);
                    }
                    let text = format!("{address}: {refusal}");
                    // Warning `join-refused`: A server at a `--join` address refused this server.
                    server.borrow().events.warn("join-refused", text);
                    last_refusal = refusal;
                }
            }
        }
        sleep(ANNOUNCE_RETRY_AFTER).await;
    }
}

/// Holds one connection for as long as it lasts; returns why there was none.
async fn announce_once(server: &SharedServer, address: &str) -> Option<String> {
    let nobody_answers = || "no response from that address; retrying".to_owned();
    let other_program = |program| {
        format!(
            "{program} responds at that address; correct the address, or start a cluster member \
             there"
        )
    };
    let Handshaken { socket, session, mut input, .. } =
        match dial::connect(server, None, address, Purpose::Raft).await {
            Ok(handshaken) => handshaken,
            Err(
                ConnectError::Refused(why)
                | ConnectError::TlsRequired(why)
                | ConnectError::RolledBack(why)
                | ConnectError::Tls(why),
            ) => return Some(why),
            Err(ConnectError::NobodyListens) => {
                return Some("nothing is listening at that address; retrying".into());
            }
            Err(ConnectError::OtherProgram(program)) => return Some(other_program(program)),
            Err(ConnectError::NoAnswer(socket)) => {
                let program = dial::read_late_answer(&socket).await;
                return Some(program.map_or_else(nobody_answers, other_program));
            }
            Err(error @ (ConnectError::Unreachable(_) | ConnectError::NoTlsAnswer)) => {
                return Some(format!("{error}; retrying"));
            }
        };
    // The operator has named this address, so the server there may report the members.
    let connection = OpenConnection::new(socket, session, None);
    let status = server.borrow().local.bootstrap_status()?;
    connection.send_bootstrap_status(&status);
    // However it ends, another attempt follows.
    let _ = inbound::read_messages(server, &connection, &mut input, &mut None).await;
    connection.socket.close();
    None
}
