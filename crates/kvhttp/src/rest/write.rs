//! `PUT` and `DELETE /v1/kv/KEY`. Each attempt is one command, so a write that fails leaves nothing
//! behind, not even the lease of its TTL.

use bytes::Bytes;
use http::header::{CONTENT_LENGTH, CONTENT_RANGE, ETAG};
use http::{Response, StatusCode};
use kvstore::Revision;
use kvstore::config::parse_ttl;
use kvstore::holder::keep_fences_on_their_leases;
use kvstore::service::{ResponseBody as ServiceBody, TxnResults};
use kvstore::store::command::Command;
use kvstore::store::txn::{Branch, Transaction, TxnOperation};
use kvstore::store::{
    Action, Condition, KeyState, Keys, LeaseId, Operation, SetLease, Ttl, View, WriteError,
    WriteOutcome,
};
use serde_json::{Map, Value, json};
use tonic::{Code, Status};

use super::context::Context;
use super::error::Error;
use super::preconditions::{self, Preconditions, Verdict, entity_tag};
use super::response::{self, ESCAPED_BYTES_MAX, FIELDS_BYTES_MAX, JSON};
use super::url::{decimal, parse_text};
use crate::body::{RequestBody, ResponseBody};
use crate::json::json_key;
use crate::rpc::Reservation;

/// What a write has done.
enum Written {
    /// The key was set. Its state is unknown if a compaction came before the response.
    Set(Revision, Option<(KeyState, Option<LeaseId>)>),
    Deleted(Revision),
}

pub(super) async fn put(
    context: &Context,
    key: Bytes,
    body: &mut RequestBody,
) -> Result<Response<ResponseBody>, Error> {
    if context.headers.contains_key(CONTENT_RANGE) {
        return Err(Error::usage("`content-range` is not supported; send the whole value"));
    }
    let ttl =
        context.query.get("ttl").map(|text| parse_text("ttl", text, parse_ttl)).transpose()?;
    let lease = ttl.and_then(Ttl::at_least).map_or(SetLease::None, SetLease::New);
    let write = Write::parse(context, key.clone())?;
    let (value, _reservation) = read_value(context, body).await?;
    write.apply(TxnOperation::Set { key, value, lease }).await
}

pub(super) async fn delete(context: &Context, key: Bytes) -> Result<Response<ResponseBody>, Error> {
    Write::parse(context, key.clone())?.apply(TxnOperation::Delete(Keys::Key(key))).await
}

/// Reads the body. Its memory is reserved as it arrives, so that a client cannot claim memory by
/// announcing a length.
pub(super) async fn read_value(
    context: &Context,
    body: &mut RequestBody,
) -> Result<(Bytes, Reservation), Error> {
    let bytes_max = context.call.handle().limits().value_bytes_max;
    let too_large = || {
        let message = format!("the value is too large (limit {bytes_max} bytes)");
        Error::new(StatusCode::PAYLOAD_TOO_LARGE, "refused", message)
    };
    let announced = context.headers.get(CONTENT_LENGTH).and_then(|it| decimal(it.as_bytes()));
    if announced.is_some_and(|bytes| bytes > bytes_max.into()) {
        return Err(too_large());
    }
    let (mut value, mut reservation) = (Vec::new(), context.worker.shared.requests.empty());
    let mut start = context.envelope.as_ref().map(|envelope| envelope.body_start.clone());
    while let Some(chunk) = match start.take() {
        None => body.next_chunk().await.map_err(unreadable)?,
        start => start,
    } {
        if value.len() + chunk.len() > bytes_max as usize {
            return Err(too_large());
        }
        value.extend_from_slice(&chunk);
        reservation.resize(value.capacity()).map_err(|_| Error::out_of_memory())?;
    }
    Ok((value.into(), reservation))
}

pub(super) fn unreadable(status: Status) -> Error {
    match status.code() {
        Code::DeadlineExceeded => {
            Error::new(StatusCode::REQUEST_TIMEOUT, "timed_out", status.message())
        }
        _ => Error::usage(status.message()),
    }
}

/// A write to one key, with its conditions.
struct Write<'a> {
    context: &'a Context,
    key: Bytes,
    preconditions: Preconditions,
    fences: Vec<kvstore::Fence>,
}

