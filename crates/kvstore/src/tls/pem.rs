//! Finds the certificates, keys and CRLs in a file. Text around the PEM sections is skipped, as are
//! sections of other kinds, so one file may hold a certificate and its key. A damaged section is an
//! error, because a CA or a CRL must not go missing silently.

use std::borrow::Cow;

use pem::Pem;
use rustls::pki_types::pem::{PemObject, SectionKind};
use rustls::pki_types::{CertificateDer, CertificateRevocationListDer, PrivateKeyDer};
use x509_parser::{parse_x509_certificate, parse_x509_crl};

use super::{FileError, PemFile};
use crate::config::ENCODING_REMEDY;

const CERTIFICATE: &str = "CERTIFICATE";
/// All sections that contain certificates, so that one in an unsupported format is reported.
const CERTIFICATES: [&str; 4] = [CERTIFICATE, "X509 CERTIFICATE", "TRUSTED CERTIFICATE", "PKCS7"];
const CRL: &str = "X509 CRL";
const KEYS: [&str; 3] = ["PRIVATE KEY", "RSA PRIVATE KEY", "EC PRIVATE KEY"];
/// Two dashes in UTF-16 or UTF-32 that were decoded as UTF-8, and in UTF-8 decoded as UTF-16.
const MISDECODED_DASHES: [&str; 3] = ["-\0-", "-\0\0\0-", "\u{2d2d}"];

