//! etcd's API on real servers. These tests cover what a comparison with etcd (`tests/interop`)
//! cannot show: limits, failover and shutdown.

mod cluster;
mod connections;
mod gateway;
mod grpc;
mod gzip;
mod isolation;
mod kv;
mod large_requests;
mod lease;
mod locks;
mod maintenance;
mod paused_clients;
mod peer_port;
mod watch;
mod watch_limits;
mod websocket;
