//! What every system must be able to do to be compared.

use std::future::Future;

use bytes::Bytes;
use clap::ValueEnum;
use load::Result;

/// A connection to one server of a system.
pub(crate) trait System: Sized + Send + Sync + 'static {
    /// The place of the endpoint that leads, if somebody does.
    fn leader(endpoints: &[String]) -> impl Future<Output = Result<Option<usize>>> + Send;

    /// Connects to one server.
    fn connect(endpoint: &str) -> impl Future<Output = Result<Self>> + Send;

    /// Gives a key a value.
    fn put(&self, key: u64, value: &[u8]) -> impl Future<Output = Result<()>> + Send;

    /// Reads a key.
    fn get(&self, key: u64) -> impl Future<Output = Result<Option<Bytes>>> + Send;
}

/// What every [`name`] begins with.
pub(crate) const PREFIX: &str = "bench/";

/// The name of a key, where names are texts: `bench/0000000042`. A formatter would take a tenth of
/// all that the load does for a request.
pub(crate) fn name(key: u64) -> [u8; 16] {
    let mut name = *b"bench/0000000000";
    let mut left = key;
    for digit in name.iter_mut().rev().take(10) {
        *digit += (left % 10) as u8;
        left /= 10;
    }
    name
}

/// The key that has this [`name`].
pub(crate) fn number(name: &[u8]) -> u64 {
    name[PREFIX.len()..].iter().fold(0, |key, digit| key * 10 + u64::from(digit - b'0'))
}

/// Which servers are asked.
#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
pub(crate) enum Target {
    /// The one that leads.
    Leader,
    /// All others, in turn.
    Followers,
    /// The one that was named first, whatever it is.
    First,
}

impl Target {
    /// The endpoints to connect to; none as long as nobody leads.
    pub(crate) async fn find<S: System>(self, endpoints: &[String]) -> Result<Vec<String>> {
        if self == Target::First {
            return Ok(endpoints.first().cloned().into_iter().collect());
        }
        let Some(leader) = S::leader(endpoints).await? else { return Ok(Vec::new()) };
        let chosen = endpoints.iter().enumerate().filter(|(at, _)| match self {
            Target::Followers => *at != leader,
            Target::Leader | Target::First => *at == leader,
        });
        Ok(chosen.map(|(_, endpoint)| endpoint.clone()).collect())
    }
}
