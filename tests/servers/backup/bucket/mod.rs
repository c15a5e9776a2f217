//! A bucket that can fail. It passes the requests on to a mock in memory, or to a real server.

mod memory;
mod message;
mod server;

use std::collections::BTreeSet;
use std::io::{self, Write};
use std::net::{SocketAddrV4, TcpStream};
use std::sync::{Arc, Mutex};
use std::thread;

use serde_json::json;
use verify::cluster::{Cluster, Listener, free_addresses};

use self::memory::{HEADERS, Objects};
use self::message::{Request, error};
use self::server::{AZURITE_KEY, AZURITE_SIGNATURE, Product, Server};
use super::write;

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) enum Fault {
    #[default]
    None,
    /// Of each 11 requests, one gets 500, one gets 503, one loses its response, and one gets 409
    /// if it writes. With a real server, which gets many more requests, it is of each 101.
    Flaky,
    Down,
    IgnoresConditions,
    RejectsConditions,
    ReadOnly,
    /// It responds with 403 instead of 404.
    HidesMissing,
    ExpiredToken,
    Versioned,
    /// A gateway responds to every request with a page of its own, and status 200.
    Maintenance,
    /// A gateway responds to the first request for each object, with a 404 or a page of its own.
    Gateway,
    /// Deletes are refused, as with append-only credentials or a retention lock.
    RefusesDeletes,
    /// A body is read at 150 kB/s.
    SlowLink,
    /// The server's clock is years behind.
    SkewedClock,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Api {
    S3,
    Google,
    Azure,
}

#[derive(Default)]
struct State {
    fault: Fault,
    requests: u64,
    further_pages: u64,
    segment_writes: u64,
    objects: Objects,
    /// The first lines of the requests to which the gateway has responded.
    intercepted: BTreeSet<String>,
}

pub(super) struct Bucket {
    api: Api,
    state: Arc<Mutex<State>>,
    listener: Listener,
    server: Option<Server>,
}

impl Bucket {
    pub(super) fn in_memory() -> Bucket {
        Bucket::listen(Api::S3, None)
    }

    pub(super) fn google(cluster: &Cluster) -> Bucket {
        let key = json!({
            "type": "service_account",
            "client_email": "backup@example.com",
            "private_key_id": "1",
            "private_key": include_str!("../../../harness/rsa-test-key.pem"),
        });
        write(cluster, "google.json", key.to_string());
        Bucket::listen(Api::Google, None)
    }

    pub(super) fn azure() -> Bucket {
        Bucket::listen(Api::Azure, None)
    }

    /// Uses the program in `OBJECT_STORE_BIN` if that is set, and otherwise the mock of S3.
    pub(super) fn maybe_real(cluster: &Cluster) -> Bucket {
        let Some(server) = Server::from_environment(cluster) else { return Bucket::in_memory() };
        let api = if server.product == Product::Azurite { Api::Azure } else { Api::S3 };
        Bucket::listen(api, Some(server))
    }

    fn listen(api: Api, server: Option<Server>) -> Bucket {
        let (state, upstream) = (Arc::default(), server.as_ref().map(|it| it.address));
        let shared = Arc::clone(&state);
        let listener = Listener::serve(free_addresses(1)[0], move |stream| {
            let state = Arc::clone(&shared);
            thread::spawn(move || serve(&stream, &state, api, upstream));
        });
        Bucket { api, state, listener: listener.unwrap(), server }
    }

    pub(super) fn is_real(&self) -> bool {
        self.server.is_some()
    }

    pub(super) fn scheme(&self) -> &'static str {
        ["s3", "gs", "az"][self.api as usize]
    }

    /// The words that precede `kvctl`.
    pub(super) fn variables(&self) -> String {
        let url = format!("http://{}", self.listener.address());
        let variables = match self.api {
            Api::S3 => format!(
                "AWS_ACCESS_KEY_ID=key-id AWS_SECRET_ACCESS_KEY=secret-key AWS_ENDPOINT_URL={url}"
            ),
            Api::Google => {
                format!("GOOGLE_APPLICATION_CREDENTIALS=google.json GOOGLE_BASE_URL={url}")
            }
            Api::Azure => format!(
                "AZURE_STORAGE_ACCOUNT=devstoreaccount1 \
                 AZURE_STORAGE_SAS_TOKEN='{AZURITE_SIGNATURE}' \
                 AZURE_STORAGE_ENDPOINT={url}/devstoreaccount1"
            ),
        };
        format!("env NO_PROXY='*' {variables}")
    }

    /// Like [`variables`](Self::variables), with the other kind of credentials that Azure has.
    pub(super) fn variables_with_key(&self) -> String {
        format!("{} AZURE_STORAGE_KEY={AZURITE_KEY}", self.variables())
    }

    /// How often a client has continued a list.
    pub(super) fn further_pages(&self) -> u64 {
        self.state.lock().unwrap().further_pages
    }

    pub(super) fn segment_writes(&self) -> u64 {
        self.state.lock().unwrap().segment_writes
    }

    pub(super) fn keys(&self) -> Vec<String> {
        self.state.lock().unwrap().objects.keys()
    }

    /// Moves objects to an archive tier, and rehydrates all others.
    pub(super) fn set_archived(&self, keys: &[String]) {
        self.state.lock().unwrap().objects.archived = keys.to_vec();
    }

    pub(super) fn set_fault(&mut self, cluster: &Cluster, fault: Fault) {
        // A server that is starting may claim that the bucket is empty.
        self.server.iter_mut().for_each(|it| it.set_running(cluster, fault != Fault::Down));
        self.state.lock().unwrap().fault = fault;
    }
}

