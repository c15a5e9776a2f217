//! The services of etcd's v3 API. Each handler serves both gRPC and the JSON gateway.

mod auth;
mod cluster;
mod election;
pub(crate) mod health;
mod isolation;
mod kv;
mod lease;
mod lock;
mod maintenance;
pub(crate) mod peer_port;
mod queue;
pub mod replay;
mod watch;
mod work;

pub(crate) use self::kv::DeepTxn;
pub(crate) use self::work::DropOffThread;
use crate::rpc::Routes;

/// Returns the routes of all services.
pub(crate) fn routes() -> Routes {
    let mut routes = Routes::default();
    auth::routes(&mut routes);
    cluster::routes(&mut routes);
    election::routes(&mut routes);
    health::routes(&mut routes);
    kv::routes(&mut routes);
    lease::routes(&mut routes);
    lock::routes(&mut routes);
    maintenance::routes(&mut routes);
    watch::routes(&mut routes);
    isolation::set_policies(&mut routes);
    routes
}
