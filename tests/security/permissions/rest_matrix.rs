//! Every route of the REST API, as every caller and with every kind of credentials.

use std::collections::{BTreeMap, BTreeSet};

use h2::RecvStream;
use serde_json::{Value, json};
use verify::cluster::eventually;

use crate::permissions::calls::{Client, next_text};
use crate::permissions::fixture::{Fixture, LIMIT, base64, key, range, with};
use crate::permissions::rules::Need::{Read, ReadWrite, Root, User, Write};
use crate::permissions::rules::Span::{Narrow, Wide};
use crate::permissions::rules::{Outcome, Rule, USERS, Who};

/// A method, a URL, a header or nothing, and the rule. `{rev}` stands for the current revision, and
/// `{cursor}` for the cursor that `root` gets from the same path with `prefix=k/`. The text after a
/// space in the URL is the body.
type Case = (&'static str, &'static str, Option<(&'static str, &'static str)>, Rule);

fn cases() -> Vec<Case> {
    let (keys, lost) = (Fixture::put_keys, ReadWrite(Narrow).failing("lease_lost"));
    let failed = ReadWrite(Narrow).failing("condition_failed");
    vec![
        ("GET", "/v1/kv/k/a", None, Read(Narrow).after(keys)),
        ("GET", "/v1/kv/k/b?rev={rev}&stale", None, Read(Wide).into()),
        ("GET", "/v1/kv/k/b?rev=99999999999", None, Read(Wide).failing("future")),
        ("GET", "/v1/kv/k/missing", None, Read(Wide).failing("not_found")),
        ("GET", "/v1/kv/k/a", Some(("if-match", "\"1\"")), Read(Narrow).failing("condition")),
        ("GET", "/v1/kv/k%2F..%2Fx%00", None, Read(Narrow).failing("not_found")),
        ("GET", "/v1/kv/x%2F..%2Fk%2Fa", None, Root.failing("not_found")),
        ("PUT", "/v1/kv/k/a", None, Write(Narrow).into()),
        ("PUT", "/v1/kv/k/a?ttl=1h", None, Write(Narrow).into()),
        ("PUT", "/v1/kv/k/a", Some(("if-match", "*")), ReadWrite(Narrow).into()),
        ("PUT", "/v1/kv/k/a", Some(("if-match", "W/\"1\"")), failed),
        ("PUT", "/v1/kv/k/a", Some(("if-none-match", "*")), failed),
        ("PUT", "/v1/kv/k/a", Some(("if-none-match", "\"x\"")), ReadWrite(Narrow).into()),
        ("PUT", "/v1/kv/k/a?fence=k/a:1", None, lost),
        ("PUT", "/v1/kv/k/a?fence=x:1", None, Root.failing("lease_lost")),
        ("DELETE", "/v1/kv/k/b", None, Write(Wide).after(keys)),
        ("DELETE", "/v1/kv/k/a", Some(("if-match", "*")), ReadWrite(Narrow).after(keys)),
        ("DELETE", "/v1/kv/k/a?fence=k/a:1", None, lost),
        ("GET", "/v1/kv", None, Root.after(keys)),
        ("GET", "/v1/kv?prefix=k/a&limit=1", None, Read(Narrow).into()),
        ("GET", "/v1/kv?prefix=k/&keys_only&stale&rev={rev}", None, Read(Wide).into()),
        ("GET", "/v1/kv?delimiter=/", None, Root.into()),
        ("GET", "/v1/kv?prefix=k/&delimiter=a", None, Read(Wide).into()),
        ("GET", "/v1/kv?search=k/a", None, Root.into()),
        ("GET", "/v1/kv?prefix=k/&search=a", None, Read(Wide).into()),
        ("GET", "/v1/kv?prefix=k/&search=a&end=k/b", None, Read(Narrow).into()),
        ("GET", "/v1/kv?key=k/a", None, Read(Narrow).into()),
        ("GET", "/v1/kv?start=k/a&end=k/b", None, Read(Narrow).into()),
        ("GET", "/v1/kv?prefix=k/&end=k/b", None, Read(Narrow).into()),
        ("GET", "/v1/kv?prefix=k/&start=a&end=z", None, Read(Wide).into()),
        ("GET", "/v1/kv?start=k/a", None, Root.into()),
        ("GET", "/v1/kv?cursor={cursor}", None, Read(Wide).into()),
        ("GET", "/v1/activity", None, Root.into()),
        ("GET", "/v1/activity?long", None, Root.into()),
        ("GET", "/v1/usage", None, Root.into()),
        ("GET", "/v1/usage?prefix=k/&delimiter=/&depth=1&limit=5&stale", None, Read(Wide).into()),
        ("GET", "/v1/history", None, Root.into()),
        ("GET", "/v1/history?key=k/a&limit=1", None, Read(Narrow).into()),
        ("GET", "/v1/history?prefix=k/&rev={rev}&stale", None, Read(Wide).into()),
        ("GET", "/v1/history?cursor={cursor}", None, Read(Wide).into()),
        ("GET", "/v1/watch", None, Root.into()),
        ("GET", "/v1/watch?key=k/a&prev", None, Read(Narrow).into()),
        ("GET", "/v1/watch?prefix=k/&rev={rev}", None, Read(Wide).into()),
        ("GET", "/v1/watch?key=k/b&rev=99999999999", None, Read(Wide).failing("future")),
        ("GET", "/v1/watch?prefix=k/&after={rev}.1", None, Read(Wide).into()),
        ("GET", "/v1/status", None, User.into()),
        ("GET", "/v1/cluster", None, User.into()),
        ("GET", "/v1/cluster?local", None, User.into()),
        ("GET", "/v1/user", None, User.into()),
        ("GET", "/v1/events", None, Root.into()),
        ("POST", "/v1/request GET /v1/kv/k/a\n", None, Read(Narrow).after(keys)),
        ("POST", "/v1/request PUT /v1/kv/k/a\n", None, Write(Narrow).into()),
        ("POST", "/v1/request GET /v1/kv?prefix=k/\n", None, Read(Wide).into()),
        ("POST", "/v1/request GET /v1/events\n", None, Root.into()),
    ]
}

