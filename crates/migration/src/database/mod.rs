//! Converts etcd's database to the state of a store.
//!
//! Current data that exceeds a limit prevents the conversion, because omitting it would lose data
//! or change who has access. A lease restarts with its full TTL, because its holder may have
//! renewed it since the database was written.
//!
//! | file | contents |
//! |---|---|
//! | `contents.rs`, `keys.rs`, `auth.rs` | the conversion of each bucket |
//! | `findings.rs` | what exceeds a limit, or is changed |
//! | `live.rs` | the buckets of a running etcd |

mod auth;
pub(crate) mod contents;
mod findings;
mod keys;
pub(crate) mod live;
#[cfg(test)]
mod tests;

pub use self::contents::{Buckets, Contents, HistoryError, Member, Tables, Visit};
pub use self::findings::{Finding, Findings, Kind};
pub(crate) use self::keys::SERVER_BYTES;
pub use self::keys::{KeyIndex, MODIFIED};
