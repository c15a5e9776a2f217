//! The previous release can follow its cluster for as long as it runs on a member: no leader
//! proposes a command above its level, and snapshots have the version of their level.

use kvstore::service::Machine;
use kvstore::store::{FeatureLevel, Store};
use raft::StateMachine;
use raft::node::{Member, Node};

use super::Broken;

/// The highest feature level of the previous release.
pub(crate) const OLD_LEVEL: FeatureLevel = FeatureLevel::PURGE;
/// The latest protocol version of that release.
pub(crate) const OLD_PROTOCOL_VERSION: u16 = 7;

/// How often each case was checked.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Levels {
    pub(crate) members_checked: u64,
    /// Turns of a leader whose only old members were learners.
    pub(crate) held_by_learners: u64,
    /// Turns of a leader with a member that holds the level, and with one that has come too late.
    pub(crate) held: u64,
    pub(crate) held_too_late: u64,
    pub(crate) base_snapshots: u64,
    /// Snapshots of the levels that the previous release writes, and of the latest level.
    pub(crate) old_snapshots: u64,
    pub(crate) latest_snapshots: u64,
}

impl Levels {
    /// A leader has applied or proposed commands up to this level.
    pub(crate) fn on_leader(
        &mut self,
        node: &Node,
        level: FeatureLevel,
        is_old: impl Fn(&Member) -> bool,
    ) -> Result<(), Broken> {
        self.members_checked += 1;
        let configuration = node.configuration();
        let Some(old) = configuration.members().find(&is_old) else { return Ok(()) };
        if level <= OLD_LEVEL {
            let is_voter_old = configuration.voting().any(|voter| is_old(&voter.member));
            self.held_by_learners += u64::from(!is_voter_old);
            return Ok(());
        }
        let what = format!("{} has a command of level {level}, and {old} is old", node.me());
        Err(Broken::new("no command above a member's level", what))
    }

    /// A leader at this level has made its proposals. A member with a hold may join after a raise.
    pub(crate) fn check_holds(
        &mut self,
        (node, level): (&Node, FeatureLevel),
        raised: Option<FeatureLevel>,
        hold_of: impl Fn(Member) -> Option<FeatureLevel>,
    ) -> Result<(), Broken> {
        let mut holds = node.configuration().members().filter_map(|it| Some((it, hold_of(it)?)));
        let Some((holder, hold)) = holds.next() else { return Ok(()) };
        *if level <= hold { &mut self.held } else { &mut self.held_too_late } += 1;
        if raised <= Some(hold) {
            return Ok(());
        }
        let what = format!("{} proposes a higher level, and {holder} holds it", node.me());
        Err(Broken::new("a held level does not rise", what))
    }

    /// A server takes a snapshot of this store, at an index where the log has this level.
    pub(crate) fn on_snapshot(&mut self, image: &Store, level: FeatureLevel) -> Result<(), Broken> {
        let (count, due) = match level {
            FeatureLevel::BASE => (&mut self.base_snapshots, (0, Some(1))),
            FeatureLevel::LARGE => (&mut self.old_snapshots, (4, Some(5))),
            FeatureLevel::PURGE => (&mut self.old_snapshots, (5, Some(7))),
            _ => (&mut self.latest_snapshots, (6, Some(9))),
        };
        *count += 1;
        // The version follows the length and the kind of the first record. A restore holds the
        // other records to it.
        let mut records = Vec::new();
        image.write_snapshot(&mut records).unwrap();
        let versions = (Machine::state_version(image), records.get(5).copied());
        if versions == due {
            return Ok(());
        }
        let what = format!("header and records have the versions {versions:?} at level {level}");
        Err(Broken::new("a snapshot has the version of its level", what))
    }
}
