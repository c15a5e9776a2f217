//! The effective value of every setting, with the line that sets it: `kvctl config show`.

use std::path::Path;
use std::time::Duration;

use super::units::{Age, Size, Time};
use super::{
    AllowedNames, Compaction, Config, Fsync, KeyPairPaths, PathTemplate, TlsConfig, TlsMode,
};

/// One setting.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct Setting {
    /// Its key with the names of its tables, such as `raft.heartbeat` or `server.s1.addr`.
    pub name: String,
    /// Its value as it would be written in the file, without quotation marks. `None` if it has no
    /// value.
    pub value: Option<String>,
    /// The line of the file that sets it. `None` for a default.
    pub line: Option<u64>,
}

struct Settings<'a> {
    config: &'a Config,
    /// What stands for `{id}` in paths.
    id: &'a str,
    listed: Vec<Setting>,
}

impl Config {
    /// Lists all settings. With `id`, it omits the other servers and expands `{id}` in paths.
    #[must_use]
    pub fn settings(&self, id: Option<&str>) -> Vec<Setting> {
        let mut settings = Settings { config: self, id: id.unwrap_or("{id}"), listed: Vec::new() };
        settings.add("cluster", &self.cluster);
        settings.add_servers(id);
        settings.add_storage();
        settings.add_limits();
        settings.add("http.watch_progress", Time(self.http.watch_progress));
        settings.add_list("http.allowed_hosts", &self.http.allowed_hosts);
        settings.add_list("http.required_hosts", &self.http.required_hosts);
        settings.add_list("http.cors", &self.http.cors);
        settings.add("http.json_apis", self.http.json_apis);
        settings.add("http.grpc_histograms", self.http.grpc_histograms);
        settings.add("http.public_quota_metrics", self.http.public_quota_metrics);
        settings.add_optional("http.keepalive_interval", self.http.keepalive_interval.map(Time));
        settings.add("http.keepalive_timeout", Time(self.http.keepalive_timeout));
        settings.add("http.request_size", Size(self.http.request_bytes_max as u64));
        settings.add("http.txn_ops", self.http.txn_ops_max);
        settings.add("http.streams", self.http.streams_max);
        let tracing = &self.http.tracing;
        settings.add_optional("http.trace_collector", tracing.collector.as_ref());
        settings.add("http.traces_per_million", tracing.per_million);
        settings.add("http.trace_service", &tracing.service);
        settings.add_optional("http.trace_instance", tracing.instance.as_ref());
        settings.add("auth.token_ttl", Time(self.auth.token_ttl));
        settings.add("auth.extend_tokens", self.auth.extend_tokens);
        settings.add("auth.password_login", self.auth.password_login);
        settings.add("auth.bcrypt_cost", self.auth.bcrypt_cost);
        settings.add_optional("auth.jwt_algorithm", self.auth.jwt.as_ref().map(|(name, _)| name));
        settings.add_path("auth.jwt_key", self.auth.jwt.as_ref().map(|(_, key)| key));
        settings.add_path("auth.jwt_signing_key", self.auth.jwt_signing_key.as_ref());
        settings.add_path("audit.file", self.audit.file.as_ref());
        settings.add("audit.size", Size(self.audit.bytes_max));
        settings.add_list("audit.read_prefixes", &self.audit.read_prefixes);
        self.tls.iter().for_each(|tls| settings.add_tls(tls));
        settings.listed
    }
}

