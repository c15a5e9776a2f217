//! HTTP messages, with one request on each connection.

use std::io::{self, BufRead, BufReader, Read, Write};
use std::net::{SocketAddrV4, TcpStream};
use std::time::Duration;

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
    // Only Azure names the cause in a header, which a response to HEAD has too.
    let header = if request.head.contains("x-ms-version") {
        format!("x-ms-error-code: {code}\r\n")
    } else {
        String::new()
    };
    response(status, &header, if request.head.starts_with("HEAD") { b"" } else { body.as_bytes() })
}

impl Request {
    pub(super) fn read(stream: &TcpStream, bytes_per_second: Option<usize>) -> io::Result<Request> {
        let mut input = BufReader::new(stream);
        let head = read_head(&mut input)?;
        let mut body = vec![0; length(&head)];
        for chunk in body.chunks_mut(bytes_per_second.map_or(usize::MAX, |it| it / 10)) {
            input.read_exact(chunk)?;
            bytes_per_second.inspect(|_| std::thread::sleep(Duration::from_millis(100)));
        }
        Ok(Request { head, body })
    }

    /// Does not wait for the end of the connection, which SeaweedFS sometimes leaves open.
    pub(super) fn forward(&self, address: SocketAddrV4) -> io::Result<Vec<u8>> {
        let mut stream = TcpStream::connect(address)?;
        stream.write_all(&[self.head.as_bytes(), b"\r\n", &self.body].concat())?;
        let mut input = BufReader::new(&stream);
        let head = read_head(&mut input)?;
        let mut body = vec![0; if self.head.starts_with("HEAD") { 0 } else { length(&head) }];
        input.read_exact(&mut body)?;
        let is_chunked = header(&head, "transfer-encoding").is_some();
        while is_chunked && !self.head.starts_with("HEAD") && !body.ends_with(b"\r\n0\r\n\r\n") {
            if input.read_until(b'\n', &mut body)? == 0 || body == b"0\r\n\r\n" {
                break;
            }
        }
        let head = head.replace("Connection: keep-alive\r\n", "") + "Connection: close\r\n\r\n";
        Ok([head.as_bytes(), &body].concat())
    }
}

/// Returns the lines before the empty one.
fn read_head(input: &mut impl BufRead) -> io::Result<String> {
    let mut head = String::new();
    while input.read_line(&mut head)? > 2 {}
    Ok(head.strip_suffix("\r\n").ok_or(io::ErrorKind::UnexpectedEof)?.to_owned())
}

fn header<'a>(head: &'a str, name: &str) -> Option<&'a str> {
    let mut fields = head.lines().filter_map(|line| line.split_once(": "));
    fields.find(|(own, _)| own.eq_ignore_ascii_case(name)).map(|(_, value)| value)
}

fn length(head: &str) -> usize {
    header(head, "content-length").map_or(0, |it| it.parse().unwrap())
}
