//! What people type who come from other stores, and what it is called here. A hint goes by what a
//! word means there: one that goes by likeness of letters answers `unset` with `set`.

/// Words of other stores' tools, and what to do here.
const COMMANDS: [(&[&str], &str); 31] = [
    (&["create", "mk", "mkdir", "setnx", "add"], "kvctl set KEY VALUE --if-absent"),
    (&["update", "write", "store", "setdir"], "kvctl set KEY VALUE"),
    (&["incr", "decr", "incrby", "append", "testandset"], "kvctl cas KEY OLD NEW"),
    (&["multi", "exec", "transaction", "mset"], "kvctl txn --text 'set a 1; set b 2'"),
    (&["versions", "revisions", "changes"], "kvctl history KEY"),
    (&["read", "cat", "mget"], "kvctl get KEY"),
    (&["stat", "type", "object"], "kvctl get KEY -o json"),
    (&["keys", "scan", "dir", "tree", "range", "find"], "kvctl get --prefix PREFIX --keys-only"),
    (&["exists", "count", "dbsize"], "kvctl get --prefix PREFIX --count"),
    (&["rm", "remove", "unset", "unlink"], "kvctl del KEY"),
    (&["rmr", "rmdir", "deleteall"], "kvctl del --prefix PREFIX"),
    (&["endpoint", "info"], "kvctl status or kvctl health"),
    (
        &["clients", "client", "stats", "slowlog", "who"],
        "kvctl top shows clients and slow requests",
    ),
    (&["audit"], "kvctl help audit explains the log of who has changed what"),
    (&["ping", "cluster-health"], "kvctl health"),
    (&["members", "peers", "operator"], "kvctl member list"),
    (&["election", "campaign"], "kvctl elect NAME VALUE -- CMD"),
    (&["mutex", "flock", "unlock"], "kvctl lock NAME -- CMD (unlocks when CMD exits)"),
    (&["session", "leases"], "kvctl lease grant 30s, or kvctl lease list"),
    (&["ttl", "pttl"], "kvctl get KEY -o json shows the lease ID; then run kvctl lease show ID"),
    (&["expire", "setex"], "kvctl set KEY VALUE --ttl 30s"),
    (&["subscribe", "monitor"], "kvctl watch KEY"),
    (&["move-leader", "step-down", "stepdown", "failover"], "kvctl leader transfer"),
    (&["save", "bgsave", "dump"], "kvctl snapshot save FILE"),
    (&["restore", "load"], "kvctl snapshot restore FILE --id ID, or kvctl import FILE"),
    (&["defrag", "alarm"], "use etcdctl at the HTTP address of a server"),
    (&["acl", "users", "roles", "login"], "kvctl help auth explains users and roles"),
    (&["server", "start", "agent", "run"], "kvctl serve --id ID, or kvctl etcd with etcd's flags"),
    (&["cli", "connect", "repl", "console"], "kvctl shell"),
    (&["check", "benchmark", "perf"], "kvctl bench put"),
    (&["kv", "kvctl"], "omit this word: kvctl get KEY"),
];

/// Options of other stores' tools, and what to type here.
const OPTIONS: [(&[&str], &str); 18] = [
    (&["--expire", "--ex", "-t"], "to make a key expire: kvctl set KEY VALUE --ttl 30s"),
    (&["--value"], "give the value after the key: kvctl set KEY VALUE"),
    (&["--consistency", "--serializable"], "reads are linearizable unless --stale is given"),
    (&["--revision"], "use --rev N"),
    (&["--interactive", "-i", "--physical"], "this option is not needed; omit it"),
    (&["--prev-kv"], "use a transaction: kvctl txn --text 'get KEY; set KEY VALUE'"),
    (&["--count-only"], "use --count"),
    (&["--write-out", "-w", "--format"], "use -o FORMAT"),
    (&["--print-value-only"], "use -o value"),
    (&["--recurse", "-recurse", "--recursive", "-r", "-R"], "use --prefix PREFIX"),
    (&["--from-key"], "use --range FROM TO"),
    (&["--host", "--http-addr", "-http-addr", "--server", "-p"], "use -e HOST:PORT"),
    (&["--new-user-password"], "give the user as NAME:PASSWORD, or pipe the password in"),
    (&["--insecure-skip-tls-verify"], "servers are always verified; give their CA with --cacert"),
    (&["--data-dir"], "use --data DIR"),
    (&["--name"], "use --id ID"),
    (&["--initial-cluster"], "list the servers in the configuration file; see kvctl help config"),
    (&["--command-timeout", "--dial-timeout"], "use --timeout DURATION"),
];

