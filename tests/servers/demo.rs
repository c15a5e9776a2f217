//! `kvctl demo`: the session that a newcomer runs first, and the promise that nothing is left
//! behind whichever way it ends.

use std::collections::BTreeSet;
use std::io::{BufRead, BufReader, Write};
use std::os::unix::process::ExitStatusExt;
use std::path::{Path, PathBuf};
use std::process::{Child, ChildStdin, Command, ExitStatus, Stdio};
use std::time::Duration;

use rustix::process::{Pid, Signal, kill_process, test_kill_process};
use tempfile::TempDir;
use verify::cluster::{DemoAtTerminal, Run, clean_command, eventually, run};
use verify::http::{Gateway, Request};

const KVCTL: &str = env!("CARGO_BIN_EXE_kvctl-under-test");
const LIMIT: Duration = Duration::from_secs(30);

/// A demo whose temporary files lie where the test can look for what is left of them.
/// A demo that a signal ends from its first moment on: what a shell runs in the background, perhaps
/// this suite, ignores Ctrl-C until it says otherwise, and so does whatever it starts.
fn demo_command(temporary: &Path) -> Command {
    let mut command = clean_command("env");
    command.args(["--default-signal=INT", KVCTL]).env("TMPDIR", temporary);
    command
}

fn piped(lines: &str) -> (Run, TempDir) {
    let temporary = TempDir::with_prefix("kvctl-suite-").unwrap();
    let run = run(demo_command(temporary.path()), &["demo"], lines.as_bytes());
    (run, temporary)
}

fn is_empty(directory: &Path) -> bool {
    std::fs::read_dir(directory).unwrap().next().is_none()
}

#[test]
fn the_first_session_works_through_a_killed_leader() {
    let lines = "set ana 4\nget ana\nset d 8\nget d\nshow\n\
                 .kill leader\nset after 1\nget after\n.status\n";
    let (run, temporary) = piped(lines);
    let run = run.expect_code(0);
    let output: Vec<&str> = run.stdout.lines().collect();

    assert_eq!(output[..4], ["ana set to 4", "4", "d set to 8", "8"]);
    let table = output.iter().skip(4).take_while(|line| !line.ends_with("killed"));
    let table: Vec<&str> = table.copied().collect();
    for row in [["ana", "4"], ["d", "8"]] {
        let found = table.iter().any(|line| {
            let cells: Vec<&str> = line.split(['│', '┆']).map(str::trim).collect();
            cells.get(1..3) == Some(&row[..])
        });
        assert!(found, "the table lacks {row:?}:\n{}", run.stdout);
    }
    let killed = output.iter().find_map(|line| line.strip_suffix(" killed")).unwrap();
    let after = output.iter().position(|line| line.ends_with("killed")).unwrap();
    assert_eq!(output[after + 1..after + 3], ["after set to 1", "1"]);
    let leader = output.iter().find(|line| line.contains("LEADER")).unwrap();
    assert!(!leader.contains(killed), "{killed} was killed and cannot lead:\n{}", run.stdout);
    assert!(run.stderr.contains("LEADER"), "elections are told:\n{}", run.stderr);
    assert!(is_empty(temporary.path()), "the end of the input removes the demo's directory");
}

#[test]
fn a_killed_server_starts_again_and_catches_up() {
    // With s3 gone nothing commits without s2, so the last write shows that s2 holds them all.
    let lines = "set a 1\n.kill s2\nset b 2\n.start s2\n.kill s3\nset c 3\n.log s2\n";
    let (run, temporary) = piped(lines);
    let run = run.expect_code(0);
    assert!(run.stderr.contains("s2 recovered"), "{}", run.stderr);
    let (_, log) = run.stdout.split_once("c set to 3\n").unwrap();
    // A follower learns of the last commit a moment after the client.
    let log = log.replace("   [uncommitted]", "");
    let commands: Vec<&str> =
        log.lines().filter_map(|line| Some(&line[line.find("set ")?..])).collect();
    assert_eq!(commands, ["set a 1", "set b 2", "set c 3"], "{log}");
    assert!(is_empty(temporary.path()));
}

