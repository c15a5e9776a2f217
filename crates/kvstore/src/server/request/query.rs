//! Reads of the history that one frame answers: a key at a revision, a page of changes, a page of
//! the results of a transaction.

use std::rc::Rc;

use bytes::BytesMut;

use super::kind::{Access, Properties};
use super::reply::invalid;
use crate::server::net::client_connection::ClientConnection;
use crate::server::state::Server;
use crate::store::command::CommandLimits;
use crate::store::{FeatureLevel, Keys, PageBudget, View};
use crate::wire::frame::Message;
use crate::wire::query::{Query, QuerySubject, StoreAnswer};
use crate::wire::request::Route;
use crate::wire::response::ErrorReply;

impl Properties for Query {
    fn access(&self) -> Access {
        self.consistency.into()
    }

    fn level(&self) -> FeatureLevel {
        FeatureLevel::HISTORY
    }

    fn route(&self) -> Route {
        self.route
    }

    fn timeout_ms(&self) -> u32 {
        self.timeout_ms
    }

    fn bytes(&self) -> usize {
        let mut encoded = BytesMut::new();
        self.encode_body(&mut encoded);
        let QuerySubject::TxnResults { txn, .. } = &*self.subject else { return encoded.len() };
        let operations = size_of_val(&*txn.then) + size_of_val(&*txn.otherwise);
        encoded.len() + size_of_val(&*txn.comparisons) + size_of_val(&*txn.fences) + operations
    }
}

pub(super) fn check(request: &Query) -> Result<(), ErrorReply> {
    // A server's own, stricter limits are for what is written.
    let limits = &CommandLimits::default();
    let checked = match &*request.subject {
        QuerySubject::Key { key, .. } => Keys::Key(key.clone()).validate(limits),
        QuerySubject::Changes { keys, .. } => keys.validate(limits),
        QuerySubject::TxnResults { txn, from, .. } => txn.validate(limits).and_then(|()| {
            from.after.iter().try_for_each(|key| Keys::Key(key.clone()).validate(limits))
        }),
    };
    checked.map_err(|error| invalid(&error))
}

impl Server {
    pub(super) fn answer_query(
        &mut self,
        client: &Rc<ClientConnection>,
        request_id: u64,
        subject: QuerySubject,
        view: View,
    ) {
        let budget = PageBudget::default();
        let answer = match subject {
            QuerySubject::Key { key, revision } => match view.at(revision) {
                Ok(view) => return self.answer_get(client, request_id, &key, &view),
                Err(rejection) => Err(rejection),
            },
            QuerySubject::Changes { keys, from, through } => {
                let through = through.unwrap_or(view.revision());
                let page = view.at(through).and_then(|view| view.changes(&keys, from, budget));
                page.map(StoreAnswer::Changes)
            }
            QuerySubject::TxnResults { txn, outcome, from } => {
                view.txn_results(&txn, outcome, from, budget).map(StoreAnswer::TxnResults)
            }
        };
        self.answer(client, request_id, &answer.unwrap_or_else(StoreAnswer::Rejected));
    }
}
