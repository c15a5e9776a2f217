//! A client of etcd's API that uses TLS and tokens while the servers are upgraded.
//!
//! It logs in at every server that starts, and uses each token on all servers. On one server after
//! the other it renews a lease, puts a key, and increments two keys in a nested transaction. The
//! watch on each server must report every increment exactly once and in order.
//!
//! A server is drained before it stops, as by a load balancer. The requests to the other servers
//! continue, so they are still forwarded to a leader that goes away.

use std::collections::BTreeMap;
use std::fs;
use std::net::TcpStream;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex, MutexGuard};
use std::thread::{self, JoinHandle};

use kvstore::tls::{Identity, PemFile, Trust, client_config};
use rustls::{ClientConfig, ClientConnection, StreamOwned};
use serde_json::{Value, json};

use super::record_features::ok;
use super::traffic::PAUSE;
use crate::cluster::{Cluster, Server, eventually};
use crate::http::{Exchange, Gateway, LIMIT, Request, base64};
use crate::pki::{self, Ca};

const PAIR: [&str; 2] = ["etcd/pair/a", "etcd/pair/b"];

type TlsExchange = Exchange<StreamOwned<ClientConnection, TcpStream>>;

/// The client, and the thread that keeps it busy.
pub(super) struct EtcdLoad {
    client: Arc<Mutex<Client>>,
    stop: Arc<AtomicBool>,
    thread: JoinHandle<()>,
}

struct Client {
    tls: Arc<ClientConfig>,
    tokens: Vec<String>,
    lease: Value,
    members: BTreeMap<String, Member>,
    /// The revision of each increment.
    increments: Vec<u64>,
}

struct Member {
    gateway: Gateway,
    /// `None` while the server is drained.
    watch: Option<TlsExchange>,
    /// The number of increments that its watches have reported.
    watched: usize,
}

/// Starts a cluster with mutual TLS, auth and etcd's API, and a client of that API.
pub(super) fn start_secured(cluster: &mut Cluster) -> EtcdLoad {
    let ca = Ca::new("upgrade");
    // All servers are on one host, including those that join.
    let server = ca.issue(pki::server(&cluster.server("s1").address().ip().to_string()));
    let root = ca.issue(pki::client("root"));
    let write = |name: &str, text: &str| {
        let path = cluster.directory().join(name);
        fs::write(&path, text).expect("the directory is writable");
        path
    };
    let (ca_file, own, client) = (
        write("ca.pem", &ca.root),
        write("server.pem", &(server.cert + &server.key)),
        write("root.pem", &format!("{}{}", root.cert, root.key)),
    );
    cluster.servers().iter().for_each(|server| cluster.add_http_address(server.id()));
    let config = fs::read_to_string(cluster.config()).expect("it was written");
    let tables = format!(
        "[tls]\ncert = {own:?}\nkey = {own:?}\nca = {ca_file:?}\nclient_ca = {ca_file:?}\n\
         [tls.client]\ncert = {client:?}\nkey = {client:?}\n[auth]\ntoken_ttl = \"24h\"\n"
    );
    write("kv.toml", &(config + &tables));
    cluster.start_all();
    for line in [
        "user add root --no-password",
        "user grant-role root root",
        "role add app",
        "role grant-permission app readwrite --prefix etcd/",
        "user add app:secret",
        "user grant-role app app",
        "auth enable",
    ] {
        ok(cluster, line);
    }
    let file = |text: &str| PemFile::from_bytes("a test file", text);
    let trust = Trust::new(&file(&ca.root), None).expect("the CA is valid");
    let identity = Identity::new(&file(&root.cert), &file(&root.key)).expect("the key is valid");
    let mut tls = client_config(&trust, Some(&identity)).expect("the settings are valid");
    tls.alpn_protocols.clear();
    EtcdLoad::start(cluster, tls)
}

