//! The URLs through which a listed address is reached, for members with several network interfaces
//! or with different schemes. Raft does not interpret them. They are part of the configuration,
//! because a restarted server needs them before it knows which entries are committed.

use std::sync::Arc;

use serde::{Deserialize, Serialize};

use crate::node::Node;
use crate::node::membership::{Configuration, ConfigurationError, ReservationChange};

/// The maximum total size of the URLs of a configuration, including their addresses.
const BYTES_MAX: usize = 8 << 10;

/// The URLs of the member or the reservation at an address.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[non_exhaustive]
pub struct AddressUrls {
    /// The address in the configuration.
    pub address: String,
    /// At least one URL.
    pub urls: Vec<String>,
}

impl AddressUrls {
    /// The URLs of `address`.
    #[must_use]
    pub fn new(address: impl Into<String>, urls: Vec<String>) -> Self {
        Self { address: address.into(), urls }
    }

    fn is_for(&self, address: &str) -> bool {
        self.address.eq_ignore_ascii_case(address)
    }

    fn bytes(&self) -> usize {
        self.urls.iter().chain([&self.address]).map(|text| 2 + text.len()).sum()
    }
}

impl Configuration {
    /// The URLs of all addresses that have any.
    #[must_use]
    pub fn urls(&self) -> &[AddressUrls] {
        self.urls.as_deref().map_or(&[], Vec::as_slice)
    }

    /// The URLs of an address, if any were recorded.
    #[must_use]
    pub fn urls_of(&self, address: &str) -> Option<&[String]> {
        self.urls().iter().find(|it| it.is_for(address)).map(|it| it.urls.as_slice())
    }

    /// This configuration with other URLs for some of its addresses.
    ///
    /// # Errors
    /// An address is not listed or has no URL, or the URLs are too long.
    pub fn with_urls(mut self, changes: &[AddressUrls]) -> Result<Self, ConfigurationError> {
        for change in changes {
            if change.urls.is_empty() || !self.lists_address_of(change) {
                let text = "a list of URLs is empty, or its address is not listed";
                return Err(ConfigurationError::Malformed(text.to_owned()));
            }
            let urls = Arc::make_mut(self.urls.get_or_insert_default());
            urls.retain(|it| !it.is_for(&change.address));
            urls.push(change.clone());
        }
        match self.urls().iter().map(AddressUrls::bytes).sum() {
            0..=BYTES_MAX => Ok(self),
            bytes => Err(ConfigurationError::Malformed(format!(
                "the URLs of all members are too long: {bytes} bytes (limit {BYTES_MAX})"
            ))),
        }
    }

    /// A later member at the same address must not inherit the URLs of a removed one.
    pub(super) fn drop_unused_urls(&mut self) {
        let mut urls = self.urls().to_vec();
        urls.retain(|it| self.lists_address_of(it));
        self.urls = (!urls.is_empty()).then(|| Arc::new(urls));
    }

    fn lists_address_of(&self, urls: &AddressUrls) -> bool {
        self.addresses().any(|(_, address)| urls.is_for(address))
            || self.reservation_at(&urls.address).is_some()
    }
}

impl Node {
    /// Begins a change that records URLs, and returns whether it has begun. The end of the change
    /// is not reported. All members must support [`ReservationChange::SetUrls`].
    pub fn record_urls(&mut self, urls: Vec<AddressUrls>) -> bool {
        let change = ReservationChange::SetUrls(urls, None);
        let has_begun = self.begin_checked(|current| current.joint_reserving(&change)).is_ok();
        self.assert_invariants();
        has_begun
    }
}
