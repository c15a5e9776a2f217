//! The exit codes: what a script can branch on. They are a contract, so they stand in one place.

use std::process::ExitCode;

/// How a run of `kvctl` ended.
///
/// The numbers never change their meaning. The names are what `-o json` prints as `error.kind`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Exit {
    /// Done.
    Ok,
    /// Something that has no code of its own.
    Unexpected,
    /// The arguments or the configuration make no sense; nothing was tried.
    Usage,
    /// No server could be reached and nothing was sent.
    Unreachable,
    /// The key does not exist.
    NotFound,
    /// The condition of a write did not hold, or a copy or a revert has skipped keys with a lease.
    ConditionFailed,
    /// A server refused; nothing happened.
    Refused,
    /// Servers answered, and no leader was found among them; nothing was written.
    NoLeader,
    /// A write was sent and its answer never came: it may have been applied, or may yet be.
    Unknown,
    /// The conditions of a transaction did not hold, and its `else` ran.
    ElseRan,
    /// Data on disk is damaged.
    Damaged,
    /// A log ends with a write that is not whole, and is whole otherwise.
    Torn,
    /// A lease or a lock is lost, or a fence does not hold.
    LeaseLost,
    /// The history does not reach back to the revision.
    Compacted,
    /// A login is required, or has failed.
    Unauthenticated,
    /// The roles of the user do not allow the request.
    PermissionDenied,
    /// `health` found a leader with a quorum, and a problem.
    Degraded,
    /// `health` found no leader with a quorum.
    Unavailable,
    /// The time given was not enough; nothing was changed.
    TimedOut,
    /// Ended by Ctrl-C, or by the end of its terminal.
    Interrupted,
    /// The code of a command that `kvctl` has run for the user.
    OfCommand(u8),
    /// The code that the user has chosen for a lock that is held.
    OfConflict(u8),
}

impl Exit {
    /// Every code of its own, in the order of its number.
    pub(crate) const ALL: [Exit; 20] = [
        Exit::Ok,
        Exit::Unexpected,
        Exit::Usage,
        Exit::Unreachable,
        Exit::NotFound,
        Exit::ConditionFailed,
        Exit::Refused,
        Exit::NoLeader,
        Exit::Unknown,
        Exit::ElseRan,
        Exit::Damaged,
        Exit::Torn,
        Exit::LeaseLost,
        Exit::Compacted,
        Exit::Unauthenticated,
        Exit::PermissionDenied,
        Exit::Degraded,
        Exit::Unavailable,
        Exit::TimedOut,
        Exit::Interrupted,
    ];

    /// The number that the process ends with.
    #[must_use]
    pub(crate) fn code(self) -> u8 {
        match self {
            Exit::Ok => 0,
            Exit::Unexpected => 1,
            Exit::Usage => 2,
            Exit::Unreachable => 3,
            Exit::NotFound => 4,
            Exit::ConditionFailed => 5,
            Exit::Refused => 6,
            Exit::NoLeader => 7,
            Exit::Unknown => 8,
            Exit::ElseRan => 9,
            Exit::Damaged => 10,
            Exit::Torn => 11,
            Exit::LeaseLost => 12,
            Exit::Compacted => 13,
            Exit::Unauthenticated => 14,
            Exit::PermissionDenied => 15,
            Exit::Degraded => 16,
            Exit::Unavailable => 17,
            Exit::TimedOut => 124,
            Exit::Interrupted => 130,
            Exit::OfCommand(code) | Exit::OfConflict(code) => code,
        }
    }

    /// The name under which `-o json` reports it.
    #[must_use]
    pub(crate) fn name(self) -> &'static str {
        match self {
            Exit::Ok => "ok",
            Exit::Unexpected => "unexpected",
            Exit::Usage => "usage",
            Exit::Unreachable => "unreachable",
            Exit::NotFound => "not_found",
            Exit::ConditionFailed => "condition_failed",
            Exit::Refused => "refused",
            Exit::NoLeader => "no_leader",
            Exit::Unknown => "unknown",
            Exit::ElseRan => "else_ran",
            Exit::Damaged => "damaged",
            Exit::Torn => "torn",
            Exit::LeaseLost => "lease_lost",
            Exit::Compacted => "compacted",
            Exit::Unauthenticated => "unauthenticated",
            Exit::PermissionDenied => "permission_denied",
            Exit::Degraded => "degraded",
            Exit::Unavailable => "unavailable",
            Exit::TimedOut => "timed_out",
            Exit::Interrupted => "interrupted",
            Exit::OfCommand(_) => "command_failed",
            Exit::OfConflict(_) => "lock_held",
        }
    }

    /// What it means, in the words of `kvctl help exit-codes`.
    #[must_use]
    pub(crate) fn meaning(self) -> &'static str {
        match self {
            Exit::Ok => "done",
            Exit::Unexpected => "an unexpected error that has no other code",
            Exit::Usage => "invalid arguments or configuration",
            Exit::Unreachable => "no server could be reached; nothing was sent",
            Exit::NotFound => "the key, lease, user or role does not exist",
            Exit::ConditionFailed => {
                "the condition failed and nothing was written, or keys with a lease were skipped"
            }
            Exit::Refused => "a server rejected the request; nothing was changed",
            Exit::NoLeader => "servers responded, but no leader was found",
            Exit::Unknown => "a write was sent, but its outcome is unknown",
            Exit::ElseRan => "the condition failed and `else` ran (txn)",
            Exit::Damaged => "data on disk is corrupt",
            Exit::Torn => "a log ends with an incomplete write (wal verify)",
            Exit::LeaseLost => "a lease or lock was lost, or a fence check failed",
            Exit::Compacted => "the requested revision has been compacted",
            Exit::Unauthenticated => "a login is required, or the password is wrong",
            Exit::PermissionDenied => "the user's roles do not allow the request",
            Exit::Degraded => "the cluster has a leader, but is not healthy (health)",
            Exit::Unavailable => "no leader is confirmed by a quorum (health)",
            Exit::TimedOut => "a read or a wait for a lock timed out",
            Exit::Interrupted => "interrupted by Ctrl-C, or the terminal was closed",
            Exit::OfCommand(_) => "the command after -- failed",
            Exit::OfConflict(_) => "another client holds the lock",
        }
    }
}

impl From<Exit> for ExitCode {
    fn from(exit: Exit) -> ExitCode {
        ExitCode::from(exit.code())
    }
}

#[cfg(test)]
mod tests {
    use super::Exit;

    #[test]
    fn the_numbers_are_the_contract() {
        let numbers: Vec<(u8, &str)> = Exit::ALL.iter().map(|e| (e.code(), e.name())).collect();
        assert_eq!(
            numbers,
            [
                (0, "ok"),
                (1, "unexpected"),
                (2, "usage"),
                (3, "unreachable"),
                (4, "not_found"),
                (5, "condition_failed"),
                (6, "refused"),
                (7, "no_leader"),
                (8, "unknown"),
                (9, "else_ran"),
                (10, "damaged"),
                (11, "torn"),
                (12, "lease_lost"),
                (13, "compacted"),
                (14, "unauthenticated"),
                (15, "permission_denied"),
                (16, "degraded"),
                (17, "unavailable"),
                (124, "timed_out"),
                (130, "interrupted"),
            ]
        );
    }
}
