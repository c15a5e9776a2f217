//! Translates timeouts, limits, compaction and tokens. A value that etcd accepts but that is
//! outside of our range is replaced with the nearest one, with a warning.

use std::ops::RangeInclusive;

use kvstore::config::{AuthConfig, HttpConfig, parse_address};
use kvstore::frontend::{JwtKey, JwtSigner};
use kvstore::store::upload::REQUEST_BYTES_MAX;
use kvstore::tls::PemFile;

use super::document::Document;
use super::flags::Kind;
use super::settings::Settings;
use super::values::{Value, nanoseconds};
use crate::failure::Failure;

const MILLISECOND_NS: i128 = 1_000_000;
const SECOND_NS: i128 = 1000 * MILLISECOND_NS;
const HOUR_SECONDS: i128 = 3600;
const MILLION: u32 = 1_000_000;

/// The longest interval that the configuration can express, in whole seconds.
const INTERVAL_SECONDS_MAX: i128 = u32::MAX as i128 / 1000;

/// A hundred years, which stands for no limit.
const AGE_SECONDS_MAX: i128 = 100 * 365 * 24 * HOUR_SECONDS;

const QUOTA_BYTES: RangeInclusive<i128> = 64 << 10..=1 << 40;

/// The defaults and limits of etcd.
const DEFAULT_QUOTA_BYTES: i128 = 2 << 30;
const DEFAULT_REQUEST_BYTES: i128 = 1536 << 10;
const DEFAULT_TOKEN_SECONDS: i128 = 300;
/// The interval and the timeout.
const DEFAULT_KEEPALIVE_SECONDS: [i128; 2] = [2 * HOUR_SECONDS, 20];
const ELECTION_MS_MAX: i128 = 50_000;
const ELECTION_HEARTBEATS_MIN: i128 = 5;

pub(super) struct Tuning<'a> {
    pub(super) settings: &'a Settings,
    pub(super) document: &'a mut Document,
    pub(super) warnings: &'a mut Vec<String>,
}

