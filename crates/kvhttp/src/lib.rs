//! What a kvctl server offers on its HTTP address: etcd's v3 API, over gRPC and as JSON.

// Removed when the connections are served.
#![allow(dead_code, unused_imports)]

mod etcd;
mod pb;
mod rpc;
