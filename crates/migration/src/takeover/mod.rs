//! Continues etcd's cluster from its data directories, when only the program has been replaced.
//!
//! 1. `survey` reads this member's files (`source`, `members`, `v2_keys`), converts them,
//!    and finds every reason to refuse. `prepare` may have written most value files before.
//! 2. `waiting` contacts the other members (`peers`), and meanwhile serves this member's ports
//!    (`listeners`). The operator can still put etcd back.
//! 3. Once a majority runs kvctl and can connect as its servers will (`links`), it agrees on one
//!    member's state (`voter`, `candidate`), by the rules of [`raft::takeover`]. A member is fenced
//!    before it takes part (`directory`).
//! 4. `states` creates the server's directory, and the server starts as after any restart.
//!    `announce` runs next to it until the remaining members have been replaced.
//!
//! `docs/internals/ARCHITECTURE.md` explains why kvctl does not join etcd's cluster instead.

mod announce;
mod candidate;
mod commands;
mod directory;
mod error;
mod launch;
mod links;
mod listeners;
mod members;
mod messages;
mod peers;
mod plan;
mod prepare;
mod relay;
mod source;
mod start;
mod states;
mod survey;
#[cfg(test)]
mod tests;
mod v2_keys;
mod voter;
mod waiting;

pub use self::announce::Announcement;
pub use self::commands::{check, unfence};
pub use self::error::{Error, WayBack};
pub use self::launch::{Flags, Identity, OnProgress, Options, Progress};
pub use self::prepare::prepare;
pub use self::start::{Takeover, finish, is_due};