impl PemFile {
    /// The certificates in the order of the file; there is at least one.
    ///
    /// # Errors
    /// The file has no certificate, or a damaged one.
    pub fn certificates(&self) -> Result<Vec<CertificateDer<'static>>, FileError> {
        let convert = "openssl x509 -inform DER -in FILE -out FILE.pem";
        let sections = self.sections_of(&CERTIFICATES, "certificate", convert)?;
        self.checked(sections, |der| parse_x509_certificate(der).is_ok_and(|it| it.0.is_empty()))
    }

    /// The private key, in PKCS#1, SEC1 or PKCS#8.
    ///
    /// # Errors
    /// The file does not have exactly one key, or the key is encrypted or damaged.
    pub fn private_key(&self) -> Result<PrivateKeyDer<'static>, FileError> {
        let marks = ["-----BEGIN ENCRYPTED", "Proc-Type:"];
        if self.text().lines().any(|line| marks.iter().any(|it| line.trim().starts_with(it))) {
            return Err(self.error(
                "the private key is encrypted; decrypt it with `openssl pkey -in FILE -out NEW`",
            ));
        }
        let convert = "openssl pkey -inform DER -in FILE -out FILE.pem";
        let key = match self.sections_of(&KEYS, "private key", convert)?.as_slice() {
            [key] => SectionKind::try_from(key.tag().as_bytes())
                .ok()
                .and_then(|kind| PrivateKeyDer::from_pem(kind, key.contents().to_vec())),
            _ => None,
        };
        key.ok_or_else(|| self.error("the file contains several private keys; keep only one"))
    }

    /// The public key of the first key or certificate, as a `SubjectPublicKeyInfo` or in PKCS#1.
    ///
    /// # Errors
    /// The file has none of them, or a damaged one.
    pub fn public_key(&self) -> Result<Vec<u8>, FileError> {
        let labels = [["PUBLIC KEY", "RSA PUBLIC KEY", CERTIFICATE], KEYS].concat();
        let convert = "openssl pkey -pubin -inform DER -in FILE -out FILE.pem";
        let key = match self.sections_of(&labels, "key", convert)?.first() {
            Some(key) if key.tag().ends_with("PUBLIC KEY") => Some(key.contents().to_vec()),
            Some(section) if section.tag() == CERTIFICATE => {
                let parsed = parse_x509_certificate(section.contents());
                parsed.ok().map(|(_, it)| it.public_key().raw.to_vec())
            }
            _ => {
                let key = super::provider().key_provider.load_private_key(self.private_key()?);
                key.ok().and_then(|key| key.public_key().map(|public| public.to_vec()))
            }
        };
        key.ok_or_else(|| self.error("the key is damaged or not supported; use its public key"))
    }

    /// The CRLs of a file in PEM, or the one of a file in DER.
    ///
    /// # Errors
    /// The file has no CRL, or a damaged one.
    pub fn revocation_lists(
        &self,
    ) -> Result<Vec<CertificateRevocationListDer<'static>>, FileError> {
        if parse_x509_crl(&self.bytes).is_ok_and(|(rest, _)| rest.is_empty()) {
            return Ok(vec![self.bytes.clone().into()]);
        }
        let sections = self.sections_of(&[CRL], "CRL", "openssl crl -inform DER -in FILE")?;
        self.checked(sections, |der| parse_x509_crl(der).is_ok())
    }

    /// The contents of the sections, if all of them are valid.
    fn checked<T: From<Vec<u8>>>(
        &self,
        sections: Vec<Pem>,
        is_valid: fn(&[u8]) -> bool,
    ) -> Result<Vec<T>, FileError> {
        match sections.iter().zip(1..).find(|(section, _)| !is_valid(section.contents())) {
            None => Ok(sections.into_iter().map(|it| it.into_contents().into()).collect()),
            Some((section, number)) => Err(self.error(format!(
                "{} number {number} is damaged or not plain X.509; copy it again, or convert it \
                 with openssl",
                section.tag()
            ))),
        }
    }

    /// The sections that have one of `labels`, or an error that says what the file has instead.
    fn sections_of(
        &self,
        labels: &[&str],
        wanted: &str,
        convert: &str,
    ) -> Result<Vec<Pem>, FileError> {
        let (found, others): (Vec<_>, Vec<_>) =
            self.sections()?.into_iter().partition(|it| labels.contains(&it.tag()));
        if !found.is_empty() {
            return Ok(found);
        }
        let swapped = "check that the files are not swapped";
        let instead = match others.last().map(Pem::tag) {
            Some(CERTIFICATE) => format!("contains a certificate; {swapped}"),
            Some(CRL) => format!("contains a CRL; {swapped}"),
            Some("OPENSSH PRIVATE KEY") => "contains an SSH key".to_owned(),
            Some(label) if label.ends_with("PRIVATE KEY") => {
                format!("contains a private key; {swapped}")
            }
            Some(label) if label.ends_with("CERTIFICATE REQUEST") => {
                "contains a certificate signing request, which a CA must sign first".to_owned()
            }
            Some(label) => format!("contains \"{:.40}\"", label.escape_debug().to_string()),
            None if self.bytes.trim_ascii().is_empty() => "is empty".to_owned(),
            None if matches!(self.bytes.as_slice(), [0x30, 0x80..=0x84, ..] | [0x30, _, 2, ..]) => {
                format!("is in DER or PKCS#12 instead of PEM; convert DER with `{convert}`")
            }
            None if self.bytes.trim_ascii().starts_with(b"LS0tLS1CRUdJTi") => {
                "is PEM encoded in base64; decode it with `base64 -d`".to_owned()
            }
            None => "is not in PEM format: it has no BEGIN line".to_owned(),
        };
        Err(self.error(format!("expected a {wanted}, but the file {instead}")))
    }

    fn sections(&self) -> Result<Vec<Pem>, FileError> {
        // etcd accepts blank lines in a section, but the parser takes them for the end of headers.
        // Only encrypted keys have headers, so both are removed, along with comments.
        let is_content = |line: &&str| {
            !line.is_empty()
                && !["#", "Proc-Type:", "DEK-Info:"].iter().any(|it| line.starts_with(it))
        };
        let text = self.text();
        let lines = text.split(['\r', '\n']).map(|it| it.trim_start_matches('\u{feff}').trim());
        let lines = Vec::from_iter(lines.filter(is_content));
        let text = lines.join("\n");
        if MISDECODED_DASHES.iter().any(|dashes| text.contains(dashes)) {
            return Err(self.error(format!("a section cannot be decoded; {ENCODING_REMEDY}")));
        }
        // The parser's errors would quote the file, which may contain a key.
        let damaged = |_| {
            let mut starts = text.match_indices("-----BEGIN ").filter_map(|(at, _)| text.get(at..));
            let number = starts.position(|rest| pem::parse(rest).is_err()).unwrap_or(0) + 1;
            self.error(format!("PEM section number {number} is damaged; copy the file again"))
        };
        let sections = pem::parse_many(&text).map_err(damaged)?;
        // The parser skips a section whose marker is missing or has typographic dashes, and accepts
        // one that was disabled by a prefix.
        let plain = text.replace(['–', '—'], "-");
        let has_label = |rest: &&str| rest.starts_with(|it: char| it.is_ascii_uppercase());
        let count = |marker| plain.split(marker).skip(1).filter(has_label).count();
        let begun = lines.iter().filter(|it| it.starts_with("-----") && it.contains("-BEGIN "));
        match [count("--BEGIN "), count("--END "), begun.count()] == [sections.len(); 3] {
            true => Ok(sections),
            false => Err(self.error(
                "a PEM section is incomplete: it needs a `-----BEGIN` line and an `-----END` line; \
                 copy the file again",
            )),
        }
    }

    /// Invalid bytes are harmless in the text around a section, and are invalid base64 in it.
    fn text(&self) -> Cow<'_, str> {
        encoding_rs::UTF_8.decode(&self.bytes).0
    }
}