impl EtcdLoad {
    fn start(cluster: &Cluster, tls: ClientConfig) -> EtcdLoad {
        PAIR.iter().for_each(|key| drop(ok(cluster, &format!("set {key} 0"))));
        let (tokens, lease, members, increments) = Default::default();
        let mut client = Client { tls: Arc::new(tls), tokens, lease, members, increments };
        cluster.servers().iter().for_each(|server| client.add(server));
        let (gateway, grant) = (client.members["s1"].gateway, json!({ "TTL": 3600 }));
        client.lease =
            client.call(gateway, &client.tokens[0], "lease/grant", &grant).0["ID"].take();
        let (client, stop) = (Arc::new(Mutex::new(client)), Arc::new(AtomicBool::new(false)));
        let (shared, stopped) = (Arc::clone(&client), Arc::clone(&stop));
        let thread = thread::spawn(move || {
            while !stopped.load(Ordering::Relaxed) {
                shared.lock().expect("the client has not failed").use_every_server();
                thread::sleep(3 * PAUSE);
            }
        });
        EtcdLoad { client, stop, thread }
    }

    fn client(&self) -> MutexGuard<'_, Client> {
        self.client.lock().expect("the client has not failed")
    }

    /// Starts to use a server that has caught up.
    pub(super) fn add(&self, server: &Server) {
        self.client().add(server);
    }

    /// Stops using a server.
    pub(super) fn drain(&self, id: &str) {
        self.client().members.get_mut(id).expect("the server was added").watch = None;
    }

    /// Sends each kind of request to every server that is not drained.
    pub(super) fn use_every_server(&self) {
        self.client().use_every_server();
    }

    /// Stops the client, and checks that its lease still has its key.
    pub(super) fn finish(self) {
        self.stop.store(true, Ordering::Relaxed);
        self.thread.join().expect("the client has not failed");
        let client = self.client.lock().expect("the client has not failed");
        let (gateway, token) = (client.members["s1"].gateway, &client.tokens[0]);
        let request = json!({ "ID": client.lease, "keys": true });
        let lease = client.call(gateway, token, "lease/timetolive", &request).0;
        assert_eq!(lease["keys"], json!([base64("etcd/leased")]), "{lease}");
        let (increments, tokens) = (client.increments.len(), client.tokens.len());
        eprintln!("etcd client: {increments} nested transactions, all watched; {tokens} tokens");
    }
}

impl Client {
    fn send(&self, gateway: Gateway, token: &str, path: &str, request: &Value) -> TlsExchange {
        let name = std::net::IpAddr::from(*gateway.address.ip()).into();
        let session = ClientConnection::new(Arc::clone(&self.tls), name).expect("a TLS session");
        let request = Request {
            line: &format!("POST /v3/{path}"),
            host: &gateway.address.to_string(),
            headers: &format!("Authorization: {token}\r\n"),
            body: &request.to_string(),
        };
        request.send(StreamOwned::new(session, gateway.connect())).expect("the server is running")
    }

    /// Retries a call while the cluster is unavailable. Returns the response, and whether an
    /// earlier attempt may have been applied.
    fn call(&self, gateway: Gateway, token: &str, path: &str, request: &Value) -> (Value, bool) {
        let mut attempts = 0;
        let response = eventually(path, LIMIT, || {
            attempts += 1;
            let (status, body) = self.send(gateway, token, path, request).finish();
            assert!([200, 503, 504].contains(&status), "{path}: {status} {body}");
            let response: Value = serde_json::from_str(&body).expect("the response is JSON");
            // A stream reports its error in the body.
            (status == 200 && response["error"].is_null()).then_some(response)
        });
        (response, attempts > 1)
    }

    fn add(&mut self, server: &Server) {
        let gateway = Gateway::of(server);
        eventually("the HTTP address", LIMIT, || TcpStream::connect(gateway.address).ok());
        let login = json!({ "name": "app", "password": "secret" });
        let login = self.call(gateway, "", "auth/authenticate", &login).0;
        let token = login["token"].as_str().expect("a login returns a token");
        self.tokens.push(token.to_owned());

        let watched = self.members.get(server.id()).map_or(0, |member| member.watched);
        // If the watch has missed nothing, it starts after the current revision.
        let start = self.increments.get(watched).copied().unwrap_or(0);
        // This linearizable read makes sure that the server has applied all earlier changes.
        self.call(gateway, token, "kv/range", &json!({ "key": base64(PAIR[0]) }));
        let (key, end) = (base64("etcd/pair/"), base64("etcd/pair0"));
        let create = json!({ "key": key, "range_end": end, "start_revision": start });
        let mut watch = self.send(gateway, token, "watch", &json!({ "create_request": create }));
        let created = watch.next().expect("the watch responds");
        assert_eq!(created["result"]["created"], true, "{created}");
        self.members.insert(server.id().into(), Member { gateway, watch: Some(watch), watched });
        self.check_tokens(gateway);
    }

