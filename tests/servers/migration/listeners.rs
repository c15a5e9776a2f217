//! Lists of listeners, and TLS that differs between clients and peers.

use std::fs;
use std::io::{Read, Write};
use std::net::{SocketAddrV4, TcpStream};
use std::sync::Arc;
use std::time::Duration;

use bytes::BytesMut;
use kvstore::tls::{Identity, PemFile, Remote, Trust, explain, provider, server_name};
use kvstore::wire::frame::{self, HANDSHAKE_FRAME_BYTES_MAX};
use kvstore::wire::handshake::{PeerHello, VersionRange, Welcome};
use kvstore::wire::{Answer, ClusterClaim, Hello, Role};
use rustls::crypto::CryptoProvider;
use rustls::{CipherSuite, ClientConfig, ClientConnection, StreamOwned};
use serde_json::{Value, json};
use tempfile::TempDir;
use verify::cluster::{Background, Run, eventually, free_addresses, run, shell_command};

use crate::http_cluster::{Gateway, LIMIT, PROGRAM};
use verify::http::{Request, Stream};
use verify::pki::{self, Ca, Pair};

const CLIENT_FILES: &str = "cert = 'server.crt'\nkey = 'server.key'\nca = 'clients-ca.crt'";
const PEER_FILES: &str = "cert = 'peer.crt'\nkey = 'peer.key'\nca = 'peers-ca.crt'";

/// A directory with one CA for clients and one for peers, and the certificates of one host.
struct Site {
    directory: TempDir,
    addresses: Vec<SocketAddrV4>,
    clients: Ca,
    peers: Ca,
}

impl Site {
    fn new() -> Site {
        let (clients, peers) = (Ca::new("clients"), Ca::new("peers"));
        let directory = TempDir::new().unwrap();
        let site = Site { directory, addresses: free_addresses(6), clients, peers };
        site.write("clients-ca.crt", &site.clients.root);
        site.write("peers-ca.crt", &site.peers.root);
        site.install("server", &site.clients.issue(pki::server(&site.host())));
        site.install("peer", &site.peers.issue(pki::server(&site.host())));
        site
    }

    fn host(&self) -> String {
        self.addresses[0].ip().to_string()
    }

    fn write(&self, name: &str, text: &str) {
        fs::write(self.directory.path().join(name), text).unwrap();
    }

    fn install(&self, name: &str, pair: &Pair) {
        self.write(&format!("{name}.crt"), &pair.cert);
        self.write(&format!("{name}.key"), &pair.key);
    }

    /// Writes `kv.toml` with the single server s1. `rest` continues its table.
    fn configure(&self, rest: &str) {
        let server = format!("[[server]]\nid = 's1'\naddr = '{}'", self.addresses[0]);
        self.write("kv.toml", &format!("cluster = 'c'\nwal.segment = '8MiB'\n{server}\n{rest}"));
    }

    fn serve(&self, options: &str) -> Background {
        let line = format!("kvctl serve --log-format text {options}");
        Background::start(PROGRAM, self.directory.path(), &line)
    }

    fn start_alone(&self, rest: &str) -> Background {
        self.configure(rest);
        let server = self.serve("--id s1");
        server.wait_for_text("feature-level");
        server
    }

    fn sh(&self, line: &str) -> Run {
        run(shell_command(PROGRAM, self.directory.path(), line), &[""; 0], b"")
    }

    /// A TLS client that trusts every certificate that the server may have.
    fn tls(&self, protocol: &str, identity: Option<&Pair>) -> Option<ClientConfig> {
        Some(self.tls_with(provider(), protocol, identity))
    }

