//! What a server remembers while its cluster does not find it, or it does not find its cluster.

use std::time::Duration;

use raft::bootstrap::ServerAddr;
use raft::node::{Configuration, Member, NodeId};
use tokio::time::Instant;

use crate::server::local::LocalMember;
use crate::server::tls::ServerTls;

/// How long the others may take to become ready before this server says whom it waits for.
const READY_WITHIN: Duration = Duration::from_secs(5);

/// How long a warning holds after its cause was seen last.
const WARNING_HOLDS: Duration = Duration::from_secs(5);

/// Where a list of members has this server.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum Listing {
    /// At its address.
    Current,
    /// At this other address.
    Moved(String),
    /// In this previous incarnation.
    Previous(Member),
    /// Nowhere.
    Unlisted,
}

impl Listing {
    /// Where the log has this server.
    pub(super) fn of(local: &LocalMember) -> Listing {
        Listing::among(local, local.members().into_iter().flat_map(Configuration::addresses))
    }

    /// Whether the log lists this server, in whichever incarnation, at another address.
    pub(super) fn has_moved(local: &LocalMember) -> bool {
        let listed = local.members().and_then(|members| members.address_of(local.me.id));
        listed.is_some_and(|listed| listed != local.address)
    }

    pub(super) fn among<'a>(
        local: &LocalMember,
        members: impl Iterator<Item = (Member, &'a str)>,
    ) -> Listing {
        let (mut listing, previous) = (Listing::Unlisted, local.previous());
        for (member, address) in members {
            if member == local.me && address == local.address {
                return Listing::Current;
            } else if member == local.me {
                return Listing::Moved(address.to_owned());
            } else if Some(member) == previous {
                listing = Listing::Previous(member);
            }
        }
        listing
    }
}

/// How far a server has come that its cluster does not find, or that does not find its cluster.
#[derive(Debug, Default)]
pub(crate) struct Relocation {
    /// It has no leader, and a member may have moved.
    pub(super) is_searching: bool,
    /// The servers of the configuration file, if it was read again since the start.
    pub(super) servers_in_file: Option<Vec<ServerAddr>>,
    /// When it was read last.
    pub(super) file_read: Option<Instant>,
    /// A server has refused the last request for its status, because it requires a login or
    /// serves no clients there.
    pub(super) is_denied: bool,
    /// Since when it would take another incarnation together with the others.
    pub(super) ready_since: Option<Instant>,
    /// The voters that answer, and are not ready.
    pub(super) unready: Vec<NodeId>,
    /// Since when the leader misses the previous incarnation.
    pub(super) missed_since: Option<Instant>,
    /// Since when the leader of this term hears this member elsewhere, and until when it did.
    pub(super) original_heard: Option<(u64, Instant, Instant)>,
    /// The original runs elsewhere, so that this directory is a copy. It replaces no member then,
    /// not even while the original is down.
    pub(super) is_copy: bool,
    /// The new incarnations of all voters, if some were rolled back while others have moved.
    pub(super) rolled_back_voters: Option<Configuration>,
    /// The last warning, so that its event is emitted once.
    pub(super) last_warning: Option<String>,
}

impl Relocation {
    /// All voters answer, but for these they are ready; `None` if one is missing.
    pub(super) fn set_unready(&mut self, unready: Option<Vec<NodeId>>) {
        match unready {
            Some(unready) => {
                self.ready_since.get_or_insert_with(Instant::now);
                self.unready = unready;
            }
            None => (self.ready_since, self.unready) = (None, Vec::new()),
        }
    }

    /// Whether it waits for the cluster to list it, or is ready to.
    pub(in crate::server) fn awaits_listing(&self, local: &LocalMember) -> bool {
        self.ready_since.is_some() || local.awaits_replacement()
    }

    /// What a person should know of the search.
    pub(in crate::server) fn warning(
        &self,
        local: &LocalMember,
        tls: Option<&ServerTls>,
    ) -> Option<String> {
        let id = local.me.id;
        let is_original_heard =
            self.original_heard.is_some_and(|(_, _, last)| last.elapsed() < WARNING_HOLDS);
        if let (true, true, Listing::Moved(from)) =
            (self.is_copy, is_original_heard, Listing::of(local))
        {
            return Some(format!(
                "{id} is also running at {from}; this data directory is a copy and does not count \
                 toward a quorum; stop one of the two servers"
            ));
        }
        // The other servers refuse a search that cannot identify itself.
        let is_anonymous =
            self.is_denied && tls.and_then(ServerTls::client_config_for_peers).is_none();
        if self.is_searching && Listing::of(local) != Listing::Current && is_anonymous {
            let obstacle = match local.settings.config.node.clients_at_addr {
                true => "authentication is enabled",
                false => "the client URLs of the others are closed to it,",
            };
            return Some(format!(
                "{id} has moved, but cannot update the membership, because {obstacle} and servers \
                 cannot identify themselves without TLS; start {id} at its previous address, or \
                 with an empty directory and run `kvctl member replace {id}`"
            ));
        }
        if self.missed_since.is_some() && !self.is_copy {
            let address = &local.address;
            return Some(format!(
                "{id} has moved to {address}; the membership will be updated within seconds"
            ));
        }
        let is_late = self.ready_since.is_some_and(|since| since.elapsed() > READY_WITHIN);
        let unready: Vec<&str> = self.unready.iter().map(NodeId::as_str).collect();
        (is_late && !unready.is_empty()).then(|| {
            let unready = unready.join(", ");
            format!(
                "servers have moved, and {unready} cannot reach them; put all new addresses in \
                 the configuration file of {unready}, then restart {unready}"
            )
        })
    }
}
