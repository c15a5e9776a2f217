//! A cluster of real server processes on a loopback address of its own, with its data in a
//! temporary directory. Whatever happens to a test, the processes end and the directory goes.
//!
//! Nothing here looks into a server: it is started, killed, paused and asked over the same command
//! line that a user has.

mod address;
mod demo;
mod event_stream;
mod fixed_leader;
mod listener;
mod proxy;
mod raw;
mod run;
mod script;
mod server;
mod shell;
mod signal;
mod terminal;
mod timing;
mod wait;

use std::collections::BTreeMap;
use std::fmt::Write as _;
use std::net::SocketAddrV4;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::Duration;

use serde_json::Value;
use tempfile::TempDir;

use crate::http::Gateway;

pub use address::{Reserved, free_addresses};
pub use demo::DemoAtTerminal;
pub use event_stream::EventStream;
pub use listener::Listener;
pub use proxy::Proxy;
pub use raw::Raw;
pub use run::{Run, clean_command, expect_refusal, run};
pub use script::{Background, shell_command};
pub use server::Server;
pub use shell::Shell;
pub use terminal::{printed_on_terminal, terminal};
pub use timing::{PRODUCT_TIMING, TEST_ELECTION};
pub use wait::eventually;

/// How long a healthy cluster may take to elect a leader on a busy machine.
const ELECTION_LIMIT: Duration = Duration::from_secs(20);

/// Each request for the status starts a process, which takes CPU time from the servers.
const STATUS_INTERVAL: Duration = Duration::from_millis(200);

/// The timeout of a command that has no `--timeout`.
const COMMAND_TIMEOUT: &str = "30s";

/// What a cluster is made of.
#[derive(Clone, Debug)]
pub struct Settings {
    /// How many servers.
    pub servers: u16,
    /// Lines for the configuration, behind the list of servers. Unless they set an election
    /// timeout, [`TEST_ELECTION`] is added.
    pub extra: String,
    /// Where its directory is made, if not where all that is temporary is.
    pub parent: Option<PathBuf>,
}

impl Default for Settings {
    /// Three servers.
    fn default() -> Settings {
        Settings { servers: 3, extra: String::new(), parent: None }
    }
}

/// A cluster under test.
#[derive(Debug)]
pub struct Cluster {
    program: String,
    config: PathBuf,
    /// The environment of [`Cluster::kvctl`].
    variables: BTreeMap<&'static str, String>,
    // Declared before the directory: the processes end before their data goes.
    servers: Vec<Server>,
    directory: TempDir,
}

impl Cluster {
    /// A cluster of `servers` servers, named s1, s2, and so on. None of them runs yet.
    pub fn new(program: &str, servers: u16) -> Cluster {
        Cluster::with(program, &Settings { servers, ..Settings::default() })
    }

    /// A cluster that is running and has a leader.
    pub fn started(program: &str, servers: u16) -> Cluster {
        let mut cluster = Cluster::new(program, servers);
        cluster.start_all();
        cluster.leader();
        cluster
    }

    /// A cluster with settings of its own. None of its servers runs yet.
    pub fn with(program: &str, settings: &Settings) -> Cluster {
        let parent = settings.parent.clone().unwrap_or_else(std::env::temp_dir);
        let directory = TempDir::with_prefix_in("kvctl-test-", parent);
        let directory = directory.expect("a directory can be made");
        let addresses = free_addresses(settings.servers);
        let mut extra = timing::with_election(&settings.extra);
        // A server reads its whole last segment when it starts. CI and benchmarks keep the default.
        if !extra.contains("[wal]") && !extra.contains(PRODUCT_TIMING) {
            extra.push_str(sweep::size("", "\n[wal]\nsegment = \"16MiB\"\n"));
        }
        Cluster::at(program, directory, &addresses, &extra)
    }

    /// A cluster whose servers listen at these addresses, and whose data lies in this directory or
    /// will. None of its servers runs yet.
    pub fn at(
        program: &str,
        directory: TempDir,
        addresses: &[SocketAddrV4],
        extra: &str,
    ) -> Cluster {
        let config = directory.path().join("kv.toml");
        let text = config_text(directory.path(), addresses, extra);
        std::fs::write(&config, text).expect("a configuration can be written");
        let servers = addresses.iter().copied().zip(1..).map(|(address, number)| {
            let id = format!("s{number}");
            let data = directory.path().join(&id);
            Server::new(id, address, data)
        });
        // The default of five seconds would make every command a test of the machine's speed.
        let variables = BTreeMap::from([("KVCTL_TIMEOUT", COMMAND_TIMEOUT.to_owned())]);
        let program = program.to_owned();
        Cluster { program, config, variables, servers: servers.collect(), directory }
    }