    fn tls_with(
        &self,
        provider: Arc<CryptoProvider>,
        protocol: &str,
        identity: Option<&Pair>,
    ) -> ClientConfig {
        let file = |text: &str| PemFile::from_bytes("a test file", text);
        let own = fs::read_to_string(self.directory.path().join("data/s1/tls/auto.crt"));
        let roots = [&*self.clients.root, &self.peers.root, &own.unwrap_or_default()].concat();
        let builder = ClientConfig::builder_with_provider(provider);
        let builder = builder.with_safe_default_protocol_versions().unwrap();
        let verifier = Trust::new(&file(&roots), None).unwrap().servers;
        let builder = builder.dangerous().with_custom_certificate_verifier(verifier);
        let mut config = match identity {
            Some(Pair { cert, key }) => {
                let identity = Identity::new(&file(cert), &file(key)).unwrap();
                builder.with_client_cert_resolver(identity.resolver())
            }
            None => builder.with_no_client_auth(),
        };
        config.alpn_protocols = protocol.split_whitespace().map(Vec::from).collect();
        config
    }
}

fn connect(address: SocketAddrV4, tls: Option<ClientConfig>) -> Box<dyn Stream> {
    let socket = TcpStream::connect(address).unwrap();
    socket.set_read_timeout(Some(Duration::from_secs(60))).unwrap();
    match tls {
        None => Box::new(socket),
        Some(tls) => {
            let name = server_name(&address.to_string()).unwrap();
            Box::new(StreamOwned::new(ClientConnection::new(Arc::new(tls), name).unwrap(), socket))
        }
    }
}

fn failed(error: std::io::Error) -> String {
    explain(&error, Remote::Server).unwrap_or_else(|| error.to_string())
}

/// Sends a request on a new connection, and reads until `parse` finds a response.
fn exchange<T>(
    address: SocketAddrV4,
    tls: Option<ClientConfig>,
    request: &[u8],
    parse: impl Fn(&[u8]) -> Option<T>,
) -> Result<T, String> {
    let mut stream = connect(address, tls);
    stream.write_all(request).map_err(failed)?;
    let (mut input, mut chunk) = (Vec::new(), [0; 4096]);
    loop {
        match stream.read(&mut chunk).map_err(failed)? {
            0 => return Err("closed".to_owned()),
            count => input.extend(&chunk[..count]),
        }
        if let Some(response) = parse(&input) {
            return Ok(response);
        }
    }
}

fn hello(address: SocketAddrV4, tls: Option<ClientConfig>, role: Role) -> Result<Welcome, String> {
    let (hello, mut bytes) = (Hello { versions: VersionRange::OURS, role }, BytesMut::new());
    frame::encode(&mut bytes, 0, &hello, HANDSHAKE_FRAME_BYTES_MAX).unwrap();
    exchange(address, tls, &bytes, |input| {
        let frame = frame::decode(&mut input.into(), HANDSHAKE_FRAME_BYTES_MAX).unwrap()?;
        Some(match Answer::decode(frame.kind, &frame.body).unwrap() {
            Answer::Welcome(welcome) => Ok(welcome),
            Answer::Refused(refused) => Err(refused.text),
        })
    })?
}

/// The hello of a server that wants to join the cluster of `member`.
fn joiner(member: Welcome) -> Role {
    let Welcome { cluster, node: to, epoch, timing, .. } = member;
    let (cluster_id, node, to_incarnation) = (None, "s9".to_owned(), None);
    Role::Peer(PeerHello {
        cluster,
        cluster_id,
        node,
        incarnation: 9,
        epoch,
        timing,
        to,
        to_incarnation,
    })
}

/// The status of the response to a GET.
fn get(
    address: SocketAddrV4,
    tls: Option<ClientConfig>,
    host: &str,
    path: &str,
) -> Result<u16, String> {
    let request = Request { line: &format!("GET {path}"), host, ..Request::default() };
    request.fetch(connect(address, tls)).map(|(status, _)| status).map_err(failed)
}

