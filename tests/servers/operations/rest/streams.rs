//! Watches, and the events of a server.

use serde_json::json;

use super::{EventSource, failure, get, jsonl, put, request, single};
use crate::http_cluster::{Gateway, LIMIT, started};

#[test]
fn a_watch_resumes_after_every_event_on_every_server() {
    let cluster = started(3, "");
    let servers: Vec<Gateway> = cluster.servers().iter().map(Gateway::of).collect();
    let url = "/v1/watch?prefix=a/&prev";
    let mut live = EventSource::open(servers[0], url, "");
    let greeting = [live.exchange.line().unwrap(), live.exchange.line().unwrap()];
    let mut ids = vec![greeting[1].strip_prefix("id: ").unwrap().to_owned()];

    // Large values end pages inside a transaction, and between a change and its previous version.
    let large = "v".repeat(270_000);
    let first = put(servers[1], "a/2", &large);
    let txn = format!("set a/3 x; set b x; set a/2 y; set a/1 {large}; set a/4 x; set c x");
    cluster.kvctl_with_input(&["txn"], txn.as_bytes()).expect_code(0);
    cluster.kvctl(&["txn", "--text", "del a/3; del a/4"]).expect_code(0);
    let last = put(servers[2], "a/end", "line\n\ndata: x");
    let expected = jsonl(&cluster, &format!("watch --prefix a/ --prev --rev {first} --limit 8"));
    for event in &expected {
        assert!(live.next().as_ref() == Some(event), "after {ids:?}");
        ids.push(live.last_id.clone());
    }
    assert_eq!((&ids[2], &ids[8]), (&format!("{}.1", first + 1), &last.to_string()));

    for (received, id) in ids.iter().enumerate().take(expected.len()) {
        let (url, header) = match received % 2 {
            0 => (format!("{url}&rev={first}"), format!("Last-Event-ID: {id}\r\n")),
            _ => (format!("{url}&after={id}"), String::new()),
        };
        let mut resumed = EventSource::open(servers[received % 3], &url, &header);
        for event in &expected[received..] {
            assert!(resumed.next().as_ref() == Some(event), "after {id}");
        }
    }

    // The ID of a revision's last event needs nothing of that revision.
    cluster.kvctl(&["compact", &last.to_string()]).expect_code(0);
    let resume = |id: &str| format!("Last-Event-ID: {id}\r\n");
    let mut resumed = EventSource::open(servers[1], url, &resume(&ids[7]));
    assert_eq!(resumed.next().unwrap()["key"], "a/end");
    for (id, error) in [(&*ids[6], "410 compacted"), ("999", "400 refused"), ("3.0", "400 usage")] {
        assert_eq!(failure(request(servers[1], "GET", url, &resume(id), "")), error);
    }
}

#[test]
fn streams_end_when_their_token_expires() {
    let (cluster, server) = single("[auth]\ntoken_ttl = \"3s\"");
    cluster.kvctl_with_input(&["user", "add", "root"], b"secret\n").expect_code(0);
    cluster.kvctl(&["user", "grant-role", "root", "root"]).expect_code(0);
    cluster.kvctl(&["auth", "enable"]).expect_code(0);
    let mut anonymous = server.send("GET", "/v1/watch", "", "");
    assert!(anonymous.header("www-authenticate").unwrap().starts_with("Basic "));
    let mut script = server.send("GET", "/v1/user", "X-Requested-With: fetch\r\n", "");
    assert_eq!(script.header("www-authenticate").unwrap(), "Bearer realm=\"kvctl\"");
    let login = json!({ "name": "root", "password": "secret" });
    let token = server.call("/v3/auth/authenticate", &login)["token"].clone();
    let header = format!("Authorization: Bearer {}\r\n", token.as_str().unwrap());
    for stream in ["/v1/watch", "/v1/events"].map(|url| EventSource::open(server, url, &header)) {
        assert_eq!(stream.end(), "unauthenticated");
    }
}

#[test]
fn a_server_reports_an_election_in_its_events_and_status_and_ends_its_streams_when_it_stops() {
    let mut cluster = started(3, "");
    let id = cluster.follower();
    let server = Gateway::of(cluster.server(&id));
    let mut events = EventSource::open(server, "/v1/events", "");
    let watch = EventSource::open(server, "/v1/watch", "");
    cluster.transfer_leadership(&id);
    let event = events.next().unwrap();
    let logged = cluster.server(&id).events();
    logged.wait_for("the same event", LIMIT, |it| *it == event);

    let status = get(server, "/v1/status");
    assert_eq!((&status["leader"], &status["server"]["role"]), (&json!(id), &json!("leader")));
    let members = status["members"].as_array().unwrap();
    let own = members.iter().find(|member| member["id"] == id).unwrap();
    assert_eq!((members.len(), &own["http"]), (3, &json!(format!("http://{}", server.address))));

    assert!(cluster.server_mut(&id).stop().0.success());
    assert_eq!([watch.end(), events.end()], ["refused", "refused"]);
}
