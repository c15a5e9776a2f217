//! A cluster that serves etcd's API, and a minimal HTTP/1.1 client for its JSON gateway.

use std::io::{BufRead, BufReader, Read, Write};
use std::net::{SocketAddrV4, TcpStream};
use std::time::Duration;

use base64::Engine;
use base64::prelude::BASE64_STANDARD;
use serde_json::Value;
use verify::cluster::{Cluster, Server, Settings, eventually};

pub(crate) const PROGRAM: &str = env!("CARGO_BIN_EXE_kvctl-under-test");

/// How long a test waits for something that must happen.
pub(crate) const LIMIT: Duration = Duration::from_secs(60);

/// A cluster whose servers have HTTP addresses and do not run yet. `extra` is appended to the
/// configuration, directly after `data` in `[node]`.
pub(crate) fn configured(servers: u16, extra: &str) -> Cluster {
    let settings = Settings { servers, extra: String::new(), parent: None };
    let cluster = Cluster::with(PROGRAM, &settings);
    let mut text = std::fs::read_to_string(cluster.config()).unwrap();
    for server in cluster.servers() {
        let line = format!("addr = \"{}\"\n", server.address());
        text = text.replace(&line, &format!("{line}http = \"{}\"\n", Gateway::of(server).address));
    }
    std::fs::write(cluster.config(), format!("{text}{extra}\n")).unwrap();
    cluster
}

/// The same, with every server running and healthy.
pub(crate) fn started(servers: u16, extra: &str) -> Cluster {
    let mut cluster = configured(servers, extra);
    cluster.start_all();
    cluster.servers().iter().for_each(|server| Gateway::of(server).wait_until_healthy());
    cluster
}

pub(crate) fn base64(bytes: impl AsRef<[u8]>) -> String {
    BASE64_STANDARD.encode(bytes)
}

/// The HTTP address of one server. Each request uses a new connection.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Gateway {
    pub(crate) address: SocketAddrV4,
}

impl Gateway {
    pub(crate) fn of(server: &Server) -> Gateway {
        let native = server.address();
        Gateway { address: SocketAddrV4::new(*native.ip(), native.port() + 2000) }
    }

    pub(crate) fn wait_until_healthy(self) {
        eventually("/health to return 200", LIMIT, || {
            TcpStream::connect(self.address).ok()?;
            (self.get("/health").0 == 200).then_some(())
        });
    }

    pub(crate) fn connect(self) -> TcpStream {
        let stream = TcpStream::connect(self.address).unwrap();
        stream.set_read_timeout(Some(LIMIT)).unwrap();
        stream
    }

    /// Sends a request. `headers` are whole lines, and may replace `Host`.
    pub(crate) fn send(self, method: &str, path: &str, headers: &str, body: &str) -> Exchange {
        let mut stream = self.connect();
        let host = match headers.contains("Host:") {
            true => String::new(),
            false => format!("Host: {}\r\n", self.address),
        };
        let length = match headers.contains("Transfer-Encoding:") {
            true => String::new(),
            false => format!("Content-Length: {}\r\n", body.len()),
        };
        let request = format!("{method} {path} HTTP/1.1\r\n{host}{length}{headers}\r\n{body}");
        stream.write_all(request.as_bytes()).unwrap();
        Exchange {
            stream: BufReader::new(stream),
            status: None,
            headers: Vec::new(),
            unread: Vec::new(),
            is_over: false,
        }
    }

    pub(crate) fn get(self, path: &str) -> (u16, String) {
        self.send("GET", path, "", "").finish()
    }

    /// Makes a call, and returns the HTTP status with the response or error.
    pub(crate) fn post(self, path: &str, request: &Value) -> (u16, Value) {
        let (status, body) = self.send("POST", path, "", &request.to_string()).finish();
        (status, serde_json::from_str(&body).unwrap_or_else(|_| panic!("not JSON: {body}")))
    }

    /// Makes a call that must succeed.
    pub(crate) fn call(self, path: &str, request: &Value) -> Value {
        let (status, response) = self.post(path, request);
        assert_eq!(status, 200, "{path}: {response}");
        response
    }

    /// Starts a streaming call with its first request. [`Exchange::write`] sends more.
    pub(crate) fn stream(self, path: &str, headers: &str, first: &Value) -> Exchange {
        let headers = format!("Transfer-Encoding: chunked\r\n{headers}");
        let mut exchange = self.send("POST", path, &headers, "");
        exchange.write(&first.to_string());
        exchange
    }
}

/// A request whose response has not been read completely.
pub(crate) struct Exchange {
    stream: BufReader<TcpStream>,
    status: Option<u16>,
    headers: Vec<String>,
    unread: Vec<u8>,
    is_over: bool,
}

impl Exchange {
    /// Sends a chunk of the request body. An empty one ends the body.
    pub(crate) fn write(&mut self, text: &str) {
        let chunk = format!("{:x}\r\n{text}\r\n", text.len());
        self.stream.get_mut().write_all(chunk.as_bytes()).unwrap();
    }

    /// Reads the headers of the response, and its body if that is not chunked.
    pub(crate) fn status(&mut self) -> u16 {
        if let Some(status) = self.status {
            return status;
        }
        let status = self.read_line().split(' ').nth(1).unwrap().parse().unwrap();
        let lines = std::iter::repeat_with(|| self.read_line());
        self.headers = lines.take_while(|line| !line.is_empty()).collect();
        self.status = Some(status);
        if let Some(length) = self.header("content-length") {
            self.read_body(length.parse().unwrap());
            self.is_over = true;
        }
        status
    }

    /// A header of the response, by its name in lower case.
    pub(crate) fn header(&mut self, name: &str) -> Option<String> {
        self.status();
        let mut headers = self.headers.iter().filter_map(|line| line.split_once(": "));
        headers.find(|(given, _)| *given == name).map(|(_, value)| value.to_owned())
    }

    /// The next line of a stream, with `result` or `error`. `None` at its end.
    pub(crate) fn next(&mut self) -> Option<Value> {
        self.line().map(|line| serde_json::from_str(&line).unwrap())
    }

    /// The next line of the body, without its line feed. `None` at its end.
    pub(crate) fn line(&mut self) -> Option<String> {
        loop {
            if let Some(end) = self.unread.iter().position(|byte| *byte == b'\n') {
                let line = self.unread.drain(..=end).take(end).collect();
                return Some(String::from_utf8(line).unwrap());
            }
            if self.is_over {
                return None;
            }
            self.read_more();
        }
    }

    /// The status and the rest of the body.
    pub(crate) fn finish(mut self) -> (u16, String) {
        while !self.is_over {
            self.read_more();
        }
        (self.status(), String::from_utf8(self.unread).unwrap())
    }

    fn read_more(&mut self) {
        if self.status.is_none() {
            self.status();
            return;
        }
        let length = usize::from_str_radix(&self.read_line(), 16).unwrap();
        self.read_body(length);
        self.read_line();
        self.is_over = length == 0;
    }

    fn read_line(&mut self) -> String {
        let mut line = String::new();
        assert_ne!(self.stream.read_line(&mut line).unwrap(), 0, "the connection was closed");
        line.trim_end().to_owned()
    }

    fn read_body(&mut self, length: usize) {
        let start = self.unread.len();
        self.unread.resize(start + length, 0);
        self.stream.read_exact(&mut self.unread[start..]).unwrap();
    }
}