pub(crate) fn every_route_and_parameter_has_a_case(_: &mut Fixture) {
    // A login and a logout need no permission. `tests/servers/operations/rest/tokens.rs` has them.
    for route in kvhttp::rest_routes().iter().filter(|route| route.path != "/v1/token") {
        let queries = cases().into_iter().filter_map(|(method, url, ..)| {
            let url = url.split(' ').next()?;
            let (path, query) = url.split_once('?').unwrap_or((url, ""));
            let has_key = route.path.ends_with('/') && path.starts_with(route.path);
            (method == route.method && (has_key || path == route.path)).then_some(query)
        });
        let names = queries.flat_map(|it| it.split('&')).filter_map(|it| it.split('=').next());
        let mut covered: BTreeSet<_> = names.collect();
        assert!(!covered.is_empty(), "{route:?}");
        covered.remove("");
        assert_eq!(covered, route.parameters.iter().copied().collect(), "{route:?}");
    }
}

fn outcome(fixture: &Fixture, client: &Client, method: &str, url: &str) -> Outcome {
    let (status, mut body) = client.request(fixture, method, url);
    if status == 200 {
        return Outcome::Allowed;
    }
    let error: String = std::iter::from_fn(|| next_text(fixture, &mut body)).collect();
    match status {
        401 if error.contains("authentication is required") => Outcome::LoginRequired,
        401 => Outcome::InvalidLogin,
        403 => Outcome::Denied,
        _ => Outcome::Failed(error),
    }
}

fn get_json(fixture: &Fixture, client: &Client, url: &str) -> Value {
    let (status, body) = client.get(fixture, url);
    assert_eq!(status, 200, "{url}: {body}");
    serde_json::from_str(&body).unwrap()
}

