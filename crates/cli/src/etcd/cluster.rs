//! Translates `--name` and the `--initial-*` flags: who this server is, and whether it bootstraps a
//! cluster, joins one, or is a member already.

use std::path::PathBuf;

use kvstore::config::Url;
use migration::names::{
    DEFAULT_NAME, DEFAULT_TOKEN, InitialMember, cluster_name, is_same_endpoint,
    parse_initial_cluster, server_id,
};

use super::directory::{Contents, Membership};
use super::discovery;
use super::settings::Settings;
use super::urls::{PeerListeners, advertised_for};
use crate::failure::Failure;
use crate::resolver::look_up_srv;

const LIST: &str = "initial-cluster";
pub(super) const ADVERTISE: &str = "initial-advertise-peer-urls";

/// How the server gets into its cluster.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Start {
    /// It bootstraps the cluster with the listed members, unless they have a cluster already.
    Bootstrap,
    /// It joins the cluster of the listed members, whatever its name is.
    Join,
    /// Its data directory belongs to a cluster.
    Restart,
}

/// This server and the other listed members.
#[derive(Clone, Debug)]
pub(super) struct Cluster {
    pub(super) name: String,
    pub(super) start: Start,
    pub(super) id: String,
    pub(super) me: InitialMember,
    pub(super) others: Vec<InitialMember>,
}

pub(super) fn data_directory(settings: &Settings) -> PathBuf {
    let default = || format!("{}.etcd", settings.text("name").unwrap_or(DEFAULT_NAME));
    settings.text("data-dir").map_or_else(default, str::to_owned).into()
}

impl Cluster {
    pub(super) fn new(
        settings: &Settings,
        listeners: &PeerListeners,
        contents: Contents,
    ) -> Result<Cluster, Failure> {
        let start = match settings.text("initial-cluster-state") {
            None | Some("new") => Start::Bootstrap,
            Some("existing") => Start::Join,
            Some(other) => {
                let failure =
                    settings.error("initial-cluster-state", format!("invalid value {other:?}"));
                return Err(failure.hint("use new or existing"));
            }
        };
        let mut advertised = settings.urls(ADVERTISE)?;
        advertised.sort_by_cached_key(Url::rank);
        match contents {
            Contents::Member(membership) => restart(settings, listeners, &advertised, membership),
            Contents::Waiting { id } => {
                Ok(first_start(settings, listeners, &advertised, start)?.waiting_as(id))
            }
            Contents::Nothing => first_start(settings, listeners, &advertised, start),
        }
    }

    /// A server that waits to join keeps its ID, under which the cluster may have added it.
    fn waiting_as(self, id: String) -> Cluster {
        let is_free = self.others.iter().all(|other| server_id(&other.name) != id);
        if self.start == Start::Join && is_free { Cluster { id, ..self } } else { self }
    }

    /// The `peer_urls` of a member. There are none if each member has one URL, with the scheme of
    /// this member's listeners. Behind a proxy, even this member's own URL may have the other one.
    pub(super) fn peer_urls(
        &self,
        member: &InitialMember,
        listeners: &PeerListeners,
    ) -> Vec<String> {
        let is_implied = |it: &InitialMember| {
            it.urls.len() <= 1 && it.urls.iter().all(|url| url.has_tls == listeners.has_tls)
        };
        match is_implied(&self.me) && self.others.iter().all(is_implied) {
            true => Vec::new(),
            false => Url::sorted_texts(&member.urls),
        }
    }

    /// The ID that this server takes if a member has the one that follows from its name.
    pub(super) fn spare_id(&self) -> Option<String> {
        let id = server_id(&format!("{} {}", self.me.name, self.me.url.address));
        Some(id).filter(|id| self.start == Start::Join && *id != self.id)
    }
}

