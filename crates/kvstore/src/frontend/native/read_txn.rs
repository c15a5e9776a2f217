//! Transactions that only read. They are evaluated on a view, like any other read.

use std::rc::Rc;

use tokio::task::{spawn_blocking, spawn_local};

use super::connection::ClientConnection;
use super::errors::encode_error;
use super::load::txn_answer;
use super::state::Native;
use crate::frontend::handle::Handle;
use crate::frontend::limits::Reservation;
use crate::machine::background::INLINE_WORK_MAX;
use crate::service::{Effect, ErrorKind, ServiceError};
use crate::store::auth::Need;
use crate::store::txn::{ResultsPosition, Transaction};
use crate::store::{PageBudget, ReadError, Unloaded, View};
use crate::wire::frame::{self, RESPONSE_FRAME_BYTES_MAX};
use crate::wire::query::StoreAnswer;

impl Native {
    /// Responds at once, unless the comparisons need stored values or would delay heartbeats.
    pub(super) fn begin_read_txn(
        &self,
        client: &Rc<ClientConnection>,
        request_id: u64,
        txn: Box<Transaction>,
        view: &View,
        memory: Reservation,
    ) {
        if view.comparison_work(&txn, INLINE_WORK_MAX) <= INLINE_WORK_MAX {
            return match evaluate(view, &txn) {
                Ok(answer) => self.send_page(client, (request_id, Effect::NotApplied), answer),
                Err(error) => self.clients.fail(client, request_id, &error),
            };
        }
        if !client.begin_stream() {
            let message = "too many large reads are in flight on this connection; retry later";
            let error = ServiceError::not_applied(ErrorKind::Overloaded, message);
            return self.clients.fail(client, request_id, &error);
        }
        let (client, handle, slot) =
            (Rc::clone(client), self.handle.clone(), Rc::clone(&self.slow_txn_slot));
        spawn_local(async move {
            client.wait_for_room().await;
            let _slot = slot.lock().await;
            if !client.socket.is_closed() {
                respond_from_thread(&handle, &client, request_id, txn).await;
            }
            client.end_stream();
            drop(memory);
        });
    }
}

/// The outcome, with the first page of the results.
fn evaluate(view: &View, txn: &Transaction) -> Result<Unloaded<StoreAnswer>, ServiceError> {
    let (from, budget) = (ResultsPosition::default(), PageBudget::default());
    match view.read_txn(txn) {
        Ok(outcome) => Ok(txn_answer(outcome, view.select_txn_results(txn, outcome, from, budget))),
        Err(ReadError::Rejected(why)) => Ok(Unloaded::complete(StoreAnswer::Rejected(why))),
        Err(ReadError::Load(error)) => Err(error.into()),
        Err(error) => Err(ServiceError::not_applied(ErrorKind::Internal, error.to_string())),
    }
}

async fn respond_from_thread(
    handle: &Handle,
    client: &ClientConnection,
    request_id: u64,
    txn: Box<Transaction>,
) {
    // The read is confirmed, so any later view is fresh enough, and none is held during the wait.
    let caller = client.caller().clone();
    let result = match handle.current_view().await {
        Ok(view) if let Err(error) = view.authorize(&caller, Need::Results(&txn)) => {
            Err(error.into())
        }
        Ok(view) => {
            spawn_blocking(move || Ok(evaluate(&view, &txn)?.load()?)).await.unwrap_or_else(|it| {
                Err(ServiceError::not_applied(ErrorKind::Internal, it.to_string()))
            })
        }
        Err(error) => Err(error),
    };
    let encoded = client.socket.append(|out| match &result {
        Ok(answer) => frame::encode(out, request_id, answer, RESPONSE_FRAME_BYTES_MAX),
        Err(error) => encode_error(out, request_id, error),
    });
    match encoded {
        Ok(()) => client.socket.flush(),
        Err(_) => client.socket.close(),
    }
}
