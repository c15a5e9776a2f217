//! `txn`: reads a transaction whole, sends it, and ends with the code of the branch that ran.
//!
//! - `source.rs`: the input, and how a place in it is named.
//! - `text.rs` with `scanner.rs` and `operation.rs`, and `json.rs`: its two forms.
//! - `builder.rs`: the checks that both forms share.
//! - `results.rs`: what is printed.

mod builder;
mod json;
mod operation;
mod results;
mod scanner;
mod source;
mod text;

use std::pin::pin;
use std::time::Instant;

use kvstore::store::txn::{Transaction, TxnOperation};
use kvstore::{ErrorKind, Keys, RequestId, Txn, TxnResponse};
use serde_json::json;

use super::TypedCommand;
use crate::args::TxnArgs;
use crate::context::CommandContext;
use crate::exit::Exit;
use crate::failure::Failure;
use source::Source;

/// `kvctl txn`.
pub(super) async fn run(
    context: &CommandContext,
    args: TxnArgs,
    line: &TypedCommand,
    given_up: impl Future<Output = ()>,
) -> Result<(), Failure> {
    let mut given_up = pin!(given_up);
    let (source, txn, request) = tokio::select! {
        prepared = prepare(context, args) => prepared?,
        () = &mut given_up => return Err(Failure::interrupted()),
    };
    let start = Instant::now();
    let call = context.client().txn().with_transaction(txn.clone());
    let call = request.into_iter().fold(call, Txn::request_id);
    let done = tokio::select! {
        done = call => done.map_err(Failure::from),
        () = given_up => {
            let Some(request) = request else { return Err(Failure::interrupted()) };
            let text = "interrupted: the transaction was in flight and its outcome is unknown";
            Err(Failure::new(Exit::Interrupted, text).request(request.to_string()))
        }
    };
    let done = done.map_err(|failure| match failure.exit() {
        Exit::NoLeader => failure.detail("nothing was written"),
        _ => source.with_repetition(failure, line),
    })?;
    context.trace(done.revision, start);
    if let Err(error) = done.results() {
        let request = request.map(|request| request.to_string());
        let text = match (error.kind(), request.clone()) {
            (ErrorKind::Compacted, _) | (_, None) => error.to_string(),
            (_, Some(request)) => {
                let failure = Failure::from(error).request(request);
                source.with_repetition(failure, line).to_string()
            }
        };
        context.notice(&text, &json!({ "warning": text, "request": request }));
    }
    let deletes_range = |operation: &TxnOperation| match operation {
        TxnOperation::Delete(keys) => !matches!(keys, Keys::Key(_)),
        _ => false,
    };
    if txn.then.iter().chain(&txn.otherwise).any(deletes_range) {
        super::write::warn_if_oversized(context, done.revision).await;
    }
    conclude(context, &txn, &done)
}

/// The request gets its id before it is sent: Ctrl-C may come while large results are fetched, when
/// the client no longer counts the write as unknown. A transaction that only reads needs no id.
async fn prepare(
    context: &CommandContext,
    args: TxnArgs,
) -> Result<(Source, Transaction, Option<RequestId>), Failure> {
    let (request, own) = (args.request, context.clone());
    // On another thread, so that Ctrl-C is heard meanwhile.
    let reading = tokio::task::spawn_blocking(move || {
        let source = Source::read(&own, args)?;
        source.parse(&own).map(|txn| (source, txn))
    });
    let (source, txn) =
        reading.await.map_err(|error| Failure::new(Exit::Unexpected, error.to_string()))??;
    let request = match request {
        None if !txn.is_read_only() => Some(context.client().request_id().await?),
        given => given,
    };
    Ok((source, txn, request))
}

/// Prints the results. A failure to print never hides that the conditions did not hold.
fn conclude(
    context: &CommandContext,
    txn: &Transaction,
    done: &TxnResponse,
) -> Result<(), Failure> {
    let revision = done.revision;
    if done.succeeded {
        return results::print(context, &txn.then, done)
            .map_err(|failure| failure.detail(format!("`then` ran, at revision {revision}")));
    }
    let (exit, effect) = match txn.otherwise.is_empty() {
        true => (Exit::ConditionFailed, "nothing was written"),
        false => (Exit::ElseRan, "`else` ran"),
    };
    let failure = Failure::new(exit, format!("transaction condition failed: {effect}"));
    let failure = match &txn.comparisons[..] {
        [only] => failure.verbatim(format!("this comparison is false: {only}")),
        all => all.iter().fold(
            failure.verbatim("at least one of these comparisons is false:"),
            |failure, comparison| failure.verbatim(format!("  {comparison}")),
        ),
    };
    Err(match results::print(context, &txn.otherwise, done) {
        Err(unprinted) if unprinted.exit() != Exit::Ok => failure.detail(unprinted.to_string()),
        _ => failure,
    })
}
