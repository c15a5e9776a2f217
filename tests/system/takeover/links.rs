//! No member is fenced unless the servers of a majority can connect to each other.

use std::io::{self, Read};
use std::net::{Shutdown, TcpStream};
use std::sync::Mutex;

use verify::pki::{Ca, client, server};

use super::*;

/// What a proxy does with a new connection.
#[derive(Clone, Copy, PartialEq)]
enum Mode {
    Tcp,
    /// It forwards HTTP, and responds to anything else like nginx.
    Http,
    /// It forwards HTTP, and closes any other connection.
    SilentHttp,
    Closed,
}

/// A proxy at the peer URL of a member.
struct Proxy(Arc<Mutex<Mode>>);

impl Proxy {
    fn before_each_member(site: &mut Site, mode: Mode) -> Vec<Proxy> {
        let start = |(extra, [advertised, _]): (&mut String, &[SocketAddrV4; 2])| {
            let (listener, member) = (TcpListener::bind(advertised).unwrap(), free_addresses(1)[0]);
            *extra = format!("--listen-peer-urls http://{member}");
            let mode = Arc::new(Mutex::new(mode));
            let proxy = Proxy(Arc::clone(&mode));
            std::thread::spawn(move || {
                for socket in listener.incoming().flatten() {
                    let mode = *mode.lock().unwrap();
                    std::thread::spawn(move || forward(&socket, member, mode));
                }
            });
            proxy
        };
        site.extra.iter_mut().zip(&site.addresses).map(start).collect()
    }

    fn set(&self, mode: Mode) {
        *self.0.lock().unwrap() = mode;
    }
}

fn forward(mut socket: &TcpStream, member: SocketAddrV4, mode: Mode) -> io::Result<()> {
    let mut first = [0; 1024];
    let bytes = socket.read(&mut first)?;
    let is_http = [&b"GET "[..], b"PUT ", b"POST "].iter().any(|it| first.starts_with(it));
    match (mode, is_http) {
        (Mode::Closed, _) | (Mode::SilentHttp, false) => return Ok(()),
        (Mode::Http, false) => {
            return socket.write_all(b"HTTP/1.1 400 Bad Request\r\n\r\n<html>400</html>\r\n");
        }
        _ => {}
    }
    let mut member = &TcpStream::connect(member)?;
    member.write_all(&first[..bytes])?;
    let copy = |mut from: &TcpStream, mut to: &TcpStream| {
        let _ = io::copy(&mut from, &mut to);
        to.shutdown(Shutdown::Both)
    };
    std::thread::scope(|scope| {
        scope.spawn(|| copy(socket, member));
        copy(member, socket)
    })
}

impl Site {
    fn replace(&self, members: &mut [Background], member: usize, program: &str) {
        end(&mut members[member], Signal::KILL);
        members[member] = self.start(program, member);
    }

    fn is_fenced(&self, member: usize) -> bool {
        !self.path(&format!("m{member}/member/snap/db")).is_file()
    }

    /// Waits until `--check` ends in this way, because etcd's database lags behind its log.
    fn expect_check(&self, code: i32, text: &str) {
        eventually(text, LIMIT, || {
            let check = self.run("kvctl etcd --check", 0);
            (check.code == Some(code) && (check.stdout + &check.stderr).contains(text))
                .then_some(())
        });
    }
}

pub(super) fn http_proxy() {
    let mut site = Site::new(3);
    let proxies = Proxy::before_each_member(&mut site, Mode::Http);
    let mut members = site.start_etcd();
    site.put(0, "value");
    site.expect_check(1, "an HTTP proxy is in front of the peer URL of m");
    end(&mut members[0], Signal::KILL);
    site.run("kvctl etcd", 0).expect_text(1, "an HTTP server responds").expect_text(1, UNCHANGED);
    members[0] = site.start("etcd", 0);
    site.expect(0, &Value::Null, "value");

    proxies.iter().for_each(|proxy| proxy.set(Mode::Tcp));
    site.expect_check(0, "kvctl can take over");
    (0..2).for_each(|member| site.replace(&mut members, member, "kvctl etcd"));
    members[0].wait_for_text("ready to serve");
    site.expect(0, &Value::Null, "value");
}

pub(super) fn unconnected_majority() {
    let mut site = Site::new(3);
    let proxies = Proxy::before_each_member(&mut site, Mode::SilentHttp);
    let mut members = site.start_etcd();
    site.put(0, "value");
    // The second round shows that etcd has lost nothing, and that a repair needs no restart.
    for (old, new) in [("value", "later"), ("later", "last")] {
        (0..3).for_each(|member| site.replace(&mut members, member, "etcd"));
        site.expect(0, &Value::Null, old);
        site.put(0, new);
        (0..3).for_each(|member| site.replace(&mut members, member, "kvctl etcd"));
        for member in &members {
            let text = member.wait_for_text("a majority of the voters can connect to each other");
            assert!(text.contains("peer protocol does not reach it"), "{text}");
        }
        assert!(!(0..3).any(|member| site.is_fenced(member)));
    }
    proxies.iter().for_each(|proxy| proxy.set(Mode::Tcp));
    members[0].wait_for_text("ready to serve");
    site.expect(0, &Value::Null, "last");
}

