//! One HTTP/1.1 request and its response, on a plaintext or TLS stream.

use std::io::{self, BufRead, BufReader, Read, Write};
use std::net::TcpStream;

use serde_json::Value;

/// A plaintext or TLS connection.
pub trait Stream: Read + Write {}

impl<T: Read + Write> Stream for T {}

/// A request that has not been sent yet.
#[derive(Clone, Copy, Debug, Default)]
pub struct Request<'a> {
    /// The method and the path, such as `GET /health`.
    pub line: &'a str,
    /// The `Host` header, unless `headers` has one.
    pub host: &'a str,
    /// Whole lines. `Content-Length` is added unless they have `Transfer-Encoding`.
    pub headers: &'a str,
    /// The body, or its first bytes.
    pub body: &'a str,
}

impl Request<'_> {
    /// Sends the request. To reuse a connection, pass a reference to it.
    pub fn send<S: Read + Write>(self, mut stream: S) -> io::Result<Exchange<S>> {
        let Request { line, host, headers, body } = self;
        let mut text = format!("{line} HTTP/1.1\r\n");
        if !headers.contains("Host:") {
            text += &format!("Host: {host}\r\n");
        }
        if !headers.contains("Transfer-Encoding:") {
            text += &format!("Content-Length: {}\r\n", body.len());
        }
        stream.write_all(format!("{text}{headers}\r\n{body}").as_bytes())?;
        let (stream, headers, unread) = (BufReader::new(stream), Vec::new(), Vec::new());
        Ok(Exchange { stream, status: None, headers, unread, is_over: false })
    }

    /// Sends the request, and returns the status and the body of the response.
    pub fn fetch(self, stream: impl Read + Write) -> io::Result<(u16, String)> {
        self.send(stream)?.try_finish()
    }
}

/// A request whose response has not been read completely. The methods that return no
/// [`io::Result`] fail the test on an I/O error.
pub struct Exchange<S = TcpStream> {
    stream: BufReader<S>,
    status: Option<u16>,
    headers: Vec<String>,
    unread: Vec<u8>,
    is_over: bool,
}

impl<S: Read + Write> Exchange<S> {
    /// Sends a chunk of the request body. An empty one ends the body.
    pub fn write(&mut self, text: &str) {
        let chunk = format!("{:x}\r\n{text}\r\n", text.len());
        self.stream.get_mut().write_all(chunk.as_bytes()).unwrap();
    }

    /// The status of the response.
    pub fn status(&mut self) -> u16 {
        self.read_head().unwrap()
    }

    /// A header of the response.
    pub fn header(&mut self, name: &str) -> Option<String> {
        self.status();
        let mut headers = self.headers.iter().filter_map(|line| line.split_once(": "));
        headers.find(|(given, _)| given.eq_ignore_ascii_case(name)).map(|(_, it)| it.to_owned())
    }

    /// The next line of a stream, with `result` or `error`. `None` at its end.
    #[expect(clippy::should_implement_trait, reason = "a test reads one message at a time")]
    pub fn next(&mut self) -> Option<Value> {
        self.line().map(|line| serde_json::from_str(&line).unwrap())
    }

    /// The next line of the body, without its line feed. `None` at its end.
    pub fn line(&mut self) -> Option<String> {
        self.try_line().unwrap()
    }

    /// As [`Exchange::line`], for a server that may go away.
    pub fn try_line(&mut self) -> io::Result<Option<String>> {
        self.read_head()?;
        loop {
            if let Some(end) = self.unread.iter().position(|byte| *byte == b'\n') {
                let line = self.unread.drain(..=end).take(end).collect();
                return String::from_utf8(line).map(Some).map_err(io::Error::other);
            }
            if self.is_over {
                return Ok(None);
            }
            self.read_chunk()?;
        }
    }

    /// The status and the rest of the body.
    pub fn finish(self) -> (u16, String) {
        self.try_finish().unwrap()
    }

    fn try_finish(mut self) -> io::Result<(u16, String)> {
        let status = self.read_head()?;
        while !self.is_over {
            self.read_chunk()?;
        }
        Ok((status, String::from_utf8(self.unread).map_err(io::Error::other)?))
    }

    /// Reads the headers of the response once, and its body if that is not chunked.
    fn read_head(&mut self) -> io::Result<u16> {
        if let Some(status) = self.status {
            return Ok(status);
        }
        let line = self.read_line()?;
        let status = line.split(' ').nth(1).and_then(|it| it.parse().ok());
        let status = status.ok_or_else(|| io::Error::other(format!("not HTTP: {line}")))?;
        (self.headers, self.status) = (self.read_fields()?, Some(status));
        self.is_over = self.header("transfer-encoding").is_none();
        if let Some(length) = self.header("content-length") {
            self.read_body(length.parse().map_err(io::Error::other)?)?;
        } else if self.is_over && ![204, 304].contains(&status) {
            self.stream.read_to_end(&mut self.unread)?;
        }
        Ok(status)
    }

    fn read_chunk(&mut self) -> io::Result<()> {
        let length = usize::from_str_radix(&self.read_line()?, 16).map_err(io::Error::other)?;
        self.read_body(length)?;
        // This reads the end of the line, and the trailers after the last chunk.
        self.read_fields()?;
        self.is_over = length == 0;
        Ok(())
    }

    /// Reads up to an empty line.
    fn read_fields(&mut self) -> io::Result<Vec<String>> {
        let lines = std::iter::repeat_with(|| self.read_line());
        lines.take_while(|line| !line.as_ref().is_ok_and(String::is_empty)).collect()
    }

    fn read_line(&mut self) -> io::Result<String> {
        let mut line = Vec::new();
        match self.stream.read_until(b'\n', &mut line)? {
            0 => Err(io::ErrorKind::UnexpectedEof.into()),
            _ => Ok(String::from_utf8_lossy(&line).trim_end().to_owned()),
        }
    }

    fn read_body(&mut self, length: usize) -> io::Result<()> {
        let start = self.unread.len();
        self.unread.resize(start + length, 0);
        self.stream.read_exact(&mut self.unread[start..])
    }
}
