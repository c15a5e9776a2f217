//! Turns a converted store into a plan, and a plan into the members of a cluster.

use kvstore::server::{first_term, takeover_cluster_name};
use kvstore::store::{Conversion, MemberAttributes, MemberKey, Store, UrlList};
use raft::bootstrap::InitialCluster;
use raft::node::{
    AddressUrls, Configuration, ConfigurationParts, Incarnation, Index, Learner, LearnerPlan,
    Member, NodeId, Position, Reservation, ReservedRole, SnapshotPoint, Term, Voter,
};
use raft::takeover::LogEnd;
use ring::rand::{SystemRandom, generate};

use super::error::Error;
use super::messages::{Checksum, Peer, Plan, Record};
use super::source::Source;
use crate::names::server_id;

/// The plan that continues this member's own log, and its state.
pub(super) fn own_plan(
    source: &Source,
    (record, reserved): (&Record, &[Peer]),
    mut conversion: Conversion,
) -> Result<(Plan, Store), Error> {
    let id = generate(&SystemRandom::new()).map_err(|_| invalid("no random numbers"))?;
    // A restore has reset etcd's term, and may have kept its cluster ID.
    let name = takeover_cluster_name(record.origin.cluster);
    let term_min = record.origin.restored.map_or(0, |_| first_term(&name).0);
    let mut plan = Plan {
        id: u64::from_le_bytes(id.expose()),
        origin: record.origin,
        members: record.members.clone(),
        reserved: reserved.to_vec(),
        quorums: source.quorums.clone(),
        etcd_end: LogEnd { term: source.log.end().0, index: source.last_index() },
        index: 0,
        // Some clients take a server with a lower term than before for a stale one.
        term: term_min.max(source.log.state.term.max(source.log.end().0) + 1),
        state: Checksum::default(),
    };
    // A member that still runs etcd is listed with its name and its URLs.
    for peer in &plan.members {
        let Member { id, incarnation } = plan.member(peer)?;
        let urls = UrlList::new(peer.client_urls.clone()).unwrap_or_default();
        let attributes = MemberAttributes::new(id.as_str(), &peer.name, peer.has_tls(), urls);
        let key = MemberKey { id: id.to_string(), incarnation: incarnation.0 };
        conversion.set_attributes(&key, attributes.unwrap_or_default());
    }
    // A member without the state has a log with one entry, which the state must follow.
    let store = conversion.finish(plan.etcd_end.index.max(2));
    plan.index = store.applied();
    plan.configuration()?;
    Ok((plan, store))
}

/// etcd lets members share a name.
pub(super) fn server_id_of(peer: &Peer, all: &[Peer]) -> String {
    let id = server_id(&peer.name);
    match all.iter().any(|other| other.id != peer.id && server_id(&other.name) == id) {
        true => server_id(&format!("{} {:x}", peer.name, peer.id)),
        false => id,
    }
}

fn invalid(error: impl std::fmt::Display) -> Error {
    Error::InvalidMembers(error.to_string())
}

impl Plan {
    /// The member of `record` in this plan.
    ///
    /// # Errors
    /// The plan does not continue that member's data.
    pub(super) fn admitted(&self, record: &Record) -> Result<&Peer, Error> {
        let problem = match self.members.iter().find(|peer| peer.id == record.me()) {
            _ if self.origin != record.origin => record.origin.conflict_with(self.origin),
            _ if record.is_ahead_of(self.etcd_end) => return Err(Error::OutdatedCluster),
            Some(me) => return Ok(me),
            None if self.reserved.iter().any(|peer| peer.id == record.me()) => {
                "has not seen this member start"
            }
            None => "has removed this member",
        };
        Err(Error::OtherCluster(problem))
    }

    pub(super) fn member(&self, peer: &Peer) -> Result<Member, Error> {
        let id = NodeId::new(&server_id_of(peer, &self.members)).map_err(invalid)?;
        Ok(Member { id, incarnation: Incarnation(self.id ^ peer.id) })
    }

    /// All members, with etcd's IDs.
    fn configuration(&self) -> Result<Configuration, Error> {
        let (mut parts, mut ids) = (ConfigurationParts::default(), Vec::new());
        for peer in &self.members {
            let (member, address) = (self.member(peer)?, peer.address.clone());
            match peer.is_learner {
                true => parts.learners.push(Learner { member, address, plan: LearnerPlan::Stay }),
                false => parts.voters.push(Voter { member, address }),
            }
            ids.push((member, peer.id));
        }
        let reserve = |peer: &Peer| {
            let role = if peer.is_learner { ReservedRole::Learner } else { ReservedRole::Voter };
            Reservation::new(peer.id, &peer.address, peer.has_tls(), role)
        };
        let open = self.reserved.iter().map(reserve).collect();
        let urls =
            self.members.iter().chain(&self.reserved).filter(|peer| !peer.peer_urls.is_empty());
        let urls =
            Vec::from_iter(urls.map(|it| AddressUrls::new(&it.address, it.peer_urls.clone())));
        let members =
            Configuration::from_parts(parts).and_then(|it| it.with_claimed_ids(ids, open));
        members.and_then(|it| it.with_urls(&urls)).map_err(invalid)
    }

    /// Where the state is in the new log.
    pub(super) fn point(&self) -> Result<SnapshotPoint, Error> {
        let position = Position { index: Index(self.index), term: Term(self.term) };
        Ok(SnapshotPoint { position, configuration: self.configuration()? })
    }

    /// The identity of the new cluster, which is the same on all members.
    pub(super) fn cluster(&self) -> Result<InitialCluster, Error> {
        let voters = self.configuration()?.voters().to_vec();
        let configuration = Configuration::new(voters).map_err(invalid)?;
        Ok(InitialCluster { name: takeover_cluster_name(self.origin.cluster), configuration })
    }
}