    /// Checks that a server that has started accepts all tokens, that all servers accept its own,
    /// and that no token allows more than the user's role.
    fn check_tokens(&self, started: Gateway) {
        let newest = self.tokens.last().expect("the server has issued a token");
        let active = self.members.values().filter(|member| member.watch.is_some());
        let elsewhere = active.map(|member| (member.gateway, newest));
        for (gateway, token) in self.tokens.iter().map(|token| (started, token)).chain(elsewhere) {
            self.call(gateway, token, "kv/range", &json!({ "key": base64(PAIR[0]) }));
            let status = eventually("a denial", LIMIT, || {
                let other = json!({ "key": base64("other") });
                Some(self.send(gateway, token, "kv/range", &other).status()).filter(|it| *it < 500)
            });
            assert_eq!(status, 403);
        }
    }

    fn use_every_server(&mut self) {
        let active = self.members.values().filter(|member| member.watch.is_some());
        for gateway in active.map(|member| member.gateway).collect::<Vec<_>>() {
            let token = &self.tokens[self.increments.len() % self.tokens.len()];
            let lease = &self.lease;
            let renewed = self.call(gateway, token, "lease/keepalive", &json!({ "ID": lease })).0;
            assert_eq!(renewed["result"]["TTL"], "3600", "{renewed}");
            let put = json!({ "key": base64("etcd/leased"), "value": base64("1"), "lease": lease });
            self.call(gateway, token, "kv/put", &put);
            let revision = self.increment(gateway, token);
            self.increments.push(revision);
        }
        self.members.values_mut().for_each(|member| member.check_watch(&self.increments));
    }

    /// Increments both keys, and returns the revision of that change.
    fn increment(&self, gateway: Gateway, token: &str) -> u64 {
        let count = self.increments.len();
        let (old, new) = (base64(count.to_string()), base64((count + 1).to_string()));
        let is_old = |key| json!([{ "key": base64(key), "target": "VALUE", "value": old }]);
        let puts = PAIR.map(|key| json!({ "request_put": { "key": base64(key), "value": new } }));
        let nested = json!({ "request_txn": { "compare": is_old(PAIR[1]), "success": puts } });
        let read = json!({ "request_range": { "key": base64(PAIR[0]) } });
        let txn = json!({ "compare": is_old(PAIR[0]), "success": [nested], "failure": [read] });
        let (response, was_retried) = self.call(gateway, token, "kv/txn", &txn);
        let first = &response["responses"][0];
        let revision = if first["response_txn"]["succeeded"] == true {
            &response["header"]["revision"]
        } else {
            let found = &first["response_range"]["kvs"][0];
            assert!(was_retried && found["value"] == new, "increment {count}: {response}");
            &found["mod_revision"]
        };
        revision.as_str().and_then(|it| it.parse().ok()).expect("a revision is a number")
    }
}

impl Member {
    /// Reads the watch until it has reported the increments at all these revisions.
    fn check_watch(&mut self, increments: &[u64]) {
        let Some(watch) = &mut self.watch else { return };
        while self.watched < increments.len() {
            let response = watch.next().expect("the watch continues");
            let events = response["result"]["events"].as_array();
            for pair in events.unwrap_or_else(|| panic!("no events: {response}")).chunks(2) {
                let revision = increments.get(self.watched).map(u64::to_string);
                self.watched += 1;
                let value = base64(self.watched.to_string());
                let expected = PAIR.map(|key| json!([base64(key), value, revision]));
                let fields = |it: &Value| json!([it["key"], it["value"], it["mod_revision"]]);
                assert_eq!(pair.iter().map(|it| fields(&it["kv"])).collect::<Vec<_>>(), expected);
            }
        }
    }
}
