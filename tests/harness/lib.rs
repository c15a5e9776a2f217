//! The code that the suites with real servers share. `tests/README.md` has the layout.
//!
//! Read [`cluster`] first: it starts, kills and queries servers. [`load`] writes while servers fail
//! and records what was acknowledged, [`gap`] measures how long writes pause, and [`register`]
//! looks for stale reads. [`http`] is the client of the HTTP address, and [`pki`] issues
//! certificates. [`transcript`] and [`runbook`] run the commands of the manual.

pub mod cluster;
pub mod compat;
pub mod gap;
pub mod http;
pub mod load;
pub mod mount;
pub mod pki;
pub mod register;
pub mod rot;
pub mod runbook;
pub mod system_calls;
pub mod transcript;
pub mod trials;
