//! A server as machines run it: in the background of a shell, under a service manager, with few
//! open files, and with a name server that does not answer.
//!
//! Tests that need what a machine may lack are shown as ignored, with the reason.

use std::fs::{self, File, OpenOptions};
use std::os::unix::fs::{OpenOptionsExt, PermissionsExt};
use std::os::unix::net::UnixDatagram;
use std::path::{Path, PathBuf};
use std::process::{Child, Command, ExitStatus, Stdio};
use std::time::{Duration, Instant};

use rustix::fs::{Mode, OFlags, mkfifoat};
use rustix::process::{Pid, Signal, kill_process};
use verify::cluster::{Cluster, EventStream, Raw, clean_command, eventually, run, terminal};
use verify::mount::cannot_mount;
use verify::trials::{Trial, missing, trial};

const KVCTL: &str = env!("CARGO_BIN_EXE_kvctl-under-test");
const LIMIT: Duration = Duration::from_secs(20);

/// What a server may take to end that waits for nothing.
const STOP_LIMIT: Duration = Duration::from_secs(5);

pub(crate) fn trials() -> Vec<Trial> {
    let (resolver, systemd) = (cannot_mount(), missing(&["systemd-analyze"]));
    let systemd = systemd.as_deref();
    vec![
        trial("daemon::ignored_signals_stay_ignored", None, ignored_signals),
        trial("daemon::without_a_terminal_sighup_is_a_request_to_reload", None, reload),
        trial("daemon::the_end_of_its_terminal_ends_a_server_and_is_a_failure", None, hung_up),
        trial("daemon::a_service_manager_is_told", None, service_manager),
        trial("daemon::the_example_unit_starts_a_server", None, example_unit),
        trial("daemon::systemd_takes_the_example_unit", systemd, systemd_reads_unit),
        trial("daemon::a_limit_of_open_files_is_named", None, few_open_files),
        trial("daemon::a_limit_of_file_sizes_is_an_error_not_the_end", None, small_files),
        trial("daemon::what_is_stored_is_for_its_owner_alone", None, private_files),
        trial("daemon::a_look_up_that_hangs_holds_up_no_end", resolver, hanging_look_up),
        trial("daemon::signals_during_the_start", resolver, signals_during_start),
    ]
}

/// A server that was started in a way of its own.
struct Service {
    child: Child,
    story: EventStream,
}

impl Service {
    /// Starts the server s1 of a cluster, after these commands of a shell.
    fn start(cluster: &Cluster, before: &str) -> Service {
        Service::spawn(Service::command(cluster, before))
    }

    fn command(cluster: &Cluster, before: &str) -> Command {
        let mut command = clean_command("sh");
        command.args(["-c", &format!("{before}\nexec \"$0\" \"$@\""), KVCTL]);
        command.args(["serve", "--id", "s1", "--config"]).arg(cluster.config());
        command.args(["--exit-with", &std::process::id().to_string()]);
        command.stdin(Stdio::null()).stdout(Stdio::null());
        command
    }

    fn spawn(mut command: Command) -> Service {
        let mut child = command.stderr(Stdio::piped()).spawn().expect("a shell can be started");
        let story = EventStream::follow(child.stderr.take().expect("stderr is piped"));
        Service { child, story }
    }

    fn listening(self) -> Service {
        self.story.wait_for_event("listening", LIMIT);
        self
    }

    fn signal(&self, signal: Signal) {
        kill_process(Pid::from_child(&self.child), signal).expect("it runs");
    }

    /// Waits until the server has exited and all of its output has been read.
    fn wait(&mut self) -> ExitStatus {
        let exited = || self.child.try_wait().expect("it is ours");
        let status = eventually("the server's end", LIMIT, exited);
        self.story.wait_for_end();
        status
    }

