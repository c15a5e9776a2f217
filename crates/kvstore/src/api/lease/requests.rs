//! The single requests from which the lease calls and the guard are built.

use super::clock::holder_clock;
use crate::api::error::Error;
use crate::api::holder::LeaseValidity;
use crate::api::results::{Deleted, store_answer};
use crate::client::{Transport, WriteOptions};
use crate::store::{Action, Fence, LeaseId, Rejection, Ttl};
use crate::wire::Response;
use crate::wire::lease::{LeasePage, LeaseStatus, LeaseSubject};
use crate::wire::query::StoreAnswer;
use std::time::Duration;

pub(super) async fn grant(
    client: &Transport,
    ttl: Ttl,
    options: WriteOptions,
) -> Result<LeaseId, Error> {
    match store_answer(client.act(&Action::Grant(None, ttl), options).await?)? {
        StoreAnswer::Granted(id) => Ok(id),
        _ => Err(Error::wrong_answer_to_write()),
    }
}

/// Returns `None` if there is no such lease.
pub(super) async fn revoke(
    client: &Transport,
    id: LeaseId,
    fences: Vec<Fence>,
    options: WriteOptions,
) -> Result<Option<Deleted>, Error> {
    let action =
        if fences.is_empty() { Action::Revoke(id) } else { Action::FencedRevoke(id, fences) };
    let response = client.act(&action, options).await?;
    if let Response::Store(answer) = &response
        && let StoreAnswer::Rejected(Rejection::NoSuchLease(_)) = **answer
    {
        return Ok(None);
    }
    match store_answer(response)? {
        StoreAnswer::Revoked(revision, keys) => {
            Ok(Some(Deleted { keys, revision, is_complete: true }))
        }
        _ => Err(Error::wrong_answer_to_write()),
    }
}

pub(super) async fn keep_alive(
    client: &Transport,
    id: LeaseId,
    timeout: Option<Duration>,
) -> Result<LeaseStatus, Error> {
    let mut page = ask(client, LeaseSubject::KeepAlive(id), timeout).await?;
    page.leases.pop().ok_or_else(Error::wrong_answer)
}

pub(super) async fn first_keep_alive(
    client: &Transport,
    id: LeaseId,
    timeout: Option<Duration>,
) -> Result<LeaseValidity, Error> {
    let sent = holder_clock();
    Ok(LeaseValidity::new(keep_alive(client, id, timeout).await?.ttl, sent))
}

pub(super) async fn ask(
    client: &Transport,
    subject: LeaseSubject,
    timeout: Option<Duration>,
) -> Result<LeasePage, Error> {
    match store_answer(client.lease(subject, timeout).await?)? {
        StoreAnswer::Leases(page) => Ok(page),
        _ => Err(Error::wrong_answer()),
    }
}