/// The kinds of connection that the peer port of a server with these tables accepts.
fn accepted_connections(client_keys: &str, peer_keys: &str) -> String {
    let site = Site::new();
    let _server = site.start_alone(&format!("[tls]\n{client_keys}\n[tls.peer]\n{peer_keys}"));
    let (address, client) = (site.addresses[0], Role::Client(ClusterClaim::Any));
    let user = site.clients.issue(pki::client("ana"));
    let peer = site.peers.issue(pki::server(&site.host()));
    let clients = [
        ("plaintext", None),
        ("anonymous", site.tls("kvctl", None)),
        ("user-cert", site.tls("kvctl", Some(&user))),
        ("peer-cert", site.tls("kvctl", Some(&peer))),
        ("posing-as-peer", site.tls("kvctl-peer", None)),
    ];
    let clients = clients.map(|(name, tls)| (name, hello(address, tls, client.clone())));
    let member = clients.iter().find_map(|(_, welcome)| welcome.clone().ok()).unwrap();
    let peers = [
        ("plaintext", None),
        ("anonymous", site.tls("kvctl-peer", None)),
        ("user-cert", site.tls("kvctl-peer", Some(&user))),
        ("peer-cert", site.tls("kvctl-peer", Some(&peer))),
        ("posing-as-client", site.tls("kvctl", Some(&user))),
    ];
    let peers = peers.map(|(name, tls)| (name, hello(address, tls, joiner(member.clone()))));
    let [clients, peers] = [clients, peers].map(|results| {
        Vec::from_iter(results.into_iter().filter(|it| it.1.is_ok()).map(|it| it.0)).join(" ")
    });
    format!("{clients} | {peers}")
}

#[test]
fn the_peer_port_is_as_strict_as_the_policy_for_each_side() {
    const ANY_TLS: &str = "anonymous user-cert peer-cert";
    let mutual = format!("{CLIENT_FILES}\nclient_ca = 'clients-ca.crt'");
    let clients = [
        ("mode = 'off'", "plaintext"),
        ("mode = 'auto'", ANY_TLS),
        (CLIENT_FILES, ANY_TLS),
        (&mutual, "user-cert"),
    ];
    let (one_way, verified) = (
        format!("{PEER_FILES}\nclient_auth = false"),
        format!("{PEER_FILES}\nguards_clients = true"),
    );
    let peers = [
        ("mode = 'off'", "plaintext"),
        ("mode = 'auto'", ANY_TLS),
        (&one_way, ANY_TLS),
        (&verified, "peer-cert"),
    ];
    std::thread::scope(|scope| {
        for (client_keys, by_client_policy) in clients {
            scope.spawn(move || {
                for (peer_keys, peers) in peers {
                    let is_guarded = peers == "peer-cert" && by_client_policy != "user-cert";
                    let clients = if is_guarded { "peer-cert" } else { by_client_policy };
                    let accepted = accepted_connections(client_keys, peer_keys);
                    assert_eq!(
                        accepted,
                        format!("{clients} | {peers}"),
                        "{client_keys}\n{peer_keys}"
                    );
                }
            });
        }
    });
}

/// The clients that can read the member list at the peer port of a server with these tables.
fn member_list_readers(client_keys: &str, peer_keys: &str) -> String {
    let mut site = Site::new();
    let revoked = site.peers.issue_revoked(pki::client("revoked"));
    site.write("crl.pem", &site.peers.crl());
    let (address, http) = (site.addresses[0], site.addresses[1]);
    let tables = format!("http = '{http}'\n[tls]\n{client_keys}\n[tls.peer]\n{peer_keys}");
    let _server = site.start_alone(&tables);
    let source = TcpStream::connect(address).unwrap().local_addr().unwrap().ip().to_string();
    let user = site.clients.issue(pki::client("ana"));
    let [nameless, here, elsewhere] =
        [pki::client("ana"), pki::server(&source), pki::server("127.255.255.254")]
            .map(|params| site.peers.issue(params));
    let clients = [
        ("plaintext", None),
        ("anonymous", site.tls("h2 http/1.1", None)),
        ("user", site.tls("http/1.1", Some(&user))),
        ("peer", site.tls("http/1.1", Some(&here))),
        ("nameless", site.tls("http/1.1", Some(&nameless))),
        ("elsewhere", site.tls("http/1.1", Some(&elsewhere))),
        ("revoked", site.tls("http/1.1", Some(&revoked))),
        ("no-alpn-anonymous", site.tls("", None)),
        ("no-alpn-user", site.tls("", Some(&user))),
        ("no-alpn-peer", site.tls("", Some(&here))),
    ];
    let as_client = Role::Client(ClusterClaim::Any);
    hello(address, site.tls("http/1.1", Some(&here)), as_client).unwrap_err();
    let readers = clients
        .into_iter()
        .filter(|(_, tls)| get(address, tls.clone(), "localhost", "/members") == Ok(200));
    Vec::from_iter(readers.map(|(name, _)| name)).join(" ")
}