    /// Asks it to end, which it does in good order.
    fn stop(mut self) {
        let start = Instant::now();
        self.signal(Signal::TERM);
        assert_eq!(self.wait().code(), Some(0), "{:#?}", self.story.lines());
        assert!(start.elapsed() < STOP_LIMIT, "it took {:?}", start.elapsed());
        self.story.wait_for_event("stopped", LIMIT);
    }
}

impl Drop for Service {
    fn drop(&mut self) {
        // Both fail only if it has ended already.
        let _ = self.child.kill();
        let _ = self.child.wait();
    }
}

/// `nohup` has SIGHUP ignored, and a script has SIGINT ignored of what it starts with `&`.
fn ignored_signals() {
    let cluster = Cluster::new(KVCTL, 1);
    let server = Service::start(&cluster, "trap '' HUP INT USR1").listening();
    for signal in [Signal::HUP, Signal::INT, Signal::USR1, Signal::INT] {
        server.signal(signal);
    }
    // One that is not ignored comes behind them.
    server.signal(Signal::USR2);
    let event = server.story.wait_for_event("reload", LIMIT);
    assert_eq!(event["signal"], "SIGUSR2");
    cluster.kvctl(&["set", "ana", "4"]).expect_code(0);
    server.stop();
}

fn reload() {
    let cluster = Cluster::new(KVCTL, 1);
    let server = Service::start(&cluster, "").listening();
    for (signal, name) in
        [(Signal::HUP, "SIGHUP"), (Signal::USR1, "SIGUSR1"), (Signal::USR2, "SIGUSR2")]
    {
        server.signal(signal);
        let is_it = |event: &serde_json::Value| event["signal"] == name;
        let event = server.story.wait_for(name, LIMIT, is_it);
        assert_eq!(event["event"], "reload");
    }
    cluster.kvctl(&["set", "ana", "4"]).expect_code(0);
    server.stop();
}

fn hung_up() {
    let cluster = Cluster::new(KVCTL, 1);
    let (_ours, theirs) = terminal();
    let mut command = Service::command(&cluster, "");
    command.stdin(theirs);
    let mut server = Service::spawn(command).listening();
    // The system tells of it, and so does the shell.
    server.signal(Signal::HUP);
    server.signal(Signal::HUP);
    assert_eq!(server.wait().code(), Some(130), "a supervisor starts it again");
    server.story.wait_for_event("stopped", LIMIT);
}

/// What a service manager is told, message by message.
struct Manager {
    socket: UnixDatagram,
}

impl Manager {
    fn at(path: &Path) -> Manager {
        let socket = UnixDatagram::bind(path).expect("a socket can have a name");
        socket.set_read_timeout(Some(LIMIT)).expect("a socket has timeouts");
        Manager { socket }
    }

    fn wait_for(&self, wanted: &str) -> String {
        let mut told = Vec::new();
        loop {
            let mut buffer = [0; 4096];
            let received = self.socket.recv(&mut buffer);
            let length = received.unwrap_or_else(|_| panic!("no {wanted} in {told:#?}"));
            let message = String::from_utf8_lossy(&buffer[..length]).into_owned();
            if message.lines().any(|line| line == wanted) {
                return message;
            }
            told.push(message);
        }
    }
}

fn service_manager() {
    // The other two never come: what waits for them has started all the same.
    let cluster = Cluster::new(KVCTL, 3);
    let path = cluster.directory().join("notify");
    let manager = Manager::at(&path);
    let mut command = Service::command(&cluster, "");
    command.env("NOTIFY_SOCKET", &path);
    let server = Service::spawn(command);
    let ready = manager.wait_for("READY=1");
    let address = cluster.server("s1").address();
    assert!(ready.contains(&format!("STATUS=listening on {address}")), "{ready}");
    manager.wait_for("STATUS=waiting for s2 s3 to bootstrap the cluster");
    server.signal(Signal::HUP);
    manager.wait_for("RELOADING=1");
    manager.wait_for("READY=1");
    server.stop();
    manager.wait_for("STOPPING=1");
}

