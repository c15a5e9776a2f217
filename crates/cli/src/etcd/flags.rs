//! Every flag of etcd 3.4 to 3.7, and what happens to it. `--help` and
//! `docs/reference/ETCD_FLAGS.md` are generated from these tables.

use Kind::{Bool, Duration, Integer, Text};

/// The syntax of a flag's value.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Kind {
    Bool,
    Integer,
    Duration,
    Text,
}

/// What happens to a flag.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Treatment {
    /// It is translated to a setting of the server.
    Honored,
    /// It has no effect, and the server warns about that.
    Ignored,
    /// The server does not start, unless the flag has this value or is empty.
    Refused { unless: &'static str },
}

/// Flags with the same treatment and explanation.
#[derive(Debug)]
pub(super) struct Group {
    pub(super) flags: &'static [(&'static str, Kind)],
    pub(super) treatment: Treatment,
    /// The setting of an honored flag, the reason for an ignored one, or the alternative to a
    /// refused one.
    pub(super) note: &'static str,
}

/// One flag.
#[derive(Clone, Copy, Debug)]
pub(super) struct Flag {
    /// The name in etcd 3.7, without dashes.
    pub(super) name: &'static str,
    pub(super) kind: Kind,
    pub(super) group: &'static Group,
}

type Flags = &'static [(&'static str, Kind)];

const fn honored(flags: Flags, note: &'static str) -> Group {
    Group { flags, treatment: Treatment::Honored, note }
}

const fn ignored(flags: Flags, note: &'static str) -> Group {
    Group { flags, treatment: Treatment::Ignored, note }
}

const fn refused(flags: Flags, unless: &'static str, note: &'static str) -> Group {
    Group { flags, treatment: Treatment::Refused { unless }, note }
}

