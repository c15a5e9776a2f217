//! `kvctl lock` and `kvctl elect` while nothing fails.

use std::io::Write;

use verify::cluster::{EventStream, shell_command, terminal};

use super::*;

#[test]
fn a_command_gets_input_and_environment_and_gives_its_code() {
    let cluster = started(1);
    let script = "cat; cd /; echo $KVCTL_LOCK_TOKEN; kvctl get $KVCTL_LOCK_KEY; exit 42";
    let run =
        cluster.sh(&format!("echo in | kvctl elect x me -- sh -c '{script}'")).expect_code(42);
    assert_eq!((&*run.stdout, &*run.stderr), ("in\n2\nme\n", ""));
    for state in ["ls /proc/self/fd", "grep SigBlk /proc/self/status"] {
        output(&cluster, &format!("{state} >plain; kvctl lock x -- {state} | diff plain -"));
    }
    output(&cluster, "kvctl elect x a -- sh -c 'kvctl set $KVCTL_LOCK_KEY b'");
    assert_eq!(output(&cluster, "kvctl get --prefix x/"), "", "the key has stayed on its lease");
    cluster.sh("kvctl lock x -- $UNSET").expect_text(2, "no command");
    cluster.sh("kvctl lock -n x -- true").expect_text(2, "--try");
    cluster.sh("kvctl lock x -- ./missing -h").expect_text(127, "cannot run");
    cluster.sh("kvctl lock x -- /dev/null").expect_text(126, "cannot run");
    cluster.sh("kvctl lock x -- kvctl lock x -- true").expect_text(6, "deadlock");
    cluster.sh("kvctl lock '' -- true").expect_text(2, "not started");
    cluster.sh("kvctl set x/data 1; kvctl lock x -- true").expect_text(6, "`x/data` has no lease");
    assert_eq!(output(&cluster, "kvctl lease list -o value"), "", "every lock was released");
}

#[test]
fn a_lock_that_is_held_is_tried_waited_for_and_observed() {
    let cluster = started(1);
    let mut holder = cluster.background("kvctl elect x ana --ttl 1h >&2");
    let fence = holder.wait_for_text("x/");
    output(&cluster, &format!("kvctl set a 1 --fence {fence}"));
    for (options, code) in
        [("--try", 5), ("--wait 100ms", 124), ("--try --conflict-exit-code 0", 0)]
    {
        let run =
            cluster.sh(&format!("kvctl lock x {options} -- echo ran")).expect_text(code, "(ana)");
        assert_eq!(run.expect_text(code, "was not started").stdout, "");
    }
    let mut waiter = cluster.background("kvctl lock x --ttl 1h -- true");
    waiter.wait_for_text("waiting for x/");
    waiter.signal(Signal::INT);
    assert_eq!(waiter.wait(), Some(130));
    let observer = cluster.background("kvctl elect x --observe >&2");
    assert!(observer.wait_for_text("leader\t2\tx/").ends_with("\tana"));
    holder.signal(Signal::TERM);
    assert_eq!(holder.wait(), Some(0));
    observer.wait_for_text("none");
}