/// The settings of the example of a unit.
fn unit() -> String {
    let path = Path::new(env!("CARGO_MANIFEST_DIR")).join("../examples/kvctl.service");
    fs::read_to_string(path).expect("the example is there")
}

/// The unit's command, with its files in a directory of the test's own.
fn example_unit() {
    let cluster = Cluster::new(KVCTL, 1);
    let unit = unit();
    assert!(unit.lines().any(|line| line == "Type=notify"), "{unit}");
    let settings = unit.replace("\\\n", "").replace("${KVCTL_ID}", "s1");
    let started =
        settings.lines().find_map(|line| line.strip_prefix("ExecStart=/usr/local/bin/kvctl "));
    let data = cluster.directory().join("state");
    let words = started.expect("it starts kvctl").split_whitespace();
    let words = words.filter(|word| *word != "$KVCTL_OPTIONS").map(|word| match word {
        "/etc/kvctl/cluster.toml" => cluster.config().to_owned(),
        "/var/lib/kvctl/s1" => data.clone(),
        other => PathBuf::from(other),
    });
    let path = cluster.directory().join("notify");
    let manager = Manager::at(&path);
    let mut command = clean_command(KVCTL);
    command.args(words).env("NOTIFY_SOCKET", &path).stdin(Stdio::null());
    let server = Service::spawn(command);
    manager.wait_for("READY=1");
    assert!(data.is_dir());
    server.stop();
}

fn systemd_reads_unit() {
    assert!(unit().contains("\nStartLimitIntervalSec=0\n"), "systemd must keep restarting");
    let directory = tempfile::tempdir().expect("a directory can be made");
    let path = directory.path().join("kvctl.service");
    // What this machine has no need of: the program in its place, and the user.
    let unit = unit().replace("/usr/local/bin/kvctl", KVCTL).replace("User=kvctl\n", "");
    fs::write(&path, unit).expect("a file can be written");
    let verified = Command::new("systemd-analyze").args(["verify", "--man=no"]).arg(&path).output();
    let told = String::from_utf8(verified.expect("it was there").stderr).expect("text");
    let about_it: Vec<&str> = told.lines().filter(|line| line.contains("kvctl")).collect();
    assert_eq!(about_it, [""; 0]);
}

fn few_open_files() {
    let cluster = Cluster::new(KVCTL, 1);
    // Each I/O thread needs files too, and their default number depends on the machine.
    let server = Service::start(&cluster, "export KVCTL_IO_THREADS=0; ulimit -n 478").listening();
    let warning = server.story.wait_for("a warning", LIMIT, |event| {
        event["text"].as_str().is_some_and(|text| text.contains("ulimit -n"))
    });
    let text = warning["text"].as_str().expect("a text");
    assert!(text.starts_with("at most 3 clients can connect instead of 4096"), "{text}");
    let address = cluster.server("s1").address();
    let clients: Vec<Raw> = (0..3).map(|_| Raw::welcomed(address)).collect();
    cluster.kvctl(&["health", "--wait", "60s"]).expect_code(0);
    let logged = server.story.wait_for("the limit", LIMIT, |it| it["kind"] == "connection-limit");
    assert!(logged["text"].to_string().contains("open file limit of 478"), "{logged}");
    drop(clients);
    server.stop();
}

/// A write beyond the limit ends a process without a word, unless it ignores that signal.
fn small_files() {
    let cluster = Cluster::new(KVCTL, 1);
    let mut server = Service::start(&cluster, "ulimit -f 100");
    let status = server.wait();
    assert_eq!(status.code(), Some(1), "{:#?}", server.story.lines());
    let lines = server.story.lines().join("\n");
    assert!(lines.contains("`ulimit -f unlimited`"), "{lines}");
    assert!(lines.contains("File too large"), "{lines}");
}

