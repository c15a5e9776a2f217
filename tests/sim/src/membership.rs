//! Runs the product's membership state machine on each server, and executes its actions.

use std::time::Duration;

use bytes::BytesMut;
use kvstore::membership::{Action, Cause, Membership, Others, Own, Standing, State};
use kvstore::wire::frame::{self, FRAME_BYTES_MAX};
use kvstore::wire::standing;
use raft::bootstrap::ServerAddr;
use raft::node::{Change, Member};
use raft::storage::SuccessionCause;

use super::agenda::Moment;
use super::server::{Server, name_of, number_of};
use super::world::World;
use crate::check::Broken;

impl Server {
    /// The input of its state machine; `None` while it is down.
    pub(super) fn own(&self) -> Option<Own<'_>> {
        Some(Own {
            server: self.host()?,
            address: &self.address,
            predecessor: self.process.as_ref().and_then(|it| it.data_dir.identity().previous),
            damaged: None,
            sees_two_clusters: false,
            has_sole_founder: false,
        })
    }

    pub(super) fn requests_to_join(&self) -> bool {
        self.own().is_some_and(|own| self.membership.requests_to_join(&own))
    }

    /// Whether it has lost its place only because its address has changed.
    pub(super) fn has_moved(&self) -> bool {
        self.moved == Some(self.incarnation)
    }

    fn uptime(&self, now: Moment) -> Duration {
        self.clock.read(now).saturating_sub(self.started)
    }

    /// Changes its state machine, if it runs.
    pub(super) fn with_membership<T>(
        &mut self,
        change: impl FnOnce(&mut Membership, &Own<'_>) -> T,
    ) -> Option<T> {
        let mut membership = std::mem::take(&mut self.membership);
        let result = self.own().map(|own| change(&mut membership, &own));
        self.membership = membership;
        result
    }
}

impl World {
    /// Each server takes a step, and another one when its probes have ended.
    pub(super) fn step_memberships(&mut self) -> Result<(), Broken> {
        for server in 0..self.servers.len() {
            let it = &self.servers[server];
            if !it.is_old && it.busy_until <= self.now() && self.step_membership(server)? {
                self.step_membership(server)?;
            }
        }
        Ok(())
    }

    /// Returns whether the server has probed an address.
    fn step_membership(&mut self, server: usize) -> Result<bool, Broken> {
        let at = |it: &Server| ServerAddr { id: name_of(it.number), address: it.address.clone() };
        let it = &self.servers[server];
        let Some(host) = it.host() else { return Ok(false) };
        let joiners = it.process.iter().flat_map(|process| process.joiners.keys());
        let others = Others {
            peers: &it.known_peers.peers(&host),
            configured: &Vec::from_iter(self.servers.iter().map(at)),
            applicants: &Vec::from_iter(joiners.map(|id| at(&self.servers[number_of(*id)]))),
        };
        let now = it.uptime(self.now());
        let actions = self.servers[server].with_membership(|it, own| it.step(own, &others, now));
        let actions = actions.unwrap_or_default();
        let has_probed = actions.iter().any(|action| matches!(action, Action::Probe(_)));
        for action in actions {
            self.execute(server, action)?;
        }
        Ok(has_probed)
    }

    fn execute(&mut self, server: usize, action: Action) -> Result<(), Broken> {
        let (now, me) = (self.now(), self.servers[server].member());
        if !matches!(action, Action::Probe(_) | Action::AddPeer(..)) {
            self.trace.tell(now, || format!("s{} decides {action:?}", server + 1));
        }
        let it = &mut self.servers[server];
        match (action, &mut it.process) {
            (Action::Probe(address), _) => {
                let (standing, it) = (self.probe(server, &address), &mut self.servers[server]);
                let now = it.uptime(now);
                it.membership.on_probed(&address, standing, now);
            }
            (Action::AddPeer(member, address), _) => {
                it.known_peers.add_address(member, &address);
                self.follow_new_addresses(server);
            }
            (Action::Announce, _) => self.renew_ways_of(server)?,
            (Action::Reincarnate(cause), _) => self.reincarnate(server, cause)?,
            (Action::ForgetPredecessor, Some(process)) => {
                if let Err(error) = process.data_dir.forget_previous_incarnation() {
                    return self.on_fatal(server, std::io::Error::other(error));
                }
            }
            (Action::Replace { member, address, cause }, Some(process)) => {
                let change = Change::Replace { old: member.id, member, address };
                let members = process.node().configuration();
                self.checks.reservations.on_ordinary_change(members, &change);
                if process.driver.replica_mut().begin_unreported(&change) {
                    self.checks.on_replacement(cause);
                    self.take_turn(server)?;
                }
            }
            (Action::Elect(successors, SuccessionCause::Move), Some(process)) => {
                process.driver.replica_mut().set_replacements(successors);
                self.checks.unanimous_elections += 1;
                self.wake(server);
            }
            (Action::CancelReplacement(learner), Some(process)) => {
                process.driver.replica_mut().remove_learner(learner);
                self.wake(server);
            }
            // The operator gives a removed server an empty disk.
            (Action::Leave, _) => {}
            (action, _) => {
                let what = format!("{me} would take the step {action:?}");
                return Err(Broken::new("a harmed minority costs no member its place", what));
            }
        }
        Ok(())
    }

    fn probe(&self, from: usize, address: &str) -> Option<Standing> {
        let it = self.servers.iter().find(|it| it.address == address && !it.is_old)?;
        let own = it.own().filter(|_| self.can_dial((from, it.number)))?;
        let mut bytes = BytesMut::new();
        standing::encode(&mut bytes, &it.membership.standing(&own)).expect("it fits a frame");
        let frame = frame::decode(&mut bytes, FRAME_BYTES_MAX).expect("it is intact")?;
        Some(standing::decode(&frame).expect("it was just encoded"))
    }

    fn reincarnate(&mut self, server: usize, cause: SuccessionCause) -> Result<(), Broken> {
        let member = self.servers[server].member();
        let is_intact = |it: Member| !self.budget.is_lost(it);
        let has_quorum =
            self.budget.in_force().all(|it| it.quorum().has(|it| is_intact(it.member)));
        if has_quorum && is_intact(member) && self.budget.contains(member) {
            let what = format!("{member} gives up its incarnation, although a quorum is intact");
            return Err(Broken::new("a harmed minority costs no member its place", what));
        }
        // Its power may have gone since its last turn.
        self.servers[server].disk.clear_faults();
        if self.servers[server].disk.disk().list().is_err() {
            self.cut_power(server);
            return Ok(());
        }
        self.budget.lose(member);
        self.servers[server].reincarnate(cause);
        self.checks.client_urls.on_moved(member, self.servers[server].member());
        self.close_all_of(server)?;
        self.dial_all_of(server);
        self.wake(server);
        Ok(())
    }

    /// Whether one of these servers is an applicant that the leader must still give its place.
    pub(super) fn awaits_replacement(&self, leader: &Server, servers: &[usize]) -> bool {
        let Some(members) = leader.node().map(|it| it.configuration()) else { return false };
        servers.iter().map(|server| &self.servers[*server]).any(|it| {
            let listed = members.address_of(it.member().id);
            let is_due = match it.own().map(|own| it.membership.state(&own)) {
                Some(State::Applicant(Cause::Moved)) => listed.is_some(),
                Some(State::Applicant(_)) => listed == Some(&it.address),
                _ => false,
            };
            is_due && !it.is_old && !leader.is_old && self.can_dial((leader.number, it.number))
        })
    }
}