#[test]
fn the_member_list_at_the_peer_port_needs_the_settings_of_peers() {
    const ANY_TLS: &str = "anonymous user peer nameless elsewhere revoked";
    let mutual = format!("{CLIENT_FILES}\nclient_ca = 'clients-ca.crt'");
    let one_way = format!("{PEER_FILES}\nclient_auth = false");
    let verified = format!("{PEER_FILES}\ncrl = 'crl.pem'\ncheck_source = true");
    let any_tls = format!("{ANY_TLS} no-alpn-anonymous no-alpn-user no-alpn-peer");
    for (client_keys, peer_keys, expected) in [
        (mutual.as_str(), "mode = 'off'", "plaintext"),
        ("mode = 'off'", "mode = 'auto'", &any_tls),
        (CLIENT_FILES, &one_way, &any_tls),
        ("mode = 'off'", &verified, "peer nameless no-alpn-peer"),
        (CLIENT_FILES, &verified, "peer nameless"),
        (&mutual, &verified, "peer nameless"),
    ] {
        let readers = member_list_readers(client_keys, peer_keys);
        assert_eq!(readers, expected, "{client_keys}\n{peer_keys}");
    }
}

#[test]
fn each_listener_serves_its_own_schemes() {
    let site = Site::new();
    let [native, second, https, both, metrics, secure_metrics] = site.addresses[..] else {
        panic!()
    };
    let _server = site.start_alone(&format!(
        "listen = ['{native}', '{second}']\nhttp = ['https://a.test:1', 'b.test:2']\n\
         http_listen = ['{https}', 'https://{both}', 'http://{both}']\n\
         metrics_listen = ['{metrics}', 'https://{secure_metrics}']\n\
         [tls]\n{CLIENT_FILES}\nclient_ca = 'clients-ca.crt'"
    ));
    let user = site.clients.issue(pki::client("ana"));
    let (tls, anonymous) = (|| site.tls("http/1.1", Some(&user)), || site.tls("http/1.1", None));
    for (address, expected) in [
        (https, [Some(400), Some(200), None]),
        (both, [Some(200), Some(200), None]),
        (metrics, [Some(200), None, None]),
        (secure_metrics, [Some(400), Some(200), None]),
    ] {
        let statuses =
            [None, tls(), anonymous()].map(|it| get(address, it, "localhost", "/version").ok());
        assert_eq!(statuses, expected, "{address}");
    }
    assert_eq!(get(secure_metrics, tls(), "localhost", "/v1/status"), Ok(404));
    assert_eq!(get(secure_metrics, tls(), "localhost", "/"), Ok(404));
    let by_host = ["a.test", "b.test", "other.test"].map(|host| get(both, None, host, "/"));
    assert_eq!(by_host, [Ok(200), Ok(200), Ok(421)]);

    site.install("ana", &user);
    let status = site.sh(&format!("kvctl -e {second} --cert ana.crt --key ana.key status -o json"));
    let warning = format!("http://{both} is insecure");
    assert!(status.stderr.contains(&warning), "{status:?}");
    assert!(status.stdout.contains("https://a.test:1"), "{status:?}");
}