fn private_files() {
    fn check(path: &Path) {
        let mode = fs::symlink_metadata(path).expect("it is there").permissions().mode();
        assert_eq!(mode & 0o077, 0, "{} has mode {mode:o}", path.display());
        if path.is_dir() {
            let items = fs::read_dir(path).expect("it can be listed");
            items.for_each(|item| check(&item.expect("it is there").path()));
        }
    }
    let cluster = Cluster::new(KVCTL, 1);
    let server = Service::start(&cluster, "umask 000").listening();
    cluster.kvctl(&["set", "ana", "4"]).expect_code(0);
    check(cluster.server("s1").data());
    let mut command = clean_command("sh");
    command.env("KVCTL_CONFIG", cluster.config()).current_dir(cluster.directory());
    let save = "umask 000; exec \"$0\" snapshot save saved.snapshot";
    run(command, &["-c", save, KVCTL], b"").expect_code(0);
    check(&cluster.directory().join("saved.snapshot"));
    server.stop();
}

/// A name whose lookup hangs, because `/etc/hosts` is a pipe into which nothing is written. No name
/// server is asked.
struct HangingName {
    _directory: tempfile::TempDir,
    hosts: PathBuf,
}

impl HangingName {
    const NAME: &str = "kvctl-test-name";

    fn new() -> HangingName {
        let directory = tempfile::tempdir().expect("a directory can be made");
        let hosts = directory.path().join("hosts");
        mkfifoat(rustix::fs::CWD, &hosts, Mode::RUSR | Mode::WUSR).expect("a pipe can be made");
        HangingName { _directory: directory, hosts }
    }

    /// Has the configuration say that a server listens at this name; returns that address.
    fn replace_address(&self, cluster: &Cluster, id: &str) -> String {
        let config = fs::read_to_string(cluster.config()).expect("it was written");
        let address = cluster.server(id).address();
        let named = format!("{}:{}", HangingName::NAME, address.port());
        let config = config.replace(&address.to_string(), &named);
        fs::write(cluster.config(), config).expect("it can be written");
        named
    }

    /// A line for `sh` that runs `$0` with its arguments where the pipe is mounted.
    fn script(&self) -> String {
        let mount = format!("mount --bind {} /etc/hosts", self.hosts.display());
        format!("exec unshare -m sh -c '{mount} && exec \"$0\" \"$@\"' \"$0\" \"$@\"")
    }

    /// The end to write into, once somebody looks the name up; who holds it keeps them waiting.
    fn looked_up(&self) -> Option<File> {
        let nonblocking = i32::try_from(OFlags::NONBLOCK.bits()).expect("a small number");
        OpenOptions::new().write(true).custom_flags(nonblocking).open(&self.hosts).ok()
    }
}

fn hanging_look_up() {
    let name = HangingName::new();
    let cluster = Cluster::new(KVCTL, 2);
    let named = name.replace_address(&cluster, "s2");
    let command = Service::command(&cluster, &name.script());
    let server = Service::spawn(command);
    let _hangs = eventually("the server to look up the other", LIMIT, || name.looked_up());
    server.listening().stop();

    let mut command = clean_command("sh");
    command.args(["-c", &name.script(), KVCTL]);
    let start = Instant::now();
    let get = run(command, &["get", "a", "-e", &named, "--timeout", "1s"], b"");
    assert_ne!(get.code, Some(0));
    assert!(start.elapsed() < STOP_LIMIT, "it took {:?}", start.elapsed());
}

/// While a server's own name is looked up it does not listen yet.
fn signals_during_start() {
    let name = HangingName::new();
    let cluster = Cluster::new(KVCTL, 1);
    name.replace_address(&cluster, "s1");
    let command = Service::command(&cluster, &name.script());
    let mut server = Service::spawn(command);
    let hangs = eventually("the look-up", LIMIT, || name.looked_up());
    server.signal(Signal::HUP);
    server.signal(Signal::USR1);
    server.signal(Signal::TERM);
    let status = server.wait();
    let ended_by = std::os::unix::process::ExitStatusExt::signal(&status);
    assert_eq!(ended_by, Some(Signal::TERM.as_raw()), "the others wait until it listens");
    drop(hangs);
}
