//! An HTTP service that stores feature flags in a kvctl cluster:
//!
//! ```text
//! KVCTL_ENDPOINTS=127.0.0.1:10000 cargo run
//! curl -X PUT --data on localhost:8080/flags/dark
//! curl localhost:8080/flags/dark
//! ```

use axum::Router;
use axum::body::Bytes;
use axum::extract::{Path, State};
use axum::http::StatusCode;
use axum::response::{IntoResponse, Response};
use axum::routing::get;
use kvstore::{Client, Error};

#[tokio::main]
async fn main() -> Result<(), Box<dyn std::error::Error>> {
    let kv = Client::from_env()?;
    let listener = tokio::net::TcpListener::bind("127.0.0.1:8080").await?;
    println!("listening on http://{}", listener.local_addr()?);
    Ok(axum::serve(listener, routes(kv)).await?)
}

fn routes(kv: Client) -> Router {
    let flag = get(read).put(write).delete(remove);
    Router::new().route("/flags/{name}", flag).route("/flags", get(list)).with_state(kv)
}

async fn read(State(kv): State<Client>, Path(name): Path<String>) -> Result<Response, Failure> {
    Ok(match kv.get(format!("flags/{name}")).await? {
        Some(flag) => flag.value.into_response(),
        None => StatusCode::NOT_FOUND.into_response(),
    })
}

async fn write(
    State(kv): State<Client>,
    Path(name): Path<String>,
    value: Bytes,
) -> Result<StatusCode, Failure> {
    kv.set(format!("flags/{name}"), value).await?;
    Ok(StatusCode::NO_CONTENT)
}

async fn remove(
    State(kv): State<Client>,
    Path(name): Path<String>,
) -> Result<StatusCode, Failure> {
    match kv.delete(format!("flags/{name}")).await?.keys {
        0 => Ok(StatusCode::NOT_FOUND),
        _ => Ok(StatusCode::NO_CONTENT),
    }
}

async fn list(State(kv): State<Client>) -> Result<String, Failure> {
    let mut names = String::new();
    for flag in kv.list("flags/").keys_only().await? {
        names.push_str(&String::from_utf8_lossy(&flag.key["flags/".len()..]));
        names.push('\n');
    }
    Ok(names)
}

/// A store error, which is converted to an HTTP response.
struct Failure(Error);

impl From<Error> for Failure {
    fn from(error: Error) -> Failure {
        Failure(error)
    }
}

impl IntoResponse for Failure {
    fn into_response(self) -> Response {
        let status = StatusCode::from_u16(self.0.http_status());
        let status = status.unwrap_or(StatusCode::INTERNAL_SERVER_ERROR);
        (status, format!("{}\n", self.0)).into_response()
    }
}

#[cfg(test)]
mod tests {
    use axum::body::{Body, to_bytes};
    use axum::http::Request;
    use kvstore::testing::Cluster;
    use tower::ServiceExt;

    use super::*;

    async fn ask(service: &Router, method: &str, path: &str, body: &str) -> (u16, String) {
        let request = Request::builder().method(method).uri(path);
        let request = request.body(Body::from(body.to_owned())).unwrap();
        let response = service.clone().oneshot(request).await.unwrap();
        let status = response.status().as_u16();
        let body = to_bytes(response.into_body(), 1 << 20).await.unwrap();
        (status, String::from_utf8(body.to_vec()).unwrap())
    }

    #[tokio::test]
    async fn a_flag_outlives_the_server_that_took_it() {
        let mut cluster = Cluster::start(3).unwrap();
        let service = routes(cluster.client());
        assert_eq!(ask(&service, "GET", "/flags/dark", "").await.0, 404);
        assert_eq!(ask(&service, "PUT", "/flags/dark", "on").await.0, 204);
        cluster.kill_leader().unwrap();
        assert_eq!(ask(&service, "GET", "/flags/dark", "").await, (200, "on".to_owned()));
        assert_eq!(ask(&service, "GET", "/flags", "").await.1, "dark\n");
        assert_eq!(ask(&service, "DELETE", "/flags/dark", "").await.0, 204);
    }

    #[tokio::test]
    async fn without_a_cluster_the_service_says_so() {
        let mut cluster = Cluster::start(1).unwrap();
        let kv = Client::builder().endpoints([cluster.endpoints()]).fail_fast().build().unwrap();
        cluster.kill_leader().unwrap();
        let (status, text) = ask(&routes(kv), "GET", "/flags/dark", "").await;
        assert_eq!((status, text.as_str()), (503, "cannot reach any server\n"));
    }
}
