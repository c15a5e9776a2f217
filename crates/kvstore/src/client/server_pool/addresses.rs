//! The addresses of one server. A server that moves keeps its ID, so it has one entry in the pool,
//! and the client tries each address of that entry.

use crate::client::connect::{self, ConnectError, Expected, Handshaken};
use crate::client::endpoint::Endpoint;
use tokio::task::JoinSet;
use tokio::time::timeout;

use super::{CONNECT_TIMEOUT, STAGGER};

/// The most addresses that are taken from a member list for one server. A server that is being
/// replaced has two.
const LISTED_MAX: usize = 4;

/// Where one server may be found. Each source of addresses has its own field, so that one source
/// cannot displace the addresses of another.
#[derive(Debug)]
pub(super) struct Addresses {
    /// The server's ID, if known, and the address that is tried first.
    pub(super) current: Endpoint,
    /// The endpoint that the user gave. It is always kept, because the address that the servers
    /// use among themselves may be unreachable from this client.
    configured: Option<Endpoint>,
    /// The addresses in the newest member list.
    listed: Vec<String>,
    /// The address in the latest redirect since that list.
    hinted: Option<String>,
}

/// Whether the process at the current address is the member that has the server's ID.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Occupant {
    MemberOrUnknown,
    /// It has another incarnation: it was replaced, but is still running.
    NotMember,
}

impl Addresses {
    pub(super) fn configured(endpoint: Endpoint) -> Addresses {
        Addresses { configured: Some(endpoint.clone()), ..Addresses::learned(endpoint) }
    }

    pub(super) fn learned(current: Endpoint) -> Addresses {
        Addresses { current, configured: None, listed: Vec::new(), hinted: None }
    }

    pub(super) fn is_configured(&self) -> bool {
        self.configured.is_some()
    }

    pub(super) fn is_listed(&self) -> bool {
        !self.listed.is_empty()
    }

    /// The addresses other than the current one, in the order in which they are tried.
    pub(super) fn alternatives(&self) -> Vec<String> {
        let configured = self.configured.iter().map(|endpoint| &endpoint.address);
        let mut found = Vec::new();
        for address in self.hinted.iter().chain(&self.listed).chain(configured) {
            if *address != self.current.address && !found.contains(address) {
                found.push(address.clone());
            }
        }
        found
    }

    /// Records the address in a redirect. Returns whether it was unknown.
    pub(super) fn hint(&mut self, address: &String) -> bool {
        let is_new = *address != self.current.address && !self.alternatives().contains(address);
        if is_new {
            self.hinted = Some(address.clone());
        }
        is_new
    }

    /// Records the addresses in a newer member list. Returns whether the server has left the
    /// current address.
    pub(super) fn list(&mut self, mut listed: Vec<String>, occupant: Occupant) -> bool {
        listed.truncate(LISTED_MAX);
        let current = &self.current.address;
        // A configured address that was never listed is another route to the server, such as a
        // host name or a forwarded port.
        let is_alias = self.configured.as_ref().is_some_and(|it| it.address == *current)
            && !self.listed.contains(current)
            && occupant == Occupant::MemberOrUnknown;
        let moved_to = listed.first().filter(|_| !is_alias && !listed.contains(current)).cloned();
        (self.listed, self.hinted) = (listed, None);
        moved_to.map(|address| self.current.address = address).is_some()
    }

    /// Forgets what was learned about a configured server that is no longer a member. If the user
    /// gave no ID, any member may take over the address.
    pub(super) fn reset(&mut self) {
        if let Some(configured) = self.configured.take() {
            *self = Addresses::configured(configured);
        }
    }

    /// Takes over the addresses of a learned entry that turned out to be the same server.
    pub(super) fn merge(&mut self, other: Addresses) {
        (self.listed, self.hinted) = (other.listed, Some(other.current.address));
    }
}

/// Connects to the first address at which the expected server responds, and returns that address.
/// If there is none, returns the error of `current`.
pub(super) async fn connect_to_any(
    current: String,
    alternatives: Vec<String>,
    expected: &Expected,
) -> Result<(String, Handshaken), ConnectError> {
    if alternatives.is_empty() {
        let link = connect::connect(&current, expected, CONNECT_TIMEOUT).await?;
        return Ok((current, link));
    }
    let mut untried = std::iter::once(current.clone()).chain(alternatives);
    let (mut attempts, mut error) = (JoinSet::new(), ConnectError::TimedOut(CONNECT_TIMEOUT));
    loop {
        if let Some(address) = untried.next() {
            let expected = expected.clone();
            attempts.spawn(async move {
                let result = connect::connect(&address, &expected, CONNECT_TIMEOUT).await;
                (address, result)
            });
        }
        // An abandoned address may drop packets, so the next one is tried without waiting for it.
        match timeout(STAGGER, attempts.join_next()).await {
            Ok(None) => return Err(error),
            Ok(Some(Ok((address, Ok(link))))) => return Ok((address, link)),
            Ok(Some(Ok((address, Err(failure))))) if address == current => error = failure,
            Ok(Some(_)) | Err(_) => {}
        }
    }
}
