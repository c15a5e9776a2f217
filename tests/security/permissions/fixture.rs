//! Three servers with auth enabled, the users of the matrix, and the administrator's calls.

use std::cell::RefCell;
use std::collections::BTreeMap;
use std::net::SocketAddrV4;
use std::time::Duration;

use base64::prelude::{BASE64_STANDARD, Engine};
use serde_json::{Value, json};
use tokio::runtime::{Builder, Runtime};
use verify::cluster::{Cluster, Settings, eventually};

use crate::permissions::calls::{Client, Protocol};
use crate::permissions::certificates::Authority;
use crate::permissions::rules::{USERS, Who};

/// How long a test waits for something that must happen.
pub(crate) const LIMIT: Duration = Duration::from_secs(60);

/// The ID of the lease that [`Fixture::put_keys`] attaches `k/a` and `k/b` to.
pub(crate) const LEASE: u64 = 7;

pub(crate) const SERVERS: [&str; 3] = ["s1", "s2", "s3"];

const SETTINGS: &str = r#"
[raft]
snapshot_every = "256KiB"
[wal]
segment = "1MiB"
[limits]
value = "256KiB"
request = "384KiB"
[auth]
token_ttl = "24h"
[tls]
cert = "server.crt"
key = "server.key"
ca = "ca.crt"
client_ca = "ca.crt"
"#;

pub(crate) struct Fixture {
    pub(crate) cluster: Cluster,
    pub(crate) authority: Authority,
    /// A connection to `s1` with the certificate of `root`.
    admin: Option<Client>,
    tokens: RefCell<BTreeMap<Who, String>>,
    runtime: Runtime,
}

pub(crate) fn base64(bytes: impl AsRef<[u8]>) -> String {
    BASE64_STANDARD.encode(bytes)
}

pub(crate) fn key(key: &str) -> Value {
    json!({ "key": base64(key) })
}

pub(crate) fn range(key: &str, end: &str) -> Value {
    json!({ "key": base64(key), "range_end": base64(end) })
}

/// A request with one more field.
pub(crate) fn with(mut request: Value, field: &str, value: impl Into<Value>) -> Value {
    request[field] = value.into();
    request
}

impl Fixture {
    pub(crate) fn start() -> Fixture {
        let settings = Settings { servers: 3, extra: SETTINGS.into(), parent: None };
        let cluster = Cluster::with(env!("CARGO_BIN_EXE_kvctl-under-test"), &settings);
        let hosts: Vec<_> = cluster.servers().iter().map(|it| *it.address().ip()).collect();
        let authority = Authority::create(cluster.directory(), &hosts);
        let runtime = Builder::new_current_thread().enable_all().build().unwrap();
        let mut it =
            Fixture { cluster, authority, admin: None, tokens: RefCell::default(), runtime };
        let mut text = std::fs::read_to_string(it.cluster.config()).unwrap();
        for id in SERVERS {
            let line = format!("addr = \"{}\"\n", it.cluster.server(id).address());
            text = text.replace(&line, &format!("{line}http = \"{}\"\n", it.http_address(id)));
        }
        std::fs::write(it.cluster.config(), text).unwrap();
        it.start_servers();
        for who in USERS {
            let (kind, end) = match who {
                Who::Unprivileged | Who::Root => (None, ""),
                Who::Reader => (Some("READ"), "k0"),
                Who::Writer => (Some("WRITE"), "k0"),
                Who::Partial => (Some("READWRITE"), "k/b"),
                _ => (Some("READWRITE"), "k0"),
            };
            it.add_user(&who.name(), kind.map(|kind| with(range("k/", end), "permType", kind)));
        }
        it.enable_auth();
        it.put_keys();
        it
    }

    /// Starts the servers that do not run, and waits until all are healthy.
    pub(crate) fn start_servers(&mut self) {
        self.cluster.start_all();
        for id in SERVERS {
            let client = Client::connect(self, id, None);
            eventually("/health", LIMIT, || (client.get(self, "/health").0 == 200).then_some(()));
        }
        self.admin = Some(Client::connect(self, "s1", Some("root")));
    }

    /// Runs I/O to its end.
    pub(crate) fn wait<T>(&self, future: impl Future<Output = T>) -> T {
        let limited = async { tokio::time::timeout(LIMIT, future).await };
        self.runtime.block_on(limited).expect("a server must respond")
    }

    pub(crate) fn http_address(&self, id: &str) -> SocketAddrV4 {
        let address = self.cluster.server(id).address();
        SocketAddrV4::new(*address.ip(), address.port() + 2000)
    }