#[test]
fn allowed_names_revocation_lists_and_cipher_suites_restrict_connections() {
    let mut site = Site::new();
    let named = |host: &str| pki::for_clients_only(pki::server(host));
    let revoked = site.clients.issue_revoked(named("app.test"));
    site.write("crl.pem", &site.clients.crl());
    let _server = site.start_alone(&format!(
        "[tls]\n{CLIENT_FILES}\nclient_ca = 'clients-ca.crt'\nclient_crl = 'crl.pem'\n\
         allowed_hosts = ['app.test']\nmax_version = '1.2'\n\
         cipher_suites = ['TLS_ECDHE_ECDSA_WITH_AES_256_GCM_SHA384']\n\
         [tls.peer]\n{PEER_FILES}\nallowed_cns = ['a server']"
    ));
    let connect = |tls| hello(site.addresses[0], tls, Role::Client(ClusterClaim::Any));
    let [app, other] = ["app.test", "other.test"].map(|host| site.clients.issue(named(host)));
    let member = connect(site.tls("kvctl", Some(&app))).unwrap();
    assert!(connect(site.tls("kvctl", Some(&other))).unwrap_err().contains("allowed names"));
    assert!(connect(site.tls("kvctl", Some(&revoked))).unwrap_err().contains("revoked"));

    let mut without_it = CryptoProvider::clone(&provider());
    without_it
        .cipher_suites
        .retain(|it| it.suite() != CipherSuite::TLS_ECDHE_ECDSA_WITH_AES_256_GCM_SHA384);
    connect(Some(site.tls_with(Arc::new(without_it), "kvctl", Some(&app)))).unwrap_err();

    let join = |params| {
        let tls = site.tls("kvctl-peer", Some(&site.peers.issue(params)));
        hello(site.addresses[0], tls, joiner(member.clone()))
    };
    let mut params = pki::server(&site.host());
    join(params.clone()).unwrap();
    params.distinguished_name.push(rcgen::DnType::CommonName, "another server");
    assert!(join(params).unwrap_err().contains("allowed names"));
}

#[test]
fn a_common_name_is_a_user_only_if_the_client_ca_is_meant_to_say_so() {
    let mutual = format!("{CLIENT_FILES}\nclient_ca = 'clients-ca.crt'");
    for (tables, is_user) in [
        (format!("{mutual}\n[tls.peer]\nmode = 'off'"), true),
        (format!("{mutual}\ncn_is_user = false"), false),
        (format!("mode = 'off'\n[tls.peer]\n{PEER_FILES}"), false),
    ] {
        let site = Site::new();
        let ca = if tables.contains("client_ca") { &site.clients } else { &site.peers };
        site.install("root", &ca.issue(pki::client("root")));
        let client = "[tls.client]\ncert = 'root.crt'\nkey = 'root.key'";
        let _server = site.start_alone(&format!("[tls]\n{tables}\n{client}"));
        site.sh("kvctl user add root --no-password && kvctl user grant-role root root")
            .expect_code(0);
        site.sh("kvctl auth enable").expect_code(0);
        site.sh("kvctl set k v").expect_code(if is_user { 0 } else { 14 });
    }
}

#[test]
fn servers_replicate_with_every_kind_of_peer_connection() {
    let split = "cert = 'accept.crt'\nkey = 'accept.key'\nca = 'peers-ca.crt'\n\
                 client_cert = 'dial.crt'\nclient_key = 'dial.key'";
    let one_way = format!("{PEER_FILES}\nclient_auth = false");
    std::thread::scope(|scope| {
        for peer_keys in ["mode = 'off'", "mode = 'auto'", &one_way, split] {
            scope.spawn(move || {
                let site = Site::new();
                let mut accept = pki::server(&site.host());
                site.install("dial", &site.peers.issue(pki::for_clients_only(accept.clone())));
                accept.extended_key_usages = vec![rcgen::ExtendedKeyUsagePurpose::ServerAuth];
                site.install("accept", &site.peers.issue(accept));
                let s2 = format!("[[server]]\nid = 's2'\naddr = '{}'", site.addresses[1]);
                site.configure(&format!("{s2}\n[tls]\n{CLIENT_FILES}\n[tls.peer]\n{peer_keys}"));
                let _servers = ["--id s1", "--id s2"].map(|options| site.serve(options));
                site.sh("kvctl set k v").expect_code(0);
                let status = site.sh("kvctl status").stderr;
                let is_reported = status.contains("in the name of any user");
                assert_eq!(is_reported, peer_keys != split, "{status}");
                assert!(!status.contains("will reject"), "{status}");
            });
        }
    });
}

