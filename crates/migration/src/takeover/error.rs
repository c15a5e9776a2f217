//! Why a takeover cannot begin or continue.

use std::io;
use std::path::{Path, PathBuf};

/// The message states the problem, and [`advice`](Self::advice) has the further lines.
#[derive(Clone, Debug, thiserror::Error)]
#[non_exhaustive]
pub enum Error {
    /// The operation, its file, and the system's error.
    #[error("cannot {0} {path}: {2}", path = .1.display())]
    File(&'static str, PathBuf, String),
    /// This file of etcd is damaged in this way.
    #[error("cannot read etcd's {path}: {1}", path = .0.display())]
    Damaged(PathBuf, String),
    /// This directory should have etcd's log.
    #[error("cannot read etcd's {}: it has no log", .0.display())]
    NoLog(PathBuf),
    /// This `member` directory has no database.
    #[error("{} has no data of etcd", .0.display())]
    NoData(PathBuf),
    /// Another program has locked this `member` directory.
    #[error("{} is in use by etcd or by another kvctl", .0.display())]
    InUse(PathBuf),
    /// The survey of this `member` directory has found these problems, each with its remedy.
    #[error("cannot take over etcd's data in {}", .0.display())]
    Refused(PathBuf, Vec<String>),
    /// The flags are invalid. The text may have several lines.
    #[error("{0}")]
    Flags(String),
    /// The members with these names do not respond, or have other data.
    #[error("this member can be taken over, but not {}", .0.join(" and "))]
    OthersFail(Vec<String>),
    /// The members with these names are behind an HTTP proxy.
    #[error("an HTTP proxy is in front of the peer URL of {}", .0.join(" and "))]
    Proxied(Vec<String>),
    /// The servers of the other members would refuse this one's certificate, for this reason.
    #[error("the other members would refuse this one: {0}")]
    Certificate(String),
    /// HTTP gets through to this member, but the server's dialer fails for this reason.
    #[error("kvctl's peer protocol does not reach this member: {0}")]
    Unreachable(String),
    /// `--force-new-cluster` was added after the fence.
    #[error("this member has begun a takeover with others")]
    ForcedTooLate,
    /// The flags have changed since the fence, and with them the quorums.
    #[error("the members have changed since the takeover began")]
    MembersChanged,
    /// kvctl cannot represent etcd's list of members.
    #[error("cannot form a cluster of etcd's members: {0}")]
    InvalidMembers(String),
    /// The decided plan does not continue this member's data, for this reason.
    #[error("the other members run a cluster that {0}")]
    OtherCluster(&'static str),
    /// The decided plan is older than this member's data.
    #[error("the other members run a cluster that lacks entries which this member has committed")]
    OutdatedCluster,
    /// The accepted state in this file is damaged, and no plan is decided.
    #[error("cannot read {path}: {1}", path = .0.display())]
    LostState(PathBuf, String),
    /// The same for the decided state, of which no other member has a copy.
    #[error("cannot read {path}: {1}", path = .0.display())]
    LostOnlyState(PathBuf, String),
    /// The directory of the server was created, and is gone.
    #[error("{} has lost its identity file", .0.display())]
    LostServer(PathBuf),
    /// The fence must stay, because this member knows the result. The way back is known if the
    /// record of the takeover exists.
    #[error("the takeover has finished on {0}, so etcd's files may lack writes")]
    Finished(String, Option<Box<WayBack>>),
    /// The fence must stay, because this member takes part in the takeover.
    #[error("kvctl is running on {0}")]
    Running(String),
    /// `--prepare` or a takeover is using this directory.
    #[error("{} is in use by another `kvctl etcd`", .0.display())]
    Preparing(PathBuf),
    /// A preparation in this directory would leave etcd too little space.
    #[error("the disk of {} has too little free space for a preparation", .0.display())]
    NoSpace(PathBuf),
    /// The converted values cannot be written or read.
    #[error("{0}")]
    Values(String),
    /// The system has refused a socket, a thread or the directory of the server.
    #[error("{0}")]
    System(String),
}

/// What a restore for etcd needs to know about a cluster that has been taken over.
#[derive(Clone, Debug)]
pub struct WayBack {
    /// The unique name and the peer URLs of each voter.
    pub voters: Vec<(String, Vec<String>)>,
    /// The position of this member among them, unless it is a learner.
    pub me: Option<usize>,
    /// Whether this member's data is in the directory of a server, from which it can be saved.
    pub is_installed: bool,
}

impl Error {
    pub(super) fn file(doing: &'static str, path: &Path, error: &io::Error) -> Error {
        let advice = match error.kind() {
            io::ErrorKind::PermissionDenied => {
                "; give all of the data directory to the server's user"
            }
            _ => "",
        };
        Error::File(doing, path.to_owned(), format!("{error}{advice}"))
    }

    pub(super) fn system(error: impl ToString) -> Error {
        Error::System(error.to_string())
    }

    /// The details, and the `hint:` lines that say what to do next.
    #[must_use]
    pub fn advice(&self) -> Vec<String> {
        let parent = |path: &Path| path.parent().unwrap_or(path).display().to_string();
        let text = match self {
            Error::Refused(_, problems) => return problems.clone(),
            Error::NoLog(_) => {
                "hint: check --wal-dir, and that its disk is mounted\nhint: to start from a copy \
                 of etcd's database, use `kvctl snapshot restore`"
            }
            Error::NoData(_) => {
                "hint: use the flags and variables of etcd, its working directory and its user"
            }
            Error::InUse(_) => "hint: stop that program first",
            Error::OthersFail(_) => {
                "hint: repair or remove them, or replace them last; otherwise the cluster may be \
                 unavailable until more of the others run kvctl"
            }
            Error::Proxied(_) | Error::Unreachable(_) => {
                "hint: kvctl's peers do not speak HTTP, so a proxy must forward TCP, as nginx's \
                 `stream` and HAProxy's `mode tcp` do\nhint: if this concerns only a minority of \
                 the voters, replace etcd on the others first"
            }
            Error::Certificate(_) => {
                "hint: issue a peer certificate for the host of this member's peer URL, or set \
                 --peer-cert-allowed-cn on all members"
            }
            Error::ForcedTooLate => "hint: first run `kvctl etcd --unfence` with the same flags",
            Error::MembersChanged => {
                "hint: start with the earlier flags, or run `kvctl etcd --unfence`"
            }
            Error::OtherCluster(_) => {
                "hint: to join it, move this member's data away, and run `etcdctl member remove` \
                 and `add`"
            }
            Error::OutdatedCluster => {
                "hint: keep this member's data, and compare it with that cluster's before you \
                 decide which of them continues"
            }
            Error::LostState(..) => {
                "hint: stop kvctl on all members, and run `kvctl etcd --unfence` on each"
            }
            Error::LostOnlyState(path, _) => &format!(
                "hint: copy etcd's directories `snap` and `wal` from below {} to a new data \
                 directory",
                parent(path)
            ),
            Error::LostServer(path) => &format!(
                "etcd's data was taken over before, and is outdated\nhint: move {} away, and \
                 replace this member with `etcdctl member remove` and `add`",
                parent(path)
            ),
            Error::Finished(_, Some(_)) => "nothing was changed",
            Error::Finished(_, None) => {
                "nothing was changed\nhint: start kvctl on all members, or follow \"Go back to \
                 etcd\" in docs/operating/MIGRATION.md"
            }
            Error::Running(_) => "nothing was changed\nhint: stop kvctl on all members first",
            Error::Preparing(_) => {
                "hint: wait until the other `kvctl etcd` process has ended, or stop it"
            }
            Error::NoSpace(_) => "hint: `kvctl etcd --check` shows how much space the data needs",
            Error::Values(_) => {
                "hint: check the disk of the data directory and its free space, then try again"
            }
            _ => "",
        };
        text.lines().map(str::to_owned).collect()
    }
}
