//! Proposes one command. It is answered with what applying it gives.

use std::rc::Rc;

use bytes::Bytes;
use raft::driver::Input;
use raft::node::Payload;
use raft::replica::Token;

use super::kind::{Access, Properties, RequestKind};
use super::reply::invalid;
use crate::server::net::client_connection::ClientConnection;
use crate::server::state::Server;
use crate::store::command::{self, Body, CommandLimits, Decoded};
use crate::store::txn::{ResultsPosition, TXN_LIST_MAX, TxnOutcome};
use crate::store::{Action, Applied, FeatureLevel, PageBudget, View};
use crate::wire::query::StoreAnswer;
use crate::wire::request::{Route, Write};
use crate::wire::response::{ErrorCode, ErrorReply};

impl Properties for Write {
    fn access(&self) -> Access {
        Access::Write
    }

    fn level(&self) -> FeatureLevel {
        command::level_of(&self.command)
    }

    fn route(&self) -> Route {
        self.route
    }

    fn timeout_ms(&self) -> u32 {
        self.timeout_ms
    }

    fn bytes(&self) -> usize {
        self.command.len()
    }

    fn detach_from_frame(&mut self) {
        self.command = Bytes::copy_from_slice(&self.command);
    }
}

/// Nothing invalid is ever proposed.
pub(super) fn check(
    request: &Write,
    client_level: FeatureLevel,
    limits: &CommandLimits,
) -> Result<(), ErrorReply> {
    if client_level < FeatureLevel::SUPPORTED && request.level() > client_level {
        let text = "a command of version 2 needs version 4 of the protocol";
        return Err(ErrorReply::nothing_happened(ErrorCode::Invalid, text));
    }
    command::validate(&request.command, limits).map_err(|error| invalid(&error))
}

pub(super) fn input(request: &Write, token: Token) -> Input {
    Input::Propose(token, Payload::new(request.command.clone()))
}

impl Server {
    /// The store has applied the command of a request.
    pub(super) fn on_applied(&mut self, key: usize, applied: Applied) {
        match applied {
            Applied::Reply(reply) => self.respond(key, &reply),
            Applied::Compacted(revision) => self.respond(key, &StoreAnswer::Compacted(revision)),
            Applied::Rejected(rejection) => self.respond(key, &StoreAnswer::Rejected(rejection)),
            Applied::Granted(id) => self.respond(key, &StoreAnswer::Granted(id)),
            Applied::Revoked { revision, keys } => {
                self.respond(key, &StoreAnswer::Revoked(revision, keys))
            }
            // Results may be large, so like a read they wait until the client takes its answers.
            Applied::Txn(outcome) => {
                if let Some(pending) = self.requests.pending.get_mut(key)
                    && let RequestKind::Write(request) = &pending.kind
                {
                    pending.kind = RequestKind::AppliedTxn(request.clone(), outcome);
                    self.answer_read(key);
                }
            }
            Applied::Recorded => self.respond(key, &mismatch()),
        }
    }

    /// Answers a transaction that was applied, with the first page of its results.
    pub(super) fn answer_txn(
        &mut self,
        client: &Rc<ClientConnection>,
        request_id: u64,
        request: &Write,
        outcome: TxnOutcome,
        view: &View,
    ) {
        if let Ok(Decoded { body: Body::Action(action), .. }) =
            Decoded::from_bytes(&request.command)
            && let Action::Txn(txn) = &*action
        {
            // It does not wait for time like a query, since a compaction might come meanwhile.
            let mut budget = PageBudget::default();
            if !self.requests.has_time_for_history() {
                budget.steps = 2 * TXN_LIST_MAX as u64;
            }
            let results = view.txn_results(txn, outcome, ResultsPosition::default(), budget);
            return self.answer(client, request_id, &StoreAnswer::Txn(outcome, results));
        }
        self.answer(client, request_id, &mismatch());
    }
}

/// The session has the reply to another command with the same sequence and digest.
fn mismatch() -> ErrorReply {
    ErrorReply::unknown(ErrorCode::Internal, "the store's reply does not fit the command")
}
