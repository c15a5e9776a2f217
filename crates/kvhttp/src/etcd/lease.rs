//! etcd's Lease service. Grants and revokes are writes. The leader serves the other calls,
//! except that any server lists the leases if no leader responds.

use std::num::NonZeroU32;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use futures_util::{Stream, StreamExt, future};
use kvstore::service::{Operation, ResponseBody, Scope};
use kvstore::store::auth::{LEASE_PAGE_MAX, Need};
use kvstore::store::{Action, LeaseId, Rejection, Ttl, WriteOutcome};
use kvstore::wire::lease::{LeasePage, LeaseSubject};
use kvstore::wire::request::Consistency;
use tokio::sync::{OwnedSemaphorePermit, Semaphore};
use tokio::task::spawn_blocking;
use tokio::time::timeout;
use tonic::{Code, Status};

use super::kv::not_applied;
use crate::errors;
use crate::pb::etcdserverpb::{
    LeaseGrantRequest, LeaseGrantResponse, LeaseKeepAliveRequest, LeaseKeepAliveResponse,
    LeaseLeasesRequest, LeaseLeasesResponse, LeaseRevokeRequest, LeaseRevokeResponse, LeaseStatus,
    LeaseTimeToLiveRequest, LeaseTimeToLiveResponse, ResponseHeader,
};
use crate::rpc::{Call, Encoded, Encoding, Reply, Requests, Routes, to_json};

/// A shorter TTL is raised to this one, as in an etcd with its default election timeout.
const TTL_SECONDS_MIN: i64 = 2;

/// etcd's limit. The store's own is lower, and a TTL between the two is reduced to it.
const TTL_SECONDS_MAX: i64 = 9_000_000_000;

/// The number of keep-alives of one stream that are in flight at a time.
const KEEP_ALIVES_IN_FLIGHT_MAX: usize = 256;

/// The number of responses with more than one page of leases or keys that are built at a time.
const LONG_LISTS_MAX: usize = 2;

/// How long a list waits for a page from the leader, which may not know that it has no quorum.
const LEADER_WAIT_MAX: Duration = Duration::from_secs(1);

struct LongLists(Arc<Semaphore>);

impl Default for LongLists {
    fn default() -> LongLists {
        LongLists(Semaphore::new(LONG_LISTS_MAX).into())
    }
}

pub(crate) fn routes(routes: &mut Routes) {
    routes.unary("/etcdserverpb.Lease/LeaseGrant", &["/v3/lease/grant"], grant);
    let paths = ["/v3/lease/revoke", "/v3/kv/lease/revoke"];
    routes.unary("/etcdserverpb.Lease/LeaseRevoke", &paths, revoke);
    let paths = ["/v3/lease/keepalive"];
    routes.bidirectional("/etcdserverpb.Lease/LeaseKeepAlive", &paths, keep_alive);
    let paths = ["/v3/lease/timetolive", "/v3/kv/lease/timetolive"];
    routes.unary("/etcdserverpb.Lease/LeaseTimeToLive", &paths, time_to_live);
    let paths = ["/v3/lease/leases", "/v3/kv/lease/leases"];
    routes.unary("/etcdserverpb.Lease/LeaseLeases", &paths, leases);
}

/// The store's id for one of etcd's, which are signed. 0 stands for no lease.
pub(super) fn lease_id(id: i64) -> Option<LeaseId> {
    LeaseId::new(id.cast_unsigned())
}

pub(super) async fn grant(
    call: Call,
    request: LeaseGrantRequest,
) -> Result<LeaseGrantResponse, Status> {
    if request.ttl > TTL_SECONDS_MAX {
        return Err(call.reject(Scope::AnyUser, errors::lease_ttl_too_large()).await);
    }
    // A lease must outlast an election. etcd's minimum is 1.5 times its shortest election timeout,
    // which is half of the longest.
    let election = (call.handle().election_timeout() * 3 / 4).as_millis().div_ceil(1000);
    let shortest = i64::try_from(election).unwrap_or(i64::MAX).max(TTL_SECONDS_MIN);
    let seconds = u32::try_from(request.ttl.max(shortest)).ok().and_then(NonZeroU32::new);
    let ttl = Ttl(seconds.unwrap_or(NonZeroU32::MAX));
    let response = call.write(Action::Grant(lease_id(request.id), ttl).to_bytes(None)).await?;
    let ResponseBody::Written(_, Ok(WriteOutcome::Granted(id))) = response.body else {
        return Err(not_applied(&response));
    };
    Ok(LeaseGrantResponse {
        header: call.header(response.term, response.revision),
        id: id.get().cast_signed(),
        ttl: ttl.0.get().into(),
        error: String::new(),
    })
}

