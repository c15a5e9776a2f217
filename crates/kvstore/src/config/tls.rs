//! The `[tls]` table: the files that a server or a client reads its certificates from.

use std::path::PathBuf;

use super::ConfigLocation;

/// The `[tls]` table. Only `ca` is required, because a client needs nothing else.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct TlsConfig {
    /// Where the table begins.
    pub place: ConfigLocation,
    /// The certificate of a server on both addresses and as a peer.
    pub identity: Option<KeyPairPaths>,
    /// The CAs that sign the certificates of servers.
    pub ca: PathTemplate,
    /// The CAs that sign the certificates of clients. If it is set, clients must present one.
    pub client_ca: Option<PathTemplate>,
    /// The certificate revocation lists.
    pub crl: Option<PathTemplate>,
    /// The step of a move from plaintext to TLS.
    pub transition: Option<Transition>,
    /// `[tls.peer]`.
    pub peer: TlsOverrides,
    /// `[tls.peer] names`: names that a peer's certificate may have instead of the peer's host.
    /// `{id}` stands for the ID of that peer.
    pub peer_names: Vec<String>,
    /// `[tls.http]`.
    pub http: TlsOverrides,
    /// `[tls.client]`: the certificate that client commands present.
    pub client: Option<KeyPairPaths>,
}

/// The files that replace those of `[tls]` for one kind of connection.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct TlsOverrides {
    /// The certificate of this server.
    pub identity: Option<KeyPairPaths>,
    /// The CAs that verify the other side: `ca` for peers, `client_ca` for the HTTP address.
    pub ca: Option<PathTemplate>,
    /// The certificate revocation lists.
    pub crl: Option<PathTemplate>,
}

/// A certificate and its private key.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct KeyPairPaths {
    /// The certificate, followed by any intermediate certificates.
    pub cert: PathTemplate,
    /// The private key.
    pub key: PathTemplate,
}

/// A step of the move from plaintext to TLS. In both, a server accepts plaintext and TLS.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum Transition {
    /// Some servers do not accept TLS yet, so peers are dialed in plaintext.
    DialPlaintext,
    /// All servers accept TLS, so peers are dialed with it.
    AcceptPlaintext,
}

impl Transition {
    /// The value in the configuration file.
    #[must_use]
    pub fn name(self) -> &'static str {
        match self {
            Transition::DialPlaintext => "dial-plaintext",
            Transition::AcceptPlaintext => "accept-plaintext",
        }
    }
}

/// A path in which `{id}` stands for the ID of a server.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct PathTemplate {
    /// The directory of the configuration file, at which a relative path starts.
    pub(super) directory: PathBuf,
    pub(super) path: String,
}

impl PathTemplate {
    /// The path for the server with this ID.
    #[must_use]
    pub fn path(&self, id: &str) -> PathBuf {
        self.directory.join(self.path.replace("{id}", id))
    }
}
