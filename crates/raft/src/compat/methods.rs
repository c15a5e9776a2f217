//! The methods of the first release that have another name now.

use std::io;
use std::sync::Arc;

use wal::{Disk, LogId};

use super::replica::Work;
use crate::StateMachine;
use crate::bootstrap::{
    Bootstrap, BootstrapRunner, BootstrapStatus, ClusterId, ClusterInfo, InitialCluster,
};
use crate::node::{
    Configuration, ConfigurationError, ConfigurationParts, CorruptEntry, FetchId, Member, Message,
    Node, NodeId, Quorum, Term, TransferError, VoteResult,
};
use crate::replica::{DiskTimer, Fatal, Replica, Token, Transport};
use crate::storage::{
    BootId, CorruptRange, DataDir, DataDirError, DataDirReport, DirEpoch, EpochCheck, Identity,
    LogError, LogOptions, LogStore, PeerEpochs, QuorumLossRecovery, RecoveryReport,
    RollbackReports, SnapshotFile, SnapshotMetadata, StartupState,
};

/// Defines `old` methods that pass their arguments to the `new` ones.
macro_rules! renamed {
    ($($new:ident: fn $old:ident($($arguments:tt)*) $(-> $result:ty)?;)+) => {
        $(renamed!(@one $new $old [$($result)?] $($arguments)*);)+
    };
    (@one $new:ident $old:ident [$($result:ty)?] &self $(, $name:ident: $type:ty)*) => {
        /// The former name of a method.
        #[doc(hidden)]
        pub fn $old(&self $(, $name: $type)*) $(-> $result)? {
            self.$new($($name),*)
        }
    };
    (@one $new:ident $old:ident [$($result:ty)?] &mut self $(, $name:ident: $type:ty)*) => {
        /// The former name of a method.
        #[doc(hidden)]
        pub fn $old(&mut self $(, $name: $type)*) $(-> $result)? {
            self.$new($($name),*)
        }
    };
    (@one $new:ident $old:ident [$($result:ty)?] self $(, $name:ident: $type:ty)*) => {
        /// The former name of a method.
        #[doc(hidden)]
        pub fn $old(self $(, $name: $type)*) $(-> $result)? {
            self.$new($($name),*)
        }
    };
    (@one $new:ident $old:ident [$($result:ty)?] $($name:ident: $type:ty),*) => {
        /// The former name of a method.
        #[doc(hidden)]
        pub fn $old($($name: $type),*) $(-> $result)? {
            Self::$new($($name),*)
        }
    };
}

impl Bootstrap {
    renamed! {
        bootstrap_status: fn standing(&self) -> BootstrapStatus;
        record_status: fn hear(&mut self, from: Member, status: BootstrapStatus);
        cluster_that_added_us: fn admitted_to(&self, cluster: ClusterId) -> Option<InitialCluster>;
    }
}

impl BootstrapRunner {
    renamed! {
        end_discovery: fn end_listening(&mut self);
        record_status: fn hear(&mut self, from: Member, status: BootstrapStatus);
        join_by_append: fn admit(
            &mut self, cluster: Option<ClusterId>, message: &Message, options: &LogOptions
        ) -> Result<Option<InitialCluster>, DataDirError>;
        bootstrap_status: fn standing(&self) -> BootstrapStatus;
        data_dir: fn home(&self) -> &DataDir;
        data_dir_mut: fn home_mut(&mut self) -> &mut DataDir;
        into_data_dir: fn into_home(self) -> DataDir;
    }
}

impl ClusterInfo {
    renamed! {
        of_member: fn told_by(node: &Node, initial_cluster: InitialCluster) -> Self;
    }
}

impl Configuration {
    renamed! {
        from_parts: fn from_lists(parts: ConfigurationParts) -> Result<Self, ConfigurationError>;
        into_parts: fn into_lists(self) -> ConfigurationParts;
        contains: fn lists(&self, member: Member) -> bool;
        is_incoming_voter: fn will_vote(&self, member: Member) -> bool;
    }
}

impl<V> Quorum<'_, V> {
    renamed! {
        vote_result: fn outcome(&self, vote: impl Fn(&V) -> Option<bool>) -> VoteResult;
    }
}