/// The member that cannot be dialed is replaced first.
pub(super) fn member_that_only_dials() {
    let mut site = Site::new(3);
    let proxies = Proxy::before_each_member(&mut site, Mode::Tcp);
    let mut members = site.start_etcd();
    (0..3).for_each(|member| drop(site.put(member, "value")));
    proxies[2].set(Mode::Closed);
    site.replace(&mut members, 2, "kvctl etcd");
    members[2].wait_for_text("are relayed");

    // Only the next member can end the outage, so the rollout must continue.
    let probes = Gateway { address: free_addresses(1)[0] };
    let line = format!("kvctl etcd --listen-metrics-urls http://{}", probes.address);
    site.replace(&mut members, 0, &line);
    probes.wait_until_healthy();
    members[2].wait_for_text("m0 runs kvctl, but has not connected to this member");
    assert!(!site.is_fenced(0) && !site.is_fenced(2));

    site.replace(&mut members, 1, "kvctl etcd");
    members[1].wait_for_text("ready to serve");
    site.expect(1, &Value::Null, "value");
    members[2].wait_for_text("ready to serve");
    site.expect(2, &Value::Null, "value");
}

pub(super) fn member_that_cannot_dial() {
    let mut site = Site::new(3);
    let proxies = Proxy::before_each_member(&mut site, Mode::Tcp);
    let mut members = site.start_etcd();
    (0..3).for_each(|member| drop(site.put(member, "value")));
    (0..2).for_each(|member| site.replace(&mut members, member, "kvctl etcd"));
    members[..2].iter().for_each(|member| drop(member.wait_for_text("ready to serve")));
    // The connections between the first two members stay open.
    proxies[..2].iter().for_each(|proxy| proxy.set(Mode::Closed));
    site.replace(&mut members, 2, "kvctl etcd");
    members[2].wait_for_text("ready to serve");
    site.expect(2, &Value::Null, "value");
}

/// Members with verified peer certificates, and peer URLs with these schemes. They skip the check
/// of source addresses, with the last flag.
fn site_with_certificates(schemes: &[&str]) -> Site {
    let (mut site, ca) = (Site::new(schemes.len()), Ca::new("ca"));
    fs::write(site.path("ca.pem"), &ca.root).unwrap();
    let hosts = site.addresses.iter().map(|[peer, _]| server(&peer.ip().to_string()));
    let own = hosts.enumerate().map(|(member, params)| (member.to_string(), params));
    for (name, params) in own.chain([("nameless".to_owned(), client("peer"))]) {
        let pair = ca.issue(params);
        fs::write(site.path(&format!("{name}.pem")), pair.cert).unwrap();
        fs::write(site.path(&format!("{name}.key")), pair.key).unwrap();
    }
    let urls = schemes.iter().zip(&site.addresses).map(|(it, [peer, _])| format!("{it}://{peer}"));
    let urls = Vec::from_iter(urls.enumerate());
    let peers = Vec::from_iter(urls.iter().map(|(member, url)| format!("m{member}={url}")));
    for (member, url) in urls {
        site.extra[member] = format!(
            "--peer-cert-file {member}.pem --peer-key-file {member}.key --peer-trusted-ca-file \
             ca.pem --peer-client-cert-auth --listen-peer-urls {url} --initial-cluster {} \
             --initial-advertise-peer-urls {url} --experimental-peer-skip-client-san-verification",
            peers.join(",")
        );
    }
    site
}

/// The rehearsal must choose the same schemes as the server, which finds the URLs in its log.
pub(super) fn mixed_schemes() {
    let site = site_with_certificates(&["https", "http"]);
    let mut members = site.start_etcd();
    (0..2).for_each(|member| drop(site.put(member, "value")));
    (0..2).for_each(|member| site.replace(&mut members, member, "kvctl etcd"));
    members[0].wait_for_text("ready to serve");
    site.expect(1, &Value::Null, "value");
}

/// The takeover's HTTP requests pass with a certificate that names no member.
pub(super) fn certificate() {
    let mut site = site_with_certificates(&["https"; 3]);
    let mut members = site.start_etcd();
    site.put(0, "value");
    site.expect_check(0, "kvctl can take over");

    let nameless = "kvctl etcd --peer-client-cert-file nameless.pem --peer-client-key-file \
                    nameless.key";
    let usual = site.extra[0].clone();
    site.extra[0] += "=false";
    site.run(&format!("{nameless} --check"), 0).expect_text(1, "would refuse this one");
    end(&mut members[0], Signal::KILL);
    site.run(nameless, 0).expect_text(1, "certificate does not name").expect_text(1, UNCHANGED);

    site.extra[0] = usual;
    members[0] = site.start(nameless, 0);
    site.replace(&mut members, 1, nameless);
    members[0].wait_for_text("ready to serve");
    site.expect(0, &Value::Null, "value");
}
