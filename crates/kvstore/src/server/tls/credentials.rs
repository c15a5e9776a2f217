//! The files of `[tls]`, and the configurations of rustls that are built from them. They are
//! loaded as a whole, so that no connection uses a mixture of old and new files.

use std::collections::{BTreeMap, BTreeSet};
use std::os::unix::fs::PermissionsExt;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use rustls::client::Resumption;
use rustls::pki_types::{CertificateDer, UnixTime};
use rustls::server::{NoServerSessionStorage, WebPkiClientVerifier};
use rustls::{ClientConfig, ServerConfig};

use super::peer_names::{PeerNames, PeerVerifier};
use crate::config::{KeyPairPaths, PathTemplate, TlsConfig, TlsOverrides};
use crate::tls::{
    CLIENT_PROTOCOL, CertificateInfo, FileError, Identity, PEER_PROTOCOL, PemFile, Trust, provider,
};
use crate::wire::tls::{CertificateExpiry, CertificateUse};

/// A kind of connection. Each may have its own certificate and CAs.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Purpose {
    /// A client of the binary protocol.
    Client,
    Peer,
    Http,
}

/// The files for one kind of connection.
#[derive(Debug)]
struct ProfilePaths {
    cert: PathBuf,
    key: PathBuf,
    /// The CAs that verify the other side, which needs no certificate without them.
    ca: Option<PathBuf>,
    crl: Option<PathBuf>,
}

/// The files of one server.
#[derive(Debug)]
pub(super) struct Paths {
    client: ProfilePaths,
    peer: ProfilePaths,
    http: ProfilePaths,
}

/// The contents of the files at one time.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Files {
    contents: BTreeMap<PathBuf, Result<PemFile, FileError>>,
    world_readable_keys: BTreeSet<PathBuf>,
}

impl Paths {
    /// `None` if the configuration has no certificate for servers.
    pub(super) fn new(config: &TlsConfig, id: &str) -> Option<Paths> {
        let default = config.identity.as_ref()?;
        let profile = |overrides: &TlsOverrides, ca: Option<&PathTemplate>| {
            let KeyPairPaths { cert, key } = overrides.identity.as_ref().unwrap_or(default);
            let ca = overrides.ca.as_ref().or(ca).map(|ca| ca.path(id));
            let crl = overrides.crl.as_ref().or(config.crl.as_ref()).map(|crl| crl.path(id));
            ProfilePaths { cert: cert.path(id), key: key.path(id), ca, crl }
        };
        Some(Paths {
            client: profile(&TlsOverrides::default(), config.client_ca.as_ref()),
            peer: profile(&config.peer, Some(&config.ca)),
            http: profile(&config.http, config.client_ca.as_ref()),
        })
    }

    /// Reads each file once. It waits for the disk.
    pub(super) fn read(&self) -> Files {
        let mut files = Files { contents: BTreeMap::new(), world_readable_keys: BTreeSet::new() };
        for ProfilePaths { cert, key, ca, crl } in [&self.client, &self.peer, &self.http] {
            for path in [cert, key].into_iter().chain(ca).chain(crl) {
                files.contents.entry(path.clone()).or_insert_with(|| PemFile::read(path));
            }
            if key.metadata().is_ok_and(|it| it.permissions().mode() & 0o004 != 0) {
                files.world_readable_keys.insert(key.clone());
            }
        }
        files
    }
}

impl Files {
    fn get(&self, path: &Path) -> Result<&PemFile, FileError> {
        let file = self.contents.get(path).ok_or_else(|| file_error(path, "it was not read"))?;
        file.as_ref().map_err(Clone::clone)
    }
}

fn file_error(path: &Path, problem: impl ToString) -> FileError {
    FileError { file: path.display().to_string(), problem: problem.to_string() }
}

/// What a server uses for one kind of connection.
#[derive(Debug)]
pub(crate) struct Profile {
    pub(super) config: Arc<ServerConfig>,
    pub(crate) identity: Identity,
    trust: Option<Trust>,
}

impl Profile {
    fn new(paths: &ProfilePaths, files: &Files, protocols: &[&[u8]]) -> Result<Profile, FileError> {
        let identity = Identity::new(files.get(&paths.cert)?, files.get(&paths.key)?)?;
        let crl = paths.crl.as_ref().map(|crl| files.get(crl)).transpose()?;
        let trust = paths.ca.as_ref().map(|ca| Trust::new(files.get(ca)?, crl)).transpose()?;
        let verifier = trust.as_ref().map(|trust| Arc::clone(&trust.clients));
        let mut config = ServerConfig::builder_with_provider(provider())
            .with_safe_default_protocol_versions()
            .map_err(|error| file_error(&paths.cert, error))?
            .with_client_cert_verifier(
                verifier.unwrap_or_else(WebPkiClientVerifier::no_client_auth),
            )
            .with_cert_resolver(identity.resolver());
        config.alpn_protocols = protocols.iter().map(|protocol| protocol.to_vec()).collect();
        // A resumed session skips the verification of certificates, and would outlive a revocation.
        config.session_storage = Arc::new(NoServerSessionStorage {});
        config.send_tls13_tickets = 0;
        Ok(Profile { config: Arc::new(config), identity, trust })
    }

