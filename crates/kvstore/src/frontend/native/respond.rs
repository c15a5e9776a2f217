//! Encodes the responses of the service, and evaluates queries on the views that it returns.

use std::rc::Rc;
use std::time::{Duration, Instant};

use bytes::Bytes;

use super::clients::Clients;
use super::connection::{ClientConnection, Deferred, DeferredResponse};
use super::decode::{Query, keys_of};
use super::errors::mismatch;
use super::load::txn_answer;
use super::sender::Arrival;
use super::snapshot::Format;
use super::state::{Native, Pending};
use crate::activity::Subject;
use crate::frontend::limits::Reservation;
use crate::frontend::queue::ServiceResult;
use crate::service::{Effect, ErrorKind, Report, Response, ResponseBody, ServiceError, TxnResults};
use crate::store::txn::{ResultsPosition, TXN_LIST_MAX};
use crate::store::{Applied, EntryRef, PageBudget, Revision, Unloaded, View, WriteResult};
use crate::wire::admin::{Changed, Transferred};
use crate::wire::query::{QuerySubject, StoreAnswer};
use crate::wire::response::encode_value;

/// The time that reads of the history may take in one batch. One read takes little time, but
/// thousands may become ready together. The rest are deferred to their connections' tasks.
const HISTORY_TIME_MAX: Duration = Duration::from_millis(2);

impl Native {
    /// Takes the response to the request with this key.
    #[inline]
    pub(in crate::frontend) fn on_response(&self, key: usize, outcome: ServiceResult) {
        let Some(pending) = self.requests.borrow_mut().pending.try_remove(key) else { return };
        let Pending { client, request_id: id, query, arrival, deadline, is_report, memory } =
            pending;
        if !matches!(outcome, Ok(Response { body: ResponseBody::View(_), .. })) {
            self.record_result(&arrival, &query, &outcome);
        }
        let Some(client) = &client.upgrade() else { return };
        if is_report {
            client.end_report();
        }
        let body = match outcome {
            Ok(response) => response.body,
            Err(error) => {
                if let Some(outage) = error.outage {
                    // A request that arrives sooner was sent before the client read this error.
                    client.note_outage(outage, self.handle.now() + self.heartbeat);
                }
                return self.clients.fail(client, id, &error);
            }
        };
        let response = match body {
            ResponseBody::View(view) if self.can_evaluate(client, &query) => {
                return self.evaluate(client, id, (query, arrival), &view, memory);
            }
            ResponseBody::View(_) => DeferredResponse::Read(query, arrival),
            ResponseBody::Written(_, result) => return self.send_result(client, id, result),
            // A client that does not read must not pin a shared buffer.
            ResponseBody::Txn(index, mut txn) if !client.has_room() => {
                txn.command = Bytes::copy_from_slice(&txn.command);
                DeferredResponse::Body(ResponseBody::Txn(index, txn))
            }
            body @ ResponseBody::Lease(_) if !client.has_room() => DeferredResponse::Body(body),
            ResponseBody::Snapshot(state) if let Query::Other(_, Some(format)) = query => {
                return self.send_snapshot(
                    client,
                    id,
                    *state,
                    Format::Export(format, client.level),
                );
            }
            other => return self.send_other(client, id, other),
        };
        client.defer(Deferred { request_id: id, response, deadline, memory });
    }

    #[inline]
    fn can_evaluate(&self, client: &ClientConnection, query: &Query) -> bool {
        match query {
            // The hub waits for room itself.
            Query::Watch(_, Some(_), _) => true,
            Query::History(_) | Query::Txn(_) => client.has_room() && self.has_history_time(),
            _ => client.has_room(),
        }
    }

    fn has_history_time(&self) -> bool {
        self.history_time.get() < HISTORY_TIME_MAX
    }

    /// Sends deferred responses while the client has room, and at least one.
    pub(super) async fn send_deferred(&self, client: &Rc<ClientConnection>) {
        // The view is requested after these reads were confirmed, so it is fresh enough for them.
        // It may be too old for a read that is deferred while this task waits.
        let count = client.deferred_count();
        let view = self.handle.current_view().await;
        for _ in 0..count {
            let deferred = client.has_room().then(|| client.pop_deferred()).flatten();
            let Some(Deferred { request_id: id, response, memory, .. }) = deferred else { break };
            match (response, &view) {
                (DeferredResponse::Body(body), _) => self.send_other(client, id, body),
                (DeferredResponse::Read(query, arrival), Ok(view)) => {
                    self.evaluate(client, id, (query, arrival), view, memory);
                }
                (DeferredResponse::Read(..), Err(error)) => self.clients.fail(client, id, error),
            }
            if !self.has_history_time() {
                break;
            }
        }
        self.batch_time_us.set(None);
        self.clients.flush();
    }

