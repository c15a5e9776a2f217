//! The listening sockets of this server: who may connect, and the handshake that tells clients from
//! peers.

mod access;
pub(super) mod bind;
mod connection_limits;
mod endpoint;
mod http_connections;
mod http_listener;
pub(super) mod listener;
pub(super) mod listeners;
pub(super) mod metrics_listener;
mod peer_http;
mod plaintext_http;
pub(super) mod process_limits;
mod relay;
mod reserve;
pub(super) mod source_address;
pub(super) mod stream_listener;
