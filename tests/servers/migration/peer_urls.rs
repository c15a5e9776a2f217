//! Members with several peer URLs, Unix sockets, different schemes or outdated flags.

use std::io::{Read, Write};
use std::net::{TcpListener, TcpStream};

use serde_json::json;
use verify::cluster::{eventually, free_addresses};
use verify::pki::Ca;

use super::machine::{LIMIT, Machine, Member, gateway, member, member_with_tls};
use super::member_update::{first_member, put, three_members, update};

/// A member with two peer URLs. The first, which supplies its address, never responds.
struct TwoUrls {
    _mute: TcpListener,
    urls: [String; 2],
    entries: String,
    flags: String,
}

impl TwoUrls {
    fn new(name: &str) -> TwoUrls {
        let (peer, flags) = member(name);
        let mut addresses = Vec::from_iter(free_addresses(2).iter().map(ToString::to_string));
        addresses.sort();
        let urls = [0, 1].map(|at| format!("http://{}", addresses[at]));
        let flags = flags.replace(&peer, &addresses[1]);
        TwoUrls {
            _mute: TcpListener::bind(&addresses[0]).unwrap(),
            entries: format!("{name}={},{name}={}", urls[1], urls[0]),
            flags: format!("{flags} --initial-advertise-peer-urls={}", urls.join(",")),
            urls,
        }
    }
}

fn start_all<const N: usize>(machine: &Machine, flags: [&str; N], list: &str) -> [Member; N] {
    let running = flags.map(|flags| machine.start(&format!("{flags} --initial-cluster={list}")));
    let running = running.map(Member::ready);
    flags.into_iter().for_each(put);
    running
}

#[test]
fn members_bootstrap_join_and_restart_through_their_second_urls() {
    let machine = Machine::new();
    let [a, b, c] = ["s0", "s1", "s2"].map(TwoUrls::new);
    let list = format!("{},{}", a.entries, b.entries);
    let running = start_all(&machine, [&a.flags, &b.flags], &list);
    eventually("both URLs", LIMIT, || (first_member(&b.flags).1 == json!(a.urls)).then_some(()));

    let add = |urls| gateway(&a.flags).post("/v3/cluster/member/add", &json!({ "peerURLs": urls }));
    assert!(add(&b.urls[1..]).1.to_string().contains("Peer URLs already exists"));
    assert_eq!(add(&c.urls).1["member"]["peerURLs"], json!(c.urls));
    let joining = format!("{} --initial-cluster-state=existing", c.flags);
    let joined = start_all(&machine, [&joining], &format!("{list},{}", c.entries));

    // Only the logs have the URLs now.
    drop((running, joined));
    let _running = start_all(&machine, [&a.flags, &b.flags, &c.flags], "");
    let expected = update(&b.flags, &a.urls[1]);
    assert_eq!(first_member(&c.flags), expected);
}

#[test]
fn peers_use_unix_sockets_and_replace_those_of_a_killed_process() {
    let machine = Machine::new();
    let urls = ["unix://localhost:0".to_owned(), format!("unix://{}/b", machine.path().display())];
    let [a, b] = [0, 1].map(|at| {
        let (peer, flags) = member(&format!("s{at}"));
        flags.replace(&format!("http://{peer}"), &urls[at])
    });
    for _ in 0..2 {
        let _running = start_all(&machine, [&a, &b], &format!("s0={},s1={}", urls[0], urls[1]));
        assert_eq!(first_member(&b).1, json!([urls[0]]));
    }
}

#[test]
fn an_https_member_bootstraps_with_one_that_has_no_certificate() {
    let (machine, [(a, https), (b, http)]) = (Machine::new(), ["s0", "s1"].map(member));
    let https = https.replace("peer-urls=http:", "peer-urls=https:") + " --peer-auto-tls";
    let _running = start_all(&machine, [&https, &http], &format!("s0=https://{a},s1=http://{b}"));
    assert_eq!(first_member(&http).1, json!([format!("https://{a}")]));
}

