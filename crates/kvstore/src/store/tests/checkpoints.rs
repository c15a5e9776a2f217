//! Lease checkpoints: the leader's timers and the store together, across leader changes.

use std::time::Duration;

use super::*;
use crate::leader::lease_timers::{LeaseTimers, Renewal};
use crate::store::command::{CommandLimits, Invalid, describe, validate};

const HEARTBEAT: Duration = Duration::from_millis(50);
const SECOND: Duration = Duration::from_secs(1);

/// A store with a leader whose proposals are applied at once.
struct Cluster {
    log: Log,
    timers: LeaseTimers,
    now: Duration,
    /// The checkpoint commands that were applied.
    commands: Vec<LeaseCheckpoint>,
}

impl Cluster {
    fn new() -> Cluster {
        let mut log = Log::new(StoreLimits::default());
        log.act(None, &Action::RaiseLevel(FeatureLevel::ETCD));
        let (timers, now) = (LeaseTimers::new(HEARTBEAT), Duration::ZERO);
        let mut cluster = Cluster { log, timers, now, commands: Vec::new() };
        cluster.run(HEARTBEAT);
        cluster
    }

    fn grant(&mut self, id: u64, ttl: Duration) -> LeaseId {
        let id = LeaseId::new(id).unwrap();
        self.log.act(None, &Action::Grant(Some(id), Ttl::at_least(ttl).unwrap()));
        id
    }

    fn apply(&mut self, checkpoint: LeaseCheckpoint) -> Applied {
        let command = Extension::CheckpointLeases(checkpoint.clone()).to_bytes(None);
        self.commands.push(checkpoint);
        self.timers.on_checkpoint_applied();
        self.log.next += 1;
        self.log.store.apply(self.log.next - 1, &command).unwrap()
    }

    /// Advances the time by one heartbeat interval, and returns the checkpoint that is due.
    fn turn(&mut self) -> Option<LeaseCheckpoint> {
        self.now += HEARTBEAT;
        self.timers.advance(self.log.store.leases(), self.now);
        for grant in self.timers.take_expired(self.log.store.leases()) {
            self.log.act(None, &Action::Expire(grant));
        }
        self.timers.take_checkpoint(self.log.store.leases())
    }

    fn run(&mut self, time: Duration) {
        let end = self.now + time;
        while self.now < end {
            if let Some(checkpoint) = self.turn() {
                self.apply(checkpoint);
            }
        }
    }

    /// Runs until a checkpoint is proposed, and does not apply it.
    fn next_checkpoint(&mut self) -> LeaseCheckpoint {
        (0..10_000).find_map(|_| self.turn()).unwrap()
    }

    /// The next leader loads a snapshot.
    fn change_leader(&mut self) {
        (self.log, self.timers) = (self.log.restored(), LeaseTimers::new(HEARTBEAT));
    }

    fn renew(&mut self, id: LeaseId) -> Renewal {
        self.timers.renew(self.log.store.leases(), id, self.now)
    }

    fn remaining(&self, id: LeaseId) -> Option<Duration> {
        let leases = self.log.store.leases();
        Some(self.timers.remaining(leases, leases.get(id)?))
    }
}

#[test]
fn an_abandoned_lease_expires_however_often_the_leader_changes() {
    for (ttl, tenure_ms, lifetime_max) in [(60, 10_000, 90), (8, 4000, 20), (8, 1200, 20)] {
        let mut cluster = Cluster::new();
        let (id, tenure) = (cluster.grant(7, ttl * SECOND), Duration::from_millis(tenure_ms));
        while cluster.remaining(id).is_some() {
            assert!(cluster.now < lifetime_max * SECOND, "TTL {ttl} s, tenure {tenure:?}");
            cluster.run(HEARTBEAT);
            if cluster.now.as_millis().is_multiple_of(tenure.as_millis()) {
                cluster.change_leader();
            }
        }
        assert!(cluster.now > ttl * SECOND);
    }
}

#[test]
fn routine_keep_alives_stay_out_of_the_log() {
    for ttl in [SECOND, 3 * SECOND, 600 * SECOND] {
        let mut cluster = Cluster::new();
        let id = cluster.grant(7, ttl);
        for _ in 0..6 {
            cluster.run(ttl / 3);
            assert!(matches!(cluster.renew(id), Renewal::Renewed(_)));
        }
        assert_eq!(cluster.commands, []);
    }
}

#[test]
fn a_keep_alive_waits_for_the_reset_of_a_checkpoint_in_flight() {
    let mut cluster = Cluster::new();
    let id = cluster.grant(7, 60 * SECOND);
    let checkpoint = cluster.next_checkpoint();
    assert_eq!((cluster.renew(id), cluster.turn()), (Renewal::AwaitsReset, None));
    cluster.apply(checkpoint);
    let reset = cluster.turn().unwrap();
    assert_eq!(cluster.renew(id), Renewal::AwaitsReset);
    cluster.apply(reset);
    assert!(matches!(cluster.renew(id), Renewal::Renewed(_)));
    cluster.change_leader();
    assert_eq!(cluster.remaining(id), Some(60 * SECOND));
}

