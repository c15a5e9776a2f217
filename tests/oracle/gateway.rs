//! As much HTTP/1.1 as the JSON gateway of etcd needs.

use std::io::{self, BufRead, BufReader, Read, Write};
use std::net::{SocketAddrV4, TcpStream};

use serde_json::Value;

use crate::LIMIT;

pub(crate) struct Connection {
    stream: BufReader<TcpStream>,
    /// What was read of a body and is not parsed yet.
    body: Vec<u8>,
}

impl Connection {
    pub(crate) fn open(address: SocketAddrV4) -> io::Result<Connection> {
        let stream = TcpStream::connect(address)?;
        stream.set_read_timeout(Some(LIMIT))?;
        Ok(Connection { stream: BufReader::new(stream), body: Vec::new() })
    }

    /// One request and its whole answer.
    pub(crate) fn post(&mut self, path: &str, body: &Value) -> io::Result<Value> {
        if let Some(length) = self.send(path, body)? {
            self.stream.by_ref().take(length).read_to_end(&mut self.body)?;
        } else {
            while self.read_chunk()? {}
            self.read_headers()?;
        }
        Ok(serde_json::from_slice(&std::mem::take(&mut self.body))?)
    }

    /// Sends a request. Returns the length of the answer, unless that comes in chunks.
    pub(crate) fn send(&mut self, path: &str, body: &Value) -> io::Result<Option<u64>> {
        let body = body.to_string();
        let head = format!("POST /v3/{path} HTTP/1.1\r\nHost: localhost\r\nContent-Length");
        self.stream
            .get_mut()
            .write_all(format!("{head}: {}\r\n\r\n{body}", body.len()).as_bytes())?;
        self.read_headers()
    }

    /// The next message of an answer that is a stream. Each is a line.
    pub(crate) fn next_message(&mut self) -> io::Result<Value> {
        loop {
            let mut line = Vec::new();
            self.body.as_slice().read_until(b'\n', &mut line)?;
            if line.ends_with(b"\n") {
                self.body.drain(..line.len());
                return Ok(serde_json::from_slice(&line)?);
            }
            if !self.read_chunk()? {
                return Err(io::ErrorKind::UnexpectedEof.into());
            }
        }
    }

    /// False at the end of the body.
    fn read_chunk(&mut self) -> io::Result<bool> {
        let Ok(length @ 1..) = u64::from_str_radix(&self.read_line()?, 16) else {
            return Ok(false);
        };
        self.stream.by_ref().take(length).read_to_end(&mut self.body)?;
        self.read_line().map(|_| true)
    }

    /// Reads up to an empty line, and returns the content length if there is one.
    fn read_headers(&mut self) -> io::Result<Option<u64>> {
        let mut length = None;
        loop {
            let line = self.read_line()?;
            if line.is_empty() {
                return Ok(length);
            }
            length =
                length.or(line.strip_prefix("Content-Length: ").and_then(|it| it.parse().ok()));
        }
    }

    fn read_line(&mut self) -> io::Result<String> {
        self.stream.by_ref().lines().next().unwrap_or(Err(io::ErrorKind::UnexpectedEof.into()))
    }
}
