//! kvctl's own settings, such as the cache. They come from the file in `KVCTL_CONFIG` and from
//! variables such as `KVCTL_LIMITS_CACHE`, and are added to the translation of etcd's flags.

use std::collections::BTreeMap;
use std::ffi::OsString;
use std::path::Path;

use kvstore::config::{CONFIG_VARIABLE, Entry, plain_tables, read_entries};
use serde_json::Value;

use super::document::{Document, to_toml};
use super::settings::Settings;
use crate::exit::Exit;
use crate::failure::Failure;
use crate::protective_variables;

const TLS_FLAGS: &str = "--cert-file, --peer-cert-file and the other flags for TLS";

/// The settings that only flags can give, because a takeover and the data directory depend on them.
const FLAGS_ONLY: [(&str, &str); 11] = [
    ("cluster", "--initial-cluster-token"),
    ("server", "--name, --initial-cluster and the flags for URLs"),
    ("tls", TLS_FLAGS),
    ("node.data", "--data-dir"),
    ("node.cluster_exists", "--initial-cluster-state"),
    ("node.clients_at_addr", "--listen-client-urls"),
    ("wal.dir", "--wal-dir"),
    ("auth.jwt_algorithm", "--auth-token"),
    ("auth.jwt_key", "--auth-token"),
    ("auth.jwt_signing_key", "--auth-token"),
    ("auth.password_login", "--auth-token"),
];

/// The settings that have a flag. One may be set if none of its flags is given, and then replaces
/// etcd's default. Any other setting that the translation has written is a conflict too.
pub(super) const FLAGS: [(&str, &[&str]); 28] = [
    ("node.slow_request", &["warning-unary-request-duration"]),
    ("node.slow_apply", &["warning-apply-duration"]),
    ("raft.heartbeat", &["heartbeat-interval"]),
    ("raft.election", &["election-timeout"]),
    ("raft.fsync", &["unsafe-no-fsync"]),
    ("limits.quota", &["quota-backend-bytes"]),
    ("limits.request", &["max-request-bytes"]),
    ("history.compaction", RETENTION),
    ("history.age", RETENTION),
    ("history.size", RETENTION),
    ("history.revisions", RETENTION),
    ("http.request_size", &["max-request-bytes"]),
    ("http.txn_ops", &["max-txn-ops"]),
    ("http.streams", &["max-concurrent-streams"]),
    ("http.watch_progress", &["watch-progress-notify-interval"]),
    ("http.keepalive_interval", &["grpc-keepalive-interval"]),
    ("http.keepalive_timeout", &["grpc-keepalive-timeout"]),
    ("http.json_apis", &["enable-grpc-gateway"]),
    ("http.cors", &["cors"]),
    ("http.required_hosts", &["host-whitelist"]),
    ("http.grpc_histograms", &["metrics"]),
    ("http.trace_collector", TRACING),
    ("http.traces_per_million", TRACING),
    ("http.trace_service", TRACING),
    ("http.trace_instance", TRACING),
    ("auth.token_ttl", &["auth-token-ttl", "auth-token"]),
    ("auth.extend_tokens", &["auth-token"]),
    ("auth.bcrypt_cost", &["bcrypt-cost"]),
];
const RETENTION: &[&str] = &["auto-compaction-retention"];
const TRACING: &[&str] = &["enable-distributed-tracing"];

/// The variables without their prefix that are no key of a table. The first three apply to the
/// server. The others are for client commands, which often share its environment.
const OTHER_VARIABLES: [&str; 13] = [
    "CONFIG",
    "HOLD_FEATURE_LEVEL",
    "IO_THREADS",
    "CACERT",
    "CERT",
    "CERT_KEY",
    "ENDPOINTS",
    "OUTPUT",
    "PASSWORD",
    "PASSWORD_FILE",
    "PLAINTEXT_PASSWORD",
    "TIMEOUT",
    "USER",
];

/// The settings by their table and key.
#[derive(Clone, Debug, Default)]
pub(super) struct OwnSettings(BTreeMap<(&'static str, &'static str), OwnSetting>);

#[derive(Clone, Debug)]
struct OwnSetting {
    /// The value in TOML.
    value: String,
    /// How messages refer to it: as a variable, or a line of the file.
    source: String,
}

