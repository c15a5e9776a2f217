//! Member attributes. Each start of a server may advertise other client URLs, another name or
//! another peer scheme than the one before, or none.

use kvstore::store::{FeatureLevel, MemberAttributes, UrlList};
use raft::node::Member;

use crate::check::Broken;

use super::agenda::SECOND;
use super::liveness_deadline::LivenessDeadline;
use super::rng::{RandomExt, Single};
use super::server::number_of;
use super::world::World;

/// A cluster without faults has the right URLs within this time.
const CONVERGENCE_MAX: u64 = 10 * SECOND;

impl World {
    /// Configures the attributes of a server that has just started.
    pub(super) fn advertise_client_urls(&mut self, server: usize) {
        let it = &mut self.servers[server];
        let mut rng = self.rng.single(Single::ClientUrls, [server as u64, it.life, 0]);
        let ports: &[u16] = rng.pick(&[&[][..], &[1], &[1], &[1], &[1], &[2], &[1, 2]]);
        let member = it.member();
        let urls = ports.iter().map(|port| format!("http://{member}:{port}")).collect();
        let urls = UrlList::new(urls).expect("they are few and short");
        let id = member.id.as_str();
        let usual = (id, false);
        let (name, peer_has_tls) =
            rng.pick(&[usual, usual, usual, usual, (id, true), ("full name", false)]);
        let attributes = MemberAttributes::new(id, name, peer_has_tls, urls).expect("it is short");
        if let Some(process) = &mut it.process {
            process.service.advertise(attributes.clone());
            self.checks.client_urls.on_started(member, attributes);
        }
    }

    /// Without faults, the store comes to have the URLs of all members that run, and no others.
    pub(super) fn await_client_urls(&mut self) -> Result<(), Broken> {
        let mut deadline = LivenessDeadline::new(self.now(), CONVERGENCE_MAX);
        while let Err(broken) = self.check_client_urls() {
            if deadline.has_passed(self) {
                return self.checks.switches.judge(Err(broken));
            }
            (0..100).try_for_each(|_| self.step())?;
        }
        Ok(())
    }

    fn check_client_urls(&mut self) -> Result<(), Broken> {
        let leader = self.leader().and_then(|leader| self.servers[leader].process.as_ref());
        let leader = leader.filter(|process| process.level() >= FeatureLevel::ETCD);
        let Some(state) = leader.and_then(|it| Some((it.node(), it.store()?))) else {
            return Ok(());
        };
        let runs = |member: Member| {
            let node = self.servers[number_of(member.id)].node();
            node.is_some_and(|node| node.me() == member) && !self.budget.is_lost(member)
        };
        self.checks.client_urls.check_converged(state, runs)
    }
}
