//! The configurations of rustls that are built from the files of `[tls]`. They are loaded as a
//! whole, so that no connection uses a mixture of old and new files. Only revocations are added
//! separately.

use std::collections::{BTreeMap, BTreeSet};
use std::path::PathBuf;
use std::sync::Arc;

use rustls::client::Resumption;
use rustls::crypto::CryptoProvider;
use rustls::pki_types::{CertificateDer, UnixTime};
use rustls::server::danger::ClientCertVerifier;
use rustls::server::{NoServerSessionStorage, WebPkiClientVerifier};
use rustls::version::{TLS12, TLS13};
use rustls::{ClientConfig, ServerConfig, SupportedCipherSuite, SupportedProtocolVersion};

use super::allowed_names::RestrictedVerifier;
use super::key_exchange::X25519MlKem768;
use super::paths::{Files, Paths, ProfilePaths, file_error};
use super::peer_names::{PeerNames, PeerVerifier};
use crate::clock::{unix_now, unix_time};
use crate::config::{TlsProtocol, TlsVersion};
use crate::tls::{
    CLIENT_PROTOCOL, CertificateInfo, Fault, FileError, Identity, PEER_PROTOCOL, bundle_expiry,
    client_bundle_problem, provider, valid_from,
};
use crate::wire::tls::{CertificateExpiry, CertificateUse};

/// The ALPN protocols of HTTP/1.
pub(super) const HTTP1_PROTOCOLS: [&[u8]; 2] = [b"http/1.1", b"http/1.0"];

/// A kind of connection. Each may have its own certificate and CAs.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Purpose {
    /// A client of the binary protocol.
    Client,
    /// A peer that has connected.
    Peer,
    /// A peer that this server has dialed.
    Dial,
    Http,
    /// Like `Http`, but without HTTP/2.
    Metrics,
    /// An HTTP/1 client at `addr`. It gets the settings of `Peer`.
    PeerHttp,
}

/// What a server uses for one kind of connection that it accepts.
#[derive(Debug)]
pub(crate) struct Profile {
    pub(super) config: Arc<ServerConfig>,
    pub(crate) identity: Identity,
    verifier: Option<Arc<dyn ClientCertVerifier>>,
}

impl Profile {
    fn new(
        paths: &ProfilePaths,
        files: &Files,
        protocol: &TlsProtocol,
        alpn: &[&[u8]],
    ) -> Result<Profile, FileError> {
        let (identity, trust) = files.parse(paths)?;
        let (allowed, revoked_serials) = (paths.allowed.clone(), files.revoked_serials(paths)?);
        let verifier = trust.map(|trust| -> Arc<dyn ClientCertVerifier> {
            Arc::new(RestrictedVerifier { chains: trust.clients, allowed, revoked_serials })
        });
        let mut config = ServerConfig::builder_with_provider(restricted_provider(protocol).into())
            .with_protocol_versions(&versions(protocol))
            .map_err(|error| file_error(&paths.identity.cert, error))?
            .with_client_cert_verifier(
                verifier.clone().unwrap_or_else(WebPkiClientVerifier::no_client_auth),
            )
            .with_cert_resolver(identity.resolver());
        config.alpn_protocols = alpn.iter().map(|protocol| protocol.to_vec()).collect();
        // A resumed session skips the verification of certificates, and would outlive a revocation.
        config.session_storage = Arc::new(NoServerSessionStorage {});
        config.send_tls13_tickets = 0;
        Ok(Profile { config: Arc::new(config), identity, verifier })
    }

    fn for_http1(&self) -> Profile {
        let mut config = ServerConfig::clone(&self.config);
        config.alpn_protocols = HTTP1_PROTOCOLS.map(Vec::from).into();
        let (identity, verifier) = (self.identity.clone(), self.verifier.clone());
        Profile { config: Arc::new(config), identity, verifier }
    }

    /// Whether the other side must present a certificate.
    pub(crate) fn requires_certificate(&self) -> bool {
        self.verifier.is_some()
    }
}

/// What a server uses to dial its peers.
#[derive(Debug)]
pub(crate) struct Dialer {
    pub(crate) config: Arc<ClientConfig>,
    pub(super) identity: Identity,
    verifier: Arc<PeerVerifier>,
}

impl Dialer {
    pub(super) fn new(
        paths: &ProfilePaths,
        files: &Files,
        protocol: &TlsProtocol,
        names: &PeerNames,
    ) -> Result<Dialer, FileError> {
        let (identity, trust) = files.parse(paths)?;
        let verifier = Arc::new(PeerVerifier {
            chains: trust.map(|trust| trust.servers),
            names: names.clone(),
            allowed: paths.allowed.clone(),
        });
        let mut config = ClientConfig::builder_with_provider(restricted_provider(protocol).into())
            .with_protocol_versions(&versions(protocol))
            .map_err(|error| file_error(&paths.identity.cert, error))?
            .dangerous()
            .with_custom_certificate_verifier(Arc::clone(&verifier) as _)
            .with_client_cert_resolver(identity.resolver());
        config.alpn_protocols = vec![PEER_PROTOCOL.to_vec()];
        config.resumption = Resumption::disabled();
        Ok(Dialer { config: Arc::new(config), identity, verifier })
    }
}

