//! The `[tls]` table: the files that a server or a client reads its certificates from, and whom a
//! server accepts. The table itself applies to clients, and supplies the defaults for peers.

use std::path::PathBuf;

use super::ConfigLocation;

/// The cipher suites of TLS 1.2 that `cipher_suites` may list.
pub const CIPHER_SUITES: [&str; 6] = [
    "TLS_ECDHE_ECDSA_WITH_AES_128_GCM_SHA256",
    "TLS_ECDHE_ECDSA_WITH_AES_256_GCM_SHA384",
    "TLS_ECDHE_ECDSA_WITH_CHACHA20_POLY1305_SHA256",
    "TLS_ECDHE_RSA_WITH_AES_128_GCM_SHA256",
    "TLS_ECDHE_RSA_WITH_AES_256_GCM_SHA384",
    "TLS_ECDHE_RSA_WITH_CHACHA20_POLY1305_SHA256",
];

/// The value of a CA that stands for the CA bundle of the operating system.
pub(crate) const SYSTEM_CA: &str = "{system}";

/// The `[tls]` table. At most `ca` is required, because a client needs nothing else.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct TlsConfig {
    /// Where the table begins.
    pub place: ConfigLocation,
    /// `tls.mode`: Whether clients use TLS: `"on"`, `"off"`, or `"auto"` for a self-signed
    /// certificate in `tls/auto.crt` of the data directory.
    pub mode: TlsMode,
    /// `tls.cert`, `tls.key`: The server's certificate chain and private key. The certificate must
    /// name the hosts of `addr` and `http`, and allow server and client authentication. Default:
    /// required for servers.
    pub identity: Option<KeyPairPaths>,
    /// `tls.ca`: The CAs that verify servers. Default: required, or `"{system}"` if peers do not
    /// use it.
    pub ca: PathTemplate,
    /// `tls.client_ca`: The CAs that verify clients. If set, every client needs a certificate.
    /// Otherwise, clients on other machines are served only with auth or `--insecure`.
    pub client_ca: Option<PathTemplate>,
    /// `tls.crl`: Certificate revocation lists (CRLs), in PEM or DER. An outdated list stays in
    /// force.
    pub crl: Option<PathTemplate>,
    /// `tls.client_crl`: The CRLs for the certificates of clients. Default: `crl`.
    pub client_crl: Option<PathTemplate>,
    /// `tls.crl_any_issuer`: If `true`, a CRL revokes its serial numbers for every issuer.
    pub crl_any_issuer: bool,
    /// `tls.allowed_cns`, `tls.allowed_hosts`: If set, a client's certificate must have one of
    /// these common names, and be valid for one of these hosts. They require `client_ca`.
    pub allowed: AllowedNames,
    /// `tls.cn_is_user`: If `true`, the common name of a client's certificate is its user.
    /// Otherwise clients must log in.
    pub cn_is_user: bool,
    /// The versions and cipher suites of all connections of a server.
    pub protocol: TlsProtocol,
    /// `tls.transition`: Also accepts plaintext while a cluster moves to TLS: first
    /// `"dial-plaintext"`, then `"accept-plaintext"`.
    pub transition: Option<Transition>,
    /// `tls.peer.cert`, `tls.peer.key`, `tls.peer.ca`, `tls.peer.crl`: Separate files for
    /// connections between servers. Default: as in `[tls]`.
    pub peer: TlsOverrides,
    /// The other keys of `[tls.peer]`.
    pub peer_policy: PeerPolicy,
    /// `tls.http.cert`, `tls.http.key`, `tls.http.client_ca`, `tls.http.crl`: Separate files for
    /// `http`, and for `https://` addresses in `metrics_listen`. Default: as in `[tls]`.
    pub http: TlsOverrides,
    /// `tls.client.cert`, `tls.client.key`: The certificate and key that the client commands of
    /// `kvctl` present.
    pub client: Option<KeyPairPaths>,
}

impl TlsConfig {
    /// Whether servers verify each other's certificates in both directions.
    #[cfg(feature = "client")]
    pub(crate) fn verifies_peers(&self) -> bool {
        self.peer_policy.mode == TlsMode::On && self.peer_policy.client_auth
    }

    /// Whether every peer that connects needs a certificate.
    #[cfg(feature = "server")]
    pub(crate) fn admits_only_verified_peers(&self) -> bool {
        self.verifies_peers() && self.peer_transition().is_none()
    }

    /// The step of the peers' move from plaintext to TLS.
    pub(crate) fn peer_transition(&self) -> Option<Transition> {
        self.peer_policy.transition.or(self.transition)
    }

    /// Whether peers may use plaintext at this entry of `listen`.
    #[cfg(feature = "server")]
    pub(crate) fn accepts_plaintext_peers(&self, listen: &str) -> bool {
        let PeerPolicy { mode, plaintext_listen: only, .. } = &self.peer_policy;
        let is_open = only.is_empty() || only.iter().any(|it| it == listen);
        *mode == TlsMode::Off || self.peer_transition().is_some() && is_open
    }

    /// Whether peers are dialed with TLS, because all are known to accept it.
    #[cfg(feature = "server")]
    pub(crate) fn dials_peers_with_tls(&self) -> bool {
        self.peer_policy.mode != TlsMode::Off
            && self.peer_transition() != Some(Transition::DialPlaintext)
    }

