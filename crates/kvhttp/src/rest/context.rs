//! What a handler knows about its request: the parameters, the headers and the caller.

use std::cell::Cell;
use std::rc::Rc;
use std::sync::Arc;

use http::HeaderMap;
use http::header::AUTHORIZATION;
use http::request::Parts;
use kvstore::frontend::InFlight;
use kvstore::service::{Admin, Caller, Inspection, Operation, Report, ResponseBody, Scope};
use kvstore::store::{FeatureLevel, Keys, View};
use kvstore::wire::request::Consistency;

use super::envelope::Envelope;
use super::error::Error;
use super::headers::{self, Credentials};
use super::url::Query;
use crate::rpc::{Call, Encoding, Reservation, Worker};

/// The memory that a request is assumed to use in addition to its URL, headers and body.
pub(super) const REQUEST_BYTES: usize = 4 << 10;

pub(super) struct Context {
    pub(super) worker: Rc<Worker>,
    pub(super) call: Call,
    pub(super) query: Query,
    pub(super) headers: HeaderMap,
    /// Present if the URL was in the body.
    pub(super) envelope: Option<Envelope>,
    /// The latest read, which is recorded with the size of the response.
    pub(super) read: Cell<Option<InFlight>>,
    _reservation: Reservation,
}

impl Context {
    /// Admits a request, and identifies its caller. `Authorization` takes precedence over the
    /// client certificate, and never falls back to it.
    pub(super) async fn new(
        worker: &Rc<Worker>,
        mut head: Parts,
        query: Query,
    ) -> Result<Context, Error> {
        let header_bytes = head.headers.iter().map(|(name, it)| name.as_str().len() + it.len());
        let url_bytes = head.uri.path_and_query().map_or(0, |url| url.as_str().len());
        let bytes = REQUEST_BYTES + header_bytes.sum::<usize>() + 2 * url_bytes;
        let _reservation =
            worker.shared.requests.reserve(bytes).map_err(|_| Error::out_of_memory())?;
        let call = Call::new(Rc::clone(worker), Encoding::Json, None);
        let caller = match headers::only(&head.headers, AUTHORIZATION)?.map(Credentials::parse) {
            None => head.extensions.remove::<Caller>().unwrap_or_default(),
            Some(Credentials::Token(token)) => worker.handle.token_caller(token).await?,
            Some(Credentials::Basic(None)) => Caller::INVALID,
            // A login makes no token, so it writes nothing to the log.
            Some(Credentials::Basic(Some((user, password)))) => {
                let login = worker.handle.log_in((&user, password), call.timeout()).await?;
                login.unwrap_or(Caller::INVALID)
            }
        };
        let (worker, call) = (Rc::clone(worker), call.with_caller(caller));
        Ok(Context {
            worker,
            call,
            query,
            headers: head.headers,
            envelope: None,
            read: Cell::new(None),
            _reservation,
        })
    }

    /// Returns a view from which the caller may read `keys`.
    pub(super) async fn read(
        &self,
        keys: &Keys,
        (consistency, level): (Consistency, FeatureLevel),
    ) -> Result<Arc<View>, Error> {
        let Context { call, .. } = self;
        let read = Operation::Read { consistency, level, scope: keys.clone().into() };
        let (response, in_flight) =
            call.handle().call_to_read(call.caller(), read, call.timeout()).await?;
        self.read.set(Some(in_flight));
        match response.body {
            ResponseBody::View(view) => Ok(view),
            _ => Err(Error::unexpected("a read returned no view")),
        }
    }

    /// Returns a report on this server, if the caller may see it.
    pub(super) async fn inspect(&self, inspection: Inspection) -> Result<Report, Error> {
        let Context { call, .. } = self;
        let inspect = Admin::Inspect(inspection);
        match call.handle().admin(call.caller(), inspect, call.timeout()).await?.body {
            ResponseBody::Report(report) => Ok(*report),
            _ => Err(Error::unexpected("the server returned no report")),
        }
    }

    /// Fails if the token of a stream has expired since the stream began. The store knows only the
    /// digests of tokens, and cannot notice that.
    pub(super) async fn check_token_expiry(&self) -> Result<(), Error> {
        let presented = self.headers.get(AUTHORIZATION).map(|it| Credentials::parse(it.as_bytes()));
        if let Some(Credentials::Token(token)) = presented
            && self.worker.handle.token_caller(token).await? == Caller::INVALID
        {
            // While auth is disabled, the token does not matter.
            let expired = self.call.clone().with_caller(Caller::INVALID);
            expired.check_access(Scope::AnyUser).await?;
        }
        Ok(())
    }
}
