//! Which servers are accepted, and what they are told otherwise, on a disk that fails on demand.

use std::path::Path;
use std::rc::Rc;
use std::sync::Arc;

use raft::bootstrap::{BootstrapStatus, ClusterInfo, InitialCluster, ServerAddr};
use raft::node::{Configuration, Incarnation, Index, Member, NodeId, Voter};
use raft::storage::{DataDir, EpochCheck};
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::{Notify, mpsc};
use wal::sim_disk::{Fault, OperationKind, SimDisk};

use super::PeerCredential;
use super::authorize::Permission;
use super::dial::{self, ConnectError, Purpose};
use super::open_connection::OpenConnection;
use super::verify::verify_by_dial_back;
use crate::config::Config;
use crate::peer_identity::{Decision, PeerSession};
use crate::server::error::{Failures, ServeError};
use crate::server::events::event_log::EventLog;
use crate::server::events::{Event, EventSink, Logger};
use crate::server::options::Launch;
use crate::server::settings::Settings;
use crate::server::state::{Server, SharedServer};
use crate::server::tls::{PeerCertificate, PeerNames};
use crate::store::FeatureLevel;
use crate::tls::tests::{Authority, Profile};
use crate::transport::buffered_socket::BufferedSocket;
use crate::wire::PROTOCOL_VERSION_MAX;
use crate::wire::frame::{self, HANDSHAKE_FRAME_BYTES_MAX};
use crate::wire::handshake::{
    ClusterClaim, Epoch, PeerHello, Refused, RefusedReason, Role, Timing, VersionRange, Welcome,
};
use crate::wire::peer::PeerMessage;

const LEVEL: FeatureLevel = FeatureLevel::SUPPORTED;

const FILE: &str = r#"
cluster = "demo"
[[server]]
id = "s1"
addr = "127.0.0.1:10000"
[[server]]
id = "s2"
addr = "127.0.0.1:10001"
"#;

const TIMING: Timing = Timing { heartbeat_ms: 50, election_min_ms: 500, election_max_ms: 1000 };

/// Server s1, which waits for s2 to found their cluster.
fn server(medium: &SimDisk) -> (SharedServer, mpsc::UnboundedReceiver<ServeError>) {
    server_of(medium, FILE)
}

fn server_of(medium: &SimDisk, file: &str) -> (SharedServer, mpsc::UnboundedReceiver<ServeError>) {
    let wake = Arc::new(Notify::new());
    let settings = Settings::new(&Launch::new("s1".to_owned(), config(file)), &wake).unwrap();
    let data_dir = DataDir::open(medium.disk(), settings.id, "demo", || Incarnation(1)).unwrap();
    let (failures, failed) = Failures::new();
    let events: EventSink = Arc::new(|_: &Event| {});
    let events = EventLog::new(events, Logger::new("s1", |_| {}));
    let server = Server::new(settings, data_dir, None, events, wake, failures);
    (Rc::new(server.into()), failed)
}

fn config(file: &str) -> Config {
    Config::parse(Path::new("kv.toml"), file).unwrap()
}

/// The server reads its configuration file again.
fn configure(server: &SharedServer, file: &str) {
    let Server { authorizer, local, .. } = &mut *server.borrow_mut();
    authorizer.set_configured_servers(local, &config(file));
}

fn authorize(server: &SharedServer, peer: &PeerCredential, role: &Role) -> Result<(), String> {
    let Server { authorizer, local, bootstrap, .. } = &mut *server.borrow_mut();
    authorizer.authorize_hello(local, bootstrap, peer, role)
}

/// What s2 says of itself at one of its starts.
fn hello(boot: u64) -> PeerHello {
    hello_of(Epoch { boot, nonce: 1000 + boot, term: 0 })
}

fn hello_of(epoch: Epoch) -> PeerHello {
    PeerHello {
        cluster: "demo".to_owned(),
        cluster_id: None,
        node: "s2".to_owned(),
        incarnation: 2,
        epoch,
        timing: TIMING,
        to: "s1".to_owned(),
        to_incarnation: None,
    }
}

/// A dial finds s2 in one of its starts.
fn meet(server: &SharedServer, hello: &PeerHello) -> Option<EpochCheck> {
    let member = Member { id: NodeId::new("s2").unwrap(), incarnation: Incarnation(2) };
    server
        .borrow_mut()
        .record_dial(&PeerSession::new(member, hello.epoch.into(), None), "127.0.0.1:10001")
}