async fn revoke(call: Call, request: LeaseRevokeRequest) -> Result<LeaseRevokeResponse, Status> {
    let Some(id) = lease_id(request.id) else {
        return Err(call.reject(Scope::AnyUser, errors::lease_not_found()).await);
    };
    let response = call.write(Action::Revoke(id).to_bytes(None)).await?;
    let ResponseBody::Written(_, Ok(WriteOutcome::Revoked(revision, _))) = response.body else {
        return Err(not_applied(&response));
    };
    Ok(LeaseRevokeResponse { header: call.header(response.term, revision) })
}

async fn keep_alive(
    call: Call,
    requests: Requests<LeaseKeepAliveRequest>,
) -> Result<impl Stream<Item = Result<LeaseKeepAliveResponse, Status>>, Status> {
    // A client without a login must not hold a stream. Each renewal is authorized as well.
    if let Some(denial) = call.authorize(Scope::AnyUser).await.err().filter(errors::is_denial) {
        return Err(denial);
    }
    let renewals = requests.map(move |request| {
        let call = call.clone();
        async move { renew(&call, request?.id).await }
    });
    Ok(renewals.buffered(KEEP_ALIVES_IN_FLIGHT_MAX))
}

async fn renew(call: &Call, id: i64) -> Result<LeaseKeepAliveResponse, Status> {
    // The header is from before the renewal, so that the lease existed at its revision.
    let earlier = async { call.read(Consistency::Stale, Scope::AnyUser).await.ok()?.1 };
    let (earlier, renewed) = future::join(earlier, find(call, id, LeaseSubject::KeepAlive)).await;
    let (header, page) = renewed?;
    let ttl = page.leases.first().map_or(0, |lease| lease.ttl.0.get().into());
    Ok(LeaseKeepAliveResponse { header: earlier.or(header), id, ttl })
}

async fn time_to_live(call: Call, request: LeaseTimeToLiveRequest) -> Result<Encoded, Status> {
    let (id, mut keys, mut permit, mut grant) = (request.id, Vec::<Bytes>::new(), None, None);
    loop {
        let after = keys.last().cloned().unwrap_or_default();
        let subject = |id| match request.keys {
            true => LeaseSubject::Show(id, after),
            false => LeaseSubject::without_keys(id),
        };
        let (header, page) = find(&call, id, subject).await?;
        let gone = LeaseTimeToLiveResponse { header, id, ttl: -1, ..Default::default() };
        // Between two pages, the lease may have ended and its id may have been granted again.
        let lease = page.leases.first().filter(|it| *grant.get_or_insert(it.grant) == it.grant);
        let Some(lease) = lease.copied() else { return gone.encode(call.encoding()) };
        if request.keys {
            keys.extend(page.keys);
        }
        if !request.keys || !page.has_more {
            // Like etcd, this rounds down, and never reports the full TTL.
            let ttl = (lease.remaining_ms.saturating_sub(1) / 1000).cast_signed();
            let granted_ttl = lease.ttl.0.get().into();
            let response = LeaseTimeToLiveResponse { ttl, granted_ttl, keys, ..gone };
            return encode(&call, permit, move || response).await;
        }
        admit_long_list(&call, &mut permit).await;
    }
}

async fn leases(call: Call, _: LeaseLeasesRequest) -> Result<Encoded, Status> {
    match leases_of_leader(&call).await {
        Err(status) if status.code() == Code::Unavailable => local_leases(&call).await,
        result => result,
    }
}