    /// Frees the memory and the views of deferred responses whose deadline has passed.
    pub(super) fn expire_deferred(&self, client: &Rc<ClientConnection>) {
        for Deferred { request_id, response, .. } in client.take_overdue(self.handle.now()) {
            let effect = match response {
                DeferredResponse::Body(ResponseBody::Txn(..)) => Effect::Unknown,
                _ => Effect::NotApplied,
            };
            let message = "the request timed out while the client was not reading its responses";
            let error = ServiceError::not_applied(ErrorKind::Timeout, message).with_effect(effect);
            self.clients.fail(client, request_id, &error);
        }
        self.clients.flush();
    }

    #[inline]
    fn evaluate(
        &self,
        client: &Rc<ClientConnection>,
        id: u64,
        (query, arrival): (Query, Arrival),
        view: &View,
        memory: Reservation,
    ) {
        let allowed = query.authorize(&client.caller(), view);
        if let Err(error) = allowed {
            self.record_failure(&arrival, &query, &error.into());
            return self.clients.fail(client, id, &error.into());
        }
        let key = match &query {
            Query::ShortKey(key) => Some(key.as_slice()),
            Query::Key(key) => Some(&**key),
            _ => None,
        };
        if let Some(key) = key {
            let bytes = self.send_value(client, id, key, view);
            return self.record_read(&arrival, &query, bytes);
        }
        if !matches!(query, Query::Scan(..)) {
            self.record_read(&arrival, &query, 0);
        }
        match query {
            Query::Scan(at, scan) => {
                let in_flight = arrival.in_flight(Subject::read("list", [keys_of(&scan)]));
                self.begin_scan(client, (id, in_flight), (at, *scan), view.clone());
            }
            Query::History(subject) => {
                self.timed(|| self.send_history(client, id, *subject, view.clone()));
            }
            Query::Txn(txn) => self.timed(|| self.begin_read_txn(client, id, txn, view, memory)),
            Query::Watch(filter, from, wait) => {
                self.begin_watch(client, id, (*filter, from, wait), view, memory);
            }
            Query::Write(_) | Query::Other(..) | Query::ShortKey(_) | Query::Key(_) => {
                self.clients.fail(client, id, &mismatch());
            }
        }
    }

    fn timed(&self, read_history: impl FnOnce()) {
        let begun = Instant::now();
        read_history();
        self.history_time.set(self.history_time.get() + begun.elapsed());
    }

    /// Returns the size of the key and its value.
    #[inline]
    fn send_value(&self, client: &Rc<ClientConnection>, id: u64, key: &[u8], view: &View) -> usize {
        let revision = view.revision();
        let Some(record) = view.record(key) else {
            self.clients.send_entry(client, id, revision, None);
            return 0;
        };
        if let Some(cached) = record.cached() {
            let entry = cached.entry();
            self.clients.send_entry(client, id, revision, Some(entry));
            return key.len() + entry.value.len();
        }
        let unloaded = (Unloaded::records(vec![record.clone()]), 0);
        self.load_and_respond(
            client,
            (id, Effect::NotApplied),
            unloaded,
            move |clients, client, it| {
                clients.send_entry(client, id, revision, it.entries().next());
            },
        );
        key.len() + record.value_len()
    }

    #[inline]
    fn send_result(&self, client: &Rc<ClientConnection>, id: u64, result: WriteResult) {
        let answer = match Applied::from_result(result) {
            Ok(Applied::Reply(reply)) => return self.clients.respond(client, id, &reply),
            Ok(Applied::Compacted(revision)) => StoreAnswer::Compacted(revision),
            Ok(Applied::Rejected(rejection)) => StoreAnswer::Rejected(rejection),
            Ok(Applied::Granted(lease)) => StoreAnswer::Granted(lease),
            Ok(Applied::Revoked { revision, keys }) => StoreAnswer::Revoked(revision, keys),
            Ok(Applied::Txn(_) | Applied::Recorded) | Err(_) => {
                return self.clients.fail(client, id, &mismatch());
            }
        };
        self.clients.respond(client, id, &answer);
    }

