//! A bucket of S3 that can fail. It keeps its objects in memory and lists them in small pages. If
//! `MINIO_BIN` names MinIO's server, it passes the requests on to that instead.

use std::collections::BTreeMap;
use std::io::{self, BufRead, BufReader, Read, Write};
use std::net::{SocketAddrV4, TcpStream};
use std::path::PathBuf;
use std::sync::{Arc, Mutex};
use std::{fs, thread};

use verify::cluster::{Background, Cluster, Listener, eventually, free_addresses};

use super::LIMIT;

const PAGE_OBJECTS: usize = 7;

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) enum Fault {
    #[default]
    None,
    /// Of each 11 requests, one gets 500, one gets 503, and one loses its response. With MinIO,
    /// which gets many more requests, it is of each 101.
    Flaky,
    Down,
    IgnoresConditions,
    ReadOnly,
}

#[derive(Default)]
struct State {
    fault: Fault,
    requests: u64,
    further_pages: u64,
    objects: BTreeMap<String, Vec<u8>>,
}

pub(super) struct Bucket {
    state: Arc<Mutex<State>>,
    listener: Listener,
    /// The line that starts MinIO, its address and its process.
    minio: Option<(String, SocketAddrV4, Option<Background>)>,
}

struct Request {
    head: String,
    body: Vec<u8>,
}

impl Bucket {
    pub(super) fn in_memory() -> Bucket {
        Bucket::listen(None)
    }

    pub(super) fn maybe_real(cluster: &Cluster) -> Bucket {
        let Some(program) = std::env::var_os("MINIO_BIN").map(PathBuf::from) else {
            return Bucket::in_memory();
        };
        fs::create_dir_all(cluster.directory().join("minio/backups")).unwrap();
        let address = free_addresses(1)[0];
        let line = format!(
            "env MINIO_ROOT_USER=key-id MINIO_ROOT_PASSWORD=secret-key MINIO_BROWSER=off \
             MINIO_UPDATE=off HOME=. {} server --quiet --address {address} minio",
            program.display()
        );
        let mut bucket = Bucket::listen(Some(address));
        bucket.minio = Some((line, address, None));
        bucket.set_fault(cluster, Fault::None);
        bucket
    }

    fn listen(upstream: Option<SocketAddrV4>) -> Bucket {
        let state = Arc::<Mutex<State>>::default();
        let shared = Arc::clone(&state);
        let listener = Listener::serve(free_addresses(1)[0], move |stream| {
            let state = Arc::clone(&shared);
            thread::spawn(move || serve(&stream, &state, upstream));
        });
        Bucket { state, listener: listener.unwrap(), minio: None }
    }

    pub(super) fn is_real(&self) -> bool {
        self.minio.is_some()
    }

    /// The words that precede `kvctl`.
    pub(super) fn variables(&self) -> String {
        let address = self.listener.address();
        format!(
            "env AWS_ACCESS_KEY_ID=key-id AWS_SECRET_ACCESS_KEY=secret-key \
             AWS_ENDPOINT_URL=http://{address} NO_PROXY='*'"
        )
    }

    /// How often a client has continued a list.
    pub(super) fn further_pages(&self) -> u64 {
        self.state.lock().unwrap().further_pages
    }

    pub(super) fn set_fault(&mut self, cluster: &Cluster, fault: Fault) {
        match &mut self.minio {
            Some((.., process)) if fault == Fault::Down => *process = None,
            Some((line, address, process @ None)) => {
                *process = Some(cluster.background(line));
                let head = "GET /minio/health/cluster HTTP/1.1\r\nHost: minio\r\n".to_owned();
                let probe = Request { head, body: Vec::new() };
                eventually("MinIO to be ready", LIMIT, || {
                    probe.forward(*address).ok().filter(|it| it.starts_with(b"HTTP/1.1 200"))
                });
            }
            _ => {}
        }
        self.state.lock().unwrap().fault = fault;
    }
}