impl Write<'_> {
    fn parse(context: &Context, key: Bytes) -> Result<Write<'_>, Error> {
        let preconditions = Preconditions::parse(&context.headers)?;
        Ok(Write { context, key, preconditions, fences: context.query.fences()? })
    }

    async fn apply(self, operation: TxnOperation) -> Result<Response<ResponseBody>, Error> {
        let (key, condition) = (&self.key, Condition::None);
        // The response repeats the key, and must not be refused once the write is applied.
        let bytes = ESCAPED_BYTES_MAX * key.len() + FIELDS_BYTES_MAX;
        let memory = self.context.worker.shared.responses.reserve(bytes);
        let memory = memory.map_err(|_| Error::out_of_memory())?;
        let written = match &operation {
            _ if !self.preconditions.is_empty() || !self.fences.is_empty() => {
                self.transact(operation).await
            }
            TxnOperation::Set { value, lease: SetLease::None, .. } => {
                self.plain(Operation::Set { key, value, condition }).await
            }
            TxnOperation::Delete(_) => self.plain(Operation::Delete { key, condition }).await,
            _ => self.transact(operation).await,
        };
        Ok(self.respond(written?, memory))
    }

    async fn propose(&self, command: Bytes) -> Result<ServiceBody, Error> {
        let call = &self.context.call;
        match call.handle().write(call.caller(), command, call.timeout()).await?.body {
            ServiceBody::Written(_, Err(WriteError::Rejected(why))) => Err(why.into()),
            ServiceBody::Written(_, Err(WriteError::Refused(_, why))) => Err(why.into()),
            body => Ok(body),
        }
    }

    async fn plain(&self, operation: Operation<'_>) -> Result<Written, Error> {
        let body = self.propose(Command { session: None, operation }.to_bytes()).await?;
        let ServiceBody::Written(_, Ok(outcome)) = body else { return Err(unexpected_result()) };
        match outcome {
            WriteOutcome::Put(revision, state) => Ok(Written::Set(revision, Some((state, None)))),
            WriteOutcome::Deleted(_, 0) => Err(Error::not_found(&self.key)),
            WriteOutcome::Deleted(revision, _) => Ok(Written::Deleted(revision)),
            _ => Err(unexpected_result()),
        }
    }

    /// Repeats the transaction only if the key has another revision that `If-Match` lists.
    /// Revisions only grow, so each tag causes at most one retry.
    async fn transact(&self, operation: TxnOperation) -> Result<Written, Error> {
        let is_delete = matches!(operation, TxnOperation::Delete(_));
        let mut expected = None;
        loop {
            let mut txn = Transaction {
                comparisons: self.preconditions.comparisons(&self.key, expected),
                then: vec![operation.clone()],
                otherwise: Vec::new(),
                fences: self.fences.clone(),
            };
            keep_fences_on_their_leases(&mut txn).map_err(Error::usage)?;
            let ServiceBody::Txn(_, results) =
                self.propose(Action::Txn(txn).to_bytes(None)).await?
            else {
                return Err(unexpected_result());
            };
            let TxnResults { outcome, view, .. } = *results;
            let after = View::clone(&view).at(outcome.revision);
            let after = after.map(|view| view.record(&self.key).map(|it| (it.state(), it.lease())));
            let found = match (outcome.branch, after) {
                (Branch::Then, _) if is_delete && outcome.wrote => {
                    return Ok(Written::Deleted(outcome.revision));
                }
                (Branch::Then, after) if !is_delete => {
                    return Ok(Written::Set(outcome.revision, after.ok().flatten()));
                }
                (Branch::Then, _) => None,
                (Branch::Else, Ok(found)) => found.map(|(state, _)| state.mod_revision),
                (Branch::Else, Err(_)) => {
                    return Err(Error::unavailable("a compaction interrupted the write; retry"));
                }
            };
            // As RFC 9110 requires, a request that fails anyway ignores its preconditions.
            if is_delete && found.is_none() {
                return Err(Error::not_found(&self.key));
            }
            if self.preconditions.evaluate(found) != Verdict::Proceed || found == expected {
                return Err(preconditions::failed(&self.key, found));
            }
            expected = found;
        }
    }

    /// Responds with the object of `kvctl set -o json` or `kvctl del -o json`.
    fn respond(&self, written: Written, memory: Reservation) -> Response<ResponseBody> {
        let mut object = Map::new();
        json_key(&mut object, &self.key);
        let mut insert = |name: &str, value| object.insert(name.to_owned(), value);
        let (Written::Set(revision, _) | Written::Deleted(revision)) = written;
        insert("revision", json!(revision.0));
        if let Written::Set(_, Some((state, lease))) = written {
            insert("create_revision", json!(state.create_revision.0));
            insert("mod_revision", json!(state.mod_revision.0));
            insert("version", json!(state.version));
            if let Some(lease) = lease {
                insert("lease", json!(lease.to_string()));
            }
        } else if let Written::Deleted(_) = written {
            insert("deleted", json!(1));
        }
        let body = memory.cover(format!("{}\n", Value::from(object)).into());
        let mut response = response::whole(StatusCode::OK, JSON, body);
        if let Written::Set(..) = written {
            response.headers_mut().insert(ETAG, entity_tag(revision));
        }
        response
    }
}

fn unexpected_result() -> Error {
    Error::unknown_outcome("the store's result does not match the write")
}
