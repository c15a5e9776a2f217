//! The route table: from the path of a gRPC method or of a gateway request to its handler.

use std::cell::Cell;
use std::collections::HashMap;
use std::rc::Rc;
use std::sync::Arc;

use bytes::Bytes;
use futures_util::future::LocalBoxFuture;
use futures_util::stream::LocalBoxStream;
use futures_util::{Stream, StreamExt};
use prost::{Message, Name};
use prost_reflect::MessageDescriptor;
use tonic::Status;

use super::call::Call;
use super::isolation::WhenIsolated;
use super::reply::{Encoded, Reply};
use super::shape::undecodable;
use crate::metrics::CallCounts;
use crate::pb;

/// The requests of a bidirectional call. The stream ends when the client closes its side.
pub(crate) type Requests<M> = LocalBoxStream<'static, Result<M, Status>>;

/// The responses of a streaming call. An error ends the call.
pub(crate) type Replies = LocalBoxStream<'static, Result<Encoded, Status>>;

type Erased<Input, Output> =
    Box<dyn Fn(Call, Input) -> LocalBoxFuture<'static, Result<Output, Status>>>;

/// The only request of a call, after its shape was checked.
pub(crate) enum Checked {
    /// The worker decodes it.
    Small(Bytes),
    /// Another thread decodes it.
    Large(Bytes),
}

/// A handler that takes protobuf bytes and returns encoded messages.
pub(crate) enum Handler {
    Unary(Erased<Checked, Encoded>),
    ServerStream(Erased<Checked, Replies>),
    Bidirectional(Erased<Requests<Bytes>, Replies>),
}

pub(crate) struct Route {
    /// The type of the request messages.
    pub(crate) request: MessageDescriptor,
    pub(crate) handler: Handler,
    /// Whether calls fail below the feature level of etcd's API. Status and health checks do not.
    pub(crate) needs_level: bool,
    /// Whether the handler drops its request before it waits. The request can then be a part of the
    /// connection's read buffer, which any other handler would keep in memory. A call that waits
    /// for a leader before its handler starts keeps it for that time.
    pub(crate) drops_request: bool,
    /// Whether it is a stream that ends soon, and may therefore continue during a shutdown.
    pub(crate) is_brief_stream: bool,
    pub(crate) when_isolated: Cell<WhenIsolated>,
    pub(crate) counts: Arc<CallCounts>,
}

impl Route {
    /// Whether the Go client makes the call again if the server has refused it.
    pub(crate) fn is_retried(&self) -> bool {
        !matches!(self.handler, Handler::ServerStream(_))
    }
}

/// A call of etcd's API.
#[derive(Clone, Debug)]
#[non_exhaustive]
pub struct CallDescription {
    /// The path of its gRPC method.
    pub method: &'static str,
    /// Its paths on the gateway.
    pub paths: Vec<&'static str>,
    /// The type of its requests.
    pub request: MessageDescriptor,
}

/// The routes of one worker.
///
/// Each method registers a handler under the path of its gRPC method, such as
/// `/etcdserverpb.KV/Range`, and under its paths on the gateway, such as `/v3/kv/range`.
#[derive(Default)]
pub(crate) struct Routes {
    grpc: HashMap<&'static str, Rc<Route>>,
    gateway: HashMap<&'static str, Rc<Route>>,
}