fn serve(
    mut stream: &TcpStream,
    state: &Mutex<State>,
    upstream: Option<SocketAddrV4>,
) -> io::Result<()> {
    let request = Request::read(stream)?;
    let mut state = state.lock().unwrap();
    state.requests += 1;
    state.further_pages += u64::from(request.head.contains("continuation-token"));
    let period = if upstream.is_some() { 101 } else { 11 };
    let turn = (state.fault == Fault::Flaky).then_some(state.requests % period);
    let response = match (turn, upstream) {
        _ if state.fault == Fault::Down => return Ok(()),
        (Some(0), _) => response(500, b"<Error><Code>InternalError</Code></Error>"),
        (Some(4), _) => response(503, b"<html>Busy"),
        (_, None) => state.respond(&request),
        (_, Some(address)) => {
            drop(state);
            request.forward(address)?
        }
    };
    if turn == Some(8) { Ok(()) } else { stream.write_all(&response) }
}

fn response(status: u16, body: &[u8]) -> Vec<u8> {
    let length = body.len();
    let head =
        format!("HTTP/1.1 {status} -\r\nConnection: close\r\nContent-Length: {length}\r\n\r\n");
    [head.as_bytes(), body].concat()
}

fn decoded(text: &str) -> String {
    text.replace("%2F", "/").replace("%20", " ")
}

impl Request {
    fn read(stream: &TcpStream) -> io::Result<Request> {
        let (mut input, mut head) = (BufReader::new(stream), String::new());
        while input.read_line(&mut head)? > 2 {}
        let head = head.strip_suffix("\r\n").ok_or(io::ErrorKind::UnexpectedEof)?.to_owned();
        let length = head.lines().find_map(|it| it.strip_prefix("content-length: ")?.parse().ok());
        let mut body = vec![0; length.unwrap_or(0)];
        input.read_exact(&mut body).map(|()| Request { head, body })
    }

    fn forward(&self, address: SocketAddrV4) -> io::Result<Vec<u8>> {
        let (mut stream, mut response) = (TcpStream::connect(address)?, Vec::new());
        stream.write_all(
            &[self.head.as_bytes(), b"Connection: close\r\n\r\n", &self.body].concat(),
        )?;
        stream.read_to_end(&mut response).map(|_| response)
    }
}

impl State {
    fn respond(&mut self, Request { head, body }: &Request) -> Vec<u8> {
        let words = Vec::from_iter(head.split(' '));
        let Some(key) = words[1].strip_prefix("/backups/").map(decoded) else {
            return response(404, b"<Error><Code>NoSuchBucket</Code></Error>");
        };
        let is_conditional =
            head.contains("if-none-match: *") && self.fault != Fault::IgnoresConditions;
        match (words[0], self.objects.get(&key)) {
            ("GET", _) if key.starts_with('?') => response(200, self.list(&key[1..]).as_bytes()),
            ("PUT", _) if self.fault == Fault::ReadOnly => {
                response(403, b"<Error><Code>AccessDenied</Code></Error>")
            }
            ("PUT", Some(_)) if is_conditional => response(412, b""),
            ("PUT", _) => {
                self.objects.insert(key, body.clone());
                response(200, b"")
            }
            ("DELETE", _) => {
                self.objects.remove(&key);
                response(204, b"")
            }
            ("GET", Some(object)) => response(200, object),
            (_, found) => response(if found.is_some() { 200 } else { 404 }, b""),
        }
    }

    fn list(&self, query: &str) -> String {
        let field = |name| query.split('&').find_map(|it| it.strip_prefix(name)).unwrap_or("");
        let (prefix, after) = (field("prefix="), field("continuation-token="));
        let listed =
            self.objects.iter().filter(|(key, _)| key.starts_with(prefix) && ***key > *after);
        let page = Vec::from_iter(listed.take(PAGE_OBJECTS));
        let objects = String::from_iter(page.iter().map(|(key, object)| {
            format!("<Contents><Key>{key}</Key><Size>{}</Size></Contents>", object.len())
        }));
        let next = page.get(PAGE_OBJECTS - 1).map_or(String::new(), |(key, _)| {
            format!("<NextContinuationToken>{key}</NextContinuationToken>")
                + "<IsTruncated>true</IsTruncated>"
        });
        format!("<ListBucketResult xmlns=\"urn:s3\">{objects}{next}</ListBucketResult>")
    }
}
