//! Gives requests to the replica, and their clients what came of them.

use std::rc::Rc;

use raft::driver::Input;
use raft::node::{ProposeError, ReadId, RoleName};
use raft::replica::{Completion, Replica, Token};
use tokio::time::Instant;

use super::admin::change_error_code;
use super::kind::{Access, Properties, RequestKind};
use super::reply::STATE_MISSING;
use super::{Pending, TIMEOUT_SCAN_INTERVAL, write};
use crate::maintenance::has_applied_own_term;
use crate::server::net::client_connection::ClientConnection;
use crate::server::state::{Phase, Server};
use crate::store::{Applied, FeatureLevel, Store};
use crate::wire::frame::{self, FRAME_BYTES_MAX, Message};
use crate::wire::request::Route;
use crate::wire::response::{ErrorCode, ErrorReply};

impl Server {
    /// Gives a request to the replica, or lets it wait for a leader, or says why it cannot be
    /// served here.
    pub(super) fn dispatch(&mut self, key: usize) {
        let Some(pending) = self.requests.pending.get(key) else { return };
        if self.requests.is_stopping {
            let text = "this server is about to stop";
            let refusal = ErrorReply::nothing_happened(ErrorCode::ShuttingDown, text);
            return self.respond(key, &refusal);
        }
        if let Some(text) = self.not_serving_reason() {
            return self.respond(key, &self.not_ready(text));
        }
        let Phase::Running(running) = &self.phase else { return self.wait_for_leader(key) };
        let access = pending.kind.access();
        if access == Access::LinearizableRead
            && let Some(text) = missing_state_reason(running.replica())
        {
            return self.respond(key, &self.not_ready(text.to_owned()));
        }
        if access == Access::StaleRead {
            let Some(last) = running.unconfirmed_through() else { return self.answer_read(key) };
            let text = format!(
                "this server has entries up to {last} and has not heard since its start which of \
                 them are committed; what it could show may lack them all"
            );
            return self.respond(key, &self.not_ready(text));
        }
        let node = running.node();
        let needs_leader = matches!(access, Access::Write | Access::LeaderRead);
        if node.role() != RoleName::Leader {
            let must_lead = pending.kind.route() == Route::LeaderOnly;
            if must_lead || needs_leader && node.leader().is_some() {
                return self.refuse_not_leader(key);
            }
        }
        if node.leader().is_none() {
            return self.wait_for_leader(key);
        }
        if needs_leader && self.level() < FeatureLevel::SUPPORTED {
            // A new leader first learns the level, and in a new cluster raises it before any write.
            if !has_applied_own_term(node) {
                return self.wait_for_leader(key);
            }
            if pending.kind.level() > self.level() {
                return self.respond(key, &self.level_refusal(pending.kind.level()));
            }
        }
        let token = Token(key as u64);
        let input = match &pending.kind {
            RequestKind::Write(request) => Ok(write::input(request, token)),
            RequestKind::Change(request) => self.change_input(request, token),
            RequestKind::Transfer(request) => super::admin::transfer_input(request, token),
            RequestKind::AppliedTxn(..) => return self.answer_read(key),
            RequestKind::Get(_)
            | RequestKind::Scan(_)
            | RequestKind::ScanAt(_)
            | RequestKind::Query(_)
            | RequestKind::Watch(_)
            | RequestKind::Lease(_)
            | RequestKind::Snapshot(_) => Ok(Input::Read(ReadId(key as u64))),
        };
        match input {
            Ok(input) => self.inbox.push(input),
            Err(refusal) => self.respond(key, &refusal),
        }
    }

    /// The replica has ended something.
    pub(crate) fn on_completion(&mut self, completion: Completion<Applied>) {
        match completion {
            Completion::Applied(token, _, applied) => self.on_applied(key_of(token.0), applied),
            Completion::Refused(token, error) => self.on_refused(key_of(token.0), &error),
            Completion::Unknown(token) => {
                let text = "this server stopped leading before the write was committed; it may or \
                            may not happen";
                let unknown = ErrorReply {
                    server: Some(self.server_state()),
                    leader: self.leader_hint(),
                    ..ErrorReply::unknown(ErrorCode::NotLeader, text)
                };
                self.respond(key_of(token.0), &unknown);
            }
            Completion::ReadReady(id) => self.answer_read(key_of(id.0)),
            Completion::Changed(token, outcome) => self.on_changed(key_of(token.0), outcome),
            Completion::Transferred(token, ended) => self.on_transferred(key_of(token.0), ended),
            Completion::TransferRefused(token, error) => {
                self.on_transfer_refused(key_of(token.0), error);
            }
            // Nothing was read yet, so nothing is lost by asking again.
            Completion::ReadLost(id, _) | Completion::ReadRefused(id, _) => {
                self.dispatch(key_of(id.0));
            }
        }
    }

    fn on_refused(&mut self, key: usize, error: &ProposeError) {
        // One that no client waits for any more is not tried again.
        if self.requests.pending.get(key).is_some_and(|pending| pending.client.is_none()) {
            return drop(self.requests.take(key));
        }
        let code = match error {
            // It never entered the log, or was superseded there, so it goes the way of any request
            // to a follower.
            ProposeError::NotLeader { .. } => return self.dispatch(key),
            // Soon there is another leader, or this one goes on.
            ProposeError::Transferring { .. } => return self.wait_for_leader(key),
            ProposeError::Membership(error) => change_error_code(error),
            ProposeError::Overloaded { .. } => ErrorCode::Overloaded,
            ProposeError::NoSpace { .. } => ErrorCode::NoSpace,
            ProposeError::TooLarge { .. } => ErrorCode::TooLarge,
        };
        let text = match code {
            ErrorCode::NoSpace => self.no_space(),
            _ => error.to_string(),
        };
        let server = Some(self.server_state());
        self.respond(key, &ErrorReply { server, ..ErrorReply::nothing_happened(code, text) });
    }

