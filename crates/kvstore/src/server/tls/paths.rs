//! Which files and rules of `[tls]` apply to each kind of connection, and the contents of those
//! files at one time.

use std::collections::{BTreeMap, BTreeSet};
use std::os::unix::fs::PermissionsExt;
use std::path::{Path, PathBuf};

use crate::config::{AllowedNames, KeyPairPaths, PathTemplate, TlsConfig, TlsMode, TlsProtocol};
use crate::tls::revoked::Revoked;
use crate::tls::{FileError, Identity, PemFile, Trust};

/// A certificate and its private key.
#[derive(Clone, Debug)]
pub(super) struct KeyPairFiles {
    pub(super) cert: PathBuf,
    pub(super) key: PathBuf,
}

/// The settings for one kind of connection.
#[derive(Clone, Debug)]
pub(super) struct ProfilePaths {
    pub(super) identity: KeyPairFiles,
    /// The CAs that verify the other side. Without them, it is not verified.
    pub(super) ca: Option<PathBuf>,
    pub(super) crl: Option<PathBuf>,
    pub(super) crl_any_issuer: bool,
    pub(super) allowed: AllowedNames,
}

/// The settings of one server. A kind of connection that has none is plaintext.
#[derive(Debug)]
pub(super) struct Paths {
    pub(super) client: Option<ProfilePaths>,
    pub(super) peer: Option<ProfilePaths>,
    pub(super) dial: Option<ProfilePaths>,
    pub(super) http: Option<ProfilePaths>,
    pub(super) protocol: TlsProtocol,
}

/// A mode is "on", and the configuration has no certificate for it.
#[derive(Debug)]
pub(super) struct NoCertificate;

impl Paths {
    /// Without `self_signed`, the mode "auto" counts as "off".
    pub(super) fn new(
        config: &TlsConfig,
        id: &str,
        self_signed: Option<&KeyPairFiles>,
    ) -> Result<Paths, NoCertificate> {
        let path = |template: Option<&PathTemplate>| template.map(|it| it.path(id));
        let files =
            |pair: &KeyPairPaths| KeyPairFiles { cert: pair.cert.path(id), key: pair.key.path(id) };
        let identity = |mode, own: Option<&KeyPairPaths>| match (mode, own) {
            (TlsMode::Off, _) => Ok(None),
            (_, Some(own)) => Ok(Some(files(own))),
            (TlsMode::Auto, None) => Ok(self_signed.cloned()),
            (TlsMode::On, None) => {
                config.identity.as_ref().map(files).map(Some).ok_or(NoCertificate)
            }
        };
        let policy = &config.peer_policy;
        let is_on = policy.mode == TlsMode::On;
        let accept = identity(policy.mode, config.peer.identity.as_ref())?;
        let peer = accept.map(|identity| ProfilePaths {
            identity,
            ca: path(policy.client_auth.then(|| config.peer_ca())),
            crl: path(config.peer_crl().filter(|_| is_on)),
            crl_any_issuer: config.crl_any_issuer,
            allowed: policy.allowed.clone(),
        });
        let dial = peer.clone().map(|peer| ProfilePaths {
            identity: policy.client_identity.as_ref().map_or(peer.identity, files),
            ca: path(is_on.then(|| config.peer_ca())),
            ..peer
        });
        let for_clients =
            |identity, ca: Option<&PathTemplate>, crl: Option<&PathTemplate>| ProfilePaths {
                identity,
                ca: path(ca.or(config.client_ca.as_ref())),
                crl: path(crl.or(config.crl_for_clients())),
                crl_any_issuer: config.crl_any_issuer,
                allowed: config.allowed.clone(),
            };
        let client = match config.treats_clients_as_peers() {
            true => peer.clone(),
            false => identity(config.mode, None)?.map(|it| for_clients(it, None, None)),
        };
        let http = identity(config.mode, config.http.identity.as_ref())?;
        let http =
            http.map(|it| for_clients(it, config.http.ca.as_ref(), config.http.crl.as_ref()));
        Ok(Paths { client, peer, dial, http, protocol: config.protocol.clone() })
    }

    /// Reads each file once. It waits for the disk.
    pub(super) fn read(&self) -> Files {
        let mut files = Files::default();
        for profile in [&self.client, &self.peer, &self.dial, &self.http].into_iter().flatten() {
            let ProfilePaths { identity: KeyPairFiles { cert, key }, ca, crl, .. } = profile;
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

/// The contents of the files at one time.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) struct Files {
    contents: BTreeMap<PathBuf, Result<PemFile, FileError>>,
    /// For each CRL file, the entries of later versions that could not be loaded as a whole.
    later_revocations: BTreeMap<PathBuf, Revoked>,
    pub(super) world_readable_keys: BTreeSet<PathBuf>,
}

impl Files {
    pub(super) fn get(&self, path: &Path) -> Result<&PemFile, FileError> {
        let file = self.contents.get(path).ok_or_else(|| file_error(path, "it was not read"))?;
        file.as_ref().map_err(Clone::clone)
    }

    /// The certificate of a profile, and the CAs if it verifies the other side.
    pub(super) fn parse(
        &self,
        paths: &ProfilePaths,
    ) -> Result<(Identity, Option<Trust>), FileError> {
        let KeyPairFiles { cert, key } = &paths.identity;
        let identity = Identity::new(self.get(cert)?, self.get(key)?)?;
        let crl = paths.crl.as_ref().map(|crl| self.get(crl)).transpose()?;
        let trust = |ca| Trust::with_revoked(self.get(ca)?, crl, self.revoked_later(paths));
        Ok((identity, paths.ca.as_deref().map(trust).transpose()?))
    }

    fn revoked_later(&self, paths: &ProfilePaths) -> Revoked {
        let revoked = paths.crl.as_ref().and_then(|crl| self.later_revocations.get(crl));
        revoked.cloned().unwrap_or_default()
    }

    /// Returns these files plus the revocations of `newer`, or `None` if that changes nothing. The
    /// previous lists stay in force, because the new ones may cover only the new CAs.
    pub(super) fn with_revocations_of(&self, newer: &Files, paths: &Paths) -> Option<Files> {
        let mut files = self.clone();
        let profiles = [&paths.client, &paths.peer, &paths.dial, &paths.http].into_iter().flatten();
        for (path, ca) in profiles.filter_map(|it| it.crl.as_ref().zip(it.ca.as_ref())) {
            if let Some(lists) = newer.get(path).ok().filter(|it| self.get(path) != Ok(it)) {
                let cas = self.get(ca).and_then(PemFile::certificates).unwrap_or_default();
                // The failed reload is reported anyway.
                let _ =
                    files.later_revocations.entry(path.clone()).or_default().add_lists(lists, &cas);
            }
        }
        Some(files).filter(|files| files != self)
    }

    /// The serial numbers that a profile rejects whichever CA has issued them.
    pub(super) fn revoked_serials(
        &self,
        paths: &ProfilePaths,
    ) -> Result<BTreeSet<Vec<u8>>, FileError> {
        let Some(path) = paths.crl.as_ref().filter(|_| paths.crl_any_issuer) else {
            return Ok(BTreeSet::new());
        };
        let mut revoked = self.revoked_later(paths);
        revoked.add_lists(self.get(path)?, &[])?;
        Ok(revoked.into_serials())
    }
}

pub(super) fn file_error(path: &Path, problem: impl ToString) -> FileError {
    FileError { file: path.display().to_string(), problem: problem.to_string() }
}
