//! The directory and the cluster that `snapshot restore` creates, from kvctl's options or from
//! those of etcdutl.

use std::path::{Path, PathBuf};

use kvstore::config::{Config, Source, Url};
use kvstore::server::ServeError;
use kvstore::server::first_term;
use kvstore::server::layout::Layout;
use migration::names::is_same_endpoint;
use migration::names::{
    DEFAULT_NAME, DEFAULT_TOKEN, InitialMember, cluster_name, parse_initial_cluster, server_id,
};
use raft::node::NodeId;
use raft::storage::RestoreOptions;

use crate::args::{Global, RestoreArgs};
use crate::exit::Exit;
use crate::failure::Failure;

/// etcdutl's default for `--initial-advertise-peer-urls`.
const DEFAULT_PEER_ADDRESS: &str = "localhost:2380";

/// What a restore creates.
#[derive(Debug)]
pub(super) struct RestoreTarget {
    pub(super) config: Config,
    pub(super) data: PathBuf,
    /// The cluster and its first server.
    pub(super) first: RestoreOptions,
    /// The other members of `--initial-cluster`.
    pub(super) others: Vec<InitialMember>,
    /// Present unless the server was specified with `--id`.
    pub(super) etcd_flags: Option<EtcdFlags>,
}

/// The first server, as etcd's flags describe it.
#[derive(Debug)]
pub(super) struct EtcdFlags {
    pub(super) member: InitialMember,
    pub(super) token: String,
}

impl RestoreTarget {
    pub(super) fn new(global: &Global, args: &RestoreArgs) -> Result<RestoreTarget, Failure> {
        let config = configuration(global, args)?;
        let name = args.etcd.name.as_deref().unwrap_or(DEFAULT_NAME);
        let id = args.id.clone().unwrap_or_else(|| server_id(name));
        let node_id = NodeId::new(&id).map_err(ServeError::from)?;
        let (listed, others) = members(args, &id)?;
        let url = own_url(args, listed.as_ref().map(|it| it.url.clone()))?;
        let token = args.cluster.as_ref().or(args.etcd.initial_cluster_token.as_ref());
        let (first, etcd_flags) = match args.id {
            Some(_) => (from_configuration(&config, node_id, url, token)?, None),
            None => {
                let default = || Url { has_tls: false, address: DEFAULT_PEER_ADDRESS.to_owned() };
                let url = url.unwrap_or_else(default);
                let token = token.map_or(DEFAULT_TOKEN, String::as_str).to_owned();
                let (cluster, address) = (cluster_name(&token), url.address.clone());
                let member = listed.unwrap_or_else(|| InitialMember::new(name.to_owned(), url));
                (
                    RestoreOptions { term: first_term(&cluster), cluster, id: node_id, address },
                    Some(EtcdFlags { member, token }),
                )
            }
        };
        let data = match given_directory(args)? {
            Some(data) => data.to_owned(),
            None if etcd_flags.is_some() => PathBuf::from(format!("{name}.etcd")),
            None => {
                config.node.data.check(&id).map_err(ServeError::from)?;
                config.node.data.directory(&id)
            }
        };
        Ok(RestoreTarget { config, data, first, others, etcd_flags })
    }

    pub(super) fn layout(&self) -> Layout {
        if self.etcd_flags.is_some() { Layout::Member } else { Layout::Flat }
    }
}

/// A server that starts with etcd's flags reads no configuration file, so its restore does not.
fn configuration(global: &Global, args: &RestoreArgs) -> Result<Config, Failure> {
    match (&args.id, &global.invocation.config) {
        (Some(_), _) => global.configuration(),
        (None, None) => Ok(Config::default()),
        (None, Some(_)) => Err(Failure::usage("--config requires --id")
            .hint("use --id instead of --name for a server that starts with this configuration")),
    }
}

fn given_directory(args: &RestoreArgs) -> Result<Option<&Path>, Failure> {
    let variable = std::env::var_os("KVCTL_DATA");
    let typed = args.data.as_deref().filter(|it| Some(it.as_os_str()) != variable.as_deref());
    match (typed, args.etcd.data_dir.as_deref()) {
        (Some(_), Some(_)) => Err(Failure::usage("specify only one of --data and --data-dir")),
        (_, data_dir) => Ok(data_dir.or(args.data.as_deref())),
    }
}

/// Splits `--initial-cluster` into the URL of the server with this ID and the other members.
fn members(
    args: &RestoreArgs,
    id: &str,
) -> Result<(Option<InitialMember>, Vec<InitialMember>), Failure> {
    let Some(list) = &args.etcd.initial_cluster else { return Ok((None, Vec::new())) };
    let mut members = parse_initial_cluster(list)
        .map_err(|error| Failure::usage(format!("invalid --initial-cluster: {error}")))?;
    let Some(own) = members.iter().position(|member| server_id(&member.name) == id) else {
        let names: Vec<String> = members.iter().map(|it| format!("{:?}", it.name)).collect();
        let (option, name) = match &args.id {
            Some(id) => ("--id", id.as_str()),
            None => ("--name", args.etcd.name.as_deref().unwrap_or(DEFAULT_NAME)),
        };
        return Err(Failure::usage(format!(
            "--initial-cluster does not list this server, {name:?}"
        ))
        .hint(format!("set {option} to one of {}", names.join(", "))));
    };
    let own = members.remove(own);
    Ok((Some(own), members))
}

/// The peer URL of this server, if the options specify one.
fn own_url(args: &RestoreArgs, listed: Option<Url>) -> Result<Option<Url>, Failure> {
    let invalid =
        |error: &str| Failure::usage(format!("invalid --initial-advertise-peer-urls: {error}"));
    let given = match (&args.etcd.initial_advertise_peer_urls, &args.addr) {
        (Some(urls), _) => {
            let urls: Result<Vec<Url>, _> = urls.split(',').map(Url::parse_peer).collect();
            let first = urls.map_err(|error| invalid(&error))?.into_iter().min_by_key(Url::rank);
            first.ok_or_else(|| invalid("the list is empty"))?
        }
        (None, Some(address)) => {
            Url { has_tls: listed.as_ref().is_some_and(|it| it.has_tls), address: address.clone() }
        }
        (None, None) => return Ok(listed),
    };
    match listed {
        Some(listed) if !is_same_endpoint(&listed, &given) => {
            let what =
                format!("this server is at {given}, but --initial-cluster lists it at {listed}");
            Err(Failure::usage(what).hint("specify the same URL in both options"))
        }
        listed => Ok(listed.or(Some(given))),
    }
}

/// Completes the options with the configuration.
fn from_configuration(
    config: &Config,
    id: NodeId,
    url: Option<Url>,
    token: Option<&String>,
) -> Result<RestoreOptions, Failure> {
    let address = match (url, config.server(id.as_str())) {
        (Some(url), _) => url.address,
        (None, Ok(server)) => server.address.clone(),
        (None, Err(error)) => {
            return Err(Failure::from_text(Exit::Usage, &error.to_string())
                .hint("to specify the server's address directly, add --addr HOST:PORT"));
        }
    };
    let cluster = token.map_or_else(|| config.cluster.clone(), |token| cluster_name(token));
    match &config.source {
        Source::File(path) if cluster != config.cluster => {
            let (path, named) = (path.display(), &config.cluster);
            Err(Failure::usage(format!("--cluster is {cluster}, but {path} specifies {named}"))
                .detail("a server that uses this file would reject the restored directory")
                .hint("omit --cluster, or specify the new cluster's configuration: --config FILE"))
        }
        _ => Ok(RestoreOptions { term: first_term(&cluster), cluster, id, address }),
    }
}