/// Options of `flock` and of etcdctl's `elect`, and what `lock` and `elect` take instead.
const LOCK_OPTIONS: [(&[&str], &str); 6] = [
    (&["-n", "--nonblock", "--nb"], "use --try"),
    (&["-w"], "use --wait 10s"),
    (&["-E"], "use --conflict-exit-code N"),
    (&["-c", "--command"], "use -- sh -c 'LINE'"),
    (&["-x", "--exclusive", "-s", "--shared"], "locks are always exclusive; omit this option"),
    (&["-l"], "use: kvctl elect NAME --observe"),
];

/// Whether an option is one of those that only etcd's server has.
fn is_etcd_server_flag(name: &str) -> bool {
    ["--initial-", "--listen-", "--advertise-", "--peer-", "--config-file"]
        .iter()
        .any(|prefix| name.starts_with(prefix))
}

/// What to type instead of a command that does not exist.
pub(super) fn command(word: &str) -> Option<&'static str> {
    meant(&COMMANDS, &word.to_lowercase())
}

/// What to type instead of an option that does not exist.
pub(super) fn option(command: &[&str], word: &str) -> Option<&'static str> {
    let name = word.split('=').next().unwrap_or_default();
    match command {
        ["lock" | "elect"] => meant(&LOCK_OPTIONS, name).or(meant(&OPTIONS, name)),
        [] | ["serve"] if is_etcd_server_flag(name) => {
            Some("to start a server with etcd's flags, use: kvctl etcd FLAGS")
        }
        ["serve"] if name == "--name" => {
            Some("use --id ID, or etcd's flags with: kvctl etcd FLAGS")
        }
        _ => meant(&OPTIONS, name),
    }
}

/// What to type instead of a word that redis takes behind the value of a `set`.
pub(super) fn condition(word: &str) -> Option<&'static str> {
    match word.to_uppercase().as_str() {
        "NX" => command("setnx"),
        "EX" | "PX" | "EXAT" | "PXAT" => option(&["set"], "--expire"),
        "KEEPTTL" => Some("use --keep-lease"),
        _ => None,
    }
}

fn meant(hints: &[(&[&str], &'static str)], word: &str) -> Option<&'static str> {
    hints.iter().find(|(words, _)| words.contains(&word)).map(|(_, hint)| *hint)
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use super::{COMMANDS, OPTIONS, command};

    #[test]
    fn a_word_has_one_meaning_and_none_that_this_program_gives_it() {
        let parser = crate::args::command();
        let mut seen = BTreeSet::new();
        let words = COMMANDS.iter().chain(&OPTIONS).flat_map(|(words, _)| words.iter());
        for word in words {
            assert!(seen.insert(word), "{word} is there twice");
            assert!(parser.find_subcommand(word).is_none(), "{word} is a command");
        }
    }

    #[test]
    fn every_command_that_is_named_exists() {
        for (_, hint) in COMMANDS {
            let Some((_, named)) = hint.split_once("kvctl ") else { continue };
            let name = named.split(' ').next().unwrap();
            assert!(crate::args::command().find_subcommand(name).is_some(), "{hint}");
        }
    }

    #[test]
    fn a_hint_goes_by_meaning_in_any_case() {
        assert!(command("setnx").unwrap().contains("--if-absent"));
        assert_eq!(command("KEYS"), command("keys"));
        assert_eq!(command("nonsense"), None);
    }
}
