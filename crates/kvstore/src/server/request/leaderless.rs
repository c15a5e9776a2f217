//! Requests that need a leader while this server has none.
//!
//! They wait here for the longest election timeout, so that clients need not poll. A server that
//! has had no leader for longer may be cut off from others that have one. So it answers at once
//! that it has none, and its clients ask the other servers. A client that comes back found no
//! leader there either, so its next request waits here for another election timeout. So however
//! long a cluster has no leader, each client sends one request in an election timeout.

use std::time::Duration;

use tokio::time::Instant;

use super::Pending;
use super::kind::Properties;
use crate::server::state::Server;
use crate::wire::response::{ErrorCode, ErrorReply};

impl Server {
    /// Lets a request wait until there is a leader.
    pub(super) fn wait_for_leader(&mut self, key: usize) {
        let Some(pending) = self.requests.pending.get(key) else { return };
        let until = self.waits_until(pending);
        let Some(pending) = self.requests.pending.get_mut(key) else { return };
        pending.kind.detach_from_frame();
        self.requests.waiting_for_leader.insert((until, key));
    }

    /// How long a request waits for a leader.
    fn waits_until(&self, pending: &Pending) -> Instant {
        if self.node().is_some_and(|node| node.leader().is_some()) {
            // A transfer of leadership, or a leader's first commit, has an end of its own.
            return pending.deadline;
        }
        let lost = self.requests.leaderless_since;
        let told = pending.client.as_ref().and_then(|client| client.told_no_leader_since(lost));
        // A request that comes sooner was sent before the client read that answer.
        let heartbeat = Duration::from_millis(self.settings.timing.heartbeat_ms.into());
        let comes_back = told.is_some_and(|told| pending.arrived >= told + heartbeat);
        let since = if comes_back { pending.arrived } else { lost };
        (since + self.settings.election_timeout_max()).min(pending.deadline)
    }

    /// Something changed that waiting requests may have waited for.
    pub(crate) fn dispatch_waiting(&mut self) {
        for (_, key) in std::mem::take(&mut self.requests.waiting_for_leader) {
            self.dispatch(key);
        }
    }

    /// Answers the requests that have waited long enough: there is no leader.
    pub(crate) fn expire_waiting(&mut self) {
        let now = Instant::now();
        while let Some((at, key)) = self.requests.waiting_for_leader.first().copied()
            && at <= now
        {
            self.requests.waiting_for_leader.pop_first();
            if let Some(Pending { client: Some(client), .. }) = self.requests.pending.get(key)
                && client.told_no_leader_since(self.requests.leaderless_since).is_none()
            {
                client.set_told_no_leader(now);
            }
            let refusal = self.no_leader();
            self.respond(key, &refusal);
        }
    }

    fn no_leader(&self) -> ErrorReply {
        let server = self.server_state();
        if self.running().is_none() {
            let text = "the cluster is not founded yet: not all of its servers were started";
            let refusal = ErrorReply::nothing_happened(ErrorCode::NotReady, text);
            return ErrorReply { server: Some(server), ..refusal };
        }
        let hint = self.leader_hint();
        let own_term = hint.as_ref().filter(|hint| hint.id == self.me.id.as_str());
        let own_term = own_term.map(|hint| hint.term);
        let refusal = ErrorReply::no_leader(server, hint);
        match own_term {
            None => refusal,
            Some(term) => ErrorReply {
                text: format!("no leader; {} led until term {term}", self.me.id),
                leader: None,
                ..refusal
            },
        }
    }
}
