//! The TLS configuration of a client, which follows changes of its certificate files.

use super::tls_sources::{PemSource, TlsSources};
use crate::tls::{FileError, Identity, PemFile, Trust, client_config};
use rustls::ClientConfig;
use std::fmt;
use std::sync::{Arc, Mutex, PoisonError};

/// Provides the TLS configuration of each new connection.
pub(super) struct Connector {
    sources: TlsSources,
    loaded: Mutex<Loaded>,
}

/// The latest valid configuration, and the files from which it was built.
#[derive(Clone)]
struct Loaded {
    files: Arc<Files>,
    config: Arc<ClientConfig>,
}

/// The contents of [`TlsSources`].
#[derive(PartialEq, Eq)]
struct Files {
    ca: Option<PemFile>,
    crl: Option<PemFile>,
    cert: Option<PemFile>,
    key: Option<PemFile>,
}

impl Connector {
    /// Reads and checks the certificates.
    pub(super) fn load(sources: TlsSources) -> Result<Connector, String> {
        let files = Files::read(&sources, None).map_err(|error| error.to_string())?;
        let loaded = Loaded { config: files.config()?, files: Arc::new(files) };
        Ok(Connector { sources, loaded: Mutex::new(loaded) })
    }

    /// The configuration for a new connection. The files are compared by content, which costs
    /// less than the handshake and does not depend on timestamps. Invalid files leave the previous
    /// configuration in use, because a rotation replaces a certificate and its key in two steps.
    pub(super) fn current(&self) -> Arc<ClientConfig> {
        let lock = || self.loaded.lock().unwrap_or_else(PoisonError::into_inner);
        let Loaded { files: previous, config } = lock().clone();
        let reloaded = match Files::read(&self.sources, Some(&previous)) {
            Ok(files) if files == *previous => return config,
            Ok(files) => files.config().map(|config| (files, config)),
            Err(error) => Err(error.to_string()),
        };
        match reloaded {
            Ok((files, config)) => {
                *lock() = Loaded { files: Arc::new(files), config: Arc::clone(&config) };
                report!(INFO, "reloaded the certificates");
                config
            }
            Err(_error) => {
                report!(WARN, error = %_error, "keeping the previous certificates");
                config
            }
        }
    }
}

impl fmt::Debug for Connector {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.sources.fmt(formatter)
    }
}

impl Files {
    fn read(sources: &TlsSources, previous: Option<&Files>) -> Result<Files, FileError> {
        let (cert, key) = sources.identity.as_ref().map(|(cert, key)| (cert, key)).unzip();
        let read = |name, source, field: fn(&Files) -> &Option<PemFile>| {
            read(name, source, previous.and_then(|files| field(files).as_ref()))
        };
        Ok(Files {
            ca: read("the CA bundle", sources.ca.as_ref(), |files| &files.ca)?,
            crl: read("the CRL", sources.crl.as_ref(), |files| &files.crl)?,
            cert: read("the client certificate", cert, |files| &files.cert)?,
            key: read("the client key", key, |files| &files.key)?,
        })
    }

    fn config(&self) -> Result<Arc<ClientConfig>, String> {
        let ca = self.ca.as_ref().ok_or(
            "TLS needs the CA that signed the servers' certificates; set it with --cacert, \
             KVCTL_CACERT or `ca` in [tls]",
        )?;
        let trust = Trust::new(ca, self.crl.as_ref()).map_err(|error| error.to_string())?;
        let pair = self.cert.as_ref().zip(self.key.as_ref());
        let identity = pair.map(|(cert, key)| Identity::new(cert, key)).transpose();
        let identity = identity.map_err(|error| error.to_string())?;
        client_config(&trust, identity.as_ref()).map(Arc::new).map_err(|error| error.to_string())
    }
}

fn read(
    name: &str,
    source: Option<&PemSource>,
    previous: Option<&PemFile>,
) -> Result<Option<PemFile>, FileError> {
    match source {
        None => Ok(None),
        // A pipe can be read only once.
        Some(PemSource::File(path)) if previous.is_some() && !path.is_file() => {
            Ok(previous.cloned())
        }
        Some(PemSource::File(path)) => PemFile::read(path).map(Some),
        Some(PemSource::Bytes(bytes)) => Ok(Some(PemFile::from_bytes(name, bytes.clone()))),
    }
}
