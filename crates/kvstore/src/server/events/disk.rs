//! Events of the disk: slow, full, or with damaged entries of the log.

use std::time::Duration;

use raft::node::{DamageEvent, Index, NodeId};

use super::description::{Entries, Names, event};
use crate::event::field::milliseconds;
use crate::event::record::Record;

pub(super) fn slow(write: Duration) -> Record {
    let ms = milliseconds(write);
    event("disk-slow")
        .field("write_ms", write)
        .line("slow disk", format!("a write took at least {ms} ms"))
}

pub(super) fn recovered(write: Duration) -> Record {
    let ms = milliseconds(write);
    event("disk-in-time")
        .field("write_ms", write)
        .line("disk", format!("a write took {ms} ms, less than the election timeout"))
}

/// Event `disk-full`: The disk is full, and the server accepts no new log entries.
pub(super) fn full(free_bytes: u64) -> Record {
    event("disk-full").field("room_bytes", free_bytes).line(
        "full disk",
        format!(
            "{free_bytes} bytes left for log entries; new entries are refused until space is freed"
        ),
    )
}

/// Event `disk-has-room`: Disk space is available again.
pub(super) fn space_freed(bytes: u64) -> Record {
    event("disk-has-room")
        .field("room_bytes", bytes)
        .line("disk", format!("space is available again: {bytes} bytes for log entries"))
}

pub(super) fn damage(damage: &DamageEvent, tick: Duration) -> Record {
    match damage {
        DamageEvent::Found { entries, first, last, asked } => found(*entries, *first, *last, asked),
        DamageEvent::Repaired { entries, from, left, ticks } => {
            repaired(*entries, *from, *left, tick * *ticks)
        }
        DamageEvent::Unrecoverable { entries, first } => unrecoverable(*entries, *first),
    }
}

/// Event `damaged`: Log entries are corrupt. The server requests them from its peers.
fn found(entries: u64, first: Index, last: Index, asked: &[NodeId]) -> Record {
    event("damaged")
        .field("entries", entries)
        .field("first", first)
        .field("last", last)
        .field("asked", asked)
        .line(
            "damaged",
            format!(
                "{} in the range {first}..{last}; requesting copies from {}",
                Entries(entries),
                Names(asked)
            ),
        )
}

/// Event `repaired`: Corrupt log entries were replaced with a peer's copies.
fn repaired(entries: u64, from: NodeId, left: u64, took: Duration) -> Record {
    let count = Entries(entries);
    let text = match left {
        0 => format!("{count} from {from} in {} ms", milliseconds(took)),
        left => format!("{count} from {from}; still damaged: {}", Entries(left)),
    };
    event("repaired")
        .field("entries", entries)
        .field("from", from)
        .field("left", left)
        .field("took_ms", took)
        .line("repaired", text)
}

/// Event `irreparable`: No reachable peer has the corrupt log entries.
fn unrecoverable(entries: u64, first: Index) -> Record {
    event("irreparable").field("entries", entries).field("first", first).line(
        "irreparable",
        format!(
            "damage in {}, starting at index {first}: no server that responded has a copy; \
             retrying (if no copy exists, see `kvctl help recovery`)",
            Entries(entries)
        ),
    )
}
