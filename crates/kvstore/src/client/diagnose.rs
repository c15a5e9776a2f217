//! Asking servers about themselves: for a status, and for errors that tell how each server was
//! found.

use super::cause::Cause;
use super::connection::{NoAnswer, Sent};
use super::endpoint::Endpoint;
use super::error::{ServerCondition, ServerReport};
use super::options::RetryLimit;
use super::server_pool::{ServerChoice, ServerIndex, ServerPool};
use super::status::{ClusterStatus, ServerStatus};
use crate::wire::Response;
use crate::wire::request::{self, Request};
use crate::wire::response::{ServerRole, StatusReport};
use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;
use tokio::sync::watch;
use tokio::task::JoinSet;
use tokio::time::{Instant, timeout};

/// A server that does not tell how it is within this time is taken for absent.
pub(super) const STATUS_TIMEOUT: Duration = Duration::from_secs(1);

/// For so long a diagnosis serves further callers. Thousands of calls may run out of time together;
/// a diagnosis for each would keep busy those servers that are late already.
const SHARED_FOR: Duration = Duration::from_millis(500);

/// How long a server may take to respond.
#[derive(Clone, Copy, Debug)]
pub(super) struct Patience {
    /// On an open connection.
    pub(super) response: Duration,
    /// Including the lookup and the handshakes, which have limits of their own.
    pub(super) total: Duration,
}

impl From<Duration> for Patience {
    fn from(total: Duration) -> Patience {
        Patience { response: total, total }
    }
}

/// How all servers were found.
#[derive(Clone, Debug, Default)]
pub(super) struct Diagnosis {
    /// The members that vote, or all servers if none of them lists the members.
    pub(super) servers: Vec<ServerReport>,
    /// How many of these must work together.
    pub(super) needed: u32,
    /// The one that leads the latest term, if any does.
    pub(super) leader: Option<ServerIndex>,
    /// Why there is no leader, as the servers report it.
    pub(super) reasons: Vec<String>,
}

/// A member that is known only from another server's answer gets the time that is left to answer,
/// but at least the whole time divided by this.
const LATE_SHARE: u32 = 4;

/// Remembers the members that a server names.
fn learn_members(pool: &ServerPool, report: Option<&StatusReport>) {
    let report = report.filter(|report| pool.is_own_cluster(report));
    for member in report.iter().flat_map(|report| &report.members) {
        let (id, address) = (Some(member.id.clone()), member.address.clone());
        // If the directory is full, no further server is asked.
        let _ = pool.find_or_add(&Endpoint { id, address });
    }
}

/// Asks all servers how they are, at the same time, and those that they name as members. They come
/// in the order in which they are known.
pub(super) async fn status_of_all(
    pool: &Arc<ServerPool>,
    patience: Patience,
) -> BTreeMap<ServerIndex, ServerStatus> {
    let begun = Instant::now();
    let (mut asking, mut found) = (JoinSet::new(), BTreeMap::new());
    let (mut first_unasked, mut unanswered) = (0, BTreeSet::new());
    loop {
        let known = pool.endpoints();
        for (&index, _) in known.range(first_unasked..) {
            let pool = Arc::clone(pool);
            let Patience { response, mut total } = patience;
            if first_unasked > 0 {
                total = total.saturating_sub(begun.elapsed()).max(total / LATE_SHARE);
            }
            let patience = Patience { response: response.min(total), total };
            asking.spawn(async move { (index, status(&pool, index, patience).await) });
            unanswered.insert(index);
        }
        first_unasked = known.keys().last().map_or(0, |last| last + 1).max(first_unasked);
        let Some(answer) = asking.join_next().await else { break };
        let Ok((index, status)) = answer else { continue };
        unanswered.remove(&index);
        found.insert(index, status);
        // One whose id is not known yet may be a member under another address.
        let known = pool.endpoints();
        if unanswered.iter().all(|index| known.get(index).is_none_or(|it| it.id.is_some())) {
            for report in found.values() {
                learn_members(pool, report.as_ref().ok());
            }
        }
    }
    // The endpoints are read again, because a server that answers tells its id.
    let with_report = |(index, endpoint)| {
        Some((index, ServerStatus { endpoint, report: found.remove(&index)?.map(Box::new) }))
    };
    pool.endpoints().into_iter().filter_map(with_report).collect()
}

/// The latest diagnosis, which is made once for all calls that need it.
#[derive(Debug, Default)]
pub(super) struct Diagnoses {
    latest: Mutex<Option<Shared>>,
}

impl Diagnoses {
    /// How all servers are, for an error to tell.
    pub(super) async fn diagnose(&self, pool: &Arc<ServerPool>, patience: Duration) -> Diagnosis {
        let mut found = self.join_diagnosis(pool, patience);
        let found = found.wait_for(Option::is_some).await.ok().and_then(|found| found.clone());
        match found {
            Some(found) => found,
            // Its runtime has ended, and this caller has another one.
            None => ask_all(pool, patience).await,
        }
    }

