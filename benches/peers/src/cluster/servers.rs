//! How each system is started: fresh, on a loopback address of its own, with its data in a
//! directory of its own, and so that an acknowledged write is on the disks of a majority.

use std::fs;
use std::net::SocketAddrV4;
use std::path::Path;
use std::process::Command;

use benches::Result;
use load::{cpu_time, resident_bytes};
use verify::cluster::{config_text, free_addresses};

use crate::cluster::process::{Process, command};
use crate::cluster::system::System;
use crate::cluster::tools::Tool;

/// A running system. Its processes end when it is dropped.
#[derive(Debug)]
pub(crate) struct Servers {
    processes: Vec<Process>,
    /// Where clients connect to, in the order of the processes.
    pub(crate) endpoints: Vec<String>,
}

/// Each of the three servers has one address for clients and one for its peers.
struct Addresses(Vec<SocketAddrV4>);

impl Addresses {
    fn client(&self, server: usize) -> SocketAddrV4 {
        self.0[server]
    }

    fn peer(&self, server: usize) -> SocketAddrV4 {
        self.0[3 + server]
    }

    /// What `say` says of each server, with commas between.
    fn listed(&self, say: impl Fn(usize) -> String) -> String {
        (0..3).map(say).collect::<Vec<_>>().join(",")
    }
}

/// Starts a system with everything in `directory`, which is empty.
pub(crate) fn start(system: System, tool: &Tool, directory: &Path) -> Result<Servers> {
    let addresses = Addresses(free_addresses(6));
    let commands = match system {
        System::Kvctl => kvctl(tool, &addresses, directory)?,
        System::Etcd => etcd(tool, &addresses, directory),
    };
    let endpoints = (0..commands.len()).map(|at| addresses.client(at).to_string()).collect();
    let mut processes = Vec::new();
    for (number, command) in (1..).zip(commands) {
        let name = format!("{}{number}", system.name());
        processes.push(Process::start(&name, command, directory)?);
    }
    Ok(Servers { processes, endpoints })
}

impl Servers {
    /// The ids of the processes.
    fn ids(&self) -> Vec<String> {
        self.processes.iter().map(Process::id).collect()
    }

    /// Fails if one of them has ended.
    pub(crate) fn check(&mut self) -> Result<()> {
        self.processes.iter_mut().try_for_each(Process::check)
    }

    /// Kills the one that listens there, and starts it again.
    pub(crate) fn start_again(&mut self, endpoint: &str) -> Result<()> {
        let at =
            self.endpoints.iter().position(|it| it == endpoint).ok_or("nobody listens there")?;
        self.processes[at].start_again()
    }

    /// The processor time that they have used.
    pub(crate) fn cpu_seconds(&self) -> Result<f64> {
        let times = self.ids().into_iter().map(|id| Ok(cpu_time(&id)?.as_secs_f64()));
        times.sum()
    }

    /// The memory that they have in use.
    pub(crate) fn resident_bytes(&self) -> Result<u64> {
        self.ids().into_iter().map(|id| resident_bytes(&id)).sum()
    }
}

/// With the settings that a server has if nobody gives it any.
fn kvctl(tool: &Tool, addresses: &Addresses, directory: &Path) -> Result<Vec<Command>> {
    let config = directory.join("kv.toml");
    let clients: Vec<SocketAddrV4> = (0..3).map(|server| addresses.client(server)).collect();
    fs::write(&config, config_text(directory, &clients, ""))?;
    let serve = |number: usize| {
        let mut command = command(&tool.program);
        command.args(["serve", "--id", &format!("s{number}"), "--config"]).arg(&config);
        command
    };
    Ok((1..=3).map(serve).collect())
}

fn etcd(tool: &Tool, addresses: &Addresses, directory: &Path) -> Vec<Command> {
    let cluster = addresses.listed(|at| format!("e{at}=http://{}", addresses.peer(at)));
    let serve = |at: usize| {
        let mut command = command(&tool.program);
        let client = format!("http://{}", addresses.client(at));
        let peer = format!("http://{}", addresses.peer(at));
        command.args(["--name", &format!("e{at}"), "--data-dir"]);
        command.arg(directory.join(format!("e{at}")));
        command.args(["--listen-client-urls", &client, "--advertise-client-urls", &client]);
        command.args(["--listen-peer-urls", &peer, "--initial-advertise-peer-urls", &peer]);
        command.args(["--initial-cluster", &cluster, "--initial-cluster-state", "new"]);
        command.args(["--logger", "zap", "--log-level", "error"]);
        command
    };
    (0..3).map(serve).collect()
}
