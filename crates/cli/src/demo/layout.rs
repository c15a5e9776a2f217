//! Where a demo runs: a temporary directory with the configuration file, and ports on a loopback
//! address that no other program uses.

use std::fmt::Write as _;
use std::net::{Ipv4Addr, SocketAddrV4, TcpListener};
use std::path::{Path, PathBuf};

use tempfile::TempDir;

use crate::context::ServerAddress;
use crate::exit::Exit;
use crate::failure::Failure;

/// The advertised port of the first server; the others follow.
const FIRST_PORT: u16 = 10_000;
/// A server listens this far above its advertised port, which belongs to its proxy.
const LISTEN_PORT_OFFSET: u16 = 100;
/// The HTTP port of the first server; the others follow.
const FIRST_HTTP_PORT: u16 = 2379;
/// How many loopback addresses are tried before giving up.
const HOSTS_TRIED_MAX: u32 = 64;

/// Twice the default times, so that a busy browser on the same machine causes no elections.
const RAFT_SETTINGS: &str = "[raft]\nheartbeat = \"100ms\"\nelection = \"1s..2s\"\n";

/// With background writes, followers could commit an entry before its leader narrates it.
const WAL_SETTINGS: &str = "[wal]\ndisk = \"inline\"\n";

/// The addresses of one server.
#[derive(Clone, Debug)]
pub(super) struct ServerLayout {
    pub(super) id: String,
    /// Where clients and peers connect. The proxy listens there.
    pub(super) address: SocketAddrV4,
    /// Where the server listens.
    pub(super) listen: SocketAddrV4,
    pub(super) http: SocketAddrV4,
}

/// Dropping it deletes the servers' data.
pub(super) struct Layout {
    pub(super) servers: Vec<ServerLayout>,
    host: Ipv4Addr,
    directory: TempDir,
}

impl Layout {
    /// Chooses the addresses of `count` servers, and writes their configuration file.
    pub(super) fn create(count: u8) -> Result<Layout, Failure> {
        let directory = TempDir::with_prefix("kvctl-demo-").map_err(|error| {
            Failure::new(Exit::Unexpected, format!("cannot create a temporary directory: {error}"))
        })?;
        let host = free_host(count.into())?;
        let server = |at: u16| {
            let [address, listen] = native_addresses(host, at);
            let http = free_port(host, FIRST_HTTP_PORT + at);
            ServerLayout { id: format!("s{}", at + 1), address, listen, http }
        };
        let layout = Layout { servers: (0..count.into()).map(server).collect(), host, directory };
        std::fs::write(layout.config_file(), layout.config_text())
            .map_err(|error| Failure::file("write", &layout.config_file(), &error))?;
        Ok(layout)
    }

    pub(super) fn host(&self) -> Ipv4Addr {
        self.host
    }

    pub(super) fn directory(&self) -> &Path {
        self.directory.path()
    }

    pub(super) fn config_file(&self) -> PathBuf {
        self.directory().join("kv.toml")
    }

    pub(super) fn ids(&self) -> impl Iterator<Item = &str> + Clone {
        self.servers.iter().map(|server| server.id.as_str())
    }

    pub(super) fn endpoints(&self) -> Vec<ServerAddress> {
        self.servers.iter().map(ServerLayout::endpoint).collect()
    }

    pub(super) fn find(&self, id: &str) -> Result<&ServerLayout, Failure> {
        self.servers.iter().find(|server| server.id == id).ok_or_else(|| {
            Failure::usage(format!("unknown server `{}`", id.escape_debug()))
                .hint(format!("use one of: {} leader", self.ids().collect::<Vec<_>>().join(" ")))
        })
    }

    fn config_text(&self) -> String {
        let mut text = "cluster = \"demo\"\n".to_owned();
        for ServerLayout { id, address, listen, http } in &self.servers {
            // Writing to a String cannot fail.
            let _ = write!(text, "\n[[server]]\nid = \"{id}\"\naddr = \"{address}\"\n");
            let _ = write!(text, "listen = \"{listen}\"\nhttp = \"{http}\"\n");
        }
        let data = toml_string(&format!("{}/{{id}}", self.directory().display()));
        format!("{text}\n[node]\ndata = {data}\n\n{RAFT_SETTINGS}\n{WAL_SETTINGS}")
    }
}

impl ServerLayout {
    pub(super) fn endpoint(&self) -> ServerAddress {
        ServerAddress { id: Some(self.id.clone()), address: self.address.to_string() }
    }
}

/// The advertised and the listening address of the server at the position `at`.
fn native_addresses(host: Ipv4Addr, at: u16) -> [SocketAddrV4; 2] {
    [0, LISTEN_PORT_OFFSET].map(|offset| SocketAddrV4::new(host, FIRST_PORT + offset + at))
}

/// Another program may have the usual port on all addresses, as an installed etcd often does, so
/// higher ones are tried too.
pub(super) fn free_port(host: Ipv4Addr, usual: u16) -> SocketAddrV4 {
    let at = |port| SocketAddrV4::new(host, port);
    let mut candidates = (usual..FIRST_PORT).step_by(100).map(at);
    candidates.find(|candidate| TcpListener::bind(candidate).is_ok()).unwrap_or(at(usual))
}

/// A loopback host on which the ports of `count` servers are free. It follows from the process ID,
/// so that several demos run side by side and all of them use the ports that a reader expects.
fn free_host(count: u16) -> Result<Ipv4Addr, Failure> {
    let hosts = (0..HOSTS_TRIED_MAX).map(|attempt| {
        let spread = std::process::id().wrapping_mul(HOSTS_TRIED_MAX).wrapping_add(attempt);
        let [_, high, middle, low] = spread.to_be_bytes();
        // 127.1.0.0 to 127.63.255.255; the first of 127 belongs to everything else on the machine.
        Ipv4Addr::new(127, 1 + high % 63, middle, low)
    });
    let is_free = |host: &Ipv4Addr| {
        let mut addresses = (0..count).flat_map(|at| native_addresses(*host, at));
        addresses.all(|address| TcpListener::bind(address).is_ok())
    };
    hosts.into_iter().find(is_free).ok_or_else(|| {
        Failure::new(Exit::Unexpected, "cannot find a loopback address with free ports")
    })
}

/// A string as TOML writes it: the temporary directory may have any name.
fn toml_string(text: &str) -> String {
    let mut quoted = "\"".to_owned();
    for character in text.chars() {
        match character {
            '"' | '\\' => quoted.extend(['\\', character]),
            control if control.is_control() => {
                let _ = write!(quoted, "\\u{:04x}", u32::from(control));
            }
            other => quoted.push(other),
        }
    }
    quoted.push('"');
    quoted
}

#[cfg(test)]
mod tests {
    use super::{Layout, toml_string};

    #[test]
    fn a_demo_finds_a_host_of_its_own() {
        let layout = Layout::create(3).unwrap();
        let ports: Vec<u16> = layout.servers.iter().map(|it| it.address.port()).collect();
        assert_eq!(ports, [10_000, 10_001, 10_002]);
        assert!(layout.host().is_loopback());
    }

    #[test]
    fn any_directory_can_be_written_into_the_configuration() {
        assert_eq!(toml_string("/tmp/a \"b\"\\c\n"), r#""/tmp/a \"b\"\\c\u000a""#);
    }
}
