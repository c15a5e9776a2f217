//! Released APIs that are now facades or aliases, so that programs written against them still
//! compile. Each item is exported at its original path.

#[cfg(feature = "client")]
pub(crate) mod client;
#[cfg(feature = "server")]
pub(crate) mod server;
pub(crate) mod wire;

pub use crate::config::{ConfigLocation as Place, WalIo as Disk};