fn first_cursor(fixture: &Fixture, client: &Client, path: &str) -> String {
    let page = get_json(fixture, client, &format!("{path}?prefix=k/&limit=1"));
    page["cursor"].as_str().unwrap().to_owned()
}

fn basic(client: Client, user: &str, password: &str) -> Client {
    client.with_header("authorization", &format!("Basic {}", base64(format!("{user}:{password}"))))
}

pub(crate) fn rest_allows_exactly_the_permitted_callers(fixture: &mut Fixture) {
    let (_, follower) = fixture.leader_and_follower();
    let callers = [[Who::Anonymous, Who::Invalid, Who::Stranger].as_slice(), &USERS].concat();
    let clients: BTreeMap<Who, Client> =
        callers.iter().map(|who| (*who, Client::of(fixture, follower, *who))).collect();
    let mut mismatches = Vec::new();
    for (method, url, header, rule) in cases() {
        let mut url = url.replace("{rev}", &fixture.revision().to_string());
        // A stale read of that revision must find it on the follower.
        clients[&Who::Root].get(fixture, "/v1/kv/k/a");
        if let Some(path) = url.strip_suffix("?cursor={cursor}") {
            url = format!("{path}?cursor={}", first_cursor(fixture, &clients[&Who::Root], path));
        }
        let send = |who| {
            let client = clients[&who].clone();
            let client = header.iter().fold(client, |it, (name, text)| it.with_header(name, text));
            outcome(fixture, &client, method, &url)
        };
        let found = rule.check(fixture, &callers, send).into_iter();
        mismatches.extend(found.map(|it| format!("{method} {url} {header:?}: {it}")));
    }
    assert!(mismatches.is_empty(), "{}", mismatches.join("\n"));
    let head = |who| clients[&who].request(fixture, "HEAD", "/v1/kv/k/a").0;
    assert_eq!([Who::Anonymous, Who::Writer, Who::Reader].map(head), [401, 403, 200]);
}

/// Each header comes with the certificate of `root`, which it must override.
pub(crate) fn passwords_tokens_and_certificates_identify_the_same_users(fixture: &mut Fixture) {
    fixture.put_keys();
    let root = Client::connect(fixture, "s2", Some("root"));
    let with = |value: &str| root.clone().with_header("authorization", value);
    let may = |client: &Client| ["GET", "PUT"].map(|it| outcome(fixture, client, it, "/v1/kv/k/a"));
    let token = fixture.token(Who::Reader);
    for reader in [
        Client::connect(fixture, "s2", Some("reader")),
        basic(root.clone(), "reader", "reader"),
        with(&format!("Bearer {token}")),
        with(&format!("bearer {token}")),
    ] {
        assert_eq!(may(&reader), [Outcome::Allowed, Outcome::Denied]);
    }
    let (wrong, unknown) = (basic(root.clone(), "root", "x"), basic(root.clone(), "nobody", "x"));
    assert_eq!(wrong.get(fixture, "/v1/status"), unknown.get(fixture, "/v1/status"));
    for invalid in [wrong, with("Basic !"), with("Basic cm9vdA=="), with("Digest x"), with("")] {
        assert_eq!(may(&invalid), [Outcome::InvalidLogin, Outcome::InvalidLogin]);
    }
    let twice = with(&token).with_header("authorization", &token);
    assert_eq!(twice.get(fixture, "/v1/status").0, 400);
}

pub(crate) fn only_root_sees_commands_in_the_cluster_overview(fixture: &mut Fixture) {
    fixture.put_keys();
    let (_, follower) = fixture.leader_and_follower();
    // The request of `root` comes first, and fills the server's cache of commands.
    for (who, sees_commands) in [(Who::Root, true), (Who::Reader, false)] {
        let client = Client::of(fixture, follower, who);
        let text = eventually("the reports of all members", LIMIT, || {
            let overview = get_json(fixture, &client, "/v1/cluster");
            let mut members = overview["members"].as_array()?.iter();
            let text = overview.to_string();
            let has_reports = members.all(|it| it["report"]["log"].is_array());
            (has_reports && (text.contains("k/a") || !sees_commands)).then_some(text)
        });
        assert_eq!(text.contains("\"command\""), sees_commands, "{text}");
    }
    assert_eq!(Client::connect(fixture, follower, None).get(fixture, "/").0, 200);
}