#[test]
fn a_paused_leader_is_replaced() {
    let lines = "set a 1\n.pause leader\nset b 2\nget b\n";
    let (run, temporary) = piped(lines);
    let run = run.expect_code(0);
    assert!(run.stdout.ends_with("b set to 2\n2\n"), "{}", run.stdout);
    assert!(is_empty(temporary.path()), "a paused server is ended like any other");
}

#[test]
fn the_first_error_ends_a_script_and_is_located() {
    let (run, temporary) = piped("set a 1\nget nothing\nset b 2\n");
    let run = run.expect_code(4);
    assert!(run.stderr.contains("in line 2: get nothing"), "{}", run.stderr);
    assert!(!run.stdout.contains("b set"), "nothing after the error is carried out");
    assert!(is_empty(temporary.path()), "an error removes the demo's directory too");
}

/// A demo that is still running, with its standard input open.
struct Running {
    child: Child,
    stdin: ChildStdin,
    temporary: TempDir,
    servers: Vec<Pid>,
}

impl Running {
    /// A demo that has answered its first command.
    fn start() -> Running {
        let temporary = TempDir::with_prefix("kvctl-suite-").unwrap();
        let mut command = demo_command(temporary.path());
        command.arg("demo").stdin(Stdio::piped()).stdout(Stdio::piped()).stderr(Stdio::null());
        let mut child = command.spawn().unwrap();
        let mut stdin = child.stdin.take().unwrap();
        let mut stdout = BufReader::new(child.stdout.take().unwrap()).lines();
        writeln!(stdin, "set a 1").unwrap();
        assert_eq!(stdout.next().unwrap().unwrap(), "a set to 1");
        let servers = children(child.id());
        assert_eq!(servers.len(), 3, "a demo has three servers");
        Running { child, stdin, temporary, servers }
    }

    /// Waits for the demo to end and then for its servers.
    fn assert_nothing_is_left(mut self, code: Option<i32>) -> PathBuf {
        let status = eventually("the demo's end", LIMIT, || self.child.try_wait().unwrap());
        assert_eq!(status.code(), code);
        for server in &self.servers {
            eventually("the end of a demo's server", LIMIT, || {
                test_kill_process(*server).is_err().then_some(())
            });
        }
        drop(self.stdin);
        let path = self.temporary.path().to_owned();
        if code.is_some() {
            assert!(is_empty(&path), "the demo's directory is removed");
        }
        path
    }

    fn signal(&self, signal: Signal) {
        kill_process(Pid::from_child(&self.child), signal).unwrap();
    }
}

/// The child processes of a process.
fn children(parent: u32) -> Vec<Pid> {
    let mut found = BTreeSet::new();
    for task in std::fs::read_dir(format!("/proc/{parent}/task")).unwrap() {
        let list = std::fs::read_to_string(task.unwrap().path().join("children")).unwrap();
        found.extend(list.split_whitespace().map(|pid| pid.parse::<i32>().unwrap()));
    }
    found.into_iter().map(|pid| Pid::from_raw(pid).unwrap()).collect()
}

#[test]
fn ctrl_c_ends_a_demo_and_its_servers() {
    let demo = Running::start();
    demo.signal(Signal::INT);
    demo.assert_nothing_is_left(Some(130));
}

#[test]
fn sigterm_ends_a_demo_and_its_servers() {
    let demo = Running::start();
    demo.signal(Signal::TERM);
    demo.assert_nothing_is_left(Some(130));
}

#[test]
fn a_demo_that_is_killed_takes_its_servers_along() {
    let demo = Running::start();
    demo.signal(Signal::KILL);
    demo.assert_nothing_is_left(None);
}

/// A demo that was only just started.
struct Beginning {
    child: Child,
    temporary: TempDir,
}

impl Beginning {
    fn start() -> Beginning {
        let temporary = TempDir::with_prefix("kvctl-suite-").unwrap();
        let mut command = demo_command(temporary.path());
        command.arg("demo").stdin(Stdio::null()).stdout(Stdio::null()).stderr(Stdio::null());
        let child = command.spawn().unwrap();
        Beginning { child, temporary }
    }

    /// Signals it and waits for its end, which need not be in good order.
    fn end_by(mut self, signal: Signal) -> (ExitStatus, TempDir) {
        kill_process(Pid::from_child(&self.child), signal).unwrap();
        let status = eventually("the demo's end", LIMIT, || self.child.try_wait().unwrap());
        (status, self.temporary)
    }
}