pub(super) static HONORED: &[Group] = &[
    honored(&[("config-file", Text)], "reads these settings from a YAML or JSON file"),
    honored(&[("name", Text)], "`name` and `id` in `[[server]]`"),
    honored(&[("data-dir", Text)], "`[node] data`; the default is `NAME.etcd`"),
    honored(&[("wal-dir", Text)], "`[wal] dir`"),
    honored(&[("listen-peer-urls", Text)], "`listen`; the scheme selects `[tls.peer] mode`"),
    honored(&[("initial-advertise-peer-urls", Text)], "`addr` and `peer_urls`"),
    honored(&[("listen-client-urls", Text), ("listen-client-http-urls", Text)], "`http_listen`"),
    honored(&[("advertise-client-urls", Text)], "`http`"),
    honored(&[("listen-metrics-urls", Text)], "`metrics_listen`"),
    honored(&[("socket-reuse-port", Bool)], "sets `SO_REUSEPORT` on all listeners"),
    honored(&[("socket-reuse-address", Bool)], "none; `SO_REUSEADDR` is always set, as in etcd"),
    honored(&[("initial-cluster", Text)], "one `[[server]]` for each member"),
    honored(&[("initial-cluster-state", Text)], "`existing` is `kvctl serve --join`"),
    honored(&[("initial-cluster-token", Text)], "`cluster`"),
    honored(
        &[("discovery-srv", Text), ("discovery-srv-name", Text)],
        "one `[[server]]` for each SRV record; the records are read only at the first start",
    ),
    honored(
        &[
            ("discovery-endpoints", Text),
            ("discovery-token", Text),
            ("discovery-cacert", Text),
            ("discovery-cert", Text),
            ("discovery-key", Text),
            ("discovery-insecure-transport", Bool),
            ("discovery-insecure-skip-tls-verify", Bool),
            ("discovery-user", Text),
            ("discovery-password", Text),
            ("discovery-dial-timeout", Duration),
            ("discovery-request-timeout", Duration),
        ],
        "one `[[server]]` for each member that registers with the discovery service",
    ),
    honored(
        &[("force-new-cluster", Bool)],
        "runs `kvctl recover` before the start; has no further effect until the server has \
         started once without the flag",
    ),
    honored(&[("heartbeat-interval", Integer)], "`[raft] heartbeat`; at least 10 ms"),
    honored(&[("election-timeout", Integer)], "`[raft] election`, from this value to twice that"),
    honored(&[("unsafe-no-fsync", Bool)], "`[raft] fsync = \"unsafe-never\"`"),
    honored(&[("quota-backend-bytes", Integer)], "`[limits] quota`; 2 GiB by default"),
    honored(
        &[("max-request-bytes", Integer)],
        "`[http] request_size`, up to 32 MiB; below 1.5 MiB, `[limits] request`",
    ),
    honored(&[("max-concurrent-streams", Integer)], "`[http] streams`; the highest by default"),
    honored(&[("max-txn-ops", Integer)], "`[http] txn_ops`, up to 100,000"),
    honored(
        &[("auto-compaction-mode", Text), ("auto-compaction-retention", Text)],
        "`[history] age` or `revisions`; without a retention, `compaction = \"clients\"`",
    ),
    honored(&[("watch-progress-notify-interval", Duration)], "`[http] watch_progress`"),
    honored(
        &[("grpc-keepalive-interval", Duration), ("grpc-keepalive-timeout", Duration)],
        "`[http] keepalive_interval` and `keepalive_timeout`; 2 hours and 20 s by default",
    ),
    honored(&[("grpc-keepalive-min-time", Duration)], "none; clients may ping at any rate"),
    honored(&[("enable-grpc-gateway", Bool)], "`[http] json_apis`"),
    honored(&[("host-whitelist", Text)], "`[http] required_hosts`"),
    honored(&[("cors", Text)], "`[http] cors`; without it, other origins are refused"),
    honored(&[("bcrypt-cost", Integer)], "`[auth] bcrypt_cost`; at least 10"),
    honored(&[("cert-file", Text), ("key-file", Text)], "`[tls] cert` and `key`"),
    honored(
        &[("trusted-ca-file", Text)],
        "`[tls] client_ca`; clients must present a certificate that this CA has signed",
    ),
    honored(
        &[("client-cert-auth", Bool)],
        "`[tls] cn_is_user`; clients must present a certificate, whose common name is their user; \
         without `--trusted-ca-file`, the system's CAs are trusted",
    ),
    honored(&[("client-crl-file", Text)], "`[tls] client_crl`"),
    honored(&[("client-cert-allowed-hostname", Text)], "`[tls] allowed_hosts`"),
    honored(
        &[("client-cert-allowed-cn", Text)],
        "`[tls] allowed_cns`; etcd has this setting only in its configuration file",
    ),
    honored(&[("auto-tls", Bool)], "`[tls] mode = \"auto\"`"),
    honored(&[("peer-cert-file", Text), ("peer-key-file", Text)], "`[tls.peer] cert` and `key`"),
    honored(
        &[("peer-client-cert-file", Text), ("peer-client-key-file", Text)],
        "`[tls.peer] client_cert` and `client_key`",
    ),
    honored(&[("peer-trusted-ca-file", Text)], "`[tls.peer] ca`"),
    honored(&[("peer-client-cert-auth", Bool)], "`[tls.peer] client_auth`"),
    honored(&[("peer-crl-file", Text)], "`[tls.peer] crl`"),
    honored(
        &[("peer-cert-allowed-cn", Text), ("peer-cert-allowed-hostname", Text)],
        "`[tls.peer] allowed_cns` and `allowed_hosts`",
    ),
    honored(
        &[("peer-skip-client-san-verification", Bool)],
        "`[tls.peer] check_source = false`; with `--peer-client-cert-file`, also `names = [\"*\"]`",
    ),
    honored(&[("peer-auto-tls", Bool)], "`[tls.peer] mode = \"auto\"`"),
    honored(
        &[("tls-min-version", Text), ("tls-max-version", Text)],
        "`[tls] min_version` and `max_version`",
    ),
    honored(
        &[("cipher-suites", Text)],
        "`[tls] cipher_suites`; if kvctl supports none of the listed suites, it accepts only TLS \
         1.3",
    ),
    honored(
        &[("auth-token", Text), ("auth-token-ttl", Integer)],
        "the token and JWT settings of `[auth]`; `token_ttl` is 5 minutes by default",
    ),
    honored(&[("metrics", Text)], "`extensive` sets `[http] grpc_histograms`"),
    honored(
        &[
            ("enable-distributed-tracing", Bool),
            ("distributed-tracing-address", Text),
            ("distributed-tracing-sampling-rate", Integer),
            ("distributed-tracing-service-name", Text),
            ("distributed-tracing-instance-id", Text),
        ],
        "`[http] trace_collector`, `traces_per_million`, `trace_service` and `trace_instance`",
    ),
    honored(
        &[("warning-unary-request-duration", Duration), ("warning-apply-duration", Duration)],
        "`[node] slow_request` and `slow_apply`",
    ),
    honored(
        &[
            ("corrupt-check-time", Duration),
            ("compact-hash-check-time", Duration),
            ("experimental-compact-hash-check-enabled", Bool),
        ],
        "`[node] compare_every` and `alarm_on_mismatch`",
    ),
    honored(&[("experimental-initial-corrupt-check", Bool)], "`[node] exit_on_initial_mismatch`"),
    honored(
        &[("feature-gates", Text), ("experimental-set-member-localaddr", Bool)],
        "`SetMemberLocalAddr` sets `[node] dial_from_addr`; `CompactHashCheck` and \
         `InitialCorruptCheck` enable the two checks above; other gates are ignored",
    ),
    honored(&[("log-level", Text), ("log-format", Text)], "the same options of `kvctl serve`"),
    honored(&[("log-outputs", Text), ("log-output", Text)], "`stderr`, `stdout` or files"),
    honored(
        &[("enable-log-rotation", Bool), ("log-rotation-config-json", Text)],
        "rotates the log files; the time in the name of a rotated file is always UTC",
    ),
];