#[test]
fn a_disk_that_fails_here_says_nothing_of_the_other_servers_directory() {
    for kind in [OperationKind::Write, OperationKind::SyncData] {
        let medium = SimDisk::new();
        let (server, mut failed) = server(&medium);
        assert_eq!(meet(&server, &hello(4)), Some(EpochCheck::Current));
        medium.inject(0, Some(kind), Fault::Error(5));
        assert_eq!(meet(&server, &hello(5)), None);
        let failure = failed.try_recv().expect("this server is about to stop");
        assert!(matches!(failure, ServeError::DataDir(_)), "{failure}");
    }
}

#[test]
fn a_server_that_was_turned_back_is_told_which_start_was_seen() {
    let (server, mut failed) = server(&SimDisk::new());
    assert_eq!(meet(&server, &hello(4)), Some(EpochCheck::Current));
    let refused = server
        .borrow_mut()
        .check_hello(&hello(3), PROTOCOL_VERSION_MAX, Purpose::Raft)
        .unwrap_err();
    assert_eq!(refused.reason, RefusedReason::RolledBack { seen: hello(4).epoch });
    assert!(failed.try_recv().is_err());
}

#[test]
fn a_copy_that_counts_to_the_same_start_is_another_directory() {
    let (server, _failed) = server(&SimDisk::new());
    assert_eq!(meet(&server, &hello(4)), Some(EpochCheck::Current));
    let again = Epoch { nonce: 7, ..hello(4).epoch };
    let refused = server
        .borrow_mut()
        .check_hello(&hello_of(again), PROTOCOL_VERSION_MAX, Purpose::Raft)
        .unwrap_err();
    assert_eq!(refused.reason, RefusedReason::RolledBack { seen: hello(4).epoch });
    assert!(
        server.borrow_mut().check_hello(&hello(4), PROTOCOL_VERSION_MAX, Purpose::Raft).is_ok()
    );
}

#[test]
fn a_copy_that_does_not_know_a_term_in_which_its_server_was_heard_was_made_before() {
    let (server, _failed) = server(&SimDisk::new());
    let epoch = |boot, term| Epoch { term, ..hello(boot).epoch };
    assert_eq!(meet(&server, &hello_of(epoch(4, 8))), Some(EpochCheck::Current));
    let refused = server
        .borrow_mut()
        .check_hello(&hello_of(epoch(5, 7)), PROTOCOL_VERSION_MAX, Purpose::Raft)
        .unwrap_err();
    assert_eq!(refused.reason, RefusedReason::RolledBack { seen: epoch(4, 8) });
    // That start stays refused, whatever it hears meanwhile; another directory may come.
    assert!(
        server
            .borrow_mut()
            .check_hello(&hello_of(epoch(5, 8)), PROTOCOL_VERSION_MAX, Purpose::Raft)
            .is_err()
    );
    assert!(
        server
            .borrow_mut()
            .check_hello(&hello_of(epoch(6, 8)), PROTOCOL_VERSION_MAX, Purpose::Raft)
            .is_ok()
    );
}

#[test]
fn who_only_introduces_itself_leaves_no_trace() {
    let (server, _failed) = server(&SimDisk::new());
    assert_eq!(meet(&server, &hello(4)), Some(EpochCheck::Current));
    assert!(
        server
            .borrow_mut()
            .check_hello(
                &hello_of(Epoch { term: 9, ..hello(2_000).epoch }),
                PROTOCOL_VERSION_MAX,
                Purpose::Raft
            )
            .is_ok()
    );
    assert!(
        server.borrow_mut().check_hello(&hello(4), PROTOCOL_VERSION_MAX, Purpose::Raft).is_ok()
    );
    assert_eq!(meet(&server, &hello(5)), Some(EpochCheck::Restarted));
    let leap = meet(&server, &hello(1 << 40));
    assert_eq!(
        leap,
        Some(EpochCheck::Implausible { seen: hello(5).epoch.into() }),
        "nor does who answers with a made-up start"
    );
    assert_eq!(meet(&server, &hello(6)), Some(EpochCheck::Restarted));
}

#[tokio::test]
async fn who_has_seen_no_later_start_of_this_server_cannot_stop_it_for_good() {
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let address = listener.local_addr().unwrap().to_string();
    let (server, _failed) = server(&SimDisk::new());
    let epoch = Epoch::from(server.borrow().local.identity().epoch);
    let Epoch { boot, nonce, term } = epoch;
    let cases = [
        (Epoch { boot: boot - 1, ..epoch }, false),
        (epoch, false),
        (Epoch { boot: boot + 1, ..epoch }, true),
        (Epoch { nonce: nonce + 1, ..epoch }, true),
        (Epoch { boot: boot - 1, term: term + 1, ..epoch }, true),
    ];
    for (seen, is_evidence) in cases {
        let answer = async {
            let (socket, _) = listener.accept().await.unwrap();
            let socket = BufferedSocket::new(socket);
            let reason = RefusedReason::RolledBack { seen };
            let refused = Refused::new(reason, "it was rolled back");
            socket
                .append(|out| frame::encode(out, 0, &refused, HANDSHAKE_FRAME_BYTES_MAX))
                .unwrap();
            socket.flush();
        };
        let dial = dial::connect(&server, None, &address, Purpose::Raft);
        let (result, ()) = tokio::join!(dial, answer);
        match result {
            Err(ConnectError::RolledBack(_)) => assert!(is_evidence, "{seen:?}"),
            Err(ConnectError::Refused(_)) => assert!(!is_evidence, "{seen:?}"),
            _ => panic!("it is refused, whatever was seen"),
        }
    }
}

