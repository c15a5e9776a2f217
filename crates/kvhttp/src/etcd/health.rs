//! `/version`, `/health` and gRPC's health checking protocol.

use futures_util::{Stream, stream};
use http::StatusCode;
use kvstore::frontend::ServerState;
use kvstore::service::{Caller, ErrorKind, Scope, ServiceError};
use kvstore::store::FeatureLevel;
use kvstore::wire::request::Consistency;
use serde_json::json;
use tonic::Status;

use crate::errors;
use crate::metrics::HealthCounts;
use crate::pb::grpc::health::v1::health_check_response::ServingStatus;
use crate::pb::grpc::health::v1::{
    HealthCheckRequest, HealthCheckResponse, HealthListRequest, HealthListResponse,
};
use crate::rpc::{Call, Routes};
use crate::version::{CLUSTER_VERSION, VERSION};

pub(crate) fn routes(routes: &mut Routes) {
    routes.unary("/grpc.health.v1.Health/Check", &[], check);
    routes.unary("/grpc.health.v1.Health/List", &[], list);
    routes.server_stream("/grpc.health.v1.Health/Watch", &[], watch);
}

/// The body of `/version`.
pub(crate) fn version() -> String {
    let versions = json!({
        "etcdserver": VERSION,
        "etcdcluster": CLUSTER_VERSION,
        "storage": CLUSTER_VERSION,
        "kvctl": env!("CARGO_PKG_VERSION"),
    });
    versions.to_string()
}

/// The status and body of `/health`.
pub(crate) async fn report(
    call: &Call,
    counts: &HealthCounts,
    query: &str,
) -> (StatusCode, String) {
    let result = diagnose(call, query).await;
    counts.count_health(&result);
    match result {
        Ok(()) => (StatusCode::OK, json!({ "health": "true", "reason": "" }).to_string()),
        Err(reason) => {
            let report = json!({ "health": "false", "reason": reason });
            (StatusCode::SERVICE_UNAVAILABLE, format!("{report}\n"))
        }
    }
}

async fn diagnose(call: &Call, query: &str) -> Result<(), String> {
    let has = |parameter: &str| query.split('&').any(|given| given == parameter);
    let (handle, timeout) = (call.handle(), call.timeout());
    // This form is a liveness probe. It shows no data, so it must not wait for the cluster.
    let (state, is_local) = (handle.state(), has("serializable=true"));
    if !is_local && !state.has_leader {
        return Err("RAFT NO LEADER".to_owned());
    }
    if state.is_stopping {
        return Err(read_error(errors::stopped()));
    }
    if state.is_quarantined {
        return Err("DATA MISMATCH".to_owned());
    }
    if !is_local {
        if state.level < FeatureLevel::ETCD {
            return Err(read_error(errors::below_level(&state)));
        }
        let needs = (Consistency::Linearizable, FeatureLevel::ETCD);
        handle.read(call.caller(), needs, Scope::Public, timeout).await.map_err(public_error)?;
    }
    let report = match handle.cluster(Caller::Server, Consistency::Stale, timeout).await {
        Err(error)
            if is_local && matches!(error.kind, ErrorKind::NoLeader | ErrorKind::NotReady) =>
        {
            return Ok(());
        }
        report => report.map_err(public_error)?,
    };
    let mut alarms = report.alarms().into_iter().map(|alarm| alarm.kind.name());
    if let Some(name) = alarms.find(|name| !has(&format!("exclude={name}"))) {
        return Err(format!("ALARM {name}"));
    }
    // Clients replace their endpoints with the member list, so it must name every healthy server.
    match report.is_published || is_local {
        true => Ok(()),
        false => Err("CLIENT URL NOT PUBLISHED".to_owned()),
    }
}

fn read_error(status: Status) -> String {
    format!("RANGE ERROR:{}", status.message())
}

/// Anyone can request `/health`, so a reason never contains names, addresses or log positions.
fn public_error(error: ServiceError) -> String {
    read_error(match error.kind {
        ErrorKind::NoLeader
        | ErrorKind::Timeout
        | ErrorKind::Overloaded
        | ErrorKind::ShuttingDown => errors::service(error),
        _ => Status::unavailable("this server is not ready; see `kvctl status`"),
    })
}

/// The status of the whole server, which is the only service that etcd reports on.
fn response(state: &ServerState) -> HealthCheckResponse {
    let refuses_clients = state.is_stopping || state.is_quarantined || state.is_isolated();
    let status = match state.level >= FeatureLevel::ETCD && !refuses_clients {
        true => ServingStatus::Serving,
        false => ServingStatus::NotServing,
    };
    HealthCheckResponse { status: status.into() }
}

async fn check(call: Call, request: HealthCheckRequest) -> Result<HealthCheckResponse, Status> {
    match request.service.as_str() {
        "" => Ok(response(&call.handle().state())),
        _ => Err(Status::not_found("unknown service")),
    }
}

async fn list(call: Call, _: HealthListRequest) -> Result<HealthListResponse, Status> {
    Ok(HealthListResponse { statuses: [(String::new(), response(&call.handle().state()))].into() })
}

async fn watch(
    call: Call,
    request: HealthCheckRequest,
) -> Result<impl Stream<Item = Result<HealthCheckResponse, Status>>, Status> {
    let is_known = request.service.is_empty();
    let current = move |state: &ServerState| match is_known {
        true => response(state),
        false => HealthCheckResponse { status: ServingStatus::ServiceUnknown.into() },
    };
    Ok(stream::unfold((call, None), move |(call, sent)| async move {
        let changed = current(&call.handle().wait_until(|it| Some(current(it)) != sent).await);
        Some((Ok(changed), (call, Some(changed))))
    }))
}
