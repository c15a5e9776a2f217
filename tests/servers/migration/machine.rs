//! Runs servers through a link named `etcd`.

use std::fs;
use std::os::unix::fs::symlink;
use std::path::Path;
use std::process::{Child, Command, Stdio};
use std::time::Duration;

use rustix::process::{Pid, Signal, kill_process};
use serde_json::json;
use tempfile::TempDir;
use verify::cluster::{EventStream, Run, clean_command, eventually, free_addresses, run};
use verify::http::Gateway;
use verify::pki::{self, Ca, Pair};

const PROGRAM: &str = env!("CARGO_BIN_EXE_kvctl-under-test");
pub(super) const LIMIT: Duration = Duration::from_secs(60);

/// A working directory with the link.
pub(super) struct Machine(TempDir);

/// A running server.
pub(super) struct Member {
    child: Child,
    pub(super) events: EventStream,
}

impl Machine {
    pub(super) fn new() -> Machine {
        let directory = tempfile::tempdir().unwrap();
        symlink(PROGRAM, directory.path().join("etcd")).unwrap();
        Machine(directory)
    }

    pub(super) fn path(&self) -> &Path {
        self.0.path()
    }

    /// Writes `NAME.crt` and `NAME.key`, and returns those names.
    pub(super) fn install(&self, name: &str, pair: &Pair) -> [String; 2] {
        [("crt", &pair.cert), ("key", &pair.key)].map(|(extension, text)| {
            let file = format!("{name}.{extension}");
            fs::write(self.path().join(&file), text).unwrap();
            file
        })
    }

    /// Leading words of the form `NAME=VALUE` are variables, as in a shell.
    fn command(&self, program: &str, line: &str) -> Command {
        let mut command = clean_command(program);
        for (name, _) in
            std::env::vars_os().filter(|it| it.0.to_string_lossy().starts_with("ETCD_"))
        {
            command.env_remove(name);
        }
        let mut words = line.split_whitespace().peekable();
        while let Some(variable) = words.next_if(|it| it.starts_with(char::is_uppercase)) {
            command.envs(variable.split_once('='));
        }
        command.args(words).current_dir(self.path());
        command
    }

    fn etcd_command(&self, line: &str) -> Command {
        self.command(self.path().join("etcd").to_str().unwrap(), line)
    }

    pub(super) fn etcd(&self, line: &str) -> Run {
        run::<&str>(self.etcd_command(line), &[], b"")
    }

    pub(super) fn kvctl(&self, line: &str) -> Run {
        run::<&str>(self.command(PROGRAM, line), &[], b"")
    }

    pub(super) fn start(&self, line: &str) -> Member {
        let mut child = self.etcd_command(line).stderr(Stdio::piped()).spawn().unwrap();
        Member { events: EventStream::follow(child.stderr.take().unwrap()), child }
    }
}

impl Member {
    pub(super) fn story(&self, event: &str) -> String {
        self.events.wait_for_event(event, LIMIT)["story"].as_str().unwrap().to_owned()
    }

    pub(super) fn ready(self) -> Member {
        assert!(self.story("ready").ends_with("ready to serve client requests"));
        self
    }

    pub(super) fn stop(self) {
        kill_process(Pid::from_child(&self.child), Signal::TERM).unwrap();
        self.exits();
    }

    pub(super) fn exits(mut self) {
        let status = eventually("the member to exit", LIMIT, || self.child.try_wait().unwrap());
        self.events.wait_for_end();
        assert_eq!(status.code(), Some(0));
    }

    pub(super) fn has_logged(&self, text: &str) -> bool {
        self.events.lines().iter().any(|line| line.contains(text))
    }
}

impl Drop for Member {
    fn drop(&mut self) {
        let _ = self.child.kill();
        let _ = self.child.wait();
    }
}

/// The peer address of a new member, and its flags except for those of the cluster.
pub(super) fn member(name: &str) -> (String, String) {
    let [peer, client] = free_addresses(2)[..] else { unreachable!() };
    let flags = format!(
        "--name {name} --listen-peer-urls=http://{peer} -listen-client-urls http://{client} \
         --advertise-client-urls=http://{client} --heartbeat-interval=50 --election-timeout=1500"
    );
    (peer.to_string(), flags)
}

/// The client address in the flags of a [`member`].
pub(super) fn gateway(flags: &str) -> Gateway {
    let mut words = flags.split_whitespace();
    let address = words.find_map(|word| word.strip_prefix("--advertise-client-urls=http://"));
    Gateway { address: address.unwrap().parse().unwrap() }
}

/// Like [`member`], with mutual TLS among the peers. Its certificate names only its host, from
/// which it also connects.
pub(super) fn member_with_tls(machine: &Machine, ca: &Ca, name: &str) -> (String, String) {
    let (peer, flags) = member(name);
    let host = peer.split(':').next().unwrap();
    let files = machine.install(host, &ca.issue(pki::server(host)));
    fs::write(machine.path().join("ca.crt"), &ca.root).unwrap();
    let flags = flags.replace("--listen-peer-urls=http:", "--listen-peer-urls=https:");
    let [cert, key] = files;
    let tls =
        format!("--peer-cert-file={cert} --peer-key-file={key} --peer-trusted-ca-file=ca.crt");
    (peer, format!("{flags} {tls} --feature-gates=SetMemberLocalAddr=true"))
}

/// The sorted names of the members that have started.
pub(super) fn member_names(flags: &str) -> Vec<String> {
    let (_, list) = gateway(flags).post("/v3/cluster/member/list", &json!({}));
    let members = list["members"].as_array().into_iter().flatten();
    let mut names = Vec::from_iter(members.filter_map(|it| Some(it["name"].as_str()?.to_owned())));
    names.sort();
    names
}
