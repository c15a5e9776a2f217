//! The byte streams of a server, for clients and peers alike.

pub(crate) mod buffered_socket;
pub(crate) mod command_buffer;
pub(crate) mod tls_session;
