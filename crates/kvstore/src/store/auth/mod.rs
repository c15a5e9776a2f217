//! Users, roles and permissions, with the model of etcd. They are replicated state, so a write is
//! authorized when it is applied, and a read against the view from which it is served.
//!
//! | file | contents |
//! |---|---|
//! | `caller.rs`, `envelope.rs` | who makes a request, and how a log entry records that |
//! | `change.rs`, `permission.rs`, `error.rs` | the commands that manage users and roles |
//! | `state.rs`, `apply.rs` | the users and roles, and how a command changes them |
//! | `authorize.rs` | the function that decides every request |
//! | `spans.rs` | sets of key ranges |

#[cfg(feature = "service")]
mod apply;
#[cfg(feature = "service")]
mod authorize;
mod caller;
mod change;
mod envelope;
mod error;
mod permission;
#[cfg(feature = "service")]
mod spans;
#[cfg(feature = "service")]
mod state;

#[cfg(feature = "service")]
pub use apply::{ROLE_BYTES_MAX, ROLES_MAX, ROLES_PER_USER_MAX, USERS_MAX};
#[cfg(feature = "service")]
pub use authorize::{LEASE_PAGE_MAX, Need, Principal, authorize};
pub use caller::{Caller, TokenDigest};
pub use change::{AuthChange, NAME_BYTES_MAX, PasswordHash, ROOT};
pub(super) use envelope::ENVELOPE_VERSION;
pub use envelope::Envelope;
pub use error::{AuthError, AuthLimit, Privilege};
pub use permission::{Permission, PermissionKind};
#[cfg(feature = "service")]
pub use state::{Auth, Password, TOKENS_PER_USER_MAX, User};