impl Routes {
    /// Registers a call with one request and one response.
    pub(crate) fn unary<M, R, F>(
        &mut self,
        method: &'static str,
        gateway: &[&'static str],
        handler: impl Fn(Call, M) -> F + Copy + 'static,
    ) where
        M: Message + Name + Default + 'static,
        R: Reply,
        F: Future<Output = Result<R, Status>> + 'static,
    {
        let handler = Handler::Unary(Box::new(move |call, request| {
            Box::pin(async move {
                let encoding = call.encoding();
                let request = request.decode(&call).await?;
                handler(call, request).await?.encode(encoding)
            })
        }));
        self.add::<M>(method, gateway, handler);
    }

    /// Registers a call with one request and a stream of responses.
    pub(crate) fn server_stream<M, R, S, F>(
        &mut self,
        method: &'static str,
        gateway: &[&'static str],
        handler: impl Fn(Call, M) -> F + Copy + 'static,
    ) where
        M: Message + Name + Default + 'static,
        R: Reply,
        S: Stream<Item = Result<R, Status>> + 'static,
        F: Future<Output = Result<S, Status>> + 'static,
    {
        let handler = Handler::ServerStream(Box::new(move |call, request| {
            Box::pin(async move {
                let encoding = call.encoding();
                let request = request.decode(&call).await?;
                let replies = handler(call, request).await?;
                Ok(replies.map(move |reply| reply?.encode(encoding)).boxed_local())
            })
        }));
        self.add::<M>(method, gateway, handler);
    }

    /// Registers a call with a stream of requests and a stream of responses.
    pub(crate) fn bidirectional<M, R, S, F>(
        &mut self,
        method: &'static str,
        gateway: &[&'static str],
        handler: impl Fn(Call, Requests<M>) -> F + Copy + 'static,
    ) where
        M: Message + Name + Default + 'static,
        R: Reply,
        S: Stream<Item = Result<R, Status>> + 'static,
        F: Future<Output = Result<S, Status>> + 'static,
    {
        let handler = Handler::Bidirectional(Box::new(move |call, requests| {
            Box::pin(async move {
                let encoding = call.encoding();
                let requests = requests.map(|request| decode(request?)).boxed_local();
                let replies = handler(call, requests).await?;
                Ok(replies.map(move |reply| reply?.encode(encoding)).boxed_local())
            })
        }));
        self.add::<M>(method, gateway, handler);
    }

    fn add<M: Name>(&mut self, method: &'static str, gateway: &[&'static str], handler: Handler) {
        // The types and their descriptors are generated together, so none is missing.
        let Ok(request) = pb::descriptor::<M>() else { return };
        let needs_level = !method.starts_with("/grpc.health.") && !method.ends_with("/Status");
        let grpc_type = match handler {
            Handler::Unary(_) => "unary",
            Handler::ServerStream(_) => "server_stream",
            Handler::Bidirectional(_) => "bidi_stream",
        };
        let counts = Arc::new(CallCounts::new(method, grpc_type));
        let drops_request = method.ends_with("KV/Put");
        let is_brief_stream = method.ends_with("KV/RangeStream");
        let when_isolated = Cell::new(WhenIsolated::Serve);
        let route = Rc::new(Route {
            request,
            handler,
            needs_level,
            drops_request,
            is_brief_stream,
            when_isolated,
            counts,
        });
        self.gateway.extend(gateway.iter().map(|path| (*path, Rc::clone(&route))));
        self.grpc.insert(method, route);
    }

    /// Sets what an isolated server does with the methods whose paths start with `prefix`, as far
    /// as the Go client retries them.
    pub(crate) fn set_when_isolated(&mut self, prefix: &str, policy: WhenIsolated) {
        let routes = self.grpc.iter().filter(|(method, _)| method.starts_with(prefix));
        let retried = routes.map(|(_, route)| route).filter(|route| route.is_retried());
        retried.for_each(|route| route.when_isolated.set(policy));
    }

    pub(crate) fn describe(&self) -> Vec<CallDescription> {
        let describe = |(&method, route): (&&'static str, &Rc<Route>)| {
            let paths = self.gateway.iter().filter(|(_, other)| Rc::ptr_eq(route, other));
            let paths = paths.map(|(path, _)| *path).collect();
            CallDescription { method, paths, request: route.request.clone() }
        };
        self.grpc.iter().map(describe).collect()
    }

    pub(crate) fn counts(&self) -> impl Iterator<Item = Arc<CallCounts>> {
        self.grpc.values().map(|route| Arc::clone(&route.counts))
    }

    pub(crate) fn grpc(&self, path: &str) -> Option<&Rc<Route>> {
        self.grpc.get(path)
    }

    /// Whether any gRPC method has a path that starts with `/service/`.
    pub(crate) fn has_service(&self, service: &str) -> bool {
        self.grpc.keys().any(|path| path.split('/').nth(1) == Some(service))
    }

    pub(crate) fn gateway(&self, path: &str) -> Option<&Rc<Route>> {
        self.gateway.get(path)
    }
}

impl Checked {
    async fn decode<M: Message + Default + 'static>(self, call: &Call) -> Result<M, Status> {
        match self {
            Checked::Small(message) => decode(message),
            Checked::Large(message) => call.off_thread(move || decode(message)).await,
        }
    }
}

fn decode<M: Message + Default>(message: Bytes) -> Result<M, Status> {
    M::decode(message).map_err(undecodable)
}
