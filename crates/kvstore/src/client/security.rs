//! How a client secures its connections: the sources of its certificates, and its login.

use super::error::ClientError;
use super::login::Account;
#[cfg(feature = "tls")]
use super::tls::Connector;
use super::tls_sources::TlsSources;
use crate::wire::auth::Secret;
use std::sync::Arc;

/// Why a password was not sent.
pub(super) const PLAINTEXT_PASSWORD: &str = "the password was not sent, because it would cross the \
    network in plaintext; give the CA with --cacert, or allow that with http:// on every address \
    or with --plaintext-password";

/// The TLS settings and the login of a client. Clones share the certificates that were loaded.
#[derive(Clone, Debug, Default)]
pub(crate) struct Security {
    /// If it is set, every connection uses TLS, whichever server or redirect named the address.
    #[cfg(feature = "tls")]
    pub(super) tls: Option<Arc<Connector>>,
    /// If it is set, every connection logs in before its first request.
    pub(super) account: Option<Arc<Account>>,
    /// Whether a password may cross a network without TLS.
    pub(crate) allows_plaintext_password: bool,
}

impl Security {
    /// Whether the connections use TLS.
    pub(crate) fn has_tls(&self) -> bool {
        #[cfg(feature = "tls")]
        return self.tls.is_some();
        #[cfg(not(feature = "tls"))]
        false
    }

    /// Sets the login of all connections.
    pub(crate) fn set_login(&mut self, user: String, password: Secret) {
        self.account = Some(Arc::new(Account { user, password }));
    }

    /// Loads the certificates, if there are any.
    pub(crate) fn load_tls(&mut self, sources: TlsSources) -> Result<(), ClientError> {
        if sources.is_empty() {
            return Ok(());
        }
        #[cfg(feature = "tls")]
        {
            self.tls = Some(Arc::new(Connector::load(sources).map_err(ClientError::Invalid)?));
            Ok(())
        }
        #[cfg(not(feature = "tls"))]
        Err(ClientError::Invalid(
            "TLS is configured, but this program was built without it; enable the cargo feature \
             `tls` of kvstore"
                .to_owned(),
        ))
    }
}