#[test]
fn a_signal_right_after_the_start_leaves_nothing_behind() {
    for signal in [Signal::INT, Signal::TERM] {
        let (status, temporary) = Beginning::start().end_by(signal);
        let ended = status.code() == Some(130) || status.signal() == Some(signal.as_raw());
        assert!(ended, "{status}");
        assert!(is_empty(temporary.path()), "{signal:?}");
    }
}

#[test]
fn a_signal_while_the_servers_start_leaves_nothing_behind() {
    for signal in [Signal::INT, Signal::TERM] {
        let demo = Beginning::start();
        eventually("the demo's directory", LIMIT, || {
            (!is_empty(demo.temporary.path())).then_some(())
        });
        let (status, temporary) = demo.end_by(signal);
        assert_eq!(status.code(), Some(130), "{signal:?}");
        assert!(is_empty(temporary.path()), "{signal:?}");
    }
}

fn at_terminal() -> DemoAtTerminal {
    let mut command = clean_command(KVCTL);
    command.arg("demo");
    DemoAtTerminal::start(command)
}

/// Types a line, and waits for a text in the output.
fn expect(demo: &mut DemoAtTerminal, line: &str, text: &str) {
    demo.enter(line);
    demo.wait_for(text, |printed| printed.contains(text));
}

#[test]
fn only_a_second_empty_line_ends_the_demo() {
    let mut demo = at_terminal();
    for _ in 0..2 {
        expect(&mut demo, "", "press Enter again to exit");
        expect(&mut demo, "set a 1", "a set to 1");
    }
    expect(&mut demo, "", "press Enter again to exit");
    assert_eq!(demo.exit_by("").code(), Some(0));
    let left: Vec<_> = std::fs::read_dir(demo.temporary()).unwrap().collect();
    assert!(left.iter().all(|it| it.as_ref().unwrap().file_name() == "state"), "{left:?}");
}

#[test]
fn at_the_prompt_hints_name_what_works_there() {
    let mut demo = at_terminal();
    for (line, hint) in [
        ("set a -h", "put -- before it: set a -- -h"),
        ("set a -- -h", "a set to -h"),
        ("kill leader", "hint: use `.kill`"),
        ("ttl a", "then run lease show ID"),
        ("lock x", "in another terminal: kvctl -e 127."),
        ("kvctl get a", "omit this word: get KEY"),
        ("set a @daily", "add --literal"),
        ("help set", "  set leader me --if-absent"),
        (".status x", "list the commands: .help"),
        (".cut s1 | s9", "use one of: s1 s2 s3 leader"),
        (".on s1", "for example: .on s1 get ana"),
    ] {
        expect(&mut demo, line, hint);
    }
    assert!(demo.exit_by("quit").success());
}

#[test]
fn a_minority_is_explained_once() {
    let mut demo = at_terminal();
    demo.enter(".lead s1");
    expect(&mut demo, ".cut s2", "s2 reaches 1 of 3 servers");
    expect(&mut demo, ".heal", "all servers have caught up");
    expect(&mut demo, ".cut s2", "s2 pre-vote    no leader");
    assert!(!demo.lines().concat().contains("reaches 1 of 3"));
}

#[test]
fn every_write_is_narrated_from_cause_to_effect() {
    let mut demo = at_terminal();
    // No election can interrupt a write while the clocks are stopped.
    demo.enter(".clock stop");
    // More writes could exceed the rate up to which each one is narrated.
    for value in 0..8 {
        demo.enter(&format!("set ana {value}"));
        let steps = ["appended", "stored", "committed", "applied", "acknowledged", "ana"];
        let lines = demo.lines();
        let words = lines.iter().filter_map(|line| match line.starts_with("ana set to") {
            true => Some("ana"),
            false => line.split_whitespace().nth(2).filter(|_| !line.contains("demo> ")),
        });
        let mut told: Vec<&str> = words.filter(|word| steps.contains(word)).collect();
        told.dedup();
        assert_eq!(told, steps, "{lines:#?}");
    }
}

/// The lines of the last command that narrate a read, without their times.
fn read_steps(demo: &DemoAtTerminal) -> Vec<String> {
    let step = |line: &String| {
        let words = Vec::from_iter(line.split_whitespace().skip(1));
        ["read", "confirmed", "served"].contains(words.get(1)?).then(|| words.join(" "))
    };
    demo.lines().iter().filter_map(step).collect()
}