    /// A running cluster with a relay in front of each server: each listens elsewhere than the
    /// others and the clients reach it.
    pub fn behind_proxies(program: &str, settings: &Settings) -> Cluster {
        let mut cluster = Cluster::with(program, settings);
        let mut text = std::fs::read_to_string(&cluster.config).expect("a configuration");
        for server in &mut cluster.servers {
            let listed = server.address();
            let own = SocketAddrV4::new(*listed.ip(), listed.port() + 1000);
            let line = format!("addr = \"{listed}\"\n");
            text = text.replace(&line, &format!("{line}listen = \"{own}\"\n"));
            server.move_behind(own);
        }
        std::fs::write(&cluster.config, text).expect("a configuration can be written");
        cluster.start_all();
        cluster.leader();
        cluster
    }

    /// Gives servers that do not run another address, in the configuration file too if it lists
    /// them.
    ///
    /// # Panics
    /// If one of them runs.
    pub fn relocate(&mut self, ids: &[&str]) {
        let mut text = std::fs::read_to_string(&self.config).expect("a configuration");
        let addresses = free_addresses(u16::try_from(ids.len()).expect("a few servers"));
        for (id, address) in ids.iter().zip(addresses) {
            let server = self.server_mut(id);
            text = text.replace(&server.address().to_string(), &address.to_string());
            server.relocate(address);
        }
        self.replace_config(&text);
    }

    /// A process that is just starting must not read a truncated file.
    fn replace_config(&self, text: &str) {
        let next = self.config.with_extension("next");
        std::fs::write(&next, text).expect("a configuration can be written");
        std::fs::rename(&next, &self.config).expect("a configuration can be replaced");
    }

    /// Makes a damaged server exit at its next start, instead of waiting to be replaced.
    pub fn turn_off_auto_replace(&self) {
        let text = std::fs::read_to_string(&self.config).expect("a configuration");
        let text = text.replace("[node]\n", "[node]\nauto_replace = false\n");
        self.replace_config(&text);
    }

    /// From now on servers are started, and commands run, with another program.
    pub fn use_program(&mut self, program: &str) {
        program.clone_into(&mut self.program);
    }

    /// The program with which servers are started, and commands run.
    pub fn program(&self) -> &str {
        &self.program
    }

    /// Sets an environment variable for all later calls of [`Cluster::kvctl`].
    pub fn set_variable(&mut self, name: &'static str, value: &str) {
        self.variables.insert(name, value.to_owned());
    }

    /// Gives a server the HTTP address of [`Gateway::of`], from its next start on.
    pub fn add_http_address(&self, id: &str) {
        let server = self.server(id);
        let text = std::fs::read_to_string(&self.config).expect("a configuration");
        // Behind a proxy, the server's own address is that of `listen`.
        let line = format!(" = \"{}\"\n", server.address());
        let with_http = format!("{line}http = \"{}\"\n", Gateway::of(server).address);
        self.replace_config(&text.replace(&line, &with_http));
    }

    /// Cuts these servers off from each other and from all others, both ways, while clients reach
    /// them. All others reach each other. For a cluster behind proxies.
    pub fn cut_off(&self, ids: &[&str]) {
        for server in &self.servers {
            let is_cut = |other: &&Server| ids.contains(&other.id()) || ids.contains(&server.id());
            let others = self.servers.iter().filter(|other| other.id() != server.id());
            let kept_away = others.filter(is_cut).map(|other| other.id().to_owned());
            server.proxy().keep_away(kept_away.collect());
        }
    }

    /// Refuses the connections that these servers make to `to`, but not those that it makes itself.
    /// For a cluster behind proxies.
    pub fn close_port(&self, to: &str, from: &[&str]) {
        self.server(to).proxy().keep_away(from.iter().map(|id| (*id).to_owned()).collect());
    }

