//! The machines of the manual: a workstation and several hosts, each with its own directory. The
//! stand-in for `ssh` runs a command in the directory and the network namespace of a host.

use std::collections::BTreeMap;
use std::fs;
use std::os::unix::fs::symlink;
use std::os::unix::process::CommandExt;
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};
use std::time::Duration;

use rustix::process::Signal;
use serde_json::Value;
use tempfile::TempDir;
use verify::cluster::{Background, EventStream, Run, clean_command, eventually, run};
use verify::runbook::stand_ins;

use crate::network::{Anchor, HOSTS, MANUAL_PREFIX, Network};

const KVCTL: &str = env!("CARGO_BIN_EXE_kvctl-under-test");
pub(crate) const LIMIT: Duration = Duration::from_secs(60);
/// The number of the workstation.
pub(crate) const ADMIN: u8 = 0;

/// In all commands and files, the addresses of the manual stand for those of the site.
pub(crate) struct Site {
    /// The servers that [`Site::serve`] has started, by host.
    servers: BTreeMap<u8, Background>,
    /// Its group contains every process of the site, including those in the background.
    processes: Anchor,
    network: Network,
    root: TempDir,
}

impl Site {
    pub(crate) fn new(network: Network) -> Site {
        let root = TempDir::with_prefix("kvctl-security-").unwrap();
        let site = Site { servers: BTreeMap::new(), processes: Anchor::start(&[]), network, root };
        for machine in ADMIN..=HOSTS {
            fs::create_dir(site.path(machine, "")).unwrap();
            let enter = site.root().join(format!("{}.enter", site.host(machine)));
            fs::write(enter, site.network.enter(machine)).unwrap();
        }
        let bin = site.root().join("bin");
        fs::create_dir(&bin).unwrap();
        symlink(KVCTL, bin.join("kvctl")).unwrap();
        site
    }

    pub(crate) fn root(&self) -> &Path {
        self.root.path()
    }

    pub(crate) fn path(&self, machine: u8, file: &str) -> PathBuf {
        self.root().join(self.host(machine)).join(file)
    }

    pub(crate) fn host(&self, machine: u8) -> String {
        format!("{}{machine}", self.network.prefix)
    }

    pub(crate) fn localize(&self, text: &str) -> String {
        text.replace(MANUAL_PREFIX, &self.network.prefix)
    }

    pub(crate) fn read(&self, machine: u8, file: &str) -> String {
        fs::read_to_string(self.path(machine, file)).unwrap()
    }

    /// Replaces a file atomically.
    pub(crate) fn write(&self, machine: u8, file: &str, text: &str) {
        let (path, next) = (self.path(machine, file), self.path(machine, "next"));
        fs::create_dir_all(path.parent().unwrap()).unwrap();
        fs::write(&next, self.localize(text)).unwrap();
        fs::rename(next, path).unwrap();
    }

    /// Gives every machine this configuration file.
    pub(crate) fn configure(&self, text: &str) {
        (ADMIN..=HOSTS).for_each(|machine| self.write(machine, "kv.toml", text));
    }

    /// Replaces a text in the configuration file of every machine.
    pub(crate) fn reconfigure(&self, old: &str, new: &str) {
        let (text, old) = (self.read(ADMIN, "kv.toml"), self.localize(old));
        assert!(text.contains(&old), "`{old}` is not in:\n{text}");
        self.configure(&text.replace(&old, new));
    }

    fn command(&self, script: &str) -> Command {
        let mut command = clean_command("env");
        command.args(self.network.enter(ADMIN).split_whitespace());
        command.args(["bash", "-o", "pipefail", "-c", &self.localize(script)]);
        let (root, stand_ins) = (self.root().display(), stand_ins());
        let path = format!("{root}/bin:{}:{}", stand_ins.display(), std::env::var("PATH").unwrap());
        command.env("SITE", self.root());
        command.env("PATH", path).env("KVCTL_TIMEOUT", "30s").env("no_proxy", "*");
        command.process_group(self.processes.pid().try_into().unwrap());
        command.current_dir(self.path(ADMIN, ""));
        command
    }

    /// Runs a script on the workstation.
    pub(crate) fn sh(&self, script: &str) -> Run {
        run(self.command(script), &[""; 0], b"")
    }

