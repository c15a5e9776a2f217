//! etcd's Election service. An election is a lock whose keys have values; see [`queue`].

use bytes::Bytes;
use futures_util::{Stream, TryFutureExt, TryStreamExt, stream};
use kvstore::store::txn::Branch;
use kvstore::store::{KeyVersion, Keys, Revision};
use kvstore::wire::request::Consistency;
use tonic::Status;

use super::queue::{self, KeyWatch, Place, recipe_error};
use crate::pb::etcdserverpb::ResponseHeader;
use crate::pb::mvccpb::KeyValue;
use crate::pb::v3electionpb::{
    CampaignRequest, CampaignResponse, LeaderKey, LeaderRequest, LeaderResponse, ProclaimRequest,
    ProclaimResponse, ResignRequest, ResignResponse,
};
use crate::rpc::{Call, Routes};

pub(crate) fn routes(routes: &mut Routes) {
    routes.unary("/v3electionpb.Election/Campaign", &["/v3/election/campaign"], |call, request| {
        campaign(call, request).map_err(recipe_error)
    });
    routes.unary("/v3electionpb.Election/Proclaim", &["/v3/election/proclaim"], |call, request| {
        proclaim(call, request).map_err(recipe_error)
    });
    routes.unary("/v3electionpb.Election/Leader", &["/v3/election/leader"], |call, request| {
        leader(call, request).map_err(recipe_error)
    });
    routes.unary("/v3electionpb.Election/Resign", &["/v3/election/resign"], |call, request| {
        resign(call, request).map_err(recipe_error)
    });
    routes.server_stream("/v3electionpb.Election/Observe", &["/v3/election/observe"], observe);
}

fn not_leader() -> Status {
    Status::unknown("election: not leader")
}

fn missing_leader_key() -> Status {
    Status::unknown(r#""leader" field must be provided"#)
}

async fn campaign(call: Call, request: CampaignRequest) -> Result<CampaignResponse, Status> {
    let CampaignRequest { name, lease: requested_lease, value } = request;
    let call = call.lasting().await;
    let lease = queue::lease_or_new(&call, requested_lease).await?;
    let mut place = Place::join(&call, &name, lease, value.clone()).await?;
    let leader = LeaderKey { name, key: place.key.clone(), rev: place.revision, lease };
    if let Some(earlier) = place.earlier.take()
        && call.load(earlier).await?.value != value
    {
        set_value(&call, &leader, value).await?;
    }
    // etcd omits this check, and so elects a candidate whose lease has expired while it waited.
    let first = place.wait_until_first(&call).await;
    let first = first.map_err(|status| queue::error_after_joining(requested_lease, status))?;
    first.ok_or_else(not_leader)?;
    Ok(CampaignResponse { header: place.header, leader: Some(leader) })
}

async fn proclaim(call: Call, request: ProclaimRequest) -> Result<ProclaimResponse, Status> {
    let mut leader = request.leader.ok_or_else(missing_leader_key)?;
    leader.lease = queue::lease_or_new(&call, leader.lease).await?;
    Ok(ProclaimResponse { header: set_value(&call, &leader, request.value).await? })
}

async fn set_value(
    call: &Call,
    LeaderKey { key, rev, lease, .. }: &LeaderKey,
    value: Bytes,
) -> Result<Option<ResponseHeader>, Status> {
    let block = queue::if_created_at(key, *rev, queue::put(key, value, *lease));
    let written = queue::write(call, key, block).await?;
    (written.outcome.branch == Branch::Then).then_some(written.header).ok_or_else(not_leader)
}

async fn resign(call: Call, request: ResignRequest) -> Result<ResignResponse, Status> {
    let LeaderKey { key, rev, .. } = request.leader.ok_or_else(missing_leader_key)?;
    let block = queue::if_created_at(&key, rev, queue::delete(&key));
    Ok(ResignResponse { header: queue::write(&call, &key, block).await?.header })
}

async fn leader(call: Call, request: LeaderRequest) -> Result<LeaderResponse, Status> {
    let prefix = queue::prefix(&request.name);
    let scope = Keys::Prefix(prefix.clone()).into();
    let (view, header) = call.read(Consistency::Linearizable, scope).await?;
    let first = queue::first(&call, view, &prefix).await?;
    let first = first.ok_or_else(|| Status::unknown("election: no leader"))?;
    Ok(LeaderResponse { header, kv: Some(key_value(first)) })
}

async fn observe(
    call: Call,
    request: LeaderRequest,
) -> Result<impl Stream<Item = Result<LeaderResponse, Status>>, Status> {
    let observer = Observer { call, prefix: queue::prefix(&request.name), leader: None };
    let responses = stream::try_unfold(observer, |mut observer| async move {
        Ok(Some((observer.next().await?, observer)))
    });
    Ok(responses.map_err(recipe_error))
}

/// Reports each new leader, and each value that it proclaims.
struct Observer {
    call: Call,
    prefix: Bytes,
    /// The changes of the leader's key since the last response.
    leader: Option<KeyWatch>,
}

impl Observer {
    async fn next(&mut self) -> Result<LeaderResponse, Status> {
        if let Some(watch) = &mut self.leader
            && let Some(change) = watch.next(&self.call).await?.filter(is_put)
        {
            return Ok(self.response(change.state.mod_revision, change));
        }
        let (revision, leader) = self.find_leader().await?;
        self.leader = Some(KeyWatch::changes(Keys::Key(leader.key.clone()), revision));
        Ok(self.response(revision, leader))
    }

    /// Waits until there is a leader, and returns a revision at which it led.
    async fn find_leader(&self) -> Result<(Revision, KeyVersion), Status> {
        loop {
            let view = queue::read_patiently(&self.call, &self.prefix).await?;
            let revision = view.revision();
            if let Some(first) = queue::first(&self.call, view, &self.prefix).await? {
                return Ok((revision, first));
            }
            let mut watch = KeyWatch::changes(Keys::Prefix(self.prefix.clone()), revision);
            if let Some(first) = watch.next(&self.call).await?.filter(is_put) {
                return Ok((first.state.mod_revision, first));
            }
        }
    }

    fn response(&self, revision: Revision, leader: KeyVersion) -> LeaderResponse {
        let header = self.call.header(self.call.handle().state().term, revision);
        LeaderResponse { header, kv: Some(key_value(leader)) }
    }
}

fn is_put(change: &KeyVersion) -> bool {
    change.state.version > 0
}

fn key_value(KeyVersion { state, key, value, lease }: KeyVersion) -> KeyValue {
    KeyValue {
        key,
        create_revision: state.create_revision.0.cast_signed(),
        mod_revision: state.mod_revision.0.cast_signed(),
        version: state.version.cast_signed(),
        value,
        lease: lease.map_or(0, |lease| lease.get().cast_signed()),
    }
}