    /// Makes a call as `root`. An error is its message.
    pub(crate) fn try_admin(&self, method: &str, request: &Value) -> Result<Value, String> {
        self.admin.as_ref().unwrap().call(self, Protocol::Grpc, method, request)
    }

    /// Makes a call as `root` that must succeed.
    pub(crate) fn admin(&self, method: &str, request: Value) -> Value {
        self.try_admin(method, &request).unwrap_or_else(|error| panic!("{method}: {error}"))
    }

    /// Makes a call as `root` that may find its work done already.
    pub(crate) fn ensure(&self, method: &str, request: Value) {
        if let Err(error) = self.try_admin(method, &request) {
            let is_done = ["already exists", "not found"].iter().any(|it| error.contains(it));
            assert!(is_done, "{method}: {error}");
        }
    }

    /// Adds a user whose password and role are its name.
    pub(crate) fn add_user(&self, name: &str, permission: Option<Value>) {
        self.ensure("Auth/UserAdd", json!({ "name": name, "password": name }));
        self.ensure("Auth/RoleAdd", json!({ "name": name }));
        self.admin("Auth/UserGrantRole", json!({ "user": name, "role": name }));
        if let Some(permission) = permission {
            self.admin("Auth/RoleGrantPermission", json!({ "name": name, "perm": permission }));
        }
    }

    /// Adds a user who may read and write the keys under `k/`.
    pub(crate) fn add_read_writer(&self, name: &str) {
        self.add_user(name, Some(with(range("k/", "k0"), "permType", "READWRITE")));
    }

    /// Takes from a user the role of the same name.
    pub(crate) fn revoke(&self, name: &str) {
        self.admin("Auth/UserRevokeRole", json!({ "name": name, "role": name }));
    }

    /// Enables auth. Disabling it has ended all tokens.
    pub(crate) fn enable_auth(&self) {
        self.admin("Auth/AuthEnable", json!({}));
        self.tokens.borrow_mut().clear();
    }

    pub(crate) fn log_in(&self, name: &str) -> String {
        let login = self.admin("Auth/Authenticate", json!({ "name": name, "password": name }));
        login["token"].as_str().unwrap().to_owned()
    }

    pub(crate) fn token(&self, who: Who) -> String {
        self.tokens.borrow_mut().entry(who).or_insert_with(|| self.log_in(&who.name())).clone()
    }

    /// Replaces all keys under `k/` by `k/a` and `k/b`, on [`LEASE`].
    pub(crate) fn put_keys(&self) {
        self.ensure("Lease/LeaseGrant", json!({ "ID": LEASE, "TTL": 3600 }));
        let put = |name| json!({ "request_put": with(key(name), "lease", LEASE) });
        let delete = |from, to| json!({ "request_delete_range": range(from, to) });
        let success = [put("k/a"), put("k/b"), delete("k/a\0", "k/b"), delete("k/b\0", "k0")];
        self.admin("KV/Txn", json!({ "success": success }));
    }

    pub(crate) fn revision(&self) -> u64 {
        let response = self.admin("KV/Range", key("k/a"));
        response["header"]["revision"].as_str().unwrap().parse().unwrap()
    }

    /// Everything that a request can change, apart from timers and sessions.
    pub(crate) fn state(&self) -> Value {
        let auth = self.admin("Auth/AuthStatus", json!({}));
        let leases = self.admin("Lease/LeaseLeases", json!({}));
        let mut leases: Vec<_> = leases["leases"].as_array().into_iter().flatten().collect();
        leases.sort_by_key(|lease| lease["ID"].as_str());
        json!({
            "auth": [auth["enabled"], auth["authRevision"]],
            "revision": auth["header"]["revision"],
            "compacted": self.admin("Maintenance/HashKV", json!({}))["compact_revision"],
            "leases": leases,
        })
    }

    /// The leader, and a follower other than `s1`.
    pub(crate) fn leader_and_follower(&self) -> (&'static str, &'static str) {
        let members = self.admin("Cluster/MemberList", json!({ "linearizable": true }));
        let leader = eventually("a leader", LIMIT, || {
            let leader = &self.admin("Maintenance/Status", json!({}))["leader"];
            let member = members["members"].as_array()?.iter().find(|it| it["ID"] == *leader)?;
            SERVERS.into_iter().find(|id| member["name"] == *id)
        });
        (leader, if leader == "s2" { "s3" } else { "s2" })
    }
}
