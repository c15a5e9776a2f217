//! Clients of the gateway that stop reading. Like etcd, a server keeps their watches.

use std::io::Write;

use serde_json::{Value, json};
use verify::cluster::eventually;
use verify::http::Request;

use super::websocket::Client;
use crate::http_cluster::{Gateway, LIMIT, base64, started};

/// The number of values of 1 MiB. Together they exceed the buffers of a socket.
const VALUES: usize = 10;

#[test]
fn a_paused_watch_outlasts_the_slow_reader_timeout() {
    let cluster = started(1, "");
    let gateway = Gateway::of(cluster.server("s1"));
    let all = json!({ "key": base64("0"), "range_end": base64("a") });
    let create = json!({ "create_request": all });
    let mut http = gateway.stream("/v3/watch", "", &create);
    let mut websocket = Client::open(gateway, "/v3/watch", &[]).unwrap();
    assert_eq!(http.next().unwrap()["result"]["created"], true);
    assert_eq!(websocket.call(&create)["result"]["created"], true);
    let value = base64(vec![b'x'; 1 << 20]);
    for key in 0..VALUES {
        gateway.call("/v3/kv/put", &json!({ "key": base64(key.to_string()), "value": value }));
    }

    // An unread range is not kept, so the end of its connection shows that the timeout has passed.
    let (range, body) = (gateway.connect(), &all.to_string());
    let request = Request { line: "POST /v3/kv/range", host: "localhost", headers: "", body };
    let _unread = request.send(&range).unwrap();
    eventually("the end of the unread range", 2 * LIMIT, || (&range).write_all(b"\n").err());

    let read_all = |next: &mut dyn FnMut() -> Value| {
        let mut events = 0;
        while events < VALUES {
            events += next()["result"]["events"].as_array().unwrap().len();
        }
    };
    read_all(&mut || http.next().unwrap());
    read_all(&mut || websocket.next());
}