    /// Partitions two servers from each other only. For a cluster behind proxies.
    pub fn cut_link(&self, one: &str, other: &str) {
        for (to, from) in [(one, other), (other, one)] {
            self.server(to).proxy().keep_away([from.to_owned()].into());
        }
    }

    /// The configuration file that servers and clients share.
    pub fn config(&self) -> &Path {
        &self.config
    }

    /// The directory that goes away with the cluster.
    pub fn directory(&self) -> &Path {
        self.directory.path()
    }

    /// All servers, in the order of their numbers.
    pub fn servers(&self) -> &[Server] {
        &self.servers
    }

    /// The server of this id.
    pub fn server(&self, id: &str) -> &Server {
        let found = self.servers.iter().find(|server| server.id() == id);
        found.unwrap_or_else(|| panic!("there is no server {id}"))
    }

    /// The server of this id, to do something to it.
    pub fn server_mut(&mut self, id: &str) -> &mut Server {
        let found = self.servers.iter_mut().find(|server| server.id() == id);
        found.unwrap_or_else(|| panic!("there is no server {id}"))
    }

    /// Starts one server. It may not yet listen when this returns.
    pub fn start(&mut self, id: &str) {
        let (program, config) = (self.program.clone(), self.config.clone());
        self.server_mut(id).start(&program, &config);
    }

    /// Starts one more server, beyond those of the configuration, that waits to be taken in by
    /// those that run. Returns its id.
    ///
    /// # Panics
    /// If the cluster has no server at all.
    pub fn start_joining(&mut self) -> String {
        self.start_joining_as(|server| server)
    }

    /// The same without a configuration file, and therefore with the product's election timeout.
    pub fn start_joining_without_config(&mut self) -> String {
        self.start_joining_as(Server::without_config)
    }

    fn start_joining_as(&mut self, adapt: fn(Server) -> Server) -> String {
        let last = self.servers.last().expect("a cluster has a server").address();
        let address = SocketAddrV4::new(*last.ip(), last.port() + 1);
        let id = format!("s{}", self.servers.len() + 1);
        let running = self.servers.iter().filter(|server| server.is_running());
        let join = running.map(Server::address).collect();
        let data = self.directory.path().join(&id);
        let mut server = adapt(Server::new(id.clone(), address, data).joining(join));
        server.start(&self.program, &self.config);
        self.servers.push(server);
        id
    }

    /// Starts a copy of a server's directory beside the original, at another address. Returns it.
    ///
    /// # Panics
    /// If the directory cannot be copied.
    pub fn start_copy_of(&self, id: &str) -> Server {
        let original = self.server(id);
        let (data, config) = (self.directory().join("copy"), self.directory().join("copy.toml"));
        let mut copying = Command::new("cp");
        let status = copying.arg("-r").arg(original.data()).arg(&data).status();
        assert!(status.expect("cp can be started").success(), "a directory can be copied");
        let address = free_addresses(1)[0];
        let text = std::fs::read_to_string(&self.config).expect("a configuration");
        let text = text.replace(&original.address().to_string(), &address.to_string());
        std::fs::write(&config, text).expect("a configuration can be written");
        let mut copy = Server::new(id.to_owned(), address, data);
        copy.start(&self.program, &config);
        copy
    }

    /// Starts every server that does not run.
    pub fn start_all(&mut self) {
        for server in &mut self.servers {
            if !server.is_running() {
                server.start(&self.program, &self.config);
            }
        }
    }

    /// Kills every server that runs, as a power failure would.
    pub fn kill_all(&mut self) {
        for server in &mut self.servers {
            if server.is_running() {
                server.kill();
            }
        }
    }

    /// Runs `kvctl` against this cluster.
    pub fn kvctl(&self, arguments: &[&str]) -> Run {
        self.kvctl_with_input(arguments, b"")
    }

    /// Runs `kvctl` against this cluster, with something on its standard input.
    pub fn kvctl_with_input(&self, arguments: &[&str], input: &[u8]) -> Run {
        let mut command = clean_command(&self.program);
        command.env("KVCTL_CONFIG", &self.config).current_dir(self.directory.path());
        command.envs(&self.variables);
        if self.servers.iter().any(Server::has_joined) {
            // The configuration does not know where the cluster is by now.
            let running = self.servers.iter().filter(|server| server.is_running());
            let addresses: Vec<String> = running.map(|it| it.address().to_string()).collect();
            command.env("KVCTL_ENDPOINTS", addresses.join(","));
        }
        run(command, arguments, input)
    }

