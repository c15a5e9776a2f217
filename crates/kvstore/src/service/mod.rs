//! The service layer: what a server does with a request, whichever protocol it arrived in.
//!
//! A front end decodes a [`Request`] and submits it with a return address. The [`Service`] passes
//! it to the replica, makes it wait for a leader, or forwards it to the leader. Each request ends
//! with exactly one [`Response`] or [`ServiceError`], unless its requester has cancelled it.
//!
//! The service has no sockets, frames or clock. It is a deterministic function of its inputs, and
//! reaches the rest of the server through the [`Host`] trait, so the simulator runs the same code.
//!
//! All requests in flight are in one table, each with a `Stage` that says what it waits for. To
//! follow a write, read these files in order:
//!
//! | file | contents |
//! |---|---|
//! | `stage.rs`, `table.rs` | the stages, the table, and whether a write may have been applied |
//! | `invariants.rs` | what holds between any two calls |
//! | `dispatch.rs` | how a request begins, reaches the replica, and ends |
//! | `admission/` | whose write starts next |
//! | `checks.rs` | the checks of a write and of a read, in their order |
//! | `turn.rs` | what follows when the replica completes a request |
//! | `waiting.rs` | the ends of waits, the deadlines, and the shutdown |
//! | `forward/` | the attempts of a forwarded request, on the follower and on the leader |
//!
//! The other files each have one concern:
//!
//! | file | contents |
//! |---|---|
//! | `request.rs`, `proposal.rs`, `response.rs`, `error.rs` | the types that front ends use |
//! | `host.rs`, `state.rs` | what the service needs from its server, and its own fields |
//! | `serve.rs` | the responses to reads |
//! | `authorize.rs` | what each operation needs, and when that is checked |
//! | `catch_up.rs` | when a server that has started may serve stale reads |
//! | `isolation.rs` | whether this server is cut off from its cluster |
//! | `quota.rs`, `prefix_quota.rs` | which writes fit the storage quota, and those of prefixes |
//! | `compared_values.rs`, `value_check.rs` | the stored values that a command compares |
//! | `lease.rs`, `admin.rs` | keep-alives; membership changes and leadership transfers |
//! | `members.rs` | membership changes through etcd's API |
//! | `cluster.rs`, `client_urls.rs`, `alarm.rs` | the member list, its URLs, and lack of space |

mod admin;
mod admission;
mod alarm;
mod authorize;
mod catch_up;
mod checks;
mod client_urls;
mod cluster;
mod compared_values;
mod dispatch;
mod error;
mod forward;
mod host;
mod invariants;
mod isolation;
mod lease;
mod members;
mod peer_urls;
mod prefix_quota;
mod prefix_reservations;
mod proposal;
mod publisher;
mod quota;
mod refusal;
mod request;
mod response;
mod serve;
mod stage;
mod state;
mod table;
mod turn;
mod value_check;
mod waiting;

pub use crate::etcd_members::{member_number, peer_urls};
pub use crate::machine::background::BackgroundCommand;
pub use crate::machine::observed::Machine;
pub use crate::store::auth::Caller;
pub use admission::state::AdmissionLimits;
pub use error::{Effect, ErrorCause, ErrorKind, MemberError, Outage, ServiceError};
pub use forward::message::{Attempt, ForwardMessage, ForwardedOperation};
pub use host::{Host, SendError};
pub use isolation::Isolation;
pub use proposal::Proposal;
pub use raft::node::{Reservation, ReservedRole};
pub use request::{
    Admin, Inspection, NumberedChange, Operation, PeerReports, REQUEST_OVERHEAD_BYTES, Request,
    Requester, Routing, Scope,
};
pub use response::{
    ClusterReport, MemberOverview, MemberReport, MemberState, Overview, Report, Response,
    ResponseBody, TxnResults,
};
pub use state::{Service, ServiceOptions};
pub use turn::completed_number;
pub use value_check::ValueCheck;
pub(crate) use {
    admin::parse_id, refusal::awaited_members, refusal::role_of, request::TIMEOUT_MAX,
    table::PENDING_BYTES_MAX,
};