fn versions(protocol: &TlsProtocol) -> Vec<&'static SupportedProtocolVersion> {
    let all = [(TlsVersion::Tls13, &TLS13), (TlsVersion::Tls12, &TLS12)].into_iter();
    let allowed = protocol.min_version..=protocol.max_version;
    all.filter(|(name, _)| allowed.contains(name)).map(|(_, version)| version).collect()
}

fn restricted_provider(protocol: &TlsProtocol) -> CryptoProvider {
    let (mut provider, listed) = (CryptoProvider::clone(&provider()), &protocol.cipher_suites);
    provider.cipher_suites.retain(|suite| {
        matches!(suite, SupportedCipherSuite::Tls13(_))
            || listed.is_empty()
            || listed.iter().any(|name| suite.suite().as_str() == Some(name))
    });
    provider.kx_groups.insert(0, &X25519MlKem768);
    provider
}

/// Everything that was loaded from the files. A kind of connection without a profile is plaintext.
#[derive(Debug)]
pub(crate) struct Credentials {
    client: Option<Profile>,
    peer: Option<Profile>,
    http: Option<Profile>,
    metrics: Option<Profile>,
    peer_http: Option<Profile>,
    pub(crate) dialer: Option<Dialer>,
    /// The files from which they were built.
    pub(super) files: Files,
    /// When the certificates expire.
    pub(crate) expiries: Vec<CertificateExpiry>,
    /// The Unix time from which the CA files and this server's own chain are valid.
    pub(super) trusted_from: i64,
    pub(crate) world_readable_keys: BTreeSet<PathBuf>,
    /// Why peers with the same CAs would reject this server's certificate.
    pub(crate) peer_problem: Option<rustls::Error>,
    /// A warning for each CA file for clients that has no usable CA, with its cause.
    pub(crate) client_ca_warnings: BTreeMap<String, Fault>,
}

impl Credentials {
    pub(super) fn new(
        paths: &Paths,
        files: &Files,
        names: &PeerNames,
    ) -> Result<Credentials, FileError> {
        let profile = |own: &Option<ProfilePaths>, alpn: &[&[u8]]| {
            own.as_ref().map(|own| Profile::new(own, files, &paths.protocol, alpn)).transpose()
        };
        let client = profile(&paths.client, &[CLIENT_PROTOCOL])?;
        let peer = profile(&paths.peer, &[PEER_PROTOCOL])?;
        let http = profile(&paths.http, &[b"h2", b"http/1.1", b"http/1.0"])?;
        let dialer = paths.dial.as_ref().map(|own| Dialer::new(own, files, &paths.protocol, names));
        let mut credentials = Credentials {
            client,
            peer_http: peer.as_ref().map(Profile::for_http1),
            peer,
            metrics: http.as_ref().map(Profile::for_http1),
            http,
            dialer: dialer.transpose()?,
            files: files.clone(),
            expiries: expiries(paths, files),
            trusted_from: trusted_from(paths, files).unwrap_or(i64::MIN),
            world_readable_keys: files.world_readable_keys.clone(),
            peer_problem: None,
            client_ca_warnings: client_ca_warnings(paths, files),
        };
        credentials.peer_problem = credentials.verify_as_peer(&credentials).err();
        if let Some(time) = credentials.peer_problem.as_ref().and_then(valid_from) {
            credentials.trusted_from = credentials.trusted_from.max(time);
        }
        Ok(credentials)
    }

    /// `None` if such connections are plaintext, or are not accepted but dialed.
    pub(crate) fn profile(&self, purpose: Purpose) -> Option<&Profile> {
        match purpose {
            Purpose::Client => self.client.as_ref(),
            Purpose::Peer => self.peer.as_ref(),
            Purpose::Dial => None,
            Purpose::Http => self.http.as_ref(),
            Purpose::Metrics => self.metrics.as_ref(),
            Purpose::PeerHttp => self.peer_http.as_ref(),
        }
    }

