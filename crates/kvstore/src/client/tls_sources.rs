//! Where the certificates of a client come from. These types exist without the `tls` feature too,
//! so that such a build can refuse them instead of connecting in plaintext.

use std::fmt;
use std::path::PathBuf;

use crate::config::SYSTEM_CA;

/// The certificates of a client, before they are read.
#[derive(Clone, Debug, Default)]
pub(crate) struct TlsSources {
    /// The CAs that sign the certificates of servers.
    pub(crate) ca: Option<PemSource>,
    /// The revocation lists of these CAs.
    pub(crate) crl: Option<PemSource>,
    /// The client's certificate and its key.
    pub(crate) identity: Option<(PemSource, PemSource)>,
}

impl TlsSources {
    pub(crate) fn is_empty(&self) -> bool {
        self.ca.is_none() && self.crl.is_none() && self.identity.is_none()
    }

    /// Takes the missing sources from `defaults`.
    pub(crate) fn or(self, defaults: TlsSources) -> TlsSources {
        TlsSources {
            ca: self.ca.or(defaults.ca),
            crl: self.crl.or(defaults.crl),
            identity: self.identity.or(defaults.identity),
        }
    }
}

/// A file, or PEM data in memory.
#[derive(Clone)]
pub(crate) enum PemSource {
    File(PathBuf),
    Bytes(Vec<u8>),
}

impl PemSource {
    /// A file that is found again after the program has changed its working directory.
    pub(crate) fn file(path: PathBuf) -> PemSource {
        let absolute = std::path::absolute(&path).ok().filter(|_| path.as_os_str() != SYSTEM_CA);
        PemSource::File(absolute.unwrap_or(path))
    }
}

/// The bytes may be a private key, so they are not shown.
impl fmt::Debug for PemSource {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            PemSource::File(path) => path.fmt(formatter),
            PemSource::Bytes(bytes) => write!(formatter, "{} bytes of PEM", bytes.len()),
        }
    }
}
