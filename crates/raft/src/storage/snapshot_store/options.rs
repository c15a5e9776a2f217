//! The sizes and rates of snapshot files and transfers.

/// Options for writing and transferring snapshots.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct SnapshotOptions {
    /// The size of a checksummed block. An interrupted transfer resumes at a block boundary.
    pub block_bytes: u32,
    /// The number of bytes written between two syncs. A log sync may have to wait for one such
    /// piece.
    pub piece_bytes_max: u64,
    /// The receiver's flow control window: the bytes that may be requested but not yet durable.
    pub window_bytes: u64,
    /// The maximum number of file bytes in one message.
    pub chunk_bytes_max: u64,
    /// The maximum number of bytes sent per heartbeat interval, to all followers together. Below
    /// this limit, the rate adapts to the commit latency.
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