    /// The diagnosis that is under way, or was just now.
    fn join_diagnosis(
        &self,
        pool: &Arc<ServerPool>,
        patience: Duration,
    ) -> watch::Receiver<Option<Diagnosis>> {
        let mut latest = self.latest.lock().unwrap_or_else(PoisonError::into_inner);
        if let Some(shared) = latest.as_ref().filter(|shared| shared.is_for(patience)) {
            return shared.found.clone();
        }
        let (tell, found) = watch::channel(None);
        let pool = Arc::clone(pool);
        // A task of its own: the caller that began it may leave before the others.
        tokio::spawn(async move { tell.send_replace(Some(ask_all(&pool, patience).await)) });
        *latest = Some(Shared { begun: Instant::now(), patience, found: found.clone() });
        found
    }

    /// What the latest diagnosis found, if it is complete.
    pub(super) fn latest(&self) -> Option<Diagnosis> {
        let latest = self.latest.lock().unwrap_or_else(PoisonError::into_inner);
        latest.as_ref().and_then(|shared| shared.found.borrow().clone())
    }
}

#[derive(Debug)]
struct Shared {
    begun: Instant,
    patience: Duration,
    found: watch::Receiver<Option<Diagnosis>>,
}

impl Shared {
    /// Whether it serves a call that would wait so long itself: servers had as much time to
    /// answer, and the call does not have to wait longer.
    fn is_for(&self, patience: Duration) -> bool {
        self.begun.elapsed() < SHARED_FOR && self.patience == patience
    }
}

async fn ask_all(pool: &Arc<ServerPool>, patience: Duration) -> Diagnosis {
    let found = status_of_all(pool, patience.into()).await;
    let leads = |(index, server): (&ServerIndex, &ServerStatus)| {
        let report = server.report.as_ref().ok().filter(|it| it.role == ServerRole::Leader)?;
        Some((report.term, *index))
    };
    let leader = found.iter().filter_map(leads).max().map(|(_, index)| index);
    let status = ClusterStatus { servers: found.into_values().collect() };
    let (servers, needed) = status.voters();
    Diagnosis { servers, needed, leader, reasons: status.why_no_leader() }
}

/// Asks one server how it is.
pub(super) async fn status(
    pool: &Arc<ServerPool>,
    index: ServerIndex,
    patience: Patience,
) -> Result<StatusReport, ServerCondition> {
    match ask(pool, index, Request::Status(request::Status { timeout_ms: 0 }), patience).await? {
        Response::Status(report) => Ok(*report),
        other => Err(unexpected(other)),
    }
}

/// Asks one server something that is not about the cluster's data, and no other.
pub(super) async fn ask(
    pool: &Arc<ServerPool>,
    index: ServerIndex,
    request: Request,
    Patience { response, total }: Patience,
) -> Result<Response, ServerCondition> {
    let mut sent = Sent::No;
    let asking = ask_until_answered(pool, index, request, response, &mut sent);
    let answer = timeout(total, asking).await;
    answer.unwrap_or_else(|_| {
        Err(match sent {
            Sent::No => ServerCondition::TimedOut(total),
            Sent::Maybe => ServerCondition::silent_for(total),
        })
    })
}

async fn ask_until_answered(
    pool: &Arc<ServerPool>,
    index: ServerIndex,
    mut request: Request,
    patience: Duration,
    sent: &mut Sent,
) -> Result<Response, ServerCondition> {
    request.set_timeout_ms(u32::try_from(patience.as_millis()).unwrap_or(u32::MAX));
    let mut lost = ServerCondition::Failed(Cause::other("cannot be reached"));
    // A connection may have ended unnoticed since it was used the last time, so one is not enough.
    for _ in 0..2 {
        let reach = pool.reach(ServerChoice::Only(index), None, RetryLimit::OneAttempt).await;
        let Ok(pooled) = reach else {
            return Err(pool.last_failure(index).map_or(lost, ServerCondition::from));
        };
        let pending = match pooled.connection.send(|out, id| request.encode(out, id)) {
            Ok(pending) => pending,
            Err(error) => {
                lost = ServerCondition::Failed(Cause::other(error));
                continue;
            }
        };
        *sent = Sent::Maybe;
        let response = timeout(patience, pending).await;
        let frame = match response.map_err(|_| ServerCondition::silent_for(patience))? {
            Ok(frame) => frame,
            Err(NoAnswer { sent: how, why }) => {
                *sent = how;
                lost = match how {
                    Sent::No => ServerCondition::Failed(Cause::other(why)),
                    Sent::Maybe => ServerCondition::Unanswered(Cause::other(why)),
                };
                continue;
            }
        };
        return match Response::decode(&frame) {
            Ok(Response::Error(error)) if pool.renew_login(&pooled, error.code) => {
                lost = ServerCondition::Refused(error.into());
                continue;
            }
            Ok(Response::Error(error)) => Err(ServerCondition::Refused(error.into())),
            Ok(response) => Ok(response),
            Err(error) => Err(ServerCondition::malformed(error)),
        };
    }
    Err(lost)
}

/// A server answered another question than the one that was asked.
pub(crate) fn unexpected(response: Response) -> ServerCondition {
    let text = format!("sent an unexpected response of kind {:#04x}", response.kind().0);
    ServerCondition::Unanswered(Cause::Other(text))
}