#[test]
fn a_member_moves_to_https_although_its_peer_has_no_certificate_and_misses_the_update() {
    let machine = Machine::new();
    let ([moving, second, third], [(peer, flags), _, (_, absent)]) = three_members(&machine);
    drop(third);
    let expected = update(&flags, &format!("https://{peer}"));
    drop((moving, second));
    let https = flags.replace("peer-urls=http:", "peer-urls=https:") + " --peer-auto-tls";
    let _running = start_all(&machine, [&https, &absent], "");
    assert_eq!(first_member(&absent), expected);
}

#[test]
fn a_member_that_verifies_peers_dials_an_http_url_of_its_bootstrap_in_plaintext() {
    let machine = Machine::new();
    let (peer, flags) = member_with_tls(&machine, &Ca::new("peers"), "s0");
    let other = TcpListener::bind(free_addresses(1)[0]).unwrap();
    let list = format!("s0=https://{peer},s1=http://{}", other.local_addr().unwrap());
    let _member = machine.start(&format!("{flags} --initial-cluster={list}"));
    other.set_nonblocking(true).unwrap();
    let mut start = [0; 2];
    eventually("a dial", LIMIT, || other.accept().ok()?.0.read_exact(&mut start).ok());
    assert_ne!(start, [0x16, 3], "a TLS handshake");
}

#[test]
fn an_http_listener_does_not_open_a_verified_one() {
    let machine = Machine::new();
    let (verified, flags) = member_with_tls(&machine, &Ca::new("peers"), "s0");
    let (open, (peer, other)) = (free_addresses(1)[0].to_string(), member("s1"));
    let both = flags.replace(&verified, &format!("{verified},http://{open}"));
    let both = format!("{both} --initial-advertise-peer-urls=https://{verified},http://{open}");
    let list = format!("s0=https://{verified},s0=http://{open},s1=http://{peer}");
    let _running = start_all(&machine, [&both, &other], &list);
    let get_members = |address: &str| {
        let (mut socket, mut response) = (TcpStream::connect(address).unwrap(), Vec::new());
        socket.set_read_timeout(Some(LIMIT)).unwrap();
        socket.write_all(b"GET /members HTTP/1.0\r\nHost: localhost\r\n\r\n").unwrap();
        socket.read_to_end(&mut response).unwrap();
        String::from_utf8_lossy(&response).into_owned()
    };
    assert!(get_members(&open).contains("peerURLs"));
    assert!(get_members(&verified).contains("requires TLS"));
}

#[test]
fn an_outdated_advertised_url_is_ignored() {
    let machine = Machine::new();
    let ([first, _second, third], [(peer, flags), ..]) = three_members(&machine);
    let expected = first_member(&flags);
    drop((first, third));
    for also_listens_there in [false, true] {
        let url = format!("http://{}", free_addresses(1)[0]);
        let listen = if also_listens_there { format!("{peer},{url}") } else { peer.clone() };
        let flags = flags.replace(&peer, &format!("{listen} --initial-advertise-peer-urls={url}"));
        let [member] = start_all(&machine, [&flags], "");
        assert_eq!(first_member(&flags), expected);
        assert!(member.has_logged("ignoring the advertised peer address"));
    }
}

#[test]
fn a_member_that_listens_only_at_its_new_url_moves_without_an_update() {
    let (machine, (peer, flags)) = (Machine::new(), member("s0"));
    drop(start_all(&machine, [&flags], ""));
    let new = free_addresses(1)[0];
    let flags = flags.replace(&peer, &format!("{new} --initial-advertise-peer-urls=http://{new}"));
    let _running = start_all(&machine, [&flags], "");
    let expected = json!([format!("http://{new}")]);
    eventually("the move", LIMIT, || (first_member(&flags).1 == expected).then_some(()));
}

#[test]
fn a_restart_does_not_record_the_urls_of_its_list() {
    let (machine, (peer, flags)) = (Machine::new(), member("s0"));
    drop(start_all(&machine, [&flags], ""));
    let retired = free_addresses(1)[0];
    let _running = start_all(&machine, [&flags], &format!("s0=http://{peer},s0=http://{retired}"));
    let request = json!({ "peerURLs": [format!("http://{retired}")] });
    gateway(&flags).call("/v3/cluster/member/add", &request);
    assert_eq!(first_member(&flags).1, json!([format!("http://{peer}")]));
}