#[test]
fn a_self_signed_certificate_survives_a_restart() {
    let site = Site::new();
    drop(site.start_alone("[tls]\nmode = 'auto'"));
    site.sh("cp data/s1/tls/auto.crt pinned.crt").expect_code(0);
    let _server = site.serve("--id s1");
    site.sh("kvctl --cacert pinned.crt set k v").expect_code(0);
    assert_eq!(site.sh("find data -name auto.key -perm 600").stdout, "data/s1/tls/auto.key\n");
}

/// kubeadm adds a learner, starts it with the list of the members at that time, and promotes it.
#[test]
fn servers_with_outdated_lists_accept_later_members_after_a_restart() {
    let site = Site::new();
    let gateway = Gateway { address: site.addresses[1] };
    let (mut list, mut servers) = (String::new(), Vec::new());
    let serve = |id: &str| site.serve(&format!("--id {id} --config {id}.toml"));
    let change = |action: &str, request: Value| {
        eventually(action, LIMIT, || {
            let (status, body) = gateway.post(&format!("/v3/cluster/member/{action}"), &request);
            (status == 200).then_some(body)
        })
    };
    for id in ["s1", "s2", "s3"] {
        let address = free_addresses(1)[0];
        site.install(id, &site.peers.issue(pki::server(&address.ip().to_string())));
        list += &format!("[[server]]\nid = '{id}'\nname = 'node {id}'\naddr = '{address}'\n");
        if id == "s1" {
            list += &format!("http = 'http://{}'\n", gateway.address);
        }
        let tls = "[tls]\ncert = '{id}.crt'\nkey = '{id}.key'\nca = 'peers-ca.crt'";
        let head =
            format!("cluster = 'c'\nwal.segment = '8MiB'\nnode.cluster_exists = {}", id != "s1");
        site.write(&format!("{id}.toml"), &format!("{head}\n{list}{tls}"));
        let learner = json!({ "peerURLs": [format!("https://{address}")], "isLearner": true });
        let added = (id != "s1").then(|| change("add", learner));
        servers.push(serve(id));
        match added {
            Some(added) => drop(change("promote", json!({ "ID": added["member"]["ID"] }))),
            None => gateway.wait_until_healthy(),
        }
    }
    let members = change("list", json!({ "linearizable": true }));
    assert!(members.to_string().contains("\"node s1\""), "{members}");
    // Without s2, a write needs s1 and s3, and shows that both have the final member list.
    drop(servers.remove(1));
    site.sh("kvctl --config s3.toml set k 1").expect_code(0);
    servers.clear();
    let _majority = ["s1", "s3"].map(serve);
    site.sh("kvctl --config s3.toml set k 2").expect_code(0);
}

#[test]
fn a_key_that_would_protect_nothing_is_an_error() {
    let site = Site::new();
    for (rest, words) in [
        ("http = 'https://h:1'", "kv.toml:6: https://h:1 needs a certificate"),
        ("http = 'h:1'\nhttp_listen = []", "must list at least one string"),
        ("[tls]\nca = 'a'\nallowed_cns = ['x']", "no effect without \"client_ca\""),
        ("[tls]\nmode = 'off'\nclient_ca = 'a'", "no effect with mode = \"off\""),
        ("[tls.peer]\nmode = 'auto'\nca = 'a'", "no effect with mode = \"auto\""),
        ("[tls.peer]\nclient_auth = false\nallowed_cns = ['x']", "with client_auth = false"),
        ("[tls]\nca = 'a'\ncipher_suites = ['TLS_RSA_WITH_RC4_128_SHA']", "not a supported"),
        ("[tls]\nca = 'a'\nmin_version = '1.3'\nmax_version = '1.2'", "above \"max_version\""),
    ] {
        site.configure(rest);
        site.sh("kvctl config check").expect_text(2, words);
    }
    site.configure("[tls]\nmode = 'auto'");
    site.sh("kvctl config check --id s1").expect_text(0, "can act as a member");
    assert!(!site.directory.path().join("data").exists());
}