/// What it sent before it was started again may still be in the socket.
#[tokio::test]
async fn a_start_that_is_over_is_dialled_once_and_gives_no_warning() {
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let (server, _failed) = server(&SimDisk::new());
    let PeerHello { cluster, cluster_id, node, incarnation, epoch, timing, .. } = hello(2);
    let member = Member { id: NodeId::new(&node).unwrap(), incarnation: Incarnation(incarnation) };
    let at = ServerAddr { id: member.id, address: listener.local_addr().unwrap().to_string() };
    let answer = async {
        let (socket, _) = listener.accept().await.unwrap();
        let socket = BufferedSocket::new(socket);
        let (version, commit) = (VersionRange::OURS.max, 0);
        let welcome = Welcome {
            version,
            node,
            cluster,
            cluster_id,
            incarnation,
            epoch,
            commit,
            timing,
            level: LEVEL,
        };
        socket.append(|out| frame::encode(out, 0, &welcome, HANDSHAKE_FRAME_BYTES_MAX)).unwrap();
        socket.flush();
    };
    let earlier = PeerSession::new(member, hello(1).epoch.into(), None);
    let (is_decided, ()) = tokio::join!(verify_by_dial_back(&server, &earlier, at), answer);
    assert!(is_decided, "no other dial is waited for");
    let status = BootstrapStatus::New { name: "demo".to_owned(), initial_servers: Vec::new() };
    let decision = server.borrow_mut().decide(&earlier, &PeerMessage::BootstrapStatus(status));
    assert_eq!(decision, Decision::Reconnect);
}

/// A peer that has connected with a certificate.
fn holder(common_name: &str, profile: Profile<'_>) -> PeerCredential {
    let identity = Authority::new("ca").issue(common_name, profile).identity();
    let names = PeerNames::new(&["{id}.example".to_owned()]);
    let certificate = PeerCertificate::new(&identity.chain()[0], &names).unwrap();
    PeerCredential::new(certificate, "10.0.0.9:1".parse().unwrap())
}

#[test]
fn a_certificate_speaks_only_for_the_server_that_it_names() {
    let (server, _failed) = server(&SimDisk::new());
    let as_s2 = |peer| authorize(&server, &peer, &Role::Peer(hello(1)));
    let as_client = |peer| authorize(&server, &peer, &Role::Client(ClusterClaim::Any));
    configure(&server, FILE);
    assert_eq!(as_s2(holder("any", Profile::Server("127.0.0.1"))), Ok(()));
    assert_eq!(as_s2(holder("s2.example", Profile::Server("other"))), Ok(()));
    assert!(as_s2(holder("s2.example", Profile::Client)).unwrap_err().contains("client certif"));
    for (name, host) in [("s2", "other"), ("127.0.0.1", "other"), ("any", "s3.example")] {
        let refusal = as_s2(holder(name, Profile::Server(host))).unwrap_err();
        assert!(refusal.contains("does not name s2"), "{refusal}");
        assert!(as_client(holder(name, Profile::Server(host))).is_err());
    }
    configure(&server, &FILE.replace("127.0.0.1:10001", "other:10001"));
    assert_eq!(as_s2(holder("any", Profile::Server("other"))), Ok(()));
    assert_eq!(as_client(holder("any", Profile::Server("other"))), Ok(()));
}

#[test]
fn a_cluster_that_cannot_be_authorized_still_postpones_the_bootstrap() {
    let (server, _failed) = server(&SimDisk::new());
    let peer = holder("any", Profile::Server("other"));
    let member = PeerHello { cluster_id: Some([1; 16]), to_incarnation: Some(7), ..hello(1) };
    for (hello, is_postponed) in [(hello(1), false), (member, true)] {
        assert!(authorize(&server, &peer, &Role::Peer(hello)).is_err());
        assert_eq!(server.borrow_mut().bootstrap.take_postponement(), is_postponed);
    }
}

