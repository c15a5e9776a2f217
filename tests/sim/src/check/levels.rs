//! The older program can follow its cluster for as long as it runs on a member: no leader proposes
//! a command of version 2, and snapshots have records of version 1.

use kvstore::store::{FeatureLevel, Store};
use raft::StateMachine;
use raft::node::{Member, Node};

use super::Broken;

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
    pub(crate) history_snapshots: u64,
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
        if level == FeatureLevel::BASE {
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
        raises: bool,
        is_holding: impl Fn(&Member) -> bool,
    ) -> Result<(), Broken> {
        let Some(holder) = node.configuration().members().find(is_holding) else { return Ok(()) };
        *if level == FeatureLevel::BASE { &mut self.held } else { &mut self.held_too_late } += 1;
        if !raises {
            return Ok(());
        }
        let what = format!("{} proposes a higher level, and {holder} holds it", node.me());
        Err(Broken::new("a held level does not rise", what))
    }

    /// A server takes a snapshot of this store, at an index where the log has this level.
    pub(crate) fn on_snapshot(&mut self, image: &Store, level: FeatureLevel) -> Result<(), Broken> {
        let (count, due) = match level {
            FeatureLevel::BASE => (&mut self.base_snapshots, (0, Some(1))),
            _ => (&mut self.history_snapshots, (6, Some(9))),
        };
        *count += 1;
        // The version follows the kind of the first record. A restore holds the others to it.
        let versions = (Store::state_version(image), image.records(|head| Err(head[1])).err());
        if versions == due {
            return Ok(());
        }
        let what = format!("header and records have the versions {versions:?} at level {level}");
        Err(Broken::new("a snapshot has the version of its level", what))
    }
}
