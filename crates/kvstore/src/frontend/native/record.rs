//! Describes the requests of the binary protocol for [the activity](crate::activity) of a server.

use bytes::Bytes;

use super::decode::Query;
use super::sender::Arrival;
use super::state::Native;
use crate::activity::{Description, Outcome, Subject};
use crate::frontend::queue::ServiceResult;
use crate::service::ServiceError;
use crate::store::Keys;
use crate::wire::query::QuerySubject;

impl Query {
    pub(super) fn subject(&self) -> Subject {
        let of_key = |key: &[u8]| Subject::read("get", [Keys::Key(Bytes::copy_from_slice(key))]);
        match self {
            Query::Write(command) => Subject::of_command(command),
            Query::Other(operation, _) => Subject::of(operation),
            Query::ShortKey(key) => of_key(key),
            Query::Key(key) => of_key(key),
            Query::Scan(_, scan) => Subject::read("list", [super::decode::keys_of(scan)]),
            Query::Txn(txn) => Subject::of_read_txn(txn),
            Query::History(subject) => match &**subject {
                QuerySubject::Key { key, .. } => of_key(key),
                QuerySubject::Changes { keys, .. } => Subject::read("history", [keys.clone()]),
                QuerySubject::TxnResults { txn, .. } => Subject::of_read_txn(txn),
            },
            Query::Watch(filter, ..) => Subject::read("watch", [filter.keys.clone()]),
        }
    }
}

impl Native {
    /// The timestamp of the current batch of responses.
    #[inline]
    fn batch_time_us(&self) -> u32 {
        self.batch_time_us.get().unwrap_or_else(|| {
            let now_us = self.handle.client().recorder().now_us();
            self.batch_time_us.set(Some(now_us));
            now_us
        })
    }

    /// Records a request whose result needs no evaluation.
    #[inline]
    pub(super) fn record_result(&self, arrival: &Arrival, query: &Query, result: &ServiceResult) {
        let bytes = if let Query::Write(command) = query { command.len() as u64 } else { 0 };
        let weight = match query {
            Query::Write(_) if result.is_ok() => self.sample(arrival, bytes),
            _ => 1,
        };
        if weight > 0 {
            self.record(arrival, (query.subject(), Outcome::of(result)), bytes, weight);
        }
    }

    /// Records a read that returns this many bytes, as far as that is known.
    #[inline]
    pub(super) fn record_read(&self, arrival: &Arrival, query: &Query, bytes: usize) {
        let weight = self.sample(arrival, bytes as u64);
        if weight > 0 {
            self.record(arrival, (query.subject(), Outcome::Ok(None)), bytes as u64, weight);
        }
    }

    #[cold]
    pub(super) fn record_failure(&self, arrival: &Arrival, query: &Query, error: &ServiceError) {
        self.record(arrival, (query.subject(), Outcome::Failed(error.clone())), 0, 1);
    }

    #[inline]
    fn sample(&self, arrival: &Arrival, bytes: u64) -> u32 {
        arrival.sender.handle.client().sample((arrival.time_us, self.batch_time_us()), bytes)
    }

    #[inline(never)]
    fn record(
        &self,
        arrival: &Arrival,
        (subject, outcome): (Subject, Outcome),
        bytes: u64,
        weight: u32,
    ) {
        let took_us = self.batch_time_us().wrapping_sub(arrival.time_us);
        let description = Description { subject, outcome, bytes, took_us, waited_us: took_us };
        arrival.sender.handle.client().record(&arrival.sender.caller, description, weight);
    }
}