fn serve(
    mut stream: &TcpStream,
    state: &Mutex<State>,
    api: Api,
    upstream: Option<SocketAddrV4>,
) -> io::Result<()> {
    let is_slow = state.lock().unwrap().fault == Fault::SlowLink;
    let mut request = Request::read(stream, is_slow.then_some(150_000))?;
    let mut state = state.lock().unwrap();
    let (fault, is_put) = (state.fault, request.head.starts_with("PUT"));
    state.requests += 1;
    state.segment_writes += u64::from(is_put && request.head.contains("/log/"));
    let is_continued =
        ["continuation-token=", "marker="].iter().any(|it| request.head.contains(it));
    state.further_pages += u64::from(is_continued);
    // Azure lists 5,000 objects in a page. A shared access signature does not cover this option.
    if request.head.contains("sig=") {
        request.head = request.head.replacen("comp=list", "comp=list&maxresults=500", 1);
    }
    let period = if upstream.is_some() { 101 } else { 11 };
    let turn = (fault == Fault::Flaky).then_some(state.requests % period);
    let line = request.head.lines().next().unwrap_or_default().to_owned();
    let response = match (turn, upstream) {
        _ if fault == Fault::Gateway && state.intercepted.insert(line) => {
            let (status, kind, text) = match state.intercepted.len() % 4 {
                0 => (200, "text/html", "<html>Later</html>"),
                1 if request.head.starts_with("GET") => (200, "text/plain", "maintenance"),
                2 => (404, "application/json", r#"{"code":"NotFound"}"#),
                _ => (404, "text/plain", "404 page not found"),
            };
            let body = if request.head.starts_with("HEAD") { "" } else { text };
            message::response(
                status,
                &format!("Content-Type: {kind}\r\n{HEADERS}"),
                body.as_bytes(),
            )
        }
        _ if fault == Fault::SkewedClock => {
            let body = b"<Error><Code>RequestTimeTooSkewed</Code></Error>";
            message::response(403, "Date: Wed, 01 Jan 2020 00:00:00 GMT\r\n", body)
        }
        _ if fault == Fault::Down => return Ok(()),
        _ if fault == Fault::ExpiredToken => error(&request, 400, "ExpiredToken"),
        _ if fault == Fault::Maintenance => message::response(200, "", b"<html>Later</html>"),
        (Some(0), _) => error(&request, 500, "InternalError"),
        (Some(2), _) if is_put => error(&request, 409, "ConditionalRequestConflict"),
        (Some(4), _) => message::response(503, "", b"<html>Busy"),
        (_, None) => state.objects.respond(&request, api, fault),
        (_, Some(address)) => {
            drop(state);
            request.forward(address)?
        }
    };
    if turn == Some(8) { Ok(()) } else { stream.write_all(&response) }
}