/// Lists the leases in this server's store, as etcd always does. They may be out of date.
async fn local_leases(call: &Call) -> Result<Encoded, Status> {
    let mut permit = None;
    admit_long_list(call, &mut permit).await;
    let ((view, header), caller) =
        (call.read(Consistency::Stale, Scope::AnyUser).await?, call.caller());
    // The check looks at every key of every lease.
    let listed = spawn_blocking(move || {
        let (mut leases, mut after) = (Vec::new(), None);
        for (number, lease) in view.leases().granted_after(None).enumerate() {
            if number % LEASE_PAGE_MAX == 0 {
                view.authorize(&caller, Need::ListLeases(after)).map_err(errors::auth)?;
            }
            after = Some(lease.grant);
            leases.push(LeaseStatus { id: lease.grant.id.get().cast_signed() });
        }
        Ok::<_, Status>((leases, permit))
    });
    let (leases, permit) = listed.await.map_err(|_| errors::stopped())??;
    encode(call, permit, move || LeaseLeasesResponse { header, leases }).await
}

/// Lists the current leases. Fails with `Unavailable` soon if there is no quorum.
async fn leases_of_leader(call: &Call) -> Result<Encoded, Status> {
    let wait = LEADER_WAIT_MAX.min(call.timeout() / 2);
    let (mut all, mut after, mut permit) = (Vec::new(), None, None);
    let header = loop {
        if !call.handle().state().has_leader {
            return Err(errors::no_leader());
        }
        let queried = timeout(wait, query(call, LeaseSubject::List(after))).await;
        let (header, page) = queried.map_err(|_| errors::timed_out())??;
        after = page.leases.last().map(|lease| lease.grant);
        all.extend(page.leases.iter().map(|lease| (lease.remaining_ms, lease.grant.id)));
        if !page.has_more {
            break header;
        }
        admit_long_list(call, &mut permit).await;
    };
    let response = move || {
        // etcd lists leases in the order in which they expire.
        all.sort_by_key(|(remaining_ms, _)| *remaining_ms);
        let leases = all.iter().map(|(_, id)| LeaseStatus { id: id.get().cast_signed() });
        LeaseLeasesResponse { header, leases: leases.collect() }
    };
    encode(call, permit, response).await
}

async fn admit_long_list(call: &Call, permit: &mut Option<OwnedSemaphorePermit>) {
    if permit.is_none() {
        *permit = Arc::clone(&call.shared::<LongLists>().0).acquire_owned().await.ok();
    }
}

/// Builds and encodes a response, on another thread if it is a long list.
async fn encode<R: prost::Message + prost::Name + 'static>(
    call: &Call,
    long_list: Option<OwnedSemaphorePermit>,
    response: impl FnOnce() -> R + Send + 'static,
) -> Result<Encoded, Status> {
    let encoding = call.encoding();
    let Some(permit) = long_list else { return Reply::encode(response(), encoding) };
    let encoded = spawn_blocking(move || {
        let _permit = permit;
        match encoding {
            Encoding::Protobuf => Ok(response().encode_to_vec()),
            Encoding::Json => to_json(&response()),
        }
    });
    encoded.await.map_err(|_| errors::stopped())?.map(Encoded::Owned)
}

/// Makes a request about one lease. The page is empty if the lease does not exist.
async fn find(
    call: &Call,
    id: i64,
    subject: impl FnOnce(LeaseId) -> LeaseSubject,
) -> Result<(Option<ResponseHeader>, LeasePage), Status> {
    match lease_id(id) {
        Some(id) => query(call, subject(id)).await,
        None => {
            let (_, header) = call.read(Consistency::Linearizable, Scope::AnyUser).await?;
            Ok((header, LeasePage::default()))
        }
    }
}

async fn query(
    call: &Call,
    subject: LeaseSubject,
) -> Result<(Option<ResponseHeader>, LeasePage), Status> {
    let response = call.request(Operation::Lease(Box::new(subject))).await?;
    let ResponseBody::Lease(result) = response.body else {
        return Err(Status::internal("a lease request returned no lease"));
    };
    let page = match *result {
        Ok(page) => page,
        Err(Rejection::NoSuchLease(_)) => LeasePage::default(),
        Err(rejection) => return Err(errors::rejection(rejection)),
    };
    Ok((call.header(response.term, response.revision), page))
}
