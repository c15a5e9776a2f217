//! The sizes and rates of snapshot files and transfers.

/// How snapshots are written and sent.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct SnapshotOptions {
    /// What one checksum covers, and the most that is sent again of what was received already.
    pub block_bytes: u32,
    /// How much is written between two syncs: a sync of the log may wait for one such piece.
    pub piece_bytes_max: u64,
    /// How much of a snapshot a receiver lets come before it is on its disk.
    pub window_bytes: u64,
    /// How much is sent in one message.
    pub chunk_bytes_max: u64,
    /// The most that is sent per heartbeat, to all followers together. Below that, the rate follows
    /// the commit latency.
    pub bytes_per_heartbeat: u64,
}

impl Default for SnapshotOptions {
    fn default() -> Self {
        Self {
            block_bytes: 64 << 10,
            piece_bytes_max: 256 << 10,
            window_bytes: 24 << 20,
            chunk_bytes_max: 256 << 10,
            bytes_per_heartbeat: u64::MAX,
        }
    }
}
