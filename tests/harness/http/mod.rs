//! The HTTP client of the tests. It sends requests exactly as they are given, including invalid
//! ones, over any stream. [`http2`] has the part for HTTP/2 and gRPC.

mod exchange;
pub mod http2;

use std::net::{SocketAddrV4, TcpStream};
use std::time::Duration;

use base64::Engine;
use base64::prelude::BASE64_STANDARD;
use serde_json::Value;

use crate::cluster::{Server, eventually};

pub use exchange::{Exchange, Request, Stream};

/// How long a test waits for something that must happen.
pub const LIMIT: Duration = Duration::from_secs(60);

/// Encodes a key or a value for etcd's JSON gateway.
pub fn base64(bytes: impl AsRef<[u8]>) -> String {
    BASE64_STANDARD.encode(bytes)
}

/// The plaintext HTTP address of one server. Each request uses a new connection, and an I/O error
/// fails the test.
#[derive(Clone, Copy, Debug)]
pub struct Gateway {
    /// Where the server listens.
    pub address: SocketAddrV4,
}

impl Gateway {
    /// The address that tests configure for a server of a cluster.
    pub fn of(server: &Server) -> Gateway {
        let native = server.address();
        Gateway { address: SocketAddrV4::new(*native.ip(), native.port() + 2000) }
    }

    /// Waits until `/health` returns 200.
    pub fn wait_until_healthy(self) {
        eventually("/health to return 200", LIMIT, || {
            TcpStream::connect(self.address).ok()?;
            (self.get("/health").0 == 200).then_some(())
        });
    }

    /// Opens a connection whose reads time out after [`LIMIT`].
    pub fn connect(self) -> TcpStream {
        let stream = TcpStream::connect(self.address).unwrap();
        stream.set_read_timeout(Some(LIMIT)).unwrap();
        stream
    }

    /// Sends a request. `headers` are whole lines, and may replace `Host`.
    pub fn send(self, method: &str, path: &str, headers: &str, body: &str) -> Exchange {
        let (line, host) = (&format!("{method} {path}"), &self.address.to_string());
        Request { line, host, headers, body }.send(self.connect()).unwrap()
    }

    /// Returns the status and the body.
    pub fn get(self, path: &str) -> (u16, String) {
        self.send("GET", path, "", "").finish()
    }

    /// Makes a call, and returns the HTTP status with the response or error.
    pub fn post(self, path: &str, request: &Value) -> (u16, Value) {
        let (status, body) = self.send("POST", path, "", &request.to_string()).finish();
        (status, serde_json::from_str(&body).unwrap_or_else(|_| panic!("not JSON: {body}")))
    }

    /// Makes a call that must succeed.
    pub fn call(self, path: &str, request: &Value) -> Value {
        let (status, response) = self.post(path, request);
        assert_eq!(status, 200, "{path}: {response}");
        response
    }

    /// Starts a streaming call with its first request. [`Exchange::write`] sends more.
    pub fn stream(self, path: &str, headers: &str, first: &Value) -> Exchange {
        let headers = format!("Transfer-Encoding: chunked\r\n{headers}");
        let mut exchange = self.send("POST", path, &headers, "");
        exchange.write(&first.to_string());
        exchange
    }
}
