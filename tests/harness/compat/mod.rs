//! Old versions of the program: their data directories, as `tests/compat` keeps them, and clusters
//! that are upgraded from them while clients go on.
//!
//! [`program`] builds the program of a commit. [`record`] has it write directories and answer
//! questions about them, [`replay`] asks the same of another program, and [`upgrade`] exchanges one
//! running server after the other.

mod archive;
mod etcd_load;
pub mod features;
pub mod history;
pub mod kept;
pub mod program;
pub mod record;
mod record_etcd;
mod record_features;
mod record_files;
mod record_level_6;
pub mod replay;
mod rollback;
pub mod traffic;
pub mod upgrade;
