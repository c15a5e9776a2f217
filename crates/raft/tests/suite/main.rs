//! The tests of the crate through its public API. The golden scripts are in `../scripts`.

mod completions;
mod data_loss;
mod embedding;
mod forks;
mod full_disk;
mod guide;
mod joining;
mod null_machine;
mod power_cuts;
mod quorum_loss;
mod regressions;
mod rules;
mod single_node;
mod unreadable_segments;