impl Tuning<'_> {
    pub(super) fn write(&mut self) -> Result<(), Failure> {
        self.raft()?;
        let (quota, request) = self.limits()?;
        self.history(quota)?;
        self.document.table("[http]");
        self.watch_progress();
        self.keepalive();
        self.gateway();
        self.raised_limits(request);
        if self.settings.text("metrics") == Some("extensive") {
            self.document.set("grpc_histograms", true);
        }
        self.tracing()?;
        self.tokens()
    }

    /// Adds to the table `[node]`, which must be the current one.
    pub(super) fn node(&mut self) {
        const GATES: &str = "feature-gates";
        for (flag, key) in [
            ("warning-unary-request-duration", "slow_request"),
            ("warning-apply-duration", "slow_apply"),
        ] {
            if let Some(ns @ 1..) = self.settings.number(flag) {
                let ms = (ns / MILLISECOND_NS).clamp(1, INTERVAL_SECONDS_MAX * 1000);
                self.document.set(key, format!("{ms}ms"));
            }
        }
        let mut is_local = self.settings.is_set("experimental-set-member-localaddr");
        let mut checks_initially = self.settings.is_set("experimental-initial-corrupt-check");
        let mut checks_compactions =
            self.settings.is_set("experimental-compact-hash-check-enabled");
        let mut ignored = Vec::new();
        for gate in self.settings.list(GATES) {
            let (name, value) = gate.split_once('=').unwrap_or_default();
            let is_on = Value::parse(Kind::Bool, value.trim()) == Ok(Value::Bool(true));
            match name.trim() {
                "SetMemberLocalAddr" => is_local = is_on,
                "InitialCorruptCheck" => checks_initially = is_on,
                "CompactHashCheck" => checks_compactions = is_on,
                _ => ignored.push(gate),
            }
        }
        for (key, is_on) in
            [("dial_from_addr", is_local), ("exit_on_initial_mismatch", checks_initially)]
        {
            if is_on {
                self.document.set(key, true);
            }
        }
        self.periodic_comparison(checks_compactions);
        if !ignored.is_empty() {
            let text = format!("these gates have no effect in kvctl: {}", ignored.join(", "));
            self.warnings.push(self.settings.about(GATES, text));
        }
    }

    /// One comparison serves both of etcd's periodic checks, at the shorter of their intervals.
    fn periodic_comparison(&mut self, checks_compactions: bool) {
        let interval = |flag| self.settings.number(flag).filter(|ns| *ns > 0);
        let of_compactions = interval("compact-hash-check-time").unwrap_or(60 * SECOND_NS);
        let intervals =
            [interval("corrupt-check-time"), checks_compactions.then_some(of_compactions)];
        if let Some(ns) = intervals.into_iter().flatten().min() {
            let ms = (ns / MILLISECOND_NS).clamp(1, INTERVAL_SECONDS_MAX * 1000);
            self.document.set("compare_every", format!("{ms}ms"));
            self.document.set("alarm_on_mismatch", true);
        }
    }

    fn tracing(&mut self) -> Result<(), Failure> {
        const ADDRESS: &str = "distributed-tracing-address";
        const RATE: &str = "distributed-tracing-sampling-rate";
        let settings = self.settings;
        if !settings.is_set("enable-distributed-tracing") {
            return Ok(());
        }
        let Ok(rate @ ..=MILLION) = u32::try_from(settings.number(RATE).unwrap_or(0)) else {
            return Err(settings.error(RATE, format!("the value must be from 0 to {MILLION}")));
        };
        // etcd starts with an address that it cannot use.
        let Ok(address) = parse_address(settings.text(ADDRESS).unwrap_or("localhost:4317")) else {
            self.warnings.push(settings.about(ADDRESS, "no traces are exported; use HOST:PORT"));
            return Ok(());
        };
        self.document.set("trace_collector", address);
        self.document.set("traces_per_million", rate);
        let service = settings.text("distributed-tracing-service-name").unwrap_or("etcd");
        self.document.set("trace_service", service);
        let instance = "distributed-tracing-instance-id";
        self.document.set_from(instance, "trace_instance", settings.text(instance));
        Ok(())
    }

    fn clamp(&mut self, flag: &str, value: i128, range: RangeInclusive<i128>, unit: &str) -> u64 {
        let used = value.clamp(*range.start(), *range.end());
        if used != value {
            let text = format!("{value} {unit} is outside of kvctl's range; using {used} {unit}");
            self.warnings.push(self.settings.about(flag, text));
        }
        u64::try_from(used).unwrap_or(u64::MAX)
    }

    fn positive(&self, flag: &str, default: i128) -> Result<i128, Failure> {
        match self.settings.number(flag).unwrap_or(default) {
            number @ 1.. => Ok(number),
            _ => Err(self.settings.error(flag, "the value must be greater than 0")),
        }
    }

    fn raft(&mut self) -> Result<(), Failure> {
        const HEARTBEAT: &str = "heartbeat-interval";
        const ELECTION: &str = "election-timeout";
        let (heartbeat, election) =
            (self.positive(HEARTBEAT, 100)?, self.positive(ELECTION, 1000)?);
        if !(ELECTION_HEARTBEATS_MIN * heartbeat..=ELECTION_MS_MAX).contains(&election) {
            let problem = format!(
                "{election} ms must be at least {ELECTION_HEARTBEATS_MIN} times {} ({heartbeat} \
                 ms), and at most {ELECTION_MS_MAX} ms",
                self.settings.source(HEARTBEAT)
            );
            return Err(self.settings.error(ELECTION, problem));
        }
        let heartbeat = self.clamp(HEARTBEAT, heartbeat, 10..=ELECTION_MS_MAX, "ms");
        let shortest = ELECTION_HEARTBEATS_MIN * i128::from(heartbeat);
        let election = self.clamp(ELECTION, election, shortest..=ELECTION_MS_MAX, "ms");
        self.document.table("[raft]");
        self.document.set("heartbeat", format!("{heartbeat}ms"));
        // etcd draws each timeout from the same range.
        self.document.set("election", format!("{election}ms..{}ms", 2 * election));
        if self.settings.is_set("unsafe-no-fsync") {
            self.document.set("fsync", "unsafe-never");
        }
        Ok(())
    }

    /// Returns the quota and the size of the largest request.
    fn limits(&mut self) -> Result<(u64, u64), Failure> {
        const QUOTA: &str = "quota-backend-bytes";
        const REQUEST: &str = "max-request-bytes";
        let quota = match self.settings.number(QUOTA).unwrap_or(0) {
            0 => DEFAULT_QUOTA_BYTES,
            // A negative value disables etcd's quota.
            ..0 => *QUOTA_BYTES.end(),
            bytes => bytes,
        };
        let quota = self.clamp(QUOTA, quota, QUOTA_BYTES, "bytes");
        self.document.table("[limits]");
        self.document.set("quota", quota);
        let request = self.positive(REQUEST, DEFAULT_REQUEST_BYTES)?;
        let request = self.clamp(REQUEST, request, 1..=REQUEST_BYTES_MAX.into(), "bytes");
        // etcd's API has the default as a limit of its own.
        if i128::from(request) < DEFAULT_REQUEST_BYTES {
            self.document.set("request", request);
        }
        Ok((quota, request))
    }

    fn raised_limits(&mut self, request: u64) {
        const OPERATIONS: &str = "max-txn-ops";
        // In etcd, both 0 and the default mean no limit.
        let streams = self.settings.number("max-concurrent-streams");
        let streams = streams.and_then(|it| u32::try_from(it).ok()).filter(|it| *it > 0);
        self.document.set("streams", streams.unwrap_or(u32::MAX).min(HttpConfig::STREAMS_MAX));
        if i128::from(request) > DEFAULT_REQUEST_BYTES {
            self.document.set("request_size", request);
        }
        if let Some(count) = self.settings.number(OPERATIONS) {
            let counts = 0..=HttpConfig::TXN_OPS_MAX as i128;
            let count = self.clamp(OPERATIONS, count, counts, "operations");
            self.document.set("txn_ops", count);
        }
    }

    fn history(&mut self, quota: u64) -> Result<(), Failure> {
        const MODE: &str = "auto-compaction-mode";
        const RETENTION: &str = "auto-compaction-retention";
        let settings = self.settings;
        let is_periodic = match settings.text(MODE) {
            None | Some("periodic") => true,
            Some("revision") => false,
            Some(other) => {
                let failure = settings.error(MODE, format!("invalid value {other:?}"));
                return Err(failure.hint("use periodic or revision"));
            }
        };
        let text = settings.text(RETENTION).unwrap_or("0");
        // The retention is in nanoseconds or in revisions.
        let retention = match (text.parse::<u64>().map(i128::from), nanoseconds(text)) {
            (Ok(hours), _) if is_periodic => hours * HOUR_SECONDS * SECOND_NS,
            (Ok(revisions), _) => revisions,
            (_, Some(duration @ 0..)) => {
                let text =
                    format!("in revision mode, {text} means {duration} revisions, as in etcd");
                self.warnings.extend((!is_periodic).then(|| settings.about(RETENTION, text)));
                duration.into()
            }
            _ => {
                return Err(settings
                    .error(RETENTION, format!("invalid value {text:?}"))
                    .hint("use a number of hours or revisions, or a duration such as 30m"));
            }
        };
        self.document.table("[history]");
        if retention == 0 {
            self.document.set("compaction", "clients");
            return Ok(());
        }
        // Only the retention and the quota limit etcd's history.
        let age = if is_periodic { (retention + SECOND_NS - 1) / SECOND_NS } else { i128::MAX };
        self.document.set("age", format!("{}s", age.min(AGE_SECONDS_MAX)));
        self.document.set("size", quota);
        if !is_periodic {
            self.document.set("revisions", i64::try_from(retention).unwrap_or(i64::MAX));
            // etcd compacts by revisions at this interval.
            self.document.set("revisions_delay", "5m");
        }
        Ok(())
    }

    fn watch_progress(&mut self) {
        const FLAG: &str = "watch-progress-notify-interval";
        // For etcd, 0 means the default, and the minimum is 100 ms.
        if let Some(interval @ 1..) = self.settings.number(FLAG) {
            let ms = self.clamp(
                FLAG,
                interval / MILLISECOND_NS,
                100..=INTERVAL_SECONDS_MAX * 1000,
                "ms",
            );
            self.document.set("watch_progress", format!("{ms}ms"));
        }
    }

    fn gateway(&mut self) {
        if self.settings.get("enable-grpc-gateway").is_some_and(|it| it.value == Value::Bool(false))
        {
            self.document.set("json_apis", false);
        }
        self.document.set_from("cors", "cors", self.settings.list("cors"));
        let hosts = Some(self.settings.list("host-whitelist")).filter(|it| !it.contains(&"*"));
        self.document.set_from("host-whitelist", "required_hosts", hosts);
    }

    fn keepalive(&mut self) {
        let number = |flag, seconds| self.settings.number(flag).unwrap_or(seconds * SECOND_NS);
        let interval = number("grpc-keepalive-interval", DEFAULT_KEEPALIVE_SECONDS[0]);
        let timeout = number("grpc-keepalive-timeout", DEFAULT_KEEPALIVE_SECONDS[1]);
        // If either is 0, etcd uses gRPC's defaults for both. gRPC pings at most once a second.
        let [interval, timeout] = match interval > 0 && timeout > 0 {
            true => [interval.max(SECOND_NS), timeout],
            false => DEFAULT_KEEPALIVE_SECONDS.map(|seconds| seconds * SECOND_NS),
        };
        for (key, ns) in [("keepalive_interval", interval), ("keepalive_timeout", timeout)] {
            let ms = (ns / MILLISECOND_NS).clamp(1, INTERVAL_SECONDS_MAX * 1000);
            self.document.set(key, format!("{ms}ms"));
        }
    }

    fn tokens(&mut self) -> Result<(), Failure> {
        self.document.table("[auth]");
        let (flag, seconds) = match self.settings.list("auth-token").split_first() {
            None | Some((&"simple", _)) => {
                self.document.set("extend_tokens", true);
                ("auth-token-ttl", self.settings.number("auth-token-ttl"))
            }
            Some((&"jwt", options)) => ("auth-token", self.jwt(options)?),
            Some(_) => {
                let failure = self.settings.error("auth-token", "unknown type of token");
                return Err(failure.hint("use simple or jwt"));
            }
        };
        let seconds = seconds.filter(|seconds| *seconds > 0).unwrap_or(DEFAULT_TOKEN_SECONDS);
        let seconds = self.clamp(flag, seconds, 1..=INTERVAL_SECONDS_MAX, "s");
        self.document.set("token_ttl", format!("{seconds}s"));
        // etcd uses its default in place of a cost that bcrypt does not have.
        let (default, highest) = (AuthConfig::COST_DEFAULT, AuthConfig::COST_MAX);
        let given = self.settings.number("bcrypt-cost").filter(|cost| *cost != default.into());
        let cost = given.and_then(|cost| u64::try_from(cost).ok());
        let cost = cost.filter(|cost| (u64::from(default)..=highest.into()).contains(cost));
        if let (Some(given), None) = (given, cost) {
            let text = format!("{given} is not between {default} and {highest}; using {default}");
            self.warnings.push(self.settings.about("bcrypt-cost", text));
        }
        self.document.set_from("bcrypt-cost", "bcrypt_cost", cost);
        Ok(())
    }

    /// Clients treat tokens as opaque, so they can log in even if the key cannot be used.
    fn jwt_signing_key(&mut self, algorithm: &str, path: Option<&str>) {
        const FLAG: &str = "auth-token";
        let Some(path) = path else { return };
        match PemFile::read(path.as_ref()).and_then(|file| JwtSigner::new(algorithm, &file)) {
            Ok(_) => self.document.set_from(FLAG, "jwt_signing_key", path),
            Err(error) => {
                let text = format!("logins return tokens that are not JWTs: {error}");
                self.warnings.push(self.settings.about(FLAG, text));
            }
        }
    }

    /// With a private key, a login returns a JWT. Returns its lifetime in seconds.
    fn jwt(&mut self, options: &[&str]) -> Result<Option<i128>, Failure> {
        const FLAG: &str = "auth-token";
        let option = |name| options.iter().find_map(|it| it.strip_prefix(name)?.strip_prefix('='));
        let option = |name| option(name).filter(|value: &&str| !value.is_empty());
        let (algorithm, private) = (option("sign-method").unwrap_or(""), option("priv-key"));
        // A public key must never become the secret of an HMAC.
        let public = option("pub-key").filter(|_| !algorithm.starts_with("HS"));
        let path = public.or(private).ok_or_else(|| {
            self.settings.error(FLAG, "jwt needs a key").hint("add pub-key, or priv-key for HMAC")
        })?;
        match PemFile::read(path.as_ref()).and_then(|file| JwtKey::new(algorithm, &file)) {
            Ok(_) => {
                self.document.set("jwt_algorithm", algorithm);
                self.document.set_from(FLAG, "jwt_key", path);
                self.document.set("password_login", private.is_some());
                self.jwt_signing_key(algorithm, private);
            }
            Err(error) if private.is_some() => {
                let text = format!("logins work, but other services' JWTs are refused: {error}");
                self.warnings.push(self.settings.about(FLAG, text));
            }
            Err(error) => return Err(self.settings.error(FLAG, error)),
        }
        let Some(ttl) = option("ttl") else { return Ok(None) };
        match nanoseconds(ttl) {
            Some(ttl @ 1..) => Ok(Some((i128::from(ttl) + SECOND_NS - 1) / SECOND_NS)),
            _ => Err(self.settings.error(FLAG, format!("invalid ttl {ttl:?}")).hint("use ttl=5m")),
        }
    }
}