#[test]
fn a_read_is_served_only_after_a_majority_has_confirmed_the_leader() {
    let mut demo = at_terminal();
    for line in [".lead s1", ".clock stop", "set door shut", "set door open"] {
        demo.enter(line);
    }
    assert_eq!(read_steps(&demo), [""; 0]);
    demo.enter(".cut s3");
    demo.enter(".on s1 get door");
    let steps = read_steps(&demo);
    assert_eq!(steps.len(), 4, "{steps:#?}");
    assert!(steps[0].starts_with("s1 read at entry"), "{steps:#?}");
    let alone = "s1 confirmed by 1 of 3 (s1); it needs 2";
    assert_eq!(steps[1..3], [alone, "s1 confirmed by 2 of 3 (s1 s2)"]);
    assert!(steps[3].starts_with("s1 served"), "{steps:#?}");

    demo.enter(".cut s1 | s2 s3");
    expect(&mut demo, ".on s1 get door", "This leader cannot reach a majority");
    assert_eq!(read_steps(&demo)[1..], [alone]);
    demo.enter(".clock start s2 s3");
    demo.enter(".on leader set door locked");
    expect(&mut demo, ".heal", "s1 abandoned   the read");
}

#[test]
fn the_page_shows_the_last_state_of_a_killed_server() {
    let mut demo = at_terminal();
    let page = page_of(&demo);
    let s3 = || {
        let cluster = request(&page, "GET /v1/cluster", "", "").1;
        serde_json::from_str::<serde_json::Value>(&cluster).unwrap()["members"][2].clone()
    };
    for line in [".freeze", ".lead s1", ".kill s1"] {
        demo.enter(line);
    }
    assert_eq!(s3()["report"]["role"], "follower");
    demo.enter(".elect s3");
    demo.enter(".kill s3");
    assert_eq!([&s3()["state"], &s3()["report"]["role"]], ["stopped", "leader"]);
}

#[test]
fn a_crash_and_a_restart_are_explained_and_a_partition_gets_no_advice() {
    let mut demo = at_terminal();
    let (page, s3) = (page_of(&demo), http_address_of_s3(&demo));
    demo.enter(".lead s1");
    expect(&mut demo, ".kill s1", "Raft itself would wait for an election timeout");
    expect(&mut demo, ".start s1", "A server keeps its log, its term and its vote on disk");
    demo.enter(".cut s3");
    let report = |at| request(at, "GET /v1/cluster?local", "", "").1;
    eventually("the server's own advice", LIMIT, || report(&s3).find("check that"));
    let shown = report(&page);
    assert!(!shown.contains("check that"), "{shown}");
    expect(&mut demo, ".status", "cluster demo");
    assert!(!demo.lines().concat().contains("check that"));
}

#[test]
fn frozen_time_refuses_what_it_cannot_do_and_loses_no_write() {
    let mut demo = at_terminal();
    for (line, text) in [
        (".step 0", "a number from 1 to 100"),
        (".freeze", "time frozen"),
        (".lead s1", "s1 is the leader"),
        (".timeout s1", "s1 is a leader, and has no election timer"),
        (".elect s2", "s2 has not won"),
        (".pause s3", "s3 paused"),
        (".on s1 set a 1", "time is frozen; continue with .step"),
        (".step 6", "s1 committed"),
        (".kill s1", "s1 killed"),
        (".log leader", "no leader, and time is frozen"),
        (".resume s3", "s3 resumed"),
        (".freeze off", "time unfrozen"),
        (".heal", "have caught up"),
        ("cas a 1 2", "a set to 2"),
    ] {
        expect(&mut demo, line, text);
    }
}

/// The address of the page, from the banner of a demo that has just started.
fn page_of(demo: &DemoAtTerminal) -> String {
    let banner = demo.lines().concat();
    banner.split_once("in a browser: http://").unwrap().1.split_once('/').unwrap().0.to_owned()
}

fn http_address_of_s3(demo: &DemoAtTerminal) -> String {
    let banner = demo.lines().concat();
    let endpoints = banner.split_once("--endpoints ").unwrap().1.split_once(' ').unwrap().0;
    endpoints.rsplit(',').next().unwrap().to_owned()
}