    /// Whether the clients of `addr` get the TLS settings of peers, because their own would let
    /// any client through a port that is otherwise protected.
    #[cfg(feature = "client")]
    pub(crate) fn treats_clients_as_peers(&self) -> bool {
        let PeerPolicy { transition, plaintext_listen, .. } = &self.peer_policy;
        let is_protected =
            self.verifies_peers() && (transition.is_none() || !plaintext_listen.is_empty());
        self.peer_policy.guards_clients && is_protected && self.client_ca.is_none()
    }

    /// Whether the clients of `addr` use TLS.
    #[cfg(feature = "client")]
    pub(crate) fn covers_native_clients(&self) -> bool {
        self.mode != TlsMode::Off || self.treats_clients_as_peers()
    }

    /// The CAs that sign the certificates of peers.
    pub(crate) fn peer_ca(&self) -> &PathTemplate {
        self.peer.ca.as_ref().unwrap_or(&self.ca)
    }

    /// The revocation lists for the certificates of peers.
    pub(crate) fn peer_crl(&self) -> Option<&PathTemplate> {
        self.peer.crl.as_ref().or(self.crl.as_ref())
    }

    /// The revocation lists for the certificates of clients.
    pub(crate) fn crl_for_clients(&self) -> Option<&PathTemplate> {
        self.client_crl.as_ref().or(self.crl.as_ref())
    }
}

/// Whether clients, or peers, use TLS.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum TlsMode {
    /// With the configured certificate.
    On,
    /// Plaintext.
    Off,
    /// With a self-signed certificate that the server creates.
    Auto,
}

impl TlsMode {
    /// The value in the configuration file.
    pub(super) fn name(self) -> &'static str {
        match self {
            TlsMode::On => "on",
            TlsMode::Off => "off",
            TlsMode::Auto => "auto",
        }
    }
}

/// How servers authenticate each other.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct PeerPolicy {
    /// `tls.peer.mode`: Whether peers use TLS. Use the same value on all servers. Default: `"on"`
    /// if this table has `cert`, otherwise as in `[tls]`.
    pub mode: TlsMode,
    /// `tls.peer.client_auth`: If `false`, a peer that connects needs no certificate.
    pub client_auth: bool,
    /// `tls.peer.client_cert`, `tls.peer.client_key`: A separate certificate for connecting to
    /// peers. If you set it, use a CA that signs no clients, or set `allowed_cns`. Default: `cert`,
    /// `key`.
    pub client_identity: Option<KeyPairPaths>,
    /// `tls.peer.names`: Names that a peer's certificate may have instead of the peer's host.
    /// `{id}` is the ID of that peer. With `"*"`, any certificate of the CA may connect as any
    /// member.
    pub names: Vec<String>,
    /// `tls.peer.allowed_cns`, `tls.peer.allowed_hosts`: If set, a peer's certificate must also
    /// have one of these common names, and be valid for one of these hosts.
    pub allowed: AllowedNames,
    /// `tls.peer.check_source`: If `true`, a peer's certificate must name the address from which it
    /// connects.
    pub check_source: bool,
    /// `tls.peer.guards_clients`: If `true`, and there is no `client_ca`, clients of `addr` need a
    /// certificate of the peer CA whenever peers do. Default: `true` unless `[tls] mode` is `"on"`.
    pub guards_clients: bool,
    /// `tls.peer.transition`: A move to TLS for peers only. Default: as in `[tls]`.
    pub transition: Option<Transition>,
    /// `tls.peer.plaintext_listen`: The entries of `listen` that accept plaintext while
    /// `transition` is set. Default: all.
    pub plaintext_listen: Vec<String>,
    /// `tls.peer.dial_http_urls`: If `true`, a server that requires peer certificates still
    /// connects to `http://` peer URLs in plaintext.
    pub dial_http_urls: bool,
}

/// Restricts the certificates that a CA has signed. An empty list restricts nothing.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct AllowedNames {
    /// The common name must be one of these.
    pub common_names: Vec<String>,
    /// The certificate must be valid for one of these host names or IP addresses.
    pub hosts: Vec<String>,
}

/// What a server negotiates.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct TlsProtocol {
    /// `tls.min_version`: The oldest TLS version that a server uses.
    pub min_version: TlsVersion,
    /// `tls.max_version`: The newest TLS version that a server uses.
    pub max_version: TlsVersion,
    /// `tls.cipher_suites`: The cipher suites for TLS 1.2, by their IANA names. Only ECDHE suites
    /// with AES-GCM or ChaCha20 are supported. Default: all.
    pub cipher_suites: Vec<String>,
}

/// A version of TLS.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
#[non_exhaustive]
pub enum TlsVersion {
    /// TLS 1.2.
    Tls12,
    /// TLS 1.3.
    Tls13,
}

impl TlsVersion {
    /// The value in the configuration file.
    pub(super) fn name(self) -> &'static str {
        match self {
            TlsVersion::Tls12 => "1.2",
            TlsVersion::Tls13 => "1.3",
        }
    }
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
    /// The path is from a generated configuration, in which nothing is expanded.
    pub(super) is_literal: bool,
}

impl PathTemplate {
    /// The path for the server with this ID. `{system}` stays as it is, and names no file.
    #[must_use]
    pub fn path(&self, id: &str) -> PathBuf {
        match self.path.as_str() {
            SYSTEM_CA => SYSTEM_CA.into(),
            path if self.is_literal => self.directory.join(path),
            path => self.directory.join(path.replace("{id}", id)),
        }
    }

    /// The CA bundle of the operating system.
    pub(super) fn system_ca() -> PathTemplate {
        PathTemplate { directory: PathBuf::new(), path: SYSTEM_CA.to_owned(), is_literal: false }
    }
}
