//! HTTP messages, with one request on each connection.

use std::io::{self, BufRead, BufReader, Read, Write};
use std::net::{SocketAddrV4, TcpStream};

pub(super) struct Request {
    pub(super) head: String,
    pub(super) body: Vec<u8>,
}

/// Each line of `headers` ends with CRLF.
pub(super) fn response(status: u16, headers: &str, body: &[u8]) -> Vec<u8> {
    let length = body.len();
    let head = format!("HTTP/1.1 {status} -\r\nConnection: close\r\nContent-Length: {length}\r\n");
    [head.as_bytes(), headers.as_bytes(), b"\r\n", body].concat()
}

pub(super) fn error(request: &Request, status: u16, code: &str) -> Vec<u8> {
    let body = format!("<Error><Code>{code}</Code></Error>");
    response(status, "", if request.head.starts_with("HEAD") { b"" } else { body.as_bytes() })
}

impl Request {
    pub(super) fn read(stream: &TcpStream) -> io::Result<Request> {
        let (mut input, mut head) = (BufReader::new(stream), String::new());
        while input.read_line(&mut head)? > 2 {}
        let head = head.strip_suffix("\r\n").ok_or(io::ErrorKind::UnexpectedEof)?.to_owned();
        let length = head.lines().find_map(|it| it.strip_prefix("content-length: ")?.parse().ok());
        let mut body = vec![0; length.unwrap_or(0)];
        input.read_exact(&mut body).map(|()| Request { head, body })
    }

    pub(super) fn forward(&self, address: SocketAddrV4) -> io::Result<Vec<u8>> {
        let (mut stream, mut response) = (TcpStream::connect(address)?, Vec::new());
        stream.write_all(
            &[self.head.as_bytes(), b"Connection: close\r\n\r\n", &self.body].concat(),
        )?;
        stream.read_to_end(&mut response).map(|_| response)
    }
}
