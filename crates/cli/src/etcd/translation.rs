//! Puts the parts of the translation together: a configuration, and the options of `kvctl serve`.

use std::path::PathBuf;

use kvstore::config::{Config, ConfigError, Source};
use kvstore::server::etcd_cluster_id;
use migration::names::{cluster_name, server_id};

use super::cluster::{ADVERTISE, Cluster, Start, data_directory};
use super::directory::Contents;
use super::document::Document;
use super::log;
use super::settings::Settings;
use super::tls;
use super::tuning::Tuning;
use super::urls::{ClientUrls, PeerListeners};
use crate::args::ServeArgs;
use crate::failure::Failure;
use crate::quote::quoted;

/// The name of the configuration in the server's messages.
const LABEL: &str = "etcd's flags";

/// etcd's settings in the server's terms.
#[derive(Debug)]
pub(super) struct Translation {
    pub(super) settings: Settings,
    pub(super) cluster: Cluster,
    pub(super) data: PathBuf,
    pub(super) document: Document,
    pub(super) args: ServeArgs,
}

impl Translation {
    /// `contents` are those of the data directory.
    pub(super) fn new(
        settings: Settings,
        contents: Contents,
        warnings: &mut Vec<String>,
    ) -> Result<Translation, Failure> {
        let (peers, clients) = (PeerListeners::new(&settings)?, ClientUrls::new(&settings)?);
        let cluster = Cluster::new(&settings, &peers, contents)?;
        warn_of_unused(&settings, &cluster, warnings);
        let data = data_directory(&settings);
        let path = data.to_string_lossy();
        if path.trim() != path {
            // A stray space or carriage return would select a new, empty directory.
            return Err(settings.error("data-dir", format!("{path:?} begins or ends with a space")));
        }
        let mut document = Document::default();
        document.set("cluster", cluster.name.as_str());
        document.table("[[server]]");
        document.set("id", cluster.id.as_str());
        document.set_from("name", "name", Some(&*cluster.me.name).filter(|it| *it != cluster.id));
        document.set_from(ADVERTISE, "addr", cluster.me.url.address.as_str());
        document.set_from(ADVERTISE, "peer_urls", cluster.peer_urls(&cluster.me, &peers));
        peers.write(&mut document);
        clients.write(&mut document);
        for other in &cluster.others {
            let id = server_id(&other.name);
            document.table("[[server]]");
            document.set("id", id.as_str());
            document.set_from("initial-cluster", "name", Some(&*other.name).filter(|it| *it != id));
            document.set_from("initial-cluster", "addr", other.url.address.as_str());
            document.set_from("initial-cluster", "peer_urls", cluster.peer_urls(other, &peers));
        }
        document.table("[node]");
        document.set("data", path);
        match cluster.start {
            Start::Bootstrap => document.set("bootstrap_majority_after", "10s"),
            Start::Restart => document.set("cluster_exists", true),
            Start::Join => {}
        }
        document.set("prefer_listed_addr", true);
        document.set("exit_when_removed", true);
        document.set("clients_at_addr", false);
        Tuning { settings: &settings, document: &mut document, warnings }.node();
        if let Some(directory) = settings.text("wal-dir") {
            document.table("[wal]");
            document.set_from("wal-dir", "dir", directory);
        }
        Tuning { settings: &settings, document: &mut document, warnings }.write()?;
        let has_tls =
            tls::write(&settings, (clients.flag_with_tls(), &peers), &mut document, warnings)?;
        settings.own.add_to(&mut document, &settings, &cluster.id)?;
        let args = ServeArgs {
            id: cluster.id.clone(),
            data: Some(data.clone()),
            addr: Some(cluster.me.url.address.clone()),
            listen: peers.any_port,
            // With `[tls]`, the mode of each side is the consent to plaintext. Without a CA for
            // clients, etcd serves anyone at an https URL.
            insecure: match clients.flag_with_tls() {
                Some(_) => tls::admits_anonymous_clients(&settings),
                None => !has_tls && settings.is_set("listen-peer-urls"),
            },
            log_level: log::level(&settings)?,
            log_format: log::format(&settings)?,
            ..ServeArgs::default()
        };
        Ok(Translation { settings, cluster, data, document, args })
    }

    /// Parses the configuration with the code that reads a file for `kvctl serve`.
    pub(super) fn configuration(&self) -> Result<Config, ConfigError> {
        let mut config = Config::from_text(LABEL, &self.document.text())?;
        if self.cluster.start == Start::Join {
            // Like `kvctl serve --join` without a file, the server then accepts any cluster name.
            config.source = Source::Default;
        }
        Ok(config)
    }

    /// The addresses of the other members, if this server must not bootstrap a cluster.
    pub(super) fn join_addresses(&self) -> Option<Vec<String>> {
        let others = self.cluster.others.iter().map(|other| other.url.address.clone());
        (self.cluster.start != Start::Bootstrap).then(|| others.collect())
    }

    /// What `--print-config` prints.
    pub(super) fn printed(&self) -> String {
        let ServeArgs { id, listen, insecure, .. } = &self.args;
        let join = self.join_addresses().filter(|_| self.cluster.start == Start::Join);
        let mut options = String::new();
        options.extend(join.map(|join| format!(" --join {}", quoted(join.join(",")))));
        options.extend(listen.as_ref().map(|listen| format!(" --listen {}", quoted(listen))));
        options.extend(insecure.then_some(" --insecure"));
        format!(
            "# Save this as kv.toml in the server's working directory, and start the server with:\n\
             #   kvctl serve --config kv.toml --id {id}{options}\n{}",
            self.document.text()
        )
    }
}

fn warn_of_unused(settings: &Settings, cluster: &Cluster, warnings: &mut Vec<String>) {
    let token = settings.text("initial-cluster-token");
    if cluster.start == Start::Restart
        && etcd_cluster_id(&cluster.name).is_none()
        && token.is_some_and(|token| cluster_name(token) != cluster.name)
    {
        let problem = format!(
            "it is ignored, because the data directory belongs to the cluster {0:?}; a new \
                 member needs --initial-cluster-token={0} or --initial-cluster-state=existing",
            cluster.name
        );
        warnings.push(settings.about("initial-cluster-token", problem));
    }
}