#[test]
fn every_write_obeys_the_fences_of_all_locks_around_it() {
    let cluster = started(1);
    let writes = [
        "set a 1 --if-absent",
        "cas a 1 2",
        "txn --text 'if version(a) > 0 then set b 1 else set b 2'",
        "del a --if-value 2",
        "del --prefix b",
        "import lines",
    ];
    output(&cluster, r#"echo '{"key":"c","value":"1"}' >lines"#);
    for write in writes {
        output(&cluster, &format!("kvctl lock 'x y' -- kvctl lock z -- kvctl {write}"));
    }
    let stale = output(&cluster, "kvctl lock 'x y' -- printenv KVCTL_FENCE");
    for write in writes {
        cluster
            .sh(&format!("kvctl lock z -- kvctl {write} --fence {stale}"))
            .expect_text(12, &stale);
        cluster.sh(&format!("KVCTL_FENCE={stale} kvctl {write}")).expect_text(12, &stale);
    }
    cluster.sh(&format!("KVCTL_FENCE={stale} kvctl lock z -- true")).expect_text(12, "not started");
    assert_eq!(
        output(&cluster, "kvctl lock y -- kvctl lock z -- printenv KVCTL_FENCE | wc -w"),
        "2"
    );
    cluster.sh("KVCTL_FENCE=: kvctl set d 1").expect_text(2, "KVCTL_FENCE");
    let line =
        format!("export KVCTL_FENCE={stale}; kvctl -q set d 2 --no-fence; kvctl get --prefix ''");
    assert_eq!(output(&cluster, &line), "c\t1\nd\t2");
}

#[test]
fn the_line_that_repeats_a_write_has_its_fence() {
    let line = "KVCTL_FENCE=x/7:2 kvctl set --timeout 50ms --request 00000000000000ff2a:17 k -- -v";
    stopped(1).sh(line).expect_text(8, "k --fence=x/7:2 --request 00000000000000ff2a:17 -- -v");
}

/// Starts a command with a terminal of its own, and returns the keyboard too.
fn on_terminal(cluster: &Cluster, command: &str) -> (Background, std::fs::File) {
    let (keyboard, theirs) = terminal();
    let line = format!("exec setsid --ctty {command} >&0 2>&0");
    let child = shell_command(KVCTL, cluster.directory(), &line).stdin(theirs).spawn().unwrap();
    (Background { child, stderr: EventStream::follow(keyboard.try_clone().unwrap()) }, keyboard)
}

#[test]
fn a_lost_lock_restores_the_terminal_and_ctrl_c_ends_the_calling_script() {
    let cluster = started(1);
    let script = r#"before=$(stty -g)
        kvctl lock x -- sh -c "stty raw -echo; kvctl del \$KVCTL_LOCK_KEY; sleep 100"
        [ "$before" = "$(stty -g)" ] && kvctl lock x -- sh -c "echo restored; exec sleep 100"
        exit 1"#;
    let (mut shell, mut keyboard) = on_terminal(&cluster, &format!("bash -c '{script}'"));
    shell.wait_for_text("restored");
    // A shell may miss a signal that comes while it starts a program.
    let status = eventually("its end", LIMIT, || {
        let _ = keyboard.write_all(b"\x03");
        shell.child.try_wait().unwrap()
    });
    assert_eq!(status.code(), None, "it has died of the signal");
}

#[test]
fn ctrl_c_reaches_the_command_once_and_the_next_one_has_the_lock() {
    let cluster = started(1);
    let script = r#"trap "echo caught" INT; trap "echo bye; exit 7" TERM
                    read a; echo $a$a; while :; do sleep 0.05; done"#;
    let (mut first, mut keyboard) =
        on_terminal(&cluster, &format!("kvctl lock x --ttl 1h -- sh -c '{script}'"));
    keyboard.write_all(b"go\n").unwrap();
    first.wait_for_text("gogo");
    let mut second = cluster.background("kvctl lock x -- true");
    second.wait_for_text("waiting");
    // A Ctrl-C that were passed on would come apart from the first, and before the SIGTERM.
    first.signal(Signal::STOP);
    keyboard.write_all(b"\x03").unwrap();
    first.wait_for_text("caught");
    first.signal(Signal::TERM);
    first.signal(Signal::CONT);
    assert_eq!((first.wait(), second.wait()), (Some(7), Some(0)));
    first.wait_for_text("bye");
    assert_eq!(first.stderr.lines().concat().matches("caught").count(), 1);
}

#[test]
fn the_fence_of_another_cluster_does_not_hold() {
    let fence = output(&started(1), "kvctl lock x -- printenv KVCTL_FENCE");
    started(1).sh(&format!("kvctl lock x -- kvctl set a 1 --fence {fence}")).expect_code(12);
}

#[test]
fn ctrl_c_in_any_waiting_command_ends_the_calling_script() {
    let cluster = started(1);
    let keep_alive = format!("lease keep-alive {}", output(&cluster, "kvctl -q lease grant 1h"));
    output(&cluster, "kvctl set k 1");
    for (line, ready) in [
        ("watch k --limit 1", "watching"),
        (
            r#"watch k --initial -- sh -c "trap exit INT; echo ready; while :; do sleep 1; done""#,
            "ready",
        ),
        ("elect x --observe", "none"),
        (&keep_alive, "keeping"),
    ] {
        let (mut shell, mut keyboard) =
            on_terminal(&cluster, &format!("bash -c 'kvctl {line}; exit 1'"));
        shell.wait_for_text(ready);
        keyboard.write_all(b"\x03").unwrap();
        assert_eq!(shell.wait(), None, "{line}");
    }
}

#[test]
fn children_of_the_command_may_finish_while_the_lock_is_held() {
    let cluster = started(1);
    // The child continues only after the command has exited.
    let child = "while kill -0 $$ 2>/dev/null; do sleep .05; done; sleep .3; kvctl set log -";
    output(&cluster, &format!("kvctl lock x -- bash -c 'exec > >({child}); echo hi'"));
    assert_eq!(output(&cluster, "kvctl get log"), "hi");
}

#[test]
fn a_name_with_a_trailing_slash_gets_a_warning() {
    let cluster = started(1);
    for line in ["lock d/ -- true", "elect d/ me -- true", "elect d/ --observe --limit 1"] {
        cluster.sh(&format!("kvctl {line}")).expect_text(0, "`d/` and `d` are different locks");
    }
}
