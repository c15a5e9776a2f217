//! The tests of the log as its users see it, on simulated and on real disks.

#![allow(clippy::unwrap_used, clippy::expect_used, clippy::panic, clippy::indexing_slicing)]

mod allocation;
mod arbitrary;
mod batch_writes;
mod bounded;
mod committer;
mod counting;
mod counts;
mod crash_points;
mod damage;
mod durable;
mod every_call;
mod extraction;
mod extraction_model;
mod faults;
mod golden;
mod grouping;
mod harness;
mod hooked_disk;
mod inconsistent_reads;
mod inspection;
mod jobs;
mod mapped_dump;
mod mending;
mod open_or_create;
mod operations;
mod preallocate;
mod random_walk;
mod read_only;
mod readers;
mod recovery;
mod replay;
mod salvage;
mod salvage_cut_short;
mod salvage_plan;
mod salvage_twice_damaged;
mod sample;
mod scrubbing;
mod segment_boundaries;
mod smoke;
mod space;
mod torn_evidence;
mod unneeded;
mod unreadable;
mod unreadable_segments;
