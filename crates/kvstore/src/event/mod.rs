//! The records of a server's log. The server writes them, and its front ends subscribe to them.

pub(crate) mod feed;
pub(crate) mod field;
pub(crate) mod record;