    /// Whether the other side must present a certificate.
    pub(crate) fn requires_certificate(&self) -> bool {
        self.trust.is_some()
    }
}

/// Everything that was loaded from the files.
#[derive(Debug)]
pub(crate) struct Credentials {
    client: Profile,
    peer: Profile,
    http: Profile,
    /// The configuration with which peers are dialed.
    pub(crate) dial: Arc<ClientConfig>,
    /// When the certificates expire.
    pub(crate) expiries: Vec<CertificateExpiry>,
    pub(crate) world_readable_keys: BTreeSet<PathBuf>,
    /// Why peers with the same CAs would reject this server's certificate.
    pub(crate) peer_problem: Option<rustls::Error>,
}

impl Credentials {
    pub(super) fn new(
        paths: &Paths,
        files: &Files,
        names: &PeerNames,
    ) -> Result<Credentials, FileError> {
        let client = Profile::new(&paths.client, files, &[CLIENT_PROTOCOL])?;
        let peer = Profile::new(&paths.peer, files, &[PEER_PROTOCOL])?;
        let http = Profile::new(&paths.http, files, &[b"h2", b"http/1.1", b"http/1.0"])?;
        let failed = |problem: String| file_error(&paths.peer.cert, problem);
        let trust = peer.trust.as_ref().ok_or_else(|| failed("no CA verifies peers".into()))?;
        let verifier = PeerVerifier { chains: Arc::clone(&trust.servers), names: names.clone() };
        let mut dial = ClientConfig::builder_with_provider(provider())
            .with_safe_default_protocol_versions()
            .map_err(|error| failed(error.to_string()))?
            .dangerous()
            .with_custom_certificate_verifier(Arc::new(verifier))
            .with_client_cert_resolver(peer.identity.resolver());
        dial.alpn_protocols = vec![PEER_PROTOCOL.to_vec()];
        dial.resumption = Resumption::disabled();
        let mut credentials = Credentials {
            client,
            peer,
            http,
            dial: Arc::new(dial),
            expiries: expiries(paths, files),
            world_readable_keys: files.world_readable_keys.clone(),
            peer_problem: None,
        };
        let own = credentials.peer.identity.chain();
        credentials.peer_problem = credentials.verify(Purpose::Peer, own).err();
        Ok(credentials)
    }

    pub(crate) fn profile(&self, purpose: Purpose) -> &Profile {
        match purpose {
            Purpose::Client => &self.client,
            Purpose::Peer => &self.peer,
            Purpose::Http => &self.http,
        }
    }

    /// Verifies a chain as a handshake with a client or a peer would.
    pub(super) fn verify(
        &self,
        purpose: Purpose,
        chain: &[CertificateDer<'_>],
    ) -> Result<(), rustls::Error> {
        let Some(trust) = &self.profile(purpose).trust else { return Ok(()) };
        let (leaf, issuers) = chain.split_first().ok_or(rustls::Error::NoCertificatesPresented)?;
        trust.clients.verify_client_cert(leaf, issuers, UnixTime::now()).map(|_| ())
    }
}

/// The expiry of each file of certificates. A chain ends with its first certificate that expires,
/// and a bundle of CAs with its last.
fn expiries(paths: &Paths, files: &Files) -> Vec<CertificateExpiry> {
    let Paths { client, peer, http } = paths;
    let listed = [
        (CertificateUse::Server, Some(&client.cert)),
        (CertificateUse::Peer, Some(&peer.cert)),
        (CertificateUse::Http, Some(&http.cert)),
        (CertificateUse::Ca, peer.ca.as_ref()),
        (CertificateUse::ClientCa, client.ca.as_ref()),
        (CertificateUse::HttpClientCa, http.ca.as_ref()),
    ];
    let mut seen = BTreeSet::new();
    let expiry = |(used_as, path): (CertificateUse, Option<&PathBuf>)| {
        let path = path.filter(|path| seen.insert((*path).clone()))?;
        let certificates = files.get(path).ok()?.certificates().ok()?;
        let ends = certificates.iter().filter_map(|der| CertificateInfo::parse(der));
        let ends = ends.map(|info| info.not_after);
        let not_after = if used_as.is_ca() { ends.max() } else { ends.min() }?;
        Some(CertificateExpiry { used_as, file: path.display().to_string(), not_after })
    };
    listed.into_iter().filter_map(expiry).collect()
}