impl OwnSettings {
    /// Reads the file and the variables. As for other commands, a variable overrides the file.
    pub(super) fn read(
        environment: impl IntoIterator<Item = (OsString, OsString)>,
        warnings: &mut Vec<String>,
    ) -> Result<OwnSettings, Failure> {
        let set = environment.into_iter().filter(|(_, value)| !value.is_empty());
        let mut variables: BTreeMap<String, OsString> =
            set.map(|(name, value)| (name.to_string_lossy().into_owned(), value)).collect();
        let mut settings = BTreeMap::new();
        let entries = variables.get(CONFIG_VARIABLE).map(|path| read_entries(Path::new(path)));
        let entries = entries.transpose().map_err(|error| {
            // `kvctl etcd` has no such option.
            let text = error.to_string().replace("use --config", "use that variable");
            Failure::from_text(Exit::Usage, &format!("{CONFIG_VARIABLE}: {text}"))
        })?;
        for Entry { table, key, value, path, place } in entries.unwrap_or_default() {
            let value = path.map_or(value, |path| to_toml(&path.to_string_lossy().into()));
            settings.insert((table, key), OwnSetting { value, source: place.to_string() });
        }
        for (table, keys) in plain_tables() {
            let prefix = format!("KVCTL_{}_", table.to_ascii_uppercase());
            for key in keys {
                let source = format!("{prefix}{}", key.to_ascii_uppercase());
                let Some(text) = variables.remove(&source) else { continue };
                let value = to_toml(&value_of(key, &text.to_string_lossy()));
                settings.insert((table, *key), OwnSetting { value, source });
            }
        }
        protective_variables::refuse(variables.keys(), |table| match table {
            "tls" => format!("use {TLS_FLAGS}"),
            _ => format!("check its name against the keys of [{table}] in `kvctl help config`"),
        })?;
        // Kubernetes sets such variables for a service named `kvctl`, so they are no error.
        for name in variables.keys() {
            if name.strip_prefix("KVCTL_").is_some_and(|rest| !OTHER_VARIABLES.contains(&rest)) {
                warnings.push(format!("{name} is not a setting of `kvctl etcd`"));
            }
        }
        Ok(OwnSettings(settings))
    }

    /// Adds the settings to the translation of `flags`, for the server with this ID.
    pub(super) fn add_to(
        &self,
        document: &mut Document,
        flags: &Settings,
        id: &str,
    ) -> Result<(), Failure> {
        for (&(table, key), OwnSetting { value, source }) in &self.0 {
            let name = if table.is_empty() { key.to_owned() } else { format!("{table}.{key}") };
            if let Some((problem, remedy)) = conflict(&name, flags, document.has(table, key)) {
                return Err(Failure::usage(format!("{source}: {name} {problem}")).hint(remedy));
            }
            match name.as_str() {
                "audit.file" => document.replace(table, key, value.replace("{id}", id)),
                _ => document.replace(table, key, value.clone()),
            }
            // With a retention, the history may use the whole quota.
            if name == "limits.quota"
                && document.has("history", "size")
                && !self.0.contains_key(&("history", "size"))
            {
                document.replace("history", "size", value.clone());
            }
        }
        Ok(())
    }

    /// Where this key is set, in any table.
    pub(super) fn sources_of_key(&self, key: &str) -> Vec<String> {
        let found = self.0.iter().filter(|((_, set), _)| *set == key);
        found.map(|(_, setting)| setting.source.clone()).collect()
    }
}

/// Why a setting cannot be used with these flags, and what to do.
fn conflict(name: &str, flags: &Settings, is_translated: bool) -> Option<(String, String)> {
    if let Some((_, flag)) = FLAGS_ONLY.iter().find(|(setting, _)| *setting == name) {
        return Some(("comes from etcd's flags".to_owned(), format!("remove it, and use {flag}")));
    }
    let Some((_, names)) = FLAGS.iter().find(|(setting, _)| *setting == name) else {
        let remedy = "remove it; without it, --print-config shows the value".to_owned();
        return is_translated.then(|| ("follows from etcd's flags".to_owned(), remedy));
    };
    let given = names.iter().find_map(|flag| flags.get(flag))?;
    Some((format!("conflicts with {}", given.source), "remove one of the two".to_owned()))
}

/// The value of a variable, with the type that its key has in the file.
fn value_of(key: &str, text: &str) -> Value {
    match key {
        "read_prefixes" => text.split(',').collect(),
        "allowed_hosts" | "required_hosts" | "cors" => text.split(',').map(str::trim).collect(),
        "file" | "trace_service" | "trace_instance" => text.into(),
        _ => {
            let text = text.trim();
            let number = text.parse::<i64>().map(Value::from);
            number
                .or_else(|_| text.parse::<bool>().map(Value::from))
                .unwrap_or_else(|_| text.into())
        }
    }
}
