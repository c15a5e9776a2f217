//! Rewords the server's advice for an operator who uses etcd's flags and `etcdctl`.

use kvstore::config::ConfigError;
use kvstore::server::{EtcdData, Field, Record, ServeError, etcd_cluster_id};
use migration::names::{DEFAULT_NAME, server_id};

use super::cluster::{Cluster, data_directory};
use super::settings::Settings;
use super::translation::Translation;
use crate::commands::serve;
use crate::exit::Exit;
use crate::failure::Failure;
use crate::quote::quoted;

/// The server's advice if the program at a peer URL is not kvctl: with TLS, and for a plain join.
const OTHER_PROTOCOL: &str = "with `kvctl serve`, use its `addr`, not its `http`";
const OTHER_PROGRAM: &str = "correct the address, or start a cluster member there";

/// What replaces both while this member is empty and requests to join.
const CANNOT_JOIN: &str = "if the cluster still runs etcd, kvctl cannot join it, because it does \
    not speak etcd's peer protocol. In that case, stop this server, delete `member` in its data \
    directory, start etcd with the same flags, and replace the binary once it has joined. If this \
    server should have data, check --data-dir instead. Otherwise check that this is a peer URL";

/// Phrases of the server's messages, and what replaces each. Earlier ones are replaced first.
const PHRASES: [(&str, &str); 19] = [
    (
        "away and start it with --join ",
        "away, run `etcdctl member add`, and start it with the printed flags, which list ",
    ),
    (
        "should listen; stop that program",
        "should listen; a member that still runs etcd joins once its binary is replaced. If this \
         server should have data but is empty, check --data-dir. If it is another program, stop \
         that program",
    ),
    (
        OTHER_PROTOCOL,
        "a member that still runs etcd joins once its binary is replaced. If this server should \
         have data but is empty, check --data-dir. Otherwise check that this is a peer URL",
    ),
    (
        "a different server list or cluster name; start all servers with the same configuration",
        "a different --initial-cluster or --initial-cluster-token; start all members with the same",
    ),
    ("this server's configuration names", "--initial-cluster-token is"),
    (
        "start this server with the configuration of its own cluster",
        "correct --initial-cluster or the token",
    ),
    ("the configuration file", "--initial-cluster"),
    ("--join and the address of", "--initial-cluster-state=existing and a list that includes"),
    ("--join", "--initial-cluster-state=existing"),
    ("--addr ", "--initial-advertise-peer-urls "),
    ("--insecure: ", "--listen-peer-urls has an http URL: "),
    ("set \"addr\"", "set --initial-advertise-peer-urls"),
    ("and \"listen\"", "and --listen-peer-urls"),
    ("set \"http\"", "set --advertise-client-urls"),
    ("and \"http_listen\"", "and --listen-client-urls"),
    ("set client_ca in [tls]", "set --trusted-ca-file"),
    ("`kvctl auth enable`", "`etcdctl auth enable`"),
    ("`kvctl member remove", "`etcdctl member remove"),
    ("fsync is \"unsafe-never\"", "--unsafe-no-fsync"),
];

/// The replacements for one server.
#[derive(Clone, Debug)]
pub(super) struct Hints(Vec<(String, String)>);

impl Hints {
    pub(super) fn new(cluster: &Cluster) -> Hints {
        let mut phrases = Vec::new();
        let others = cluster.others.iter().map(|other| (server_id(&other.name), other));
        for (id, member) in [(cluster.id.clone(), &cluster.me)].into_iter().chain(others) {
            let address = &member.url.address;
            let (name, url) = (quoted(&member.name), quoted(member.url.to_string()));
            let add = format!("etcdctl member add {name} --peer-urls={url}");
            for address in [quoted(address), format!("'{address}'"), address.clone()] {
                phrases.push((format!("kvctl member add {id} {address}"), add.clone()));
            }
            let replace = format!("`etcdctl member remove` with its ID, and `{add}`");
            phrases.push((format!("`kvctl member replace {id}`"), replace.clone()));
            phrases.push((format!(": kvctl member replace {id}"), format!(" {replace}")));
        }
        phrases.extend(PHRASES.map(|(ours, etcds)| (ours.to_owned(), etcds.to_owned())));
        Hints(phrases)
    }