pub(super) static IGNORED: &[Group] = &[
    ignored(
        &[
            ("backend-batch-interval", Duration),
            ("backend-batch-limit", Integer),
            ("backend-bbolt-freelist-type", Text),
            ("bootstrap-defrag-threshold-megabytes", Integer),
            ("compaction-batch-limit", Integer),
            ("compaction-sleep-interval", Duration),
            ("memory-mlock", Bool),
            ("experimental-stop-grpc-service-on-defrag", Bool),
            ("experimental-txn-mode-write-with-shared-buffer", Bool),
        ],
        "kvctl does not use bbolt",
    ),
    ignored(
        &[
            ("snapshot-count", Integer),
            ("snapshot-catchup-entries", Integer),
            ("experimental-snapshot-catch-up-entries", Integer),
            ("max-snapshots", Integer),
            ("max-wals", Integer),
        ],
        "kvctl writes Raft snapshots and removes old files automatically",
    ),
    ignored(
        &[
            ("experimental-enable-lease-checkpoint", Bool),
            ("experimental-enable-lease-checkpoint-persist", Bool),
        ],
        "lease checkpoints are always enabled",
    ),
    ignored(
        &[("strict-reconfig-check", Bool)],
        "kvctl always refuses a removal that would leave the cluster without a quorum",
    ),
    ignored(&[("max-learners", Integer)], "only the total number of members is limited"),
    ignored(
        &[
            ("pre-vote", Bool),
            ("initial-election-tick-advance", Bool),
            ("raft-read-timeout", Duration),
            ("raft-write-timeout", Duration),
            ("experimental-wait-cluster-ready-timeout", Duration),
        ],
        "kvctl has its own peer protocol",
    ),
    ignored(
        &[("client-cert-file", Text), ("client-key-file", Text)],
        "kvctl's gateway does not connect to its own server",
    ),
    ignored(&[("self-signed-cert-validity", Integer)], "a self-signed certificate never expires"),
    ignored(&[("enable-pprof", Bool)], "kvctl is not written in Go"),
    ignored(
        &[("logger", Text), ("debug", Bool), ("log-package-levels", Text)],
        "kvctl does not use Go's logging libraries",
    ),
    ignored(
        &[("downgrade-check-time", Duration), ("next-cluster-version-compatible", Bool)],
        "kvctl does not use etcd's cluster versions",
    ),
    ignored(
        &[("enable-v2", Bool), ("experimental-enable-v2v3", Text), ("v2-deprecation", Text)],
        "kvctl has no v2 API",
    ),
    ignored(
        &[("discovery-keepalive-time", Duration), ("discovery-keepalive-timeout", Duration)],
        "discovery keeps no connection open",
    ),
    ignored(
        &[
            ("discovery-fallback", Text),
            ("discovery-proxy", Text),
            ("proxy-dial-timeout", Integer),
            ("proxy-failure-wait", Integer),
            ("proxy-read-timeout", Integer),
            ("proxy-refresh-interval", Integer),
            ("proxy-write-timeout", Integer),
        ],
        "kvctl has no v2 discovery and no v2 proxy",
    ),
];

pub(super) static REFUSED: &[Group] = &[
    refused(
        &[("discovery", Text)],
        "",
        "it needs etcd's v2 API; use `--discovery-endpoints` or `--initial-cluster`",
    ),
    refused(
        &[("proxy", Text)],
        "off",
        "it serves etcd's v2 API; connect clients to the members, or use a TCP proxy",
    ),
];

/// The flags that earlier versions of etcd spell with the prefix `experimental-`.
pub(super) const FORMERLY_EXPERIMENTAL: [&str; 19] = [
    "backend-bbolt-freelist-type",
    "bootstrap-defrag-threshold-megabytes",
    "compact-hash-check-time",
    "compaction-batch-limit",
    "compaction-sleep-interval",
    "corrupt-check-time",
    "distributed-tracing-address",
    "distributed-tracing-instance-id",
    "distributed-tracing-sampling-rate",
    "distributed-tracing-service-name",
    "downgrade-check-time",
    "enable-distributed-tracing",
    "max-learners",
    "memory-mlock",
    "peer-skip-client-san-verification",
    "snapshot-catchup-entries",
    "warning-apply-duration",
    "warning-unary-request-duration",
    "watch-progress-notify-interval",
];

pub(super) fn all() -> impl Iterator<Item = Flag> {
    let groups = [HONORED, IGNORED, REFUSED].into_iter().flatten();
    groups.flat_map(|group| group.flags.iter().map(move |&(name, kind)| Flag { name, kind, group }))
}

/// The flag with this name, which has no leading dashes.
pub(super) fn find(name: &str) -> Option<Flag> {
    let renamed =
        name.strip_prefix("experimental-").filter(|it| FORMERLY_EXPERIMENTAL.contains(it));
    all().find(|flag| flag.name == renamed.unwrap_or(name))
}

/// The name that an unknown one was most likely meant to be.
pub(super) fn closest(name: &str) -> Option<&'static str> {
    let names: Vec<&str> = all().map(|flag| flag.name).collect();
    kvstore::config::closest(name.get(..name.floor_char_boundary(100))?, &names)
}
