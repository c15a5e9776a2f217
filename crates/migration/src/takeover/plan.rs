//! Turns a converted store into a plan, and a decided plan into the directory of a server.

use std::fs::File;
use std::io::{self, BufRead, BufReader, Write};

use kvstore::config::FullConfig;
use kvstore::server::{restore_member, takeover_cluster_name};
use kvstore::store::{Conversion, MemberAttributes, MemberKey, Store, UrlList};
use raft::StateMachine;
use raft::bootstrap::InitialCluster;
use raft::node::{
    AddressUrls, Configuration, ConfigurationParts, Incarnation, Index, Learner, LearnerPlan,
    Member, NodeId, Position, SnapshotPoint, Term, Voter,
};
use raft::takeover::LogEnd;
use ring::rand::{SystemRandom, generate};

use super::directory::Directory;
use super::error::Error;
use super::messages::{Checksum, Peer, Plan, Record};
use super::source::Source;
use crate::names::server_id;

/// The plan that continues this member's own log.
#[derive(Debug)]
pub(super) struct OwnPlan {
    /// Its checksum is not known yet.
    plan: Plan,
    store: Store,
}

impl OwnPlan {
    pub(super) fn new(
        source: &Source,
        record: &Record,
        mut conversion: Conversion,
        peers_have_tls: bool,
    ) -> Result<OwnPlan, Error> {
        let id = generate(&SystemRandom::new()).map_err(|_| invalid("no random numbers"))?;
        let mut plan = Plan {
            id: u64::from_le_bytes(id.expose()),
            origin: record.origin,
            members: record.members.clone(),
            quorums: source.quorums.clone(),
            etcd_end: LogEnd { term: source.log.end().0, index: source.last_index() },
            index: 0,
            // Some clients take a server with a lower term than before for a stale one.
            term: source.log.state.term.max(source.log.end().0) + 1,
            state: Checksum::default(),
        };
        // A member that still runs etcd is listed with its name and its URLs.
        for peer in &plan.members {
            let Member { id, incarnation } = plan.member(peer)?;
            let urls = UrlList::new(peer.client_urls.clone()).unwrap_or_default();
            let attributes = MemberAttributes::new(id.as_str(), &peer.name, peers_have_tls, urls);
            let key = MemberKey { id: id.to_string(), incarnation: incarnation.0 };
            conversion.set_attributes(&key, attributes.unwrap_or_default());
        }
        // A member without the state has a log with one entry, which the state must follow.
        let store = conversion.finish(plan.etcd_end.index.max(2));
        plan.index = store.applied();
        plan.configuration()?;
        Ok(OwnPlan { plan, store })
    }

    /// Durably writes the state, and returns the complete plan.
    pub(super) fn write(&self, directory: &Directory) -> Result<Plan, Error> {
        let path = directory.state(self.plan.id);
        let write = || {
            let mut out = Summed { out: directory.temporary_file()?, sum: Checksum::default() };
            <Store as StateMachine>::write(self.store.clone(), &mut out)?;
            directory.publish(out.out, &path).map(|()| out.sum)
        };
        let state = write().map_err(|error| Error::file("write", &path, &error))?;
        Ok(Plan { state, ..self.plan.clone() })
    }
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
            None => "has removed this member",
        };
        Err(Error::OtherCluster(problem))
    }

    fn member(&self, peer: &Peer) -> Result<Member, Error> {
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
        let urls = self.members.iter().filter(|peer| !peer.peer_urls.is_empty());
        let urls =
            Vec::from_iter(urls.map(|it| AddressUrls::new(&it.address, it.peer_urls.clone())));
        let members = Configuration::from_parts(parts).and_then(|it| it.with_claimed_ids(ids));
        members.and_then(|it| it.with_urls(&urls)).map_err(invalid)
    }

    /// Creates the directory of the server of `me`. Without `has_state`, the server receives the
    /// state from its leader.
    pub(super) fn install(
        &self,
        (me, has_state): (&Peer, bool),
        directory: &Directory,
        config: &FullConfig,
    ) -> Result<(), Error> {
        let configuration = self.configuration()?;
        let cluster = InitialCluster {
            name: takeover_cluster_name(self.origin.cluster),
            configuration: Configuration::new(configuration.voters().to_vec()).map_err(invalid)?,
        };
        let position = Position { index: Index(self.index), term: Term(self.term) };
        let copy = |out: &mut dyn Write| self.copy_state(directory, out);
        let state = has_state.then_some((SnapshotPoint { position, configuration }, copy));
        restore_member(&directory.kvctl(), config, (&cluster, self.member(me)?), state)
            .map_err(Error::system)
    }

    /// Checks the file with the state.
    pub(super) fn verify_state(&self, directory: &Directory) -> io::Result<()> {
        self.copy_state(directory, &mut io::sink())
    }

    fn copy_state(&self, directory: &Directory, out: &mut dyn Write) -> io::Result<()> {
        let path = directory.state(self.id);
        let mut input = BufReader::with_capacity(1 << 20, File::open(&path)?);
        let mut out = Summed { out, sum: Checksum::default() };
        while let bytes @ [_, ..] = input.fill_buf()? {
            let length = out.write_all(bytes).map(|()| bytes.len())?;
            input.consume(length);
        }
        match out.sum == self.state {
            true => Ok(()),
            false => Err(io::Error::other(format!("{} is corrupt", path.display()))),
        }
    }
}

/// Computes the checksum of what is written.
pub(super) struct Summed<W> {
    pub(super) out: W,
    pub(super) sum: Checksum,
}

impl<W: Write> Write for Summed<W> {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        self.out.write_all(bytes)?;
        self.sum.add(bytes);
        Ok(bytes.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        self.out.flush()
    }
}
