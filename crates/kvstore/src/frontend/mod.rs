//! The boundary between the protocols that clients speak and the [service](crate::service).
//!
//! A front end decodes a request, submits it through a [`Handle`], and encodes the response. It
//! runs on a *worker*. Worker 0 shares the thread of the event loop, and every other worker is an
//! I/O thread. Workers exchange batches with the event loop, with at most one wake-up per batch.
//!
//! | file | contents |
//! |---|---|
//! | `handle.rs`, `queue.rs` | the way to the event loop |
//! | `large_txn.rs` | writes that take several log entries |
//! | `load.rs` | loads stored values on the threads of `load_threads.rs` |
//! | `admin.rs`, `backup.rs` | the calls for operators, and the download of a backup |
//! | `activity.rs`, `quota.rs` | the calls for `kvctl top` and `kvctl quota` |
//! | `auth.rs`, `passwords.rs`, `tokens.rs` | logins, and the management of users and roles |
//! | `pool.rs`, `worker.rs` | the workers, and the way back from the event loop |
//! | `server_state.rs` | the IDs, term and leader of the server, readable without a lock |
//! | `limits.rs`, `views.rs` | what the workers may hold, and how they release a view |
//! | `watch/` | the watch hub of each worker |
//! | `native/` | the front end of the binary protocol |
//! | `http.rs`, `http_stream.rs` | the interface to the front end of the HTTP address |

mod activity;
mod admin;
mod auth;
mod backup;
mod handle;
mod http;
mod http_stream;
mod large_txn;
mod limits;
mod load;
mod load_threads;
mod native;
mod passwords;
mod pool;
mod queue;
mod quota;
mod server_state;
mod tokens;
mod usage;
mod views;
mod watch;
mod worker;

pub use crate::activity::InFlight;
pub use auth::Stamped;
pub use backup::Backup;
pub use handle::Handle;
pub(crate) use http::SlotMonitor;
pub use http::{ConnectionSlot, HttpConnection, HttpFrontEnd, LOCAL_CLIENTS_ONLY};
pub(crate) use http_stream::Layer;
pub use http_stream::{DetachedHttpStream, HttpStream};
pub(crate) use limits::{Permit, Permits};
pub(crate) use native::{NewClient, wait_for};
pub use passwords::{hash_cost, hash_password};
pub(crate) use pool::{PoolOptions, WorkerPool};
pub(crate) use queue::{ReplyTo, Submission};
pub use raft::node::Term;
pub use server_state::ServerState;
pub(crate) use tokens::{Freshness, Issued, LoginPolicy};
pub use tokens::{JwtKey, JwtSigner};
#[doc(inline)]
pub use watch::stream;
pub use watch::watcher::Watcher;
