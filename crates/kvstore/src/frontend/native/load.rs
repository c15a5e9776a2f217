//! Responses that may contain stored values. Each waits for them in a task of its own.

use std::rc::Rc;

use tokio::task::spawn_local;

use super::clients::Clients;
use super::connection::ClientConnection;
use super::state::Native;
use crate::service::{Effect, REQUEST_OVERHEAD_BYTES};
use crate::store::txn::{ResultsPage, TxnOutcome};
use crate::store::{FetchedValues, HasValues, PageBudget, Rejection, Unloaded};
use crate::wire::query::StoreAnswer;

impl Native {
    /// Responds with a page. `effect` is that of the request if a value cannot be loaded.
    pub(super) fn send_page(
        &self,
        client: &Rc<ClientConnection>,
        (id, effect): (u64, Effect),
        page: Unloaded<StoreAnswer>,
    ) {
        match page.ready() {
            Ok(answer) => self.clients.respond(client, id, &answer),
            Err(page) => {
                let respond = move |clients: &Clients, client: &_, answer: StoreAnswer| {
                    clients.respond(client, id, &answer);
                };
                let inline_bytes_max = PageBudget::default().bytes;
                self.load_and_respond(client, (id, effect), (page, inline_bytes_max), respond);
            }
        }
    }

    /// Passes a result to `respond` when its values are loaded. `inline_bytes` is the size of the
    /// rest of the result.
    #[cold]
    pub(super) fn load_and_respond<T: HasValues + Send + 'static>(
        &self,
        client: &Rc<ClientConnection>,
        (id, effect): (u64, Effect),
        (unloaded, inline_bytes): (Unloaded<T>, u64),
        respond: impl FnOnce(&Clients, &Rc<ClientConnection>, T) + 'static,
    ) {
        let bytes = (REQUEST_OVERHEAD_BYTES + inline_bytes + unloaded.stored_bytes()) as usize;
        client.begin_load(bytes);
        let (clients, client, handle) =
            (Rc::clone(&self.clients), Rc::clone(client), self.handle.clone());
        spawn_local(async move {
            let loaded = handle.load(unloaded).await;
            client.end_load(bytes);
            match loaded {
                Ok(result) => respond(&clients, &client, result),
                Err(error) => clients.fail(&client, id, &error.with_effect(effect)),
            }
            clients.flush();
        });
    }
}

impl HasValues for StoreAnswer {
    fn set_values(&mut self, loaded: FetchedValues) {
        match self {
            StoreAnswer::Txn(_, Ok(page)) | StoreAnswer::TxnResults(page) => {
                page.set_values(loaded)
            }
            StoreAnswer::Changes(page) => page.set_values(loaded),
            _ => assert!(loaded.is_empty(), "only pages have stored values"),
        }
    }
}

/// The response to a transaction, with a page of its results.
pub(super) fn txn_answer(
    outcome: TxnOutcome,
    page: Result<Unloaded<ResultsPage>, Rejection>,
) -> Unloaded<StoreAnswer> {
    match page {
        Ok(page) => page.map(|page| StoreAnswer::Txn(outcome, Ok(page))),
        Err(rejection) => Unloaded::complete(StoreAnswer::Txn(outcome, Err(rejection))),
    }
}
