//! The URLs of peers that have several, or another scheme than this server. The configuration file
//! supplies them until the leader has recorded them in the log.

use raft::node::{AddressUrls, Node};

use crate::config::Url;
use crate::server::state::Server;
use crate::service::Host;
use crate::store::FeatureLevel;

impl Server {
    /// On the leader, records the configured URLs of the addresses that have none in the log. The
    /// settings of a server that has restarted may be outdated, and must not become permanent.
    pub(super) fn record_configured_urls(&mut self) {
        if self.settings.config.node.cluster_exists {
            return;
        }
        let Some(members) = self.local.as_leader().map(Node::configuration) else { return };
        let reserved = members.reservations().iter().map(|it| it.address.as_str());
        let listed = members.addresses().map(|(_, address)| address).chain(reserved);
        let missing = listed.filter(|at| members.urls_of(at).is_none()).filter_map(|at| {
            Some(AddressUrls::new(at, Url::sorted_texts(self.settings.peer_urls_of(at)?)))
        });
        let missing = Vec::from_iter(missing);
        if !missing.is_empty()
            && self.local.store().is_some_and(|store| store.level() >= FeatureLevel::LARGE)
            && self.replica_mut().is_some_and(|replica| replica.record_urls(missing))
        {
            self.inbox.wake();
        }
    }
}