    /// Verifies a chain as a handshake with a client or a peer would.
    pub(super) fn verify(
        &self,
        purpose: Purpose,
        chain: &[CertificateDer<'_>],
    ) -> Result<(), rustls::Error> {
        self.verify_at(purpose, chain, UnixTime::since_unix_epoch(unix_time()))
    }

    /// The same with the validity periods at `time`. Revocations apply whatever their date.
    pub(super) fn verify_at(
        &self,
        purpose: Purpose,
        chain: &[CertificateDer<'_>],
        time: UnixTime,
    ) -> Result<(), rustls::Error> {
        let (leaf, issuers) = chain.split_first().ok_or(rustls::Error::NoCertificatesPresented)?;
        if let (Purpose::Dial, Some(dialer)) = (purpose, &self.dialer) {
            return dialer.verifier.verify_for_any_host(leaf, issuers, time);
        }
        match self.profile(purpose).and_then(|profile| profile.verifier.as_ref()) {
            Some(verifier) => verifier.verify_client_cert(leaf, issuers, time).map(drop),
            None => Ok(()),
        }
    }

    /// The certificates with which this server dials its peers, and accepts them.
    pub(super) fn peer_identities(&self) -> [Option<&Identity>; 2] {
        [self.dialer.as_ref().map(|it| &it.identity), self.peer.as_ref().map(|it| &it.identity)]
    }

    /// Verifies the certificates of `other` as a peer with these CAs would, in both directions.
    pub(super) fn verify_as_peer(&self, other: &Credentials) -> Result<(), rustls::Error> {
        let [Some(dialing), Some(accepting)] = other.peer_identities() else { return Ok(()) };
        self.verify(Purpose::Peer, dialing.chain())?;
        self.verify(Purpose::Dial, accepting.chain())
    }
}

fn client_ca_warnings(paths: &Paths, files: &Files) -> BTreeMap<String, Fault> {
    let warning = |profile: &ProfilePaths| {
        let path = profile.ca.as_ref()?;
        let (subject, fault) = client_bundle_problem(&files.get(path).ok()?.certificates().ok()?)?;
        let path = path.display();
        let text = format!(
            "clients are rejected unless {path} lists their own certificate: {subject:?} {fault}"
        );
        Some((text, fault))
    };
    [&paths.client, &paths.http].into_iter().flatten().filter_map(warning).collect()
}

/// The time from which this server's certificates are valid, and one in every CA file.
fn trusted_from(paths: &Paths, files: &Files) -> Option<i64> {
    let profiles = [&paths.client, &paths.peer, &paths.dial, &paths.http].into_iter().flatten();
    let start = |bundle: &ProfilePaths| {
        let certificates = files.get(bundle.ca.as_ref()?).ok()?.certificates().ok()?;
        let infos = certificates.iter().filter_map(|der| CertificateInfo::parse(der));
        infos.filter(|it| it.not_after >= unix_now()).map(|it| it.not_before).min()
    };
    let own_start = |profile: &ProfilePaths| {
        let chain = files.get(&profile.identity.cert).ok()?.certificates().ok()?;
        Some(CertificateInfo::parse(chain.first()?)?.not_before)
    };
    profiles.filter_map(|it| start(it).max(own_start(it))).max()
}

/// The expiry of each file of certificates. A chain ends with its first certificate that expires,
/// and a bundle of CAs with its last. For the peers' bundle, only the CAs that have issued this
/// server's certificate count, because another CA would not keep the server in the cluster.
fn expiries(paths: &Paths, files: &Files) -> Vec<CertificateExpiry> {
    let Paths { client, peer, dial, http, .. } = paths;
    let [client_cert, peer_cert, dial_cert, http_cert] =
        [client, peer, dial, http].map(|it| it.as_ref().map(|it| &it.identity.cert));
    let [client_ca, dial_ca, http_ca] = [client, dial, http].map(|it| it.as_ref()?.ca.as_ref());
    let listed = [
        (CertificateUse::Server, client_cert),
        (CertificateUse::Peer, peer_cert),
        (CertificateUse::Peer, dial_cert),
        (CertificateUse::Http, http_cert),
        (CertificateUse::Ca, dial_ca),
        (CertificateUse::ClientCa, client_ca),
        (CertificateUse::HttpClientCa, http_ca),
    ];
    let read = |path: &PathBuf| files.get(path).ok()?.certificates().ok();
    let mut seen = BTreeSet::new();
    let expiry = |(used_as, path): (CertificateUse, Option<&PathBuf>)| {
        let path = path.filter(|path| seen.insert((*path).clone()))?;
        let certificates = read(path)?;
        let not_after = match used_as {
            CertificateUse::Ca => {
                let chains = [peer_cert, dial_cert].into_iter().flatten().filter_map(read);
                chains.filter_map(|chain| bundle_expiry(&certificates, &chain)).min()
            }
            _ if used_as.is_ca() => bundle_expiry(&certificates, &[]),
            _ => {
                let infos = certificates.iter().filter_map(|der| CertificateInfo::parse(der));
                infos.map(|info| info.not_after).min()
            }
        }?;
        Some(CertificateExpiry { used_as, file: path.display().to_string(), not_after })
    };
    listed.into_iter().filter_map(expiry).collect()
}
