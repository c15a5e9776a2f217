//! The certificates that CRLs have revoked.

use std::collections::{BTreeMap, BTreeSet};

use rustls::pki_types::CertificateDer;
use x509_parser::certificate::X509Certificate;
use x509_parser::extensions::ParsedExtension;
use x509_parser::parse_x509_crl;

use super::credentials::crl_problem;
use super::{FileError, PemFile};

/// Serial numbers by the name of their issuer. Every entry of a list counts, whatever distribution
/// point the list or the certificate names, because the operator has configured that list.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct Revoked(BTreeMap<Vec<u8>, BTreeSet<Vec<u8>>>);

impl Revoked {
    /// Adds the entries of the lists in a file, except lists that name one of `cas` as their issuer
    /// and lack its signature.
    pub(crate) fn add_lists(
        &mut self,
        file: &PemFile,
        cas: &[CertificateDer<'_>],
    ) -> Result<(), FileError> {
        for der in file.revocation_lists()?.into_iter().filter(|it| crl_problem(it, cas).is_none())
        {
            let (_, crl) = parse_x509_crl(&der).map_err(|error| file.error(error.to_string()))?;
            for entry in crl.iter_revoked_certificates() {
                self.insert(crl.issuer().as_raw(), entry.raw_serial());
            }
        }
        Ok(())
    }

    pub(super) fn insert(&mut self, issuer: &[u8], serial: &[u8]) {
        self.0.entry(issuer.to_vec()).or_default().insert(serial.to_vec());
    }

    pub(super) fn contains(&self, certificate: &X509Certificate<'_>) -> bool {
        let serials = self.0.get(certificate.issuer().as_raw());
        serials.is_some_and(|serials| serials.contains(certificate.raw_serial()))
    }

    /// Like [`contains`](Self::contains), for an issuer. A root is not revoked by its own list,
    /// because it may have the same serial number as one of its leaves.
    pub(super) fn contains_issuer(&self, ca: &X509Certificate<'_>) -> bool {
        self.contains(ca) && !is_root(ca)
    }

    /// The serial numbers of all issuers.
    #[cfg(feature = "server")]
    pub(crate) fn into_serials(self) -> BTreeSet<Vec<u8>> {
        self.0.into_values().flatten().collect()
    }
}

/// A CA with a new key may have the name of its issuer. The key identifiers tell it from a root.
fn is_root(ca: &X509Certificate<'_>) -> bool {
    let (mut own_key, mut issuer_key) = (None, None);
    for extension in ca.extensions() {
        match extension.parsed_extension() {
            ParsedExtension::SubjectKeyIdentifier(it) => own_key = Some(it),
            ParsedExtension::AuthorityKeyIdentifier(it) => issuer_key = it.key_identifier.as_ref(),
            _ => {}
        }
    }
    ca.issuer().as_raw() == ca.subject().as_raw()
        && own_key.zip(issuer_key).is_none_or(|(own, issuer)| own == issuer)
}
