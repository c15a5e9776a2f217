//! The names that the first release (`45441be`) had for parts of the protocol.

use crate::wire::Kind;
pub use crate::wire::handshake::Epoch as Age;
#[cfg(feature = "service")]
pub use crate::wire::peer::{
    BOOTSTRAP_STATUS as STANDING, Recipient as Addressee,
    encode_bootstrap_status as encode_standing,
};

/// The former name of [`snapshot`](crate::wire::snapshot).
pub mod save {
    pub use crate::wire::snapshot::{
        SNAPSHOT_PART_BYTES_MAX as SAVED_PART_BYTES_MAX, SnapshotPart as SavedPart,
        SnapshotRequest as Save,
    };
}

impl Kind {
    /// The former name of [`Kind::SNAPSHOT`].
    #[doc(hidden)]
    pub const SAVE: Kind = Kind::SNAPSHOT;
    /// The former name of [`Kind::SNAPSHOT_PART`].
    #[doc(hidden)]
    pub const SAVED_PART: Kind = Kind::SNAPSHOT_PART;
}
