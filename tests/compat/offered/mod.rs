//! Programs that use the Rust API as the manual shows it. If a change breaks one of them, it also
//! breaks the programs of users, and needs an upgrade step in the changelog.

mod additions;
mod application;
