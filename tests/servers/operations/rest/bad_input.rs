//! Invalid URLs, methods, hosts and bodies.

use std::io::{Read, Write};
use std::net::{Shutdown, TcpStream};

use super::{failure, get, get_failure, put, request, single};
use crate::http_cluster::Gateway;

/// Sends the head of a request after which the server closes the connection.
fn begin(server: Gateway, line: &str, headers: &str) -> TcpStream {
    let (mut stream, host) = (server.connect(), server.address);
    let head = format!("{line} HTTP/1.1\r\nHost: {host}\r\nConnection: close\r\n{headers}\r\n");
    stream.write_all(head.as_bytes()).unwrap();
    stream
}

fn read_status(stream: &mut TcpStream) -> String {
    let mut line = [0; 12];
    stream.read_exact(&mut line).unwrap();
    String::from_utf8_lossy(&line[9..]).into_owned()
}

#[test]
fn any_key_is_reachable_by_percent_encoding() {
    let (_cluster, server) = single("");
    for (path, query, key) in [
        ("%2Fa", "/a", "/a"),
        ("/b//c/", "/b", "/b//c/"),
        ("%2E%2E", "..", ".."),
        ("d%2F..%2Fe", "d/../", "d/../e"),
        ("f%00%0A", "f%00", "f\0\n"),
        ("g+%20%2525%3F", "g%2B+", "g+ %25?"),
    ] {
        put(server, path, "v");
        assert_eq!(get(server, &format!("/v1/kv/{path}"))["key"], key);
        assert_eq!(get(server, &format!("/v1/kv?prefix={query}"))["entries"][0]["key"], key);
    }
}

#[test]
fn invalid_requests_get_a_clear_error_and_write_nothing() {
    let (_cluster, server) = single("");
    let revision = put(server, "k", "v");
    let write = |url: &str, headers| failure(request(server, "PUT", url, headers, "new"));
    for key in ["", "..", "a/../k", "./k", "k%", "k%0", "k%zz", "k%+1"] {
        assert_eq!(write(&format!("/v1/kv/{key}"), ""), "400 usage", "{key}");
    }
    for query in ["tll=1s", "ttl", "ttl=0", "ttl=5ms", "ttl=1&ttl=1", "fence=", "fence=k", "rev=2"]
    {
        assert_eq!(write(&format!("/v1/kv/k?{query}"), ""), "400 usage", "{query}");
    }
    for query in
        ["limit=0", "limit=-1", "rev=%2B2", "stale=maybe", "prefix=%", "cursor=x", "key=k&prefix=k"]
    {
        assert_eq!(get_failure(server, &format!("/v1/kv?{query}")), "400 usage", "{query}");
    }
    assert_eq!(get_failure(server, "/v1/watch?key=a&prefix=a"), "400 usage");
    assert_eq!(get_failure(server, "/v1/watch?key="), "400 usage");
    assert_eq!(get_failure(server, "/v1/kv/k%00"), "404 not_found");
    assert_eq!(get_failure(server, "/v1/../v1/kv/k"), "404 usage");
    assert_eq!(write("/v1/kv/k", "Content-Range: bytes 0-2/9\r\n"), "400 usage");
    assert_eq!(write("/v1/kv/k", "Host: other.test\r\n"), "421 refused");
    assert_eq!(write("/v1/kv/k", "Origin: http://other.test\r\n"), "403 refused");
    for (method, path, status, allowed) in [
        ("POST", "/v1/kv/k", 405, "GET, HEAD, PUT, DELETE"),
        ("DELETE", "/v1/kv?prefix=", 405, "GET, HEAD"),
        ("OPTIONS", "/v1/watch", 200, "GET, HEAD"),
    ] {
        let mut response = server.send(method, path, "", "");
        assert_eq!(
            (response.status(), response.header("allow").unwrap()),
            (status, allowed.into())
        );
    }
    for (path, header) in [("/v1/kv/k", "content-length: 1\r\n"), ("/v1/watch", "event-stream")] {
        let mut response = String::new();
        begin(server, &format!("HEAD {path}"), "").read_to_string(&mut response).unwrap();
        assert!(response.contains(header) && response.ends_with("\r\n\r\n"), "{response}");
    }
    assert_eq!(get(server, "/v1/status")["revision"], revision);
}

#[test]
fn oversized_endless_and_incomplete_bodies_write_nothing_and_delay_no_other_client() {
    const VALUE_BYTES_MAX: usize = 1536 << 10;
    let (_cluster, server) = single("");
    let mut stalled = begin(server, "PUT /v1/kv/k", "Content-Length: 10\r\n");
    stalled.write_all(b"12345").unwrap();

    let revision = put(server, "k", &"v".repeat(VALUE_BYTES_MAX));
    // This client reads nothing until it has sent everything.
    for bytes in [VALUE_BYTES_MAX + 1, 20 << 20] {
        let response = request(server, "PUT", "/v1/kv/k", "", &"v".repeat(bytes));
        assert_eq!(failure(response), "413 refused");
    }
    let announced = "Content-Length: 999999999999\r\nExpect: 100-continue\r\n";
    assert_eq!(read_status(&mut begin(server, "PUT /v1/kv/k", announced)), "413");

    let mut endless = begin(server, "PUT /v1/kv/k", "Transfer-Encoding: chunked\r\n");
    let mut sender = endless.try_clone().unwrap();
    let sender = std::thread::spawn(move || {
        let chunk = format!("10000\r\n{}\r\n", "v".repeat(0x10000));
        (0..4096).any(|_| sender.write_all(chunk.as_bytes()).is_err())
    });
    assert_eq!(read_status(&mut endless), "413");
    assert!(sender.join().unwrap(), "the server has accepted 256 MiB");

    // The server either reports the incomplete body or closes the connection.
    stalled.shutdown(Shutdown::Write).unwrap();
    let _ = stalled.read_to_end(&mut Vec::new());
    assert_eq!(get(server, "/v1/status")["revision"], revision);

    let mut chunked = server.send("PUT", "/v1/kv/k", "Transfer-Encoding: chunked\r\n", "");
    ["a", "b", ""].into_iter().for_each(|chunk| chunked.write(chunk));
    assert_eq!(chunked.status(), 200);
    assert_eq!(server.get("/v1/kv/k"), (200, "ab".into()));
}