    fn send_history(
        &self,
        client: &Rc<ClientConnection>,
        id: u64,
        query: QuerySubject,
        view: View,
    ) {
        let budget = PageBudget::default();
        let answer = match query {
            QuerySubject::Key { key, revision } => match view.at(revision) {
                Ok(view) => {
                    self.send_value(client, id, &key, &view);
                    return;
                }
                Err(rejection) => Err(rejection),
            },
            QuerySubject::Changes { keys, from, through } => {
                let through = through.unwrap_or(view.revision());
                let page =
                    view.at(through).and_then(|view| view.select_changes(&keys, from, budget));
                page.map(|page| page.map(StoreAnswer::Changes))
            }
            QuerySubject::TxnResults { txn, outcome, from } => {
                let page = view.select_txn_results(&txn, outcome, from, budget);
                page.map(|page| page.map(StoreAnswer::TxnResults))
            }
        };
        let answer = answer.unwrap_or_else(|why| Unloaded::complete(StoreAnswer::Rejected(why)));
        self.send_page(client, (id, Effect::NotApplied), answer);
    }

    /// Responds to a transaction with the first page of its results.
    fn send_txn(&self, client: &Rc<ClientConnection>, id: u64, txn: &TxnResults) {
        // Without time left it gets a small page. Deferring it would keep its view.
        let mut budget = PageBudget::default();
        let may_be_paged = || txn.may_be_paged_by(&client.caller());
        if !self.has_history_time() && may_be_paged() {
            budget.steps = 2 * TXN_LIST_MAX as u64;
        }
        self.timed(|| match txn.page(ResultsPosition::default(), budget) {
            Some(Ok(page)) if page.selected().next.is_some() && !may_be_paged() => {
                let message = "the transaction was applied, but results this large need read \
                               permission on all its keys";
                self.clients.fail(client, id, &ServiceError::unknown(ErrorKind::TooLarge, message));
            }
            Some(page) => {
                self.send_page(client, (id, Effect::Unknown), txn_answer(txn.outcome, page))
            }
            None => self.clients.fail(client, id, &mismatch()),
        });
    }

    fn send_other(&self, client: &Rc<ClientConnection>, id: u64, body: ResponseBody) {
        let clients = &self.clients;
        let answer = match body {
            ResponseBody::Lease(page) => {
                page.map_or_else(StoreAnswer::Rejected, StoreAnswer::Leases)
            }
            ResponseBody::Report(report) => match *report {
                Report::Features(features) => StoreAnswer::Features(features),
                Report::Status(status) => return clients.respond(client, id, &*status),
                Report::Certificates(report) => return clients.respond(client, id, &report),
                Report::Details(report) => return clients.respond(client, id, &*report),
                Report::Log(entries) => return clients.respond(client, id, &entries),
                Report::Feed(page) => return clients.respond(client, id, &page),
                // No frame requests them.
                Report::Metrics(_) | Report::Overview(_) | Report::Activity { .. } => return,
            },
            ResponseBody::Snapshot(snapshot) => {
                return self.send_snapshot(client, id, *snapshot, Format::Kvctl(client.level));
            }
            ResponseBody::MembersChanged(commit) => {
                return clients.respond(client, id, &Changed { commit: commit.0 });
            }
            ResponseBody::LeadershipTransferred(to) => {
                return clients.respond(client, id, &Transferred { to: to.to_string() });
            }
            ResponseBody::Txn(_, txn) => return self.send_txn(client, id, &txn),
            ResponseBody::Written(..) | ResponseBody::View(_) | ResponseBody::Cluster(_) => {
                return clients.fail(client, id, &mismatch());
            }
        };
        clients.respond(client, id, &answer);
    }
}

impl Clients {
    /// Responds to a get.
    #[inline]
    fn send_entry(
        &self,
        client: &Rc<ClientConnection>,
        id: u64,
        revision: Revision,
        found: Option<EntryRef<'_>>,
    ) {
        if found.is_some_and(|entry| !self.admit(client, id, entry.value.len())) {
            return;
        }
        if let Some(entry) = found
            && entry.lease.is_some()
        {
            return self.respond(client, id, &StoreAnswer::LeasedKey(revision, entry.into()));
        }
        self.respond_with(client, |out| {
            encode_value(out, id, revision, found.map(|entry| (entry.state, entry.value)))
        });
    }
}
