//! How clients connect and log in to a member that has etcd's flags.

use std::fs;
use std::os::unix::net::UnixStream;
use std::time::{Duration, Instant};

use base64::prelude::{BASE64_URL_SAFE_NO_PAD, Engine};
use rcgen::{KeyPair, PKCS_ED25519, SigningKey};
use serde_json::{Value, json};
use verify::cluster::eventually;
use verify::http::{Gateway, Request};

use super::machine::{LIMIT, Machine, gateway, member};

const LOGIN: &str = "/v3/auth/authenticate";
const PUT: (&str, &str) = ("/v3/kv/put", r#"{"key": "YQ=="}"#);

/// Returns the credentials of root.
fn enable_auth(server: Gateway) -> Value {
    let root = json!({ "name": "root", "password": "secret" });
    server.call("/v3/auth/user/add", &root);
    server.call("/v3/auth/user/grant", &json!({ "user": "root", "role": "root" }));
    server.call("/v3/auth/enable", &json!({}));
    root
}

fn status(server: Gateway, token: &str, (path, body): (&str, &str)) -> u16 {
    server.send("POST", path, &format!("Authorization: {token}\r\n"), body).status()
}

#[test]
fn a_token_outlives_its_ttl_while_it_is_used() {
    const TTL: Duration = Duration::from_secs(3);
    let (machine, (_, flags)) = (Machine::new(), member("s1"));
    let _member = machine.start(&format!("{flags} --auth-token-ttl={}", TTL.as_secs())).ready();
    let (server, root) = (gateway(&flags), enable_auth(gateway(&flags)));
    // A stall of the machine ends an attempt. Without the extension, every attempt fails.
    eventually("a token to last", LIMIT, || {
        let (login, start) = (server.call(LOGIN, &root), Instant::now());
        eventually("the end of an attempt", LIMIT, || {
            let is_late = start.elapsed() > TTL * 3 / 2;
            let is_valid = status(server, login["token"].as_str().unwrap(), PUT) == 200;
            (is_late || !is_valid).then_some(is_valid.then_some(()))
        })
    });
}

#[test]
fn another_service_signs_jwts_until_the_auth_revision_changes() {
    for has_private_key in [false, true] {
        let (machine, (_, flags)) = (Machine::new(), member("s1"));
        let [key, other] = [(); 2].map(|()| KeyPair::generate_for(&PKCS_ED25519).unwrap());
        let (option, pem) = match has_private_key {
            true => ("priv-key", key.serialize_pem()),
            false => ("pub-key", key.public_key_pem()),
        };
        fs::write(machine.path().join("key"), pem).unwrap();
        let line = format!("{flags} --auth-token=jwt,sign-method=EdDSA,{option}=key");
        let (_member, server) = (machine.start(&line).ready(), gateway(&flags));
        let (code, login) = server.post(LOGIN, &enable_auth(server));
        assert_eq!(code == 200, has_private_key);
        if let Some(issued) = login["token"].as_str() {
            let (signed, signature) = issued.rsplit_once('.').unwrap();
            let expected = BASE64_URL_SAFE_NO_PAD.encode(key.sign(signed.as_bytes()).unwrap());
            assert_eq!((signature, status(server, issued, PUT)), (expected.as_str(), 200));
            assert_eq!(status(server, &format!("{signed}."), PUT), 401);
        }
        let sign = |key: &KeyPair, user: &str| {
            let auth = server.call("/v3/auth/status", &json!({}));
            let revision: u64 = auth["authRevision"].as_str().unwrap().parse().unwrap();
            let claims = json!({ "username": user, "revision": revision }).to_string();
            let parts = [r#"{"alg":"EdDSA"}"#, &claims].map(|it| BASE64_URL_SAFE_NO_PAD.encode(it));
            let signature = key.sign(parts.join(".").as_bytes()).unwrap();
            format!("{}.{}", parts.join("."), BASE64_URL_SAFE_NO_PAD.encode(signature))
        };
        let early = sign(&key, "root");
        let create = json!({ "create_request": { "key": "YQ==" } });
        let mut watch = server.stream("/v3/watch", &format!("Authorization: {early}\r\n"), &create);
        assert_eq!(watch.next().unwrap()["result"]["created"], true);
        assert_eq!(status(server, &early, ("/v3/auth/role/add", r#"{"name": "r"}"#)), 200);
        watch.write(&create.to_string());
        assert!(watch.next().unwrap().to_string().contains("invalid auth token"));
        let tokens = [early, sign(&key, "root"), sign(&other, "root"), sign(&key, "unknown")];
        assert_eq!(tokens.map(|token| status(server, &token, PUT)), [401, 200, 401, 403]);
        assert!(watch.next().unwrap()["result"]["events"].is_array());
    }
}

#[test]
fn clients_use_a_unix_socket_or_a_port_that_the_system_chooses() {
    let (machine, (_, flags)) = (Machine::new(), member("s1"));
    let (socket, host) = (machine.path().join("etcd:0"), *gateway(&flags).address.ip());
    let line = format!(
        "{flags} --listen-client-urls=unix://etcd:0,http://{host}:0 \
         --advertise-client-urls=http://{host}:0"
    );
    // A killed server leaves its socket.
    drop(machine.start(&line).ready());
    let running = machine.start(&line).ready();
    let list = Request { line: "POST /v3/cluster/member/list", host: "h", headers: "", body: "{}" };
    let (_, list) = list.fetch(UnixStream::connect(&socket).unwrap()).unwrap();
    let list: Value = serde_json::from_str(&list).unwrap();
    let url = list["members"][0]["clientURLs"][0].as_str().unwrap();
    Gateway { address: url.trim_start_matches("http://").parse().unwrap() }.wait_until_healthy();

    let second = format!("{} --listen-client-urls=unix://etcd:0", member("s2").1);
    machine.etcd(&second).expect_text(1, "in use");
    running.stop();
    assert!(!socket.exists());
    fs::write(&socket, "not a socket").unwrap();
    machine.etcd(&second).expect_text(1, "in use");
}

#[test]
fn a_lease_outlasts_an_election() {
    let (machine, (_, flags)) = (Machine::new(), member("s1"));
    let _member = machine.start(&format!("{flags} --election-timeout=5000")).ready();
    assert_eq!(gateway(&flags).call("/v3/lease/grant", &json!({ "TTL": 3 }))["TTL"], "8");
}

#[test]
fn flags_decide_which_hosts_and_origins_reach_the_gateway() {
    let (machine, (_, flags)) = (Machine::new(), member("s1"));
    let (server, listed) = (gateway(&flags), "Host: kv:1\r\nOrigin: https://app\r\n");
    let running = machine.start(&format!("{flags} --host-whitelist=kv --cors=https://app")).ready();
    for (method, path, headers, status, origin) in [
        ("POST", PUT.0, "Host: kv\r\n", 200, None),
        ("POST", PUT.0, "Origin: https://app\r\n", 421, None),
        ("POST", PUT.0, "Host: kv\r\nOrigin: http://kv:3000\r\n", 403, None),
        ("POST", PUT.0, listed, 200, Some("https://app")),
        ("OPTIONS", PUT.0, listed, 200, Some("https://app")),
        ("OPTIONS", "/etcdserverpb.KV/Put", listed, 403, None),
        ("PUT", "/v1/kv/a", listed, 403, None),
    ] {
        let mut response = server.send(method, path, headers, PUT.1);
        assert_eq!(response.status(), status, "{method} {headers}");
        assert_eq!(response.header("access-control-allow-origin").as_deref(), origin);
    }
    running.stop();
    let _member = machine.start(&format!("{flags} --enable-grpc-gateway=false")).ready();
    assert_eq!(status(server, "", PUT), 404);
    assert_eq!(["/v1/kv/a", "/version"].map(|path| server.get(path).0), [404, 200]);
}