    /// Answers a read that may be answered now.
    pub(super) fn answer_read(&mut self, key: usize) {
        let Phase::Running(running) = &self.phase else { return };
        let Some(store) = running.replica().machine() else {
            let refusal = match self.requests.pending.get(key).map(|it| it.kind.access()) {
                Some(Access::Write) => ErrorReply::unknown(ErrorCode::NotReady, STATE_MISSING),
                _ => ErrorReply::nothing_happened(ErrorCode::NotReady, STATE_MISSING),
            };
            return self.respond(key, &refusal);
        };
        if let Some(Pending { kind: RequestKind::Watch(watch), .. }) =
            self.requests.pending.get(key)
            && watch.level() <= store.level()
        {
            return self.requests.watches.push(key);
        }
        let has_time = self.requests.has_time_for_history();
        if let Some(Pending { client: Some(client), kind, .. }) = self.requests.pending.get_mut(key)
            && (!client.has_room() || matches!(kind, RequestKind::Query(_)) && !has_time)
        {
            kind.detach_from_frame();
            client.socket.wake_reader();
            return client.push_deferred_read(key);
        }
        if let Some(Pending { kind: RequestKind::Lease(_), .. }) = self.requests.pending.get(key) {
            return self.answer_lease(key);
        }
        let (view, level) = (store.view(), store.level());
        let Some(Pending { client: Some(client), request_id: id, kind, .. }) =
            self.requests.take(key)
        else {
            return;
        };
        let begun = kind.reads_history().then(Instant::now);
        match kind {
            _ if level < FeatureLevel::SUPPORTED && kind.level() > level => {
                self.answer(&client, id, &self.level_refusal(kind.level()))
            }
            RequestKind::Get(request) => self.answer_get(&client, id, &request.key, &view),
            RequestKind::ScanAt(request) => self.answer_scan_at(client, id, request, view),
            RequestKind::Query(request) => self.answer_query(&client, id, *request.subject, view),
            RequestKind::AppliedTxn(request, outcome) => {
                self.answer_txn(&client, id, &request, outcome, &view)
            }
            RequestKind::Scan(request) => self.answer_scan(client, id, request, view),
            RequestKind::Snapshot(_) => self.send_snapshot(&client, id),
            // These are answered above, or by what the replica makes of them.
            RequestKind::Watch(_)
            | RequestKind::Lease(_)
            | RequestKind::Write(_)
            | RequestKind::Change(_)
            | RequestKind::Transfer(_) => {}
        }
        if let Some(begun) = begun {
            self.requests.history_read_time += begun.elapsed();
        }
    }

    /// Tells clients whose requests the replica has not ended in time what is known of them. Such
    /// are rare (a leader that keeps its quorum while no follower can append), so they are looked
    /// for now and then instead of being kept in order.
    pub(crate) fn expire_overdue(&mut self) {
        let now = Instant::now();
        if now.duration_since(self.requests.last_timeout_scan) < TIMEOUT_SCAN_INTERVAL {
            return;
        }
        self.requests.last_timeout_scan = now;
        let mut overdue = Vec::new();
        for (_, pending) in &mut self.requests.pending {
            if pending.deadline <= now
                && let Some(client) = pending.client.take()
            {
                overdue.push((client, pending.request_id, pending.kind.access()));
            }
        }
        if !overdue.is_empty() {
            self.drop_expired_reads();
        }
        for (client, request_id, access) in overdue {
            let server = Some(self.server_state());
            let late = if access == Access::Write {
                let text = "it was not committed in time; it may or may not happen";
                ErrorReply { server, ..ErrorReply::unknown(ErrorCode::Timeout, text) }
            } else {
                let text = "the read could not be confirmed in time";
                ErrorReply { server, ..ErrorReply::nothing_happened(ErrorCode::Timeout, text) }
            };
            self.answer(&client, request_id, &late);
        }
    }

    /// Drops reads that wait for their client to take answers and have no time left.
    fn drop_expired_reads(&mut self) {
        for client in self.clients.iter() {
            client.retain_deferred_reads(|key| {
                let pending = self.requests.pending.get(*key);
                let is_waited_for = pending.is_some_and(|pending| pending.client.is_some());
                if !is_waited_for {
                    self.requests.take(*key);
                }
                is_waited_for
            });
        }
    }

    /// Gives a request its answer.
    pub(super) fn respond<M: Message>(&mut self, key: usize, answer: &M) {
        if let Some(Pending { client: Some(client), request_id, .. }) = self.requests.take(key) {
            self.answer(&client, request_id, answer);
        }
    }

    /// Queues an answer; it leaves at the end of the turn, which the connections that hand in
    /// requests ask for.
    pub(super) fn answer<M: Message>(
        &mut self,
        client: &Rc<ClientConnection>,
        request_id: u64,
        answer: &M,
    ) {
        let fill = |out: &mut _| frame::encode(out, request_id, answer, FRAME_BYTES_MAX);
        self.clients.respond(client, fill);
    }
}

/// Why reads of this server would have to wait for a snapshot that is still to come.
fn missing_state_reason(replica: &Replica<Store>) -> Option<&'static str> {
    if replica.machine().is_none() {
        return Some(STATE_MISSING);
    }
    let is_behind = replica.receiving().is_some();
    is_behind.then_some("this server is so far behind that it fetches a snapshot; ask another one")
}

/// Tokens and read ids are keys of the table of requests.
fn key_of(number: u64) -> usize {
    usize::try_from(number).unwrap_or(usize::MAX)
}