    pub(super) fn reworded(&self, text: &str) -> String {
        self.0.iter().fold(text.to_owned(), |text, (ours, etcds)| match text.contains(ours) {
            true => text.replace(ours, etcds),
            false => text,
        })
    }

    pub(super) fn reword(&self, record: &mut Record) {
        if !matches!(record.name, "waiting" | "joining" | "stuck" | "refused" | "warning" | "fatal")
        {
            return;
        }
        let is_join = record.fields.contains(&("kind", "join-refused".into()));
        let reworded = |text: &str| match is_join {
            true => self.reworded(
                &text.replace(OTHER_PROTOCOL, CANNOT_JOIN).replace(OTHER_PROGRAM, CANNOT_JOIN),
            ),
            false => self.reworded(text),
        };
        record.message = reworded(&record.message);
        for (_, field) in &mut record.fields {
            if let Field::Text(text) = field {
                *text = reworded(text);
            }
        }
        // After a takeover, the cluster is named after etcd's ID, and matches no token.
        if record.message.split('"').any(|name| etcd_cluster_id(name).is_some()) {
            record.message += ". That cluster was taken over from etcd; if this member's directory \
                               is empty, check --data-dir, or use `etcdctl member add` and \
                               --initial-cluster-state=existing";
        }
        if record.name == "waiting" {
            record.message += "; a majority of --initial-cluster is enough once nothing has \
                               listened at the other peer URLs for 10 s, unless this member has \
                               been rejected there since its start";
        }
    }
}

/// The error with which the server has stopped, or has not started.
pub(super) fn failure(error: ServeError, translation: &Translation) -> Failure {
    let Translation { settings, cluster, data, document, .. } = translation;
    let about = |mut flags: Vec<&str>, problem: &str| {
        flags.dedup();
        let sources = Vec::from_iter(flags.into_iter().map(|flag| settings.source(flag)));
        match sources.is_empty() {
            true => Failure::usage(problem),
            false => Failure::usage(format!("{}: {problem}", sources.join(", "))),
        }
    };
    let failure = match &error {
        // The user has written flags, so a place in the configuration would be of no use.
        ServeError::Config(ConfigError::Invalid { place, problem, remedy }) => {
            let key = place.key.as_deref().unwrap_or_default();
            let own = settings.own.sources_of_key(key);
            match own.is_empty() {
                true => about(document.flags_of_key(key), problem).hint(remedy),
                false => Failure::usage(format!("{}: {problem}", own.join(", "))).hint(remedy),
            }
        }
        ServeError::Config(ConfigError::TlsFile { file, problem, .. }) => {
            about(document.flags_of_value(file), &format!("{file}: {problem}"))
        }
        ServeError::Config(error) => Failure::usage(error.to_string()),
        ServeError::Listen { address, .. } => {
            about(document.flags_of_value(address), &error.to_string())
        }
        // A takeover has not found etcd's database where etcd keeps it.
        _ if EtcdData::in_error(&error) == Some(EtcdData::Only) => {
            Failure::usage(error.to_string())
                .detail(format!("{} is missing", data.join("member/snap/db").display()))
                .hint("check --data-dir, and that its disk is mounted")
        }
        _ => serve::explain(error, data, &cluster.id),
    };
    Failure::from_text(Exit::Unexpected, &Hints::new(cluster).reworded(&failure.to_string()))
}

/// An error of the data directory, before the cluster is known.
pub(super) fn directory_failure(error: ServeError, settings: &Settings) -> Failure {
    let id = server_id(settings.text("name").unwrap_or(DEFAULT_NAME));
    serve::explain(error, &data_directory(settings), &id)
}