impl Settings<'_> {
    fn add(&mut self, name: &str, value: impl ToString) {
        self.add_optional(name, Some(value));
    }

    fn add_optional(&mut self, name: &str, value: Option<impl ToString>) {
        let (value, line) = (value.map(|it| it.to_string()), self.config.place_of(name).line);
        self.listed.push(Setting { name: name.to_owned(), value, line });
    }

    fn add_list(&mut self, name: &str, values: &[impl ToString]) {
        let values: Vec<String> = values.iter().map(ToString::to_string).collect();
        self.add_optional(name, (!values.is_empty()).then(|| values.join(", ")));
    }

    fn add_servers(&mut self, only: Option<&str>) {
        for server in self.config.servers.iter().filter(|it| only.is_none_or(|id| id == it.id)) {
            let name = |key| format!("server.{}.{key}", server.id);
            self.add(&name("name"), server.name.as_ref().unwrap_or(&server.id));
            self.add(&name("addr"), &server.address);
            self.add_list(&name("peer_urls"), &server.peer_urls);
            self.add_list(&name("listen"), server.listeners());
            self.add_list(&name("http"), server.http.as_ref().map_or(&[][..], |it| &it.advertised));
            self.add_list(&name("http_listen"), server.http_listeners());
            self.add_list(&name("metrics_listen"), &server.metrics_listen);
            self.add(&name("priority"), self.config.priority_of(&server.id));
        }
    }

    fn add_storage(&mut self) {
        let Config { node, raft, wal, .. } = self.config;
        let (election, io_threads) = (&raft.election, node.io_threads);
        self.add("node.data", node.data.directory(self.id).display());
        self.add("node.cluster_exists", node.cluster_exists);
        let majority_after = node.bootstrap_majority_after.map(Time);
        self.add_optional("node.bootstrap_majority_after", majority_after);
        self.add("node.auto_replace", node.auto_replace);
        self.add("node.exit_when_removed", node.exit_when_removed);
        self.add("node.clients_at_addr", node.clients_at_addr);
        self.add("node.priority", node.priority);
        self.add("node.io_threads", io_threads.map_or("automatic".into(), |it| it.to_string()));
        self.add("node.slow_request", Time(node.slow_request));
        self.add("node.slow_apply", Time(node.slow_apply));
        self.add("node.dial_from_addr", node.dial_from_addr);
        self.add("node.prefer_listed_addr", node.prefer_listed_addr);
        self.add("node.compare_every", Time(node.compare_every));
        self.add("node.alarm_on_mismatch", node.alarm_on_mismatch);
        self.add("node.exit_on_initial_mismatch", node.exit_on_initial_mismatch);
        self.add("raft.heartbeat", Time(raft.heartbeat));
        let (shortest, longest) = (Time(*election.start()), Time(*election.end()));
        self.add("raft.election", format!("{shortest}..{longest}"));
        self.add("raft.snapshot_every", Size(raft.snapshot_every_bytes));
        self.add_optional("raft.snapshot_rate", raft.snapshot_rate_bytes.map(Size));
        self.add("raft.fsync", if raft.fsync == Fsync::Always { "always" } else { "unsafe-never" });
        self.add("wal.segment", Size(wal.segment_bytes));
        self.add("wal.disk", wal.mode.name());
        self.add_path("wal.dir", wal.dir.as_ref());
    }

    fn add_limits(&mut self) {
        let Config { limits, history, .. } = self.config;
        self.add("limits.key", Size(limits.command.key_bytes_max.into()));
        self.add("limits.value", Size(limits.command.value_bytes_max.into()));
        self.add("limits.request", Size(limits.command.command_bytes_max.into()));
        let connections = limits.connections_max.map_or("automatic".into(), |it| it.to_string());
        self.add("limits.connections", connections);
        self.add_optional("limits.quota", history.quota_bytes.map(Size));
        self.add("limits.cache", Size(self.config.cache_bytes));
        let is_auto = history.compaction == Compaction::Auto;
        let time = |time: Duration| is_auto.then_some(Age(time));
        self.add("history.compaction", if is_auto { "auto" } else { "clients" });
        self.add_optional("history.age", time(history.age_max));
        self.add_optional("history.size", is_auto.then_some(Size(history.bytes_max)));
        self.add_optional("history.revisions", history.revisions_max);
        let delay = history.revisions_max.map(|_| Age(history.revisions_delay));
        self.add_optional("history.revisions_delay", delay);
        self.add_optional("history.grace", time(history.grace));
    }

    /// The tables inside `[tls]` default to its values.
    fn add_tls(&mut self, tls: &TlsConfig) {
        let (identity, crl) = (tls.identity.as_ref(), tls.crl_for_clients());
        self.add("tls.mode", tls.mode.name());
        self.add_key_pair("tls", identity);
        self.add_path("tls.ca", Some(&tls.ca));
        self.add_path("tls.client_ca", tls.client_ca.as_ref());
        self.add_path("tls.crl", tls.crl.as_ref());
        self.add_path("tls.client_crl", crl);
        self.add_allowed_names("tls", &tls.allowed);
        self.add("tls.crl_any_issuer", tls.crl_any_issuer);
        self.add("tls.cn_is_user", tls.cn_is_user);
        self.add("tls.min_version", tls.protocol.min_version.name());
        self.add("tls.max_version", tls.protocol.max_version.name());
        self.add_list("tls.cipher_suites", &tls.protocol.cipher_suites);
        self.add_optional("tls.transition", tls.transition.map(|step| step.name()));
        self.add_peer_tls(tls);
        let identity = identity.filter(|_| tls.mode == TlsMode::On);
        self.add_key_pair("tls.http", tls.http.identity.as_ref().or(identity));
        self.add_path("tls.http.client_ca", tls.http.ca.as_ref().or(tls.client_ca.as_ref()));
        self.add_path("tls.http.crl", tls.http.crl.as_ref().or(crl));
        self.add_key_pair("tls.client", tls.client.as_ref());
    }

    fn add_peer_tls(&mut self, tls: &TlsConfig) {
        let (policy, is_on) = (&tls.peer_policy, tls.peer_policy.mode == TlsMode::On);
        let identity = tls.peer.identity.as_ref().or(tls.identity.as_ref()).filter(|_| is_on);
        let dialing = policy.client_identity.as_ref().or(identity);
        self.add("tls.peer.mode", policy.mode.name());
        self.add_key_pair("tls.peer", identity);
        self.add_path("tls.peer.ca", is_on.then(|| tls.peer_ca()));
        self.add_path("tls.peer.crl", tls.peer_crl().filter(|_| is_on));
        self.add_list("tls.peer.names", &policy.names);
        self.add("tls.peer.client_auth", policy.client_auth);
        self.add_path("tls.peer.client_cert", dialing.map(|pair| &pair.cert));
        self.add_path("tls.peer.client_key", dialing.map(|pair| &pair.key));
        self.add_allowed_names("tls.peer", &policy.allowed);
        self.add_list("tls.peer.plaintext_listen", &policy.plaintext_listen);
        self.add("tls.peer.dial_http_urls", policy.dial_http_urls);
        self.add("tls.peer.check_source", policy.check_source);
        self.add("tls.peer.guards_clients", policy.guards_clients);
        self.add_optional("tls.peer.transition", tls.peer_transition().map(|step| step.name()));
    }

    fn add_allowed_names(&mut self, table: &str, allowed: &AllowedNames) {
        self.add_list(&format!("{table}.allowed_cns"), &allowed.common_names);
        self.add_list(&format!("{table}.allowed_hosts"), &allowed.hosts);
    }

    fn add_key_pair(&mut self, table: &str, pair: Option<&KeyPairPaths>) {
        self.add_path(&format!("{table}.cert"), pair.map(|pair| &pair.cert));
        self.add_path(&format!("{table}.key"), pair.map(|pair| &pair.key));
    }

    fn add_path(&mut self, name: &str, path: Option<&PathTemplate>) {
        let path = path.map(|path| path.path(self.id));
        self.add_optional(name, path.as_deref().map(Path::display));
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use super::*;
    use crate::config::{keys, read};

    #[test]
    fn every_key_of_the_file_is_listed() {
        let text = "cluster = 'c'\nserver = [{ id = 's1', addr = 'h:1' }]\n[tls]\nca = 'ca.crt'";
        let settings = read::config(Path::new("kv.toml"), text).unwrap().settings(None);
        let listed: BTreeSet<&str> = settings.iter().flat_map(|it| it.name.split('.')).collect();
        let missing: Vec<&str> = keys().filter(|key| !listed.contains(key)).collect();
        assert_eq!(missing, ["id"], "the ID is a part of the names");
    }
}
