//! Events of snapshots: written, sent and received.

use std::fmt;
use std::time::Duration;

use raft::node::Index;
use raft::replica::SnapshotEvent;

use super::description::event;
use crate::event::field::milliseconds;
use crate::event::record::Record;

pub(super) fn describe(it: &SnapshotEvent) -> Record {
    match it {
        SnapshotEvent::Written { index, bytes, took, log_from } => {
            written(*index, *bytes, *took, *log_from)
        }
        // Event `snapshot-failed`: Writing a Raft snapshot failed, and will be retried.
        SnapshotEvent::NotWritten { reason } => event("snapshot-failed")
            .field("reason", reason.as_str())
            .group(reason)
            .line("snapshot", format!("could not be written (will retry): {reason}")),
        // Event `sending`: The server started to send a Raft snapshot.
        SnapshotEvent::Sending { to, index, offset, bytes } => event("sending")
            .field("to", *to)
            .field("index", *index)
            .field("offset", *offset)
            .field("bytes", *bytes)
            .line("sending", {
                let (done, size) = (Size(*offset), Size(*bytes));
                match offset {
                    0 => format!("the snapshot at index {index} ({size}) to {to}"),
                    _ => format!(
                        "the snapshot at index {index} to {to}, resuming at {done} of {size}"
                    ),
                }
            }),
        // Event `sent`: The server sent a Raft snapshot.
        SnapshotEvent::Sent { to, index, bytes } => event("sent")
            .field("to", *to)
            .field("index", *index)
            .field("bytes", *bytes)
            .line("sent", format!("the snapshot at index {index} ({}) to {to}", Size(*bytes))),
        // Event `receiving`: The server started to receive a Raft snapshot.
        SnapshotEvent::Receiving { from, index, offset, bytes } => event("receiving")
            .field("from", *from)
            .field("index", *index)
            .field("offset", *offset)
            .field("bytes", *bytes)
            .line("receiving", {
                let (done, size) = (Size(*offset), Size(*bytes));
                match offset {
                    0 => format!("the snapshot at index {index} ({size}) from {from}"),
                    _ => format!(
                        "the snapshot at index {index} from {from}, resuming at {done} of {size}"
                    ),
                }
            }),
        // Event `received`: The server received a Raft snapshot.
        SnapshotEvent::Received { index, bytes, took } => event("received")
            .field("index", *index)
            .field("bytes", *bytes)
            .field("took_ms", *took)
            .line("received", {
                let (size, ms) = (Size(*bytes), milliseconds(*took));
                format!("the snapshot at index {index} ({size}); verified and loaded in {ms} ms")
            }),
        // Event `receiving-failed`: Receiving a Raft snapshot failed, and will be retried.
        SnapshotEvent::NotReceived { reason } => event("receiving-failed")
            .field("reason", reason.as_str())
            .group(reason)
            .line("receiving", format!("the snapshot transfer failed (will retry): {reason}")),
        // Event `snapshot-damaged`: A Raft snapshot is corrupt. The server writes a new one.
        SnapshotEvent::Damaged { reason } => event("snapshot-damaged")
            .field("reason", reason.as_str())
            .line("damaged", format!("snapshot file ({reason}); writing a new snapshot")),
    }
}

/// Event `snapshot`: The server wrote a Raft snapshot.
fn written(index: Index, bytes: u64, took: Duration, log_from: Index) -> Record {
    let (size, ms) = (Size(bytes), milliseconds(took));
    let text = format!(
        "written at index {index} ({size}) in {ms} ms; the log now starts at index {log_from}"
    );
    event("snapshot")
        .field("index", index)
        .field("bytes", bytes)
        .field("took_ms", took)
        .field("log_from", log_from)
        .line("snapshot", text)
}

/// Bytes for people.
struct Size(u64);

impl fmt::Display for Size {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self.0 {
            bytes if bytes < 10 << 10 => write!(f, "{bytes} bytes"),
            bytes if bytes < 10 << 20 => write!(f, "{} KB", bytes / 1000),
            bytes => write!(f, "{} MB", bytes / 1_000_000),
        }
    }
}

#[cfg(test)]
mod tests {
    use raft::node::NodeId;

    use super::super::Event;
    use super::*;

    #[test]
    fn the_story_of_snapshots_reads_like_this() {
        let id = |name| NodeId::new(name).unwrap();
        let index = Index(120_034);
        let (bytes, took, log_from) = (61 << 20, Duration::from_millis(410), Index(118_001));
        let events = [
            SnapshotEvent::Written { index, bytes, took, log_from },
            SnapshotEvent::Sending { to: id("s3"), index, offset: 0, bytes },
            SnapshotEvent::Receiving { from: id("s1"), index, offset: 20 << 20, bytes },
        ];
        let lines = events.map(|event| Event::Snapshot { event }.to_string());
        let expected = [
            "snapshot    written at index 120034 (63 MB) in 410 ms; the log now starts at index \
             118001",
            "sending     the snapshot at index 120034 (63 MB) to s3",
            "receiving   the snapshot at index 120034 from s1, resuming at 20 MB of 63 MB",
        ];
        assert_eq!(lines, expected);
    }
}
