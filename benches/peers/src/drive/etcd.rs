//! etcd, by gRPC. Reads are linearizable, as they are unless one asks for less.

use bytes::Bytes;
use futures_util::{StreamExt, stream};
use load::Result;
use prost::Message;
use tonic::client::Grpc;
use tonic::codegen::http::uri::PathAndQuery;
use tonic::transport::{Channel, Endpoint};
use tonic::{Request, Streaming};
use tonic_prost::ProstCodec;

use crate::system::{PREFIX, System, name};
use crate::watch::Watch;

/// A connection of its own.
pub(crate) struct Etcd(Grpc<Channel>);

/// A stream with one watch, on a connection of its own.
pub(crate) struct Watcher(Streaming<WatchResponse>);

const PUT: PathAndQuery = PathAndQuery::from_static("/etcdserverpb.KV/Put");
const RANGE: PathAndQuery = PathAndQuery::from_static("/etcdserverpb.KV/Range");
const STATUS: PathAndQuery = PathAndQuery::from_static("/etcdserverpb.Maintenance/Status");
const WATCH: PathAndQuery = PathAndQuery::from_static("/etcdserverpb.Watch/Watch");

#[derive(Clone, PartialEq, Message)]
struct Header {
    #[prost(uint64, tag = "2")]
    member_id: u64,
}

#[derive(Clone, PartialEq, Message)]
struct StatusRequest {}

#[derive(Clone, PartialEq, Message)]
struct StatusResponse {
    #[prost(message, optional, tag = "1")]
    header: Option<Header>,
    #[prost(uint64, tag = "4")]
    leader: u64,
}

#[derive(Clone, PartialEq, Message)]
struct PutRequest {
    #[prost(bytes = "bytes", tag = "1")]
    key: Bytes,
    #[prost(bytes = "bytes", tag = "2")]
    value: Bytes,
}

#[derive(Clone, PartialEq, Message)]
struct PutResponse {}

#[derive(Clone, PartialEq, Message)]
struct RangeRequest {
    #[prost(bytes = "bytes", tag = "1")]
    key: Bytes,
}

#[derive(Clone, PartialEq, Message)]
struct RangeResponse {
    #[prost(message, repeated, tag = "2")]
    found: Vec<KeyValue>,
}

#[derive(Clone, PartialEq, Message)]
struct KeyValue {
    #[prost(bytes = "bytes", tag = "1")]
    key: Bytes,
    #[prost(uint64, tag = "3")]
    mod_revision: u64,
    #[prost(bytes = "bytes", tag = "5")]
    value: Bytes,
}

#[derive(Clone, PartialEq, Message)]
struct WatchRequest {
    #[prost(message, required, tag = "1")]
    create: WatchCreateRequest,
}

#[derive(Clone, PartialEq, Message)]
struct WatchCreateRequest {
    #[prost(string, tag = "1")]
    key: String,
    #[prost(string, tag = "2")]
    range_end: String,
}

#[derive(Clone, PartialEq, Message)]
struct WatchResponse {
    #[prost(bool, tag = "4")]
    canceled: bool,
    #[prost(message, repeated, tag = "11")]
    events: Vec<Event>,
}

#[derive(Clone, PartialEq, Message)]
struct Event {
    #[prost(message, required, tag = "2")]
    entry: KeyValue,
}

impl Etcd {
    async fn ask<Q, A>(&self, path: PathAndQuery, request: Q) -> Result<A>
    where
        Q: Message + Send + Sync + 'static,
        A: Message + Default + Send + Sync + 'static,
    {
        let mut grpc = self.0.clone();
        grpc.ready().await?;
        let codec = ProstCodec::<Q, A>::default();
        Ok(grpc.unary(Request::new(request), path, codec).await?.into_inner())
    }
}

impl System for Etcd {
    async fn leader(endpoints: &[String]) -> Result<Option<usize>> {
        for (at, endpoint) in endpoints.iter().enumerate() {
            let status = Etcd::connect(endpoint).await?.ask(STATUS, StatusRequest {}).await;
            let StatusResponse { header, leader } = status?;
            if leader != 0 && header.is_some_and(|header| header.member_id == leader) {
                return Ok(Some(at));
            }
        }
        Ok(None)
    }

    async fn connect(endpoint: &str) -> Result<Etcd> {
        let endpoint = Endpoint::from_shared(format!("http://{endpoint}"))?.tcp_nodelay(true);
        Ok(Etcd(Grpc::new(endpoint.connect().await?)))
    }

    async fn put(&self, key: u64, value: &[u8]) -> Result<()> {
        let value = Bytes::copy_from_slice(value);
        let PutResponse {} =
            self.ask(PUT, PutRequest { key: Bytes::copy_from_slice(&name(key)), value }).await?;
        Ok(())
    }

    async fn get(&self, key: u64) -> Result<Option<Bytes>> {
        let answer: RangeResponse =
            self.ask(RANGE, RangeRequest { key: Bytes::copy_from_slice(&name(key)) }).await?;
        Ok(answer.found.into_iter().next().map(|found| found.value))
    }
}

impl Watch for Watcher {
    async fn begin(endpoint: &str) -> Result<Watcher> {
        let Etcd(mut grpc) = Etcd::connect(endpoint).await?;
        // '0' is the byte after '/'.
        let create = WatchCreateRequest { key: PREFIX.into(), range_end: PREFIX.replace('/', "0") };
        let requests = stream::iter([WatchRequest { create }]).chain(stream::pending());
        grpc.ready().await?;
        let responses =
            grpc.streaming(Request::new(requests), WATCH, ProstCodec::default()).await?;
        let mut watcher = Watcher(responses.into_inner());
        // The first response says that the watch is created.
        watcher.receive(|_, _| Err("an event before the watch has begun".into())).await?;
        Ok(watcher)
    }

    async fn receive(&mut self, mut record: impl FnMut(u64, &[u8]) -> Result<()>) -> Result<()> {
        let response = self.0.message().await?.filter(|response| !response.canceled);
        let events = response.ok_or("etcd has ended a watch")?.events;
        events.iter().try_for_each(|it| record(it.entry.mod_revision, &it.entry.key))
    }
}
