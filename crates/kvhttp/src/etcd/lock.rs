//! etcd's Lock service. The recipe is in [`queue`].

use bytes::Bytes;
use futures_util::TryFutureExt;
use kvstore::store::nested::Block;
use tonic::Status;

use super::queue::{self, Place, recipe_error};
use crate::pb::v3lockpb::{LockRequest, LockResponse, UnlockRequest, UnlockResponse};
use crate::rpc::{Call, Routes};

pub(crate) fn routes(routes: &mut Routes) {
    routes.unary("/v3lockpb.Lock/Lock", &["/v3/lock/lock"], |call, request| {
        lock(call, request).map_err(recipe_error)
    });
    routes.unary("/v3lockpb.Lock/Unlock", &["/v3/lock/unlock"], |call, request| {
        unlock(call, request).map_err(recipe_error)
    });
}

async fn lock(call: Call, request: LockRequest) -> Result<LockResponse, Status> {
    let call = call.lasting().await;
    let lease = queue::lease_or_new(&call, request.lease).await?;
    let mut place = Place::join(&call, &request.name, lease, Bytes::new()).await?;
    let first = place.wait_until_first(&call).await;
    let first = first.map_err(|status| queue::error_after_joining(request.lease, status))?;
    let revision = first.ok_or_else(|| Status::unknown("mutex: session is expired"))?;
    let header = call.header(call.handle().state().term, revision);
    Ok(LockResponse { header, key: place.key.clone() })
}

async fn unlock(call: Call, request: UnlockRequest) -> Result<UnlockResponse, Status> {
    let block = Block { then: vec![queue::delete(&request.key)], ..Block::default() };
    Ok(UnlockResponse { header: queue::write(&call, &request.key, block).await?.header })
}