/// Returns the status and the body of the response.
fn request(page: &str, line: &str, headers: &str, body: &str) -> (u16, String) {
    let stream = Gateway { address: page.parse().unwrap() }.connect();
    Request { line, host: page, headers, body }.fetch(stream).unwrap()
}

#[test]
fn the_page_works_while_the_prompt_searches_its_history() {
    let mut demo = at_terminal();
    let page = page_of(&demo);
    demo.enter("set a 1");
    demo.press("\x12");
    demo.wait_for("the search", |line| line.contains("reverse-i-search"));
    for _ in 0..4 {
        assert_eq!(request(&page, "POST /demo/command", "", ".slow off").0, 200);
    }
}

#[test]
fn a_partition_also_stops_forwarded_writes_and_auth_closes_the_demos_own_api() {
    let mut demo = at_terminal();
    let (page, s3) = (page_of(&demo), http_address_of_s3(&demo));
    let send = |line: &str, headers: &str, body: &str| request(&page, line, headers, body);
    let foreign = "Origin: http://example.com\r\n";
    assert_eq!(send("POST /demo/command", foreign, ".kill s1").0, 403);
    assert_eq!(send("POST /demo/command", "", "set a 1").0, 400);
    assert_eq!(send("POST /demo/tutorial", "", "lock a -- true").0, 400);
    assert_eq!(send("POST /demo/tutorial", foreign, "set ana 4").0, 403);
    demo.enter(".lead s1");
    let at_s3 = |value| request(&s3, "PUT /v1/kv/secret", "", value).0;
    assert_eq!(at_s3("before"), 200);
    assert_eq!(send("POST /demo/command", "", ".cut s3").0, 200);
    let status = at_s3("during");
    assert!([503, 504].contains(&status), "{status}");
    expect(&mut demo, "get secret", "before");
    assert!(send("GET /v1/cluster", "", "").1.contains("set secret before"));
    for line in [".heal", "user add root --no-password", "user grant-role root root"] {
        demo.enter(line);
    }
    demo.enter("auth enable");
    eventually("the page's refusal", LIMIT, || {
        (send("POST /demo/command", "", ".slow off").0 == 403).then_some(())
    });
    // The server behind the page may apply the change a moment after the first one.
    eventually("a request for a login", LIMIT, || {
        (send("GET /v1/cluster", "", "").0 == 401).then_some(())
    });
    expect(&mut demo, ".kill leader", "the demo has no login");
}

#[test]
fn the_page_listens_only_on_loopback() {
    let run = run(clean_command(KVCTL), &["demo", "--http", "0.0.0.0:8080"], b"").expect_code(2);
    assert!(run.stderr.contains("not a loopback address"), "{}", run.stderr);
}

#[test]
fn a_server_is_stopped_as_it_is_started_and_says_so_if_there_is_nothing_to_do() {
    let lines = "set a 1\n.stop leader\nset b 2\n.pause s1\n";
    let (run, _temporary) = piped(lines);
    let stopped = run.stdout.lines().find_map(|line| line.strip_suffix(" stopped")).unwrap();
    // Either s1 was paused, or it was the one that had been stopped.
    assert_eq!(run.code, Some(if stopped == "s1" { 2 } else { 0 }), "{}", run.stderr);
    let (run, _temporary) = piped(".stop s2\n.start s2\n.pause s2\n.resume s2\nget a\n");
    let told = run.expect_code(4).stdout;
    assert_eq!(told, "s2 stopped\ns2 started\ns2 paused\ns2 resumed\n");
    for (lines, expected) in [
        (".resume s1\n", "s1 is not paused"),
        (".start s1\n", "s1 is already running"),
        (".pause s1\n.start s1\n", "it is paused; resume it: .resume s1"),
        (".pause s1\n.pause s1\n", "s1 is already paused"),
        (".stop s1\n.resume s1\n", "start it: .start s1"),
    ] {
        let (run, _temporary) = piped(lines);
        let told = run.expect_code(2).stderr;
        assert!(told.contains(expected), "{lines}: {told}");
    }
}

#[test]
fn empty_lines_of_a_script_are_skipped() {
    let (run, _temporary) = piped("\nset a 1\n\nget a\n");
    assert_eq!(run.expect_code(0).stdout, "a set to 1\n1\n");
}
