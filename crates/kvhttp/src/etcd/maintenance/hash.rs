//! The Hash and HashKV calls, with which operators compare members. Each reads the state of the
//! server that receives it, on a helper thread.

use std::sync::Arc;

use kvstore::Revision;
use kvstore::service::Scope;
use kvstore::store::{FeatureLevel, LoadError, View};
use kvstore::wire::request::Consistency;
use tokio::sync::{OwnedSemaphorePermit, Semaphore};
use tokio::task::spawn_blocking;
use tonic::Status;

use super::signed;
use crate::errors;
use crate::etcd::kv::named_revision;
use crate::pb::etcdserverpb::{HashKvRequest, HashKvResponse, HashRequest, HashResponse};
use crate::rpc::Call;

/// Lets a server compute one hash at a time. The other calls wait, and hold no state meanwhile.
struct Turns(Arc<Semaphore>);

impl Default for Turns {
    fn default() -> Turns {
        Turns(Arc::new(Semaphore::new(1)))
    }
}

/// Hashes all replicated state. Members that have applied the same entries get the same result.
pub(super) async fn hash(call: Call, _: HashRequest) -> Result<HashResponse, Status> {
    let turn = wait_for_turn(&call).await?;
    let state = call.handle().store(call.caller(), Consistency::Stale, call.timeout()).await;
    let (_, store) = state.map_err(errors::service)?;
    let header = call.header(call.handle().state().term, store.revision());
    // Below level 6, the result must equal that of members which run an earlier release.
    let digest = move || match store.level() >= FeatureLevel::FENCES {
        true => Ok(store.checksum_digest()),
        false => store.try_hash(),
    };
    Ok(HashResponse { header, hash: compute(turn, digest).await? })
}

/// Hashes the keys that exist at a revision, so the result does not depend on compactions.
pub(super) async fn hash_kv(call: Call, request: HashKvRequest) -> Result<HashKvResponse, Status> {
    let turn = wait_for_turn(&call).await?;
    let revision = named_revision(request.revision);
    let consistency = call.handle().consistency_at(Consistency::Stale, revision);
    let (view, header) = call.read(consistency, Scope::Root).await?;
    let compact_revision = view.last_compaction().map_or(-1, |revision| signed(revision.0));
    let hash_revision = match request.revision {
        0 => signed(view.revision().0),
        revision => revision,
    };
    let hash = match u64::try_from(hash_revision) {
        Ok(revision) => {
            let view = View::clone(&view).at(Revision(revision)).map_err(errors::rejection)?;
            let level = call.handle().state().level;
            compute(turn, move || view.hash_keys(level)).await?
        }
        // etcd accepts a negative revision, at which no key exists.
        Err(_) => 0,
    };
    Ok(HashKvResponse { header, hash, compact_revision, hash_revision })
}

async fn wait_for_turn(call: &Call) -> Result<OwnedSemaphorePermit, Status> {
    call.authorize(Scope::Root).await?;
    Arc::clone(&call.shared::<Turns>().0).acquire_owned().await.map_err(|_| errors::stopped())
}

/// The helper thread keeps the turn, because it cannot be stopped if the client leaves.
async fn compute(
    turn: OwnedSemaphorePermit,
    digest: impl FnOnce() -> Result<u64, LoadError> + Send + 'static,
) -> Result<u32, Status> {
    let computed = spawn_blocking(move || (digest(), drop(turn)).0);
    let digest = computed.await.map_err(|_| errors::stopped())?;
    let digest = digest.map_err(|error| errors::service(error.into()))?;
    Ok((digest ^ (digest >> 32)) as u32)
}