/// Server s1 as the only member of its cluster. Its file also lists s2.
fn only_member(medium: &SimDisk) -> SharedServer {
    let alone = "cluster = 'demo'\nserver = [{ id = 's1', addr = '127.0.0.1:10000' }]";
    let (server, _failed) = server_of(medium, alone);
    server.borrow_mut().end_discovery().unwrap();
    configure(&server, FILE);
    assert!(server.borrow().local.is_member(server.borrow().local.me));
    server
}

fn member(id: &str) -> Member {
    Member { id: NodeId::new(id).unwrap(), incarnation: Incarnation(2) }
}

async fn connection_of(id: &str, credential: Option<PeerCredential>) -> Rc<OpenConnection> {
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let socket = TcpStream::connect(listener.local_addr().unwrap()).await.unwrap();
    let session = PeerSession::new(member(id), hello(1).epoch.into(), None);
    OpenConnection::new(Rc::new(BufferedSocket::new(socket)), session, credential)
}

#[tokio::test]
async fn a_listed_server_that_still_requests_to_join_is_sent_the_members() {
    let server = only_member(&SimDisk::new());
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let socket = TcpStream::connect(listener.local_addr().unwrap()).await.unwrap();
    let (mut other_end, _) = listener.accept().await.unwrap();
    socket.writable().await.unwrap();
    let session = PeerSession::new(server.borrow().local.me, hello(1).epoch.into(), None);
    let connection = OpenConnection::new(Rc::new(BufferedSocket::new(socket)), session, None);
    {
        let Server { peers, local, events, .. } = &mut *server.borrow_mut();
        let joining = BootstrapStatus::Joining { address: "127.0.0.1:10000".to_owned() };
        peers.on_non_member(local, events, &connection, &joining);
    }
    connection.socket.flush();
    connection.socket.end_writing().unwrap();
    assert!(tokio::io::AsyncReadExt::read_u8(&mut other_end).await.is_ok());
}

#[tokio::test]
async fn a_configured_name_does_not_let_its_holder_choose_an_id() {
    let server = only_member(&SimDisk::new());
    let credential = || holder("any", Profile::Server("www.example"));
    let connection = connection_of("www", Some(credential())).await;
    let cluster_id = {
        let Server { authorizer, local, .. } = &*server.borrow();
        assert_eq!(authorizer.permission(local, &connection), Permission::Applicant);
        let joining = BootstrapStatus::Joining { address: "10.0.0.9:1".to_owned() };
        assert!(authorizer.admits_from_applicant(local, &connection, Some(&joining)));
        assert!(!authorizer.admits_from_applicant(local, &connection, None));
        local.cluster_id()
    };
    let claim = PeerHello { node: "www".to_owned(), cluster_id, ..hello(1) };
    assert!(authorize(&server, &credential(), &Role::Peer(claim)).is_err());
}

#[tokio::test]
async fn only_a_connected_and_trusted_peer_introduces_a_member() {
    let server = only_member(&SimDisk::new());
    let voter = Voter { member: member("s3"), address: "kv3:1".to_owned() };
    let members = Configuration::new(vec![voter]).unwrap();
    let is_s3_named = || {
        let credential = holder("any", Profile::Server("kv3"));
        authorize(&server, &credential, &Role::Client(ClusterClaim::Any)).is_ok()
    };
    for (sender, config_index, is_credible) in
        [("s3", Some(Index(99)), false), ("s2", None, false), ("s2", Some(Index(99)), true)]
    {
        let connection = connection_of(sender, None).await;
        let initial_cluster =
            InitialCluster { name: "demo".into(), configuration: members.clone() };
        let report = ClusterInfo { initial_cluster, members: members.clone(), config_index };
        server.borrow_mut().authorizer.record_reported_members(&connection, &report);
        assert_eq!(is_s3_named(), is_credible, "{sender} {config_index:?}");
        drop(connection);
        assert!(!is_s3_named());
    }
}

#[tokio::test]
async fn a_member_list_from_before_a_server_was_added_does_not_remove_it() {
    let voter = Voter { member: member("s3"), address: "kv3:1".to_owned() };
    let members = Configuration::new(vec![voter]).unwrap();
    let initial_cluster = InitialCluster { name: "demo".into(), configuration: members.clone() };
    let report = ClusterInfo { initial_cluster, members, config_index: Some(Index(99)) };
    for is_catching_up in [false, true] {
        let server = only_member(&SimDisk::new());
        let server = &mut *server.borrow_mut();
        if is_catching_up {
            // The log has the first member list, but not yet the entry that adds s4.
            server.local.me = member("s4");
        }
        server.on_reported_members(&report);
        let warning = server.membership_warning();
        assert_eq!(warning.is_none(), is_catching_up, "{warning:?}");
    }
}