/// The cluster and its members are those of the directory. The list may be stale or invalid; it
/// only adds addresses that the certificates of peers may name.
fn restart(
    settings: &Settings,
    listeners: &PeerListeners,
    advertised: &[Url],
    Membership { id, cluster, address }: Membership,
) -> Result<Cluster, Failure> {
    // The name is only an attribute, which the server publishes again. Its ID never changes.
    let name = settings.text("name").unwrap_or(DEFAULT_NAME).to_owned();
    let listed = address.map(|address| Url { has_tls: listeners.has_tls, address });
    let advertised_urls = Url::sorted_texts(advertised);
    // Another spelling of the listed address must not move the member.
    let mut spellings =
        advertised.iter().map(|url| Url { has_tls: listeners.has_tls, ..url.clone() });
    let is_listed = |url| listed.as_ref().is_some_and(|it| is_same_endpoint(&url, it));
    let moved = spellings.clone().next().filter(|_| !spellings.any(is_listed));
    let url = moved.or(listed).ok_or_else(|| {
        Failure::usage(format!("the data directory does not have the peer URL of {name} yet"))
            .hint(format!("set --{ADVERTISE}"))
    })?;
    let mut others =
        parse_initial_cluster(settings.text(LIST).unwrap_or_default()).unwrap_or_default();
    // If the list predates a change of this member's URL, it may have outdated schemes for all.
    let mut me = InitialMember::new(name, url);
    if let [only] = advertised
        && only.has_tls
        && only.is_at(&me.url.address)
    {
        me.urls = vec![only.clone()];
    }
    let is_me = |it: &&InitialMember| {
        let is_current = match advertised_urls.is_empty() {
            true => it.urls.contains(&me.url),
            false => Url::sorted_texts(&it.urls) == advertised_urls,
        };
        is_current && it.urls.iter().any(|url| url.is_at(&me.url.address))
    };
    match others.iter().find(is_me) {
        Some(listed) => me.urls.clone_from(&listed.urls),
        None => others.iter_mut().for_each(|other| other.urls.clear()),
    }
    others.retain(|other| server_id(&other.name) != id && other.url.address != me.url.address);
    others.truncate(kvstore::config::SERVERS_MAX - 1);
    Ok(Cluster { name: cluster, start: Start::Restart, id, me, others })
}

fn first_start(
    settings: &Settings,
    listeners: &PeerListeners,
    advertised: &[Url],
    start: Start,
) -> Result<Cluster, Failure> {
    let name = settings.text("name").unwrap_or(DEFAULT_NAME);
    let (mut me, others) = match (settings.is_set(discovery::FLAG), settings.is_set(LIST)) {
        (false, _) => listed_members(settings, listeners, advertised, name)?,
        (true, false) => discovery::members(settings, advertised, look_up_srv)?,
        (true, true) => {
            let problem = format!("it cannot be combined with {}", settings.source(LIST));
            return Err(settings.error(discovery::FLAG, problem).hint("remove one of them"));
        }
    };
    let id = server_id(&std::mem::replace(&mut me.name, name.to_owned()));
    if start == Start::Join && others.is_empty() {
        return Err(settings
            .error(
                "initial-cluster-state",
                "`existing` joins a cluster, but no other member is listed",
            )
            .detail(format!("{} contains no data of a member", data_directory(settings).display()))
            .hint("set --initial-cluster to the list that `etcdctl member add` prints"));
    }
    let token = settings.text("initial-cluster-token").unwrap_or(DEFAULT_TOKEN);
    Ok(Cluster { name: cluster_name(token), start, id, me, others })
}

/// This member and the others in `--initial-cluster`.
fn listed_members(
    settings: &Settings,
    listeners: &PeerListeners,
    advertised: &[Url],
    name: &str,
) -> Result<(InitialMember, Vec<InitialMember>), Failure> {
    let members = match settings.text(LIST) {
        Some(list) => parse_initial_cluster(list).map_err(|it| settings.error(LIST, it))?,
        None => {
            let url = advertised.first().cloned().unwrap_or_else(|| advertised_for(listeners));
            let mut me = InitialMember::new(name.to_owned(), url);
            advertised.iter().for_each(|url| me.add_url(url.clone()));
            vec![me]
        }
    };
    let (mut mine, others): (Vec<_>, Vec<_>) = members.into_iter().partition(|it| it.name == name);
    let me = mine.pop().ok_or_else(|| {
        settings
            .error(LIST, format!("this member, {name:?}, is not listed"))
            .hint("set --name to one of the listed names, or add this member to the list")
    })?;
    let is_listed = advertised.iter().any(|url| is_same_endpoint(url, &me.url));
    if let Some(url) = advertised.first().filter(|_| !is_listed) {
        let problem = format!(
            "{name} is listed with {}, but {} is {url}",
            me.url,
            settings.source(ADVERTISE)
        );
        return Err(settings.error(LIST, problem).hint("use the same URL in both"));
    }
    Ok((me, others))
}