#[test]
fn a_refused_checkpoint_blocks_no_keep_alive_and_is_proposed_again() {
    let mut cluster = Cluster::new();
    let (renewed, abandoned) = (cluster.grant(7, 60 * SECOND), cluster.grant(8, 60 * SECOND));
    cluster.next_checkpoint();
    cluster.timers.on_checkpoint_refused();
    assert!(matches!(cluster.renew(renewed), Renewal::Renewed(_)));
    let again = cluster.next_checkpoint().remaining_ms;
    assert_eq!(Vec::from_iter(again.iter().map(|(grant, _)| grant.id)), [abandoned]);
}

#[test]
fn a_leader_without_disk_space_proposes_only_resets() {
    let mut cluster = Cluster::new();
    let id = cluster.grant(7, 60 * SECOND);
    cluster.grant(8, 62 * SECOND);
    cluster.run(30 * SECOND + 2 * HEARTBEAT);
    for _ in 0..100 {
        cluster.now += HEARTBEAT;
        cluster.timers.advance(cluster.log.store.leases(), cluster.now);
        assert_eq!(cluster.timers.take_resets(cluster.log.store.leases()), None);
    }
    assert_eq!(cluster.renew(id), Renewal::AwaitsReset);
    let command = cluster.timers.take_resets(cluster.log.store.leases()).unwrap();
    assert_eq!((command.resets.len(), command.remaining_ms.len()), (1, 0));
}

#[test]
fn a_holder_has_three_seconds_to_reach_a_new_leader() {
    let mut cluster = Cluster::new();
    let id = cluster.grant(7, 60 * SECOND);
    cluster.run(60 * SECOND);
    cluster.change_leader();
    assert_eq!(cluster.remaining(id), Some(3 * SECOND));
    cluster.run(3 * SECOND);
    assert_eq!(cluster.renew(id), Renewal::AwaitsReset);
}

#[test]
fn many_leases_get_one_checkpoint_each_in_bounded_commands() {
    let mut cluster = Cluster::new();
    let ids: Vec<_> = (1..=2000).map(|id| cluster.grant(id, 3600 * SECOND)).collect();
    cluster.change_leader();
    cluster.run(1000 * SECOND);
    let sizes = cluster.commands.iter().map(|it| it.remaining_ms.len()).filter(|it| *it > 0);
    assert_eq!(Vec::from_iter(sizes), [512, 512, 512, 464]);
    assert!(cluster.commands.len() < 80, "{} commands", cluster.commands.len());
    ids.iter().for_each(|id| assert_eq!(cluster.renew(*id), Renewal::AwaitsReset));
    cluster.run(4 * HEARTBEAT);
    assert_eq!(cluster.log.store.leases().checkpoints().len(), 0);
}

#[test]
fn a_checkpoint_spares_a_later_lease_with_the_same_id() {
    let mut cluster = Cluster::new();
    let id = cluster.grant(7, 60 * SECOND);
    let stale = cluster.next_checkpoint();
    cluster.log.act(None, &Action::Revoke(id));
    cluster.grant(7, 60 * SECOND);
    cluster.apply(stale);
    cluster.change_leader();
    assert_eq!(cluster.remaining(id), Some(60 * SECOND));
}

#[test]
fn a_backup_and_a_recovery_drop_checkpoints() {
    let mut cluster = Cluster::new();
    let id = cluster.grant(7, 60 * SECOND);
    cluster.run(40 * SECOND);
    let mut recovered = cluster.log.store.clone();
    recovered.skip_ahead(1000);
    let backup = cluster.log.store.clone().into_backup(FeatureLevel::SUPPORTED);
    cluster.change_leader();
    assert!(cluster.remaining(id) < Some(25 * SECOND));
    for store in [backup, recovered] {
        cluster.log.store = store;
        cluster.change_leader();
        assert_eq!(cluster.remaining(id), Some(60 * SECOND));
    }
}

#[test]
fn a_checkpoint_needs_level_3_and_a_leader() {
    let checkpoint = LeaseCheckpoint { clock_ms: 1500, ..LeaseCheckpoint::default() };
    let command = Extension::CheckpointLeases(checkpoint).to_bytes(None);
    assert_eq!(describe(&command), "lease checkpoint at 1.500s: 0 recorded, 0 reset");
    assert_eq!(validate(&command, &CommandLimits::default()), Err(Invalid::NotForClients));
    let mut log = Log::new(StoreLimits::default());
    log.act(None, &Action::RaiseLevel(FeatureLevel::LEASES));
    let applied = log.store.apply(log.next, &command);
    assert_eq!(applied, Ok(Applied::Rejected(Rejection::LevelTooLow)));
    assert_eq!(log.store.leases().clock_ms(), 0);
}

#[test]
fn a_command_of_a_newer_program_is_refused() {
    let known = Extension::CheckpointLeases(LeaseCheckpoint::default()).to_bytes(None);
    let grant = Grant { index: 1, id: LeaseId::new(1).unwrap() };
    let resets = vec![grant; CHECKPOINT_LEASES_MAX + 1];
    let too_long = Extension::CheckpointLeases(LeaseCheckpoint { resets, ..Default::default() });
    let (new_variant, new_field) = (vec![3, 0, 127], [&known[..], &[0]].concat());
    for command in [new_variant.into(), new_field.into(), too_long.to_bytes(None)] {
        assert!(Cluster::new().log.store.apply(9, &command).is_err(), "{command:?}");
    }
}
