//! The names of the first release (`45441be`), so that programs that use them still compile. Each
//! is an alias of the present item, and its old path exports it.

mod methods;

pub use crate::storage::DataDir as Home;

/// The former name of [`bootstrap`](crate::bootstrap).
pub mod founding {
    pub use crate::bootstrap::{
        Bootstrap as Founding, BootstrapError as Obstacle, BootstrapStatus as Standing, ClusterId,
        ClusterInfo as Founded, ClusterToJoin as Door, InitialCluster as Charter, KnownAs as Place,
        NextStep as Step, ServerAddr as Seat,
    };
}

/// The former module of [`BootstrapRunner`](crate::BootstrapRunner).
pub mod newcomer {
    pub use crate::bootstrap::{BootstrapRunner as Newcomer, Progress};
}

pub(crate) mod node {
    pub use crate::node::{
        CampaignBlocker as Bar, CampaignReason as Cause, ConfigurationParts as Lists,
        CorruptEntry as LostEntry, LearnerPlan as Intent, ProgressState as Feed,
        ProposalEnded as Ended, SnapshotDecision as Reception, StateMachineStatus as MachineState,
        VoteKind as Ballot, VoteResult as Outcome,
    };
}

pub(crate) mod replica {
    pub use crate::replica::DiskTimer as Stopwatch;

    /// The result of `Replica::advance`.
    #[derive(Clone, Copy, Debug, PartialEq, Eq)]
    pub enum Work {
        /// The replica has nothing to do until its next input.
        Done,
        /// The replica must be advanced again.
        More,
    }
}

pub(crate) mod storage {
    pub use crate::storage::{
        BootId as Start, CORRUPT_RANGES_MAX as FLAWS_MAX, CorruptRange as Flaw,
        DataDirError as HomeError, DataDirReport as Survey, DirEpoch as Seen,
        EpochCheck as Sighting, LogFindings as Opened, LogIo as Flushes, PeerEpochs as Boots,
        Preallocation as Successors, QuorumLossError as RescueError, QuorumLossRecovery as Rescue,
        RecoveryOptions as Wanted, RecoveryReport as Account, RollbackReport as Accusation,
        RollbackReports as Accused, SalvageLogError as GiveUpError,
        SnapshotFindings as FoundSnapshots, SnapshotMetadata as SnapshotFacts,
        SnapshotWriter as Saving, StartupState as Recovered,
        check_data_loss_marker as refuse_if_noted, read_data_loss_marker as lost_history,
        salvage_log as give_up_history, write_data_loss_marker as note_lost_history,
    };
}
