//! What each command works on. Messages that name a command, and the environment variables that
//! count for it, follow from that.

/// What a command works on.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Target {
    /// A cluster, whose servers it asks.
    Cluster,
    /// The configuration and a data directory, but no server.
    Configuration,
    /// A cluster at a prompt, where other commands are typed.
    Prompt,
    /// Neither.
    Nothing,
}

/// What a command works on; `None` if there is no such command.
pub(crate) fn target_of(command: &str) -> Option<Target> {
    Some(match command {
        "get" | "set" | "del" | "cas" | "show" | "status" | "log" | "member" | "leader"
        | "bench" | "snapshot" | "export" | "import" | "txn" | "history" | "watch" | "compact"
        | "du" | "backup" | "revert" | "lease" | "lock" | "elect" | "user" | "role" | "auth"
        | "health" | "support-bundle" | "top" | "quota" => Target::Cluster,
        "serve" | "recover" | "wal" | "cert" | "config" => Target::Configuration,
        "shell" | "demo" => Target::Prompt,
        "etcd" | "help" | "version" | "completions" | "man" => Target::Nothing,
        _ => return None,
    })
}