    /// Runs `kvctl` against one address, knowing nothing else of the cluster.
    pub fn kvctl_at(&self, address: SocketAddrV4, arguments: &[&str]) -> Run {
        let mut command = clean_command(&self.program);
        command.env("KVCTL_ENDPOINTS", address.to_string()).current_dir(self.directory.path());
        command.env("KVCTL_TIMEOUT", COMMAND_TIMEOUT);
        run(command, arguments, b"")
    }

    /// What `kvctl status` says at this moment.
    pub fn status(&self) -> Option<Value> {
        let run = self.kvctl(&["status", "-o", "json"]);
        (run.code == Some(0)).then(|| run.json())
    }

    /// The id of the leader; waits until there is one that a majority follows.
    ///
    /// # Panics
    /// If no leader is elected in time.
    pub fn leader(&self) -> String {
        wait::poll("a leader", ELECTION_LIMIT, STATUS_INTERVAL, || {
            let status = self.status()?;
            let leader = status["leader"].as_str()?;
            let term = &status["term"];
            let members = status["members"].as_array()?;
            let together = members.iter().filter(|member| member["term"] == *term).count();
            (together * 2 > members.len()).then(|| leader.to_owned())
        })
    }

    /// The id of some running server that does not lead.
    ///
    /// # Panics
    /// If there is none.
    pub fn follower(&self) -> String {
        let leader = self.leader();
        let others = self.servers.iter().filter(|server| server.id() != leader);
        let running = { others }.find(|server| server.is_running());
        running.expect("a server that does not lead").id().to_owned()
    }

    /// Makes a server the leader. A transfer that takes longer than an election timeout fails, and
    /// is repeated.
    pub fn transfer_leadership(&self, to: &str) {
        eventually("a transfer of leadership", run::RUN_LIMIT, || {
            self.kvctl(&["leader", "transfer", to]);
            (self.leader() == to).then_some(())
        });
    }

    /// Waits until a server has nearly all that the leader has, while writes go on.
    ///
    /// # Panics
    /// If that does not happen in time.
    pub fn wait_until_caught_up(&self, id: &str, limit: Duration) {
        eventually("the server to have caught up", limit, || {
            let status = self.status()?;
            let members = status["members"].as_array()?;
            let applied =
                |id: &str| members.iter().find(|member| member["id"] == id)?["applied"].as_u64();
            let leader = status["leader"].as_str()?;
            // It is always a little behind; it must get within sight.
            (applied(id)? + 1_000 >= applied(leader)?).then_some(())
        });
    }

    /// Waits until every running server has applied the same log.
    ///
    /// # Panics
    /// If that does not happen in time.
    pub fn wait_until_level(&self, limit: Duration) {
        let running = self.servers.iter().filter(|server| server.is_running()).count();
        eventually("every running server to have applied the same log", limit, || {
            let status = self.status()?;
            let members = status["members"].as_array()?;
            let reachable: Vec<&Value> =
                members.iter().filter(|member| member["reachable"] == true).collect();
            let first = reachable.first()?;
            let level = reachable.iter().all(|member| {
                member["applied"] == first["applied"]
                    && member["last"] == first["last"]
                    && member["applied"] == member["last"]
            });
            (reachable.len() == running && level).then_some(())
        });
    }
}

impl Drop for Cluster {
    fn drop(&mut self) {
        if std::thread::panicking() {
            for server in &self.servers {
                eprintln!("{}", server.chronicle());
            }
        }
    }
}

/// A configuration for these addresses, with the data below `directory`.
pub fn config_text(directory: &Path, addresses: &[SocketAddrV4], extra: &str) -> String {
    let mut text = "cluster = \"test\"\n".to_owned();
    for (address, number) in addresses.iter().zip(1..) {
        // Writing to a String cannot fail.
        let _ = write!(text, "\n[[server]]\nid = \"s{number}\"\naddr = \"{address}\"\n");
    }
    let _ = write!(text, "\n[node]\ndata = \"{}/{{id}}\"\n\n{extra}", directory.display());
    text
}