impl Node {
    renamed! {
        transfer_to_any: fn hand_over(&mut self) -> Result<NodeId, TransferError>;
        lacks_space: fn lacks_room(&self) -> bool;
        on_leader_crashed: fn on_disconnected(&mut self, member: Member, term: Term);
        on_fetch_corrupt: fn on_fetch_lost(&mut self, fetch: FetchId, entry: CorruptEntry);
        on_corrupt_entries: fn on_lost(&mut self, entries: &[CorruptEntry]);
        on_blocked: fn on_stood_still(&mut self, ticks: u32);
        free_bytes: fn room(&self) -> u64;
        set_earlier_terms_reserve: fn set_reserve(&mut self, bytes: u64);
        set_free_bytes: fn set_room(&mut self, bytes: u64);
        uncommitted_bytes_left: fn uncommitted_room(&self) -> u64;
    }
}

impl<M: StateMachine> Replica<M> {
    renamed! {
        transfer_to_any: fn hand_over(&mut self, token: Token);
        write_deferred: fn has_put_off_a_write(&self) -> bool;
        set_disk_timer: fn measure_with(&mut self, timer: DiskTimer);
        on_leader_crashed: fn on_disconnected(&mut self, member: Member, term: Term);
    }

    /// The former name of [`run_once`](Self::run_once), with its former result.
    #[doc(hidden)]
    pub fn advance(&mut self, transport: &mut dyn Transport) -> Result<Work, Fatal> {
        self.run_once(transport).map(|has_more| if has_more { Work::More } else { Work::Done })
    }
}

impl DataDir {
    renamed! {
        create_cluster: fn found(
            &mut self, initial: InitialCluster, options: &LogOptions
        ) -> Result<(), DataDirError>;
        rollback_reports: fn accused(&self) -> Option<&RollbackReports>;
        peer_epochs: fn boots(&self) -> &PeerEpochs;
        peer_epochs_mut: fn boots_mut(&mut self) -> &mut PeerEpochs;
        initial_cluster: fn charter(&self) -> Option<&InitialCluster>;
        identity_was_repaired: fn identity_was_mended(&self) -> bool;
        record_rollback_report: fn note_accusation(
            &mut self, by: NodeId, evidence: &str, term: Term, others: usize
        ) -> Result<DataDirError, DataDirError>;
        mark_rolled_back: fn note_rolled_back(
            &self, evidence: &str
        ) -> Result<DataDirError, DataDirError>;
    }

    /// The former name of [`load`](Self::load).
    #[doc(hidden)]
    pub fn recover<M: StateMachine>(
        &self,
        options: &LogOptions,
        empty: impl FnOnce() -> M,
    ) -> Result<StartupState<M>, DataDirError> {
        self.load(options, empty)
    }
}

impl DataDirReport {
    renamed! {
        read: fn take(disk: &dyn Disk) -> Result<Option<Self>, DataDirError>;
    }
}

impl Identity {
    renamed! {
        boot_id: fn start(&self) -> BootId;
    }
}

impl BootId {
    renamed! {
        is_rolled_back_from: fn is_turned_back_from(self, seen: BootId) -> bool;
    }
}

impl DirEpoch {
    renamed! {
        is_rolled_back_from: fn is_turned_back_from(self, seen: DirEpoch) -> bool;
    }
}

impl PeerEpochs {
    renamed! {
        file_problem: fn trouble(&self) -> Option<&str>;
        record: fn see(
            &mut self, member: Member, epoch: DirEpoch, is_member: impl Fn(Member) -> bool
        ) -> io::Result<EpochCheck>;
    }

    /// Checks only whether `epoch` was rolled back, and records nothing.
    #[doc(hidden)]
    pub fn compare(&self, member: Member, epoch: DirEpoch) -> EpochCheck {
        match self.recorded(member) {
            Some(seen) if epoch.is_rolled_back_from(seen) => EpochCheck::RolledBack { seen },
            _ => EpochCheck::Current,
        }
    }
}

impl LogStore {
    renamed! {
        create_with_members: fn found(
            disk: Arc<dyn Disk>, options: &LogOptions, members: &Configuration
        ) -> Result<LogId, LogError>;
        free_bytes: fn room(&mut self) -> u64;
    }
}

impl QuorumLossRecovery {
    renamed! {
        report: fn account(&self) -> &RecoveryReport;
    }
}

impl SnapshotFile {
    renamed! {
        metadata: fn facts(&self) -> SnapshotMetadata;
        corrupt_ranges: fn flaws(&self) -> Vec<CorruptRange>;
    }
}