    /// Runs a script that must succeed, and returns its standard output.
    #[track_caller]
    pub(crate) fn ok(&self, script: &str) -> String {
        self.sh(&format!("set -e\n{script}")).expect_code(0).stdout
    }

    /// Starts one command on the workstation.
    pub(crate) fn background(&self, line: &str) -> Background {
        let mut command = self.command(&format!("exec {line}"));
        command.stdin(Stdio::piped()).stdout(Stdio::piped()).stderr(Stdio::piped());
        let mut child = command.spawn().unwrap();
        Background { stderr: EventStream::follow(child.stderr.take().unwrap()), child }
    }

    /// Starts `kvctl serve` on a host, and waits until it listens.
    pub(crate) fn serve(&mut self, host: u8, arguments: &str) {
        let server = self.background(&format!("ssh 10.0.0.{host} exec kvctl serve {arguments}"));
        server.stderr.wait_for_event("listening", LIMIT);
        assert!(self.servers.insert(host, server).is_none(), "host {host} already has a server");
    }

    /// Starts the server that has the number of its host.
    pub(crate) fn start(&mut self, host: u8) {
        self.serve(host, &format!("--id s{host}"));
    }

    /// Starts s1, s2 and s3, and waits until all of them serve reads.
    pub(crate) fn start_all(&mut self) {
        (1..=3).for_each(|host| self.start(host));
        (1..=3).for_each(|host| self.wait_until_serving(host));
    }

    /// Shuts a server down, and returns its log.
    pub(crate) fn stop(&mut self, host: u8) -> String {
        let mut server = self.servers.remove(&host).unwrap();
        server.signal(Signal::TERM);
        assert_eq!(server.wait(), Some(0));
        server.stderr.wait_for_end();
        server.stderr.lines().join("\n")
    }

    pub(crate) fn restart(&mut self, host: u8) {
        self.stop(host);
        self.start(host);
        self.wait_until_serving(host);
    }

    /// Waits until the server on a host has applied a new write.
    pub(crate) fn wait_until_serving(&self, host: u8) {
        let value = self.ok("value=$(date +%s%N); kvctl -q set ready $value; echo $value");
        let read = format!("kvctl -e 10.0.0.{host}:10000 get --stale ready");
        eventually(&read, LIMIT, || (self.sh(&read).stdout == value).then_some(()));
    }

    /// Both outputs of `kvctl status`, which gives up on a slow server after a second.
    pub(crate) fn status(&self, options: &str) -> String {
        eventually("a status of all servers", LIMIT, || {
            let run = self.sh(&format!("kvctl status {options}"));
            (run.code == Some(0) && !run.stdout.contains("timed out"))
                .then(|| run.stdout + &run.stderr)
        })
    }

    pub(crate) fn server(&self, host: u8) -> &Background {
        &self.servers[&host]
    }

    /// The events that a server logs from now on.
    pub(crate) fn events(&self, host: u8) -> Events {
        let stream = self.server(host).stderr.clone();
        Events { skipped: stream.lines().len(), stream }
    }
}

impl Drop for Site {
    fn drop(&mut self) {
        if std::thread::panicking() {
            eprintln!("{}", self.sh("tail -n 40 ../*/*.log").stdout);
        }
    }
}

/// A part of the log of a server.
pub(crate) struct Events {
    stream: EventStream,
    skipped: usize,
}

impl Events {
    /// Includes the events since the start of the server.
    pub(crate) fn and_earlier(self) -> Events {
        Events { skipped: 0, ..self }
    }

    /// The events with this name so far.
    pub(crate) fn named(&self, name: &str) -> Vec<Value> {
        let lines = self.stream.lines().into_iter().skip(self.skipped);
        let events = lines.filter_map(|line| serde_json::from_str::<Value>(&line).ok());
        events.filter(|event| event["event"] == name).collect()
    }

    /// Waits for an event with this name whose JSON contains all of these texts.
    pub(crate) fn expect(&self, name: &str, texts: &[&str]) {
        eventually(&format!("the event `{name}` with {texts:?}"), LIMIT, || {
            let mut lines = self.named(name).into_iter().map(|event| event.to_string());
            lines.find(|line| texts.iter().all(|text| line.contains(text)))
        });
    }
}