pub(crate) fn a_user_sees_its_own_permissions(fixture: &mut Fixture) {
    for (permission, kind) in [
        (range("\0", "\0"), "READ"),
        (key("a"), "WRITE"),
        (range("b/", "b0"), "READWRITE"),
        (with(key("c"), "range_end", base64(b"\xfe")), "READ"),
        (range("d", "\0"), "READ"),
    ] {
        fixture.add_user("varied", Some(with(permission, "permType", kind)));
    }
    let client = basic(Client::connect(fixture, "s2", None), "varied", "varied");
    let permissions = json!([
        { "access": "read", "key": "", "range_end": null, "prefix": true },
        { "access": "write", "key": "a", "prefix": false },
        { "access": "readwrite", "key": "b/", "range_end": "b0", "prefix": true },
        { "access": "read", "key": "c", "range_end_hex": "fe", "prefix": false },
        { "access": "read", "key": "d", "range_end": null, "prefix": false },
    ]);
    let expected =
        json!({ "auth": true, "name": "varied", "root": false, "permissions": permissions });
    assert_eq!(get_json(fixture, &client, "/v1/user"), expected);
    assert_eq!(get_json(fixture, &Client::of(fixture, "s2", Who::Root), "/v1/user")["root"], true);
}

pub(crate) fn basic_auth_writes_nothing_to_the_log(fixture: &mut Fixture) {
    let client = basic(Client::connect(fixture, "s2", None), "unprivileged", "unprivileged");
    let last = || get_json(fixture, &client, "/v1/status")["server"]["last"].as_u64().unwrap();
    let indexes: Vec<u64> = std::iter::repeat_with(last).take(50).collect();
    // The leader adds entries of its own, such as lease checkpoints.
    assert!(indexes[49] - indexes[0] < 10, "{indexes:?}");
}

pub(crate) fn a_revocation_ends_streams_and_cursors(fixture: &mut Fixture) {
    let (_, follower) = fixture.leader_and_follower();
    let (name, role) = (json!({ "name": "viewer" }), json!({ "name": "viewer", "role": "root" }));
    for (method, request, kind, refused) in [
        ("Auth/UserRevokeRole", role, "permission_denied", Outcome::Denied),
        ("Auth/UserDelete", name, "unauthenticated", Outcome::InvalidLogin),
    ] {
        fixture.put_keys();
        fixture.add_user("viewer", None);
        fixture.admin("Auth/UserGrantRole", json!({ "user": "viewer", "role": "root" }));
        let connection = Client::connect(fixture, follower, None);
        let token = connection.clone().with_header("authorization", &fixture.log_in("viewer"));
        let password = basic(connection, "viewer", "viewer");
        let next_page = format!("/v1/kv?cursor={}", first_cursor(fixture, &token, "/v1/kv"));
        let mut streams: Vec<RecvStream> = Vec::new();
        for url in ["/v1/watch?key=k/busy", "/v1/watch?key=k/idle", "/v1/events"] {
            for (status, body) in [&token, &password].map(|it| it.request(fixture, "GET", url)) {
                assert_eq!(status, 200, "{url}");
                streams.push(body);
            }
        }
        fixture.admin(method, request);
        fixture.admin("KV/Put", key("k/busy"));
        for mut body in streams {
            let text: String = std::iter::from_fn(|| next_text(fixture, &mut body)).collect();
            let end = format!("event: error\ndata: {{\"error\":{{\"kind\":\"{kind}\"");
            assert!(text.contains(&end) && !text.contains("k/busy"), "{text}");
        }
        assert_eq!(outcome(fixture, &token, "GET", &next_page), refused);
    }
    fixture.put_keys();
}
