//! Finds the certificates, keys and CRLs in a file. Text around the PEM sections is skipped, as are
//! sections of other kinds, so one file may hold a certificate and its key. A damaged section is an
//! error, because a CA or a CRL must not go missing silently.

use rustls::pki_types::pem::PemObject;
use rustls::pki_types::{
    CertificateDer, CertificateRevocationListDer, PrivateKeyDer, SubjectPublicKeyInfoDer,
};
use x509_parser::{parse_x509_certificate, parse_x509_crl};

use super::{FileError, PemFile};
use crate::config::decode_wide;

const BEGIN: &str = "-----BEGIN ";
const END: &str = "-----END ";
const DASHES: &str = "-----";

const CERTIFICATE: &str = "CERTIFICATE";
const CRL: &str = "X509 CRL";
const KEYS: [&str; 3] = ["PRIVATE KEY", "RSA PRIVATE KEY", "EC PRIVATE KEY"];

/// The text between a `BEGIN` line and its `END` line.
struct Section {
    label: String,
    body: String,
    /// The number of the `BEGIN` line.
    line: usize,
}

impl PemFile {
    /// The certificates in the order of the file; there is at least one.
    ///
    /// # Errors
    /// The file has no certificate, or a damaged one.
    pub fn certificates(&self) -> Result<Vec<CertificateDer<'static>>, FileError> {
        let convert = "openssl x509 -inform DER -in FILE -out FILE.pem";
        let sections = self.sections_of(&[CERTIFICATE], "certificate", convert)?;
        let decode = |section| {
            let der: CertificateDer<'static> = self.decode(section)?;
            let is_valid = parse_x509_certificate(&der).is_ok();
            is_valid.then_some(der).ok_or_else(|| self.damaged(section))
        };
        sections.iter().map(decode).collect()
    }

    /// The private key, in PKCS#1, SEC1 or PKCS#8.
    ///
    /// # Errors
    /// The file does not have exactly one key, or the key is encrypted or damaged.
    pub fn private_key(&self) -> Result<PrivateKeyDer<'static>, FileError> {
        let is_encrypted = |section: &Section| {
            section.label == "ENCRYPTED PRIVATE KEY" || section.body.contains(",ENCRYPTED")
        };
        if self.sections()?.iter().any(is_encrypted) {
            return Err(self.error(
                "the private key is encrypted; decrypt it with `openssl pkey -in FILE -out NEW`",
            ));
        }
        let convert = "openssl pkey -inform DER -in FILE -out FILE.pem";
        match self.sections_of(&KEYS, "private key", convert)?.as_slice() {
            [section] => self.decode(section),
            _ => Err(self.error("the file contains several private keys; keep only one")),
        }
    }

    /// The public key of the first key or certificate, as a `SubjectPublicKeyInfo` or in PKCS#1.
    ///
    /// # Errors
    /// The file has none of them, or a damaged one.
    pub fn public_key(&self) -> Result<Vec<u8>, FileError> {
        const PUBLIC_KEY: &str = "PUBLIC KEY";
        let labels = [[PUBLIC_KEY, "RSA PUBLIC KEY", CERTIFICATE], KEYS].concat();
        let convert = "openssl pkey -pubin -inform DER -in FILE -out FILE.pem";
        let key = match self.sections_of(&labels, "key", convert)?.into_iter().next() {
            Some(section) if section.label.ends_with(PUBLIC_KEY) => {
                let section = Section { label: PUBLIC_KEY.to_owned(), ..section };
                Some(self.decode::<SubjectPublicKeyInfoDer<'_>>(&section)?.to_vec())
            }
            Some(section) if section.label == CERTIFICATE => {
                let der: CertificateDer<'_> = self.decode(&section)?;
                parse_x509_certificate(&der).ok().map(|(_, it)| it.public_key().raw.to_vec())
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
        let decode = |section| {
            let der: CertificateRevocationListDer<'static> = self.decode(section)?;
            let is_valid = parse_x509_crl(&der).is_ok();
            is_valid.then_some(der).ok_or_else(|| self.damaged(section))
        };
        sections.iter().map(decode).collect()
    }

    /// The sections that have one of `labels`, or an error that says what the file has instead.
    fn sections_of(
        &self,
        labels: &[&str],
        wanted: &str,
        convert: &str,
    ) -> Result<Vec<Section>, FileError> {
        let (found, others): (Vec<_>, Vec<_>) =
            self.sections()?.into_iter().partition(|it| labels.contains(&it.label.as_str()));
        if !found.is_empty() {
            return Ok(found);
        }
        let swapped = "check that the files are not swapped";
        let instead = match others.last().map(|section| section.label.as_str()) {
            Some(CERTIFICATE) => format!("contains a certificate; {swapped}"),
            Some(CRL) => format!("contains a CRL; {swapped}"),
            Some("OPENSSH PRIVATE KEY") => "contains an SSH key".to_owned(),
            Some(label) if label.ends_with("PRIVATE KEY") => {
                format!("contains a private key; {swapped}")
            }
            Some(label) if label.ends_with("CERTIFICATE REQUEST") => {
                "contains a certificate signing request, which a CA must sign first".to_owned()
            }
            Some(label) => format!("contains \"{label}\""),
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

    fn sections(&self) -> Result<Vec<Section>, FileError> {
        let text = decode_wide(&self.bytes);
        let text = text.unwrap_or_else(|| String::from_utf8_lossy(&self.bytes).into_owned());
        // Concatenated files may have a byte-order mark in the middle, or lack a final newline.
        let text = text.replace('\u{feff}', "").replace("\r\n", "\n").replace('\r', "\n");
        let text = text.replace("----------BEGIN ", "-----\n-----BEGIN ");
        let (mut sections, mut open) = (Vec::new(), None::<Section>);
        for (line, number) in text.lines().map(str::trim).zip(1..) {
            let has_marker = line.contains(BEGIN) || line.contains(END);
            match (&mut open, label_after(BEGIN, line)) {
                (None, Some(label)) => {
                    let (label, body) = (label.to_owned(), String::new());
                    open = Some(Section { label, body, line: number });
                }
                (None, None) if has_marker && !line.starts_with('#') => {
                    return Err(self.error(format!(
                        "line {number} is not valid PEM; each section needs a BEGIN and an END \
                         marker, each on a line of its own"
                    )));
                }
                (None, None) => {}
                (Some(section), _) if label_after(END, line) == Some(&section.label) => {
                    sections.extend(open.take());
                }
                (Some(_), _) if has_marker => break,
                (Some(section), _) => section.body.push_str(line),
            }
        }
        match open {
            None => Ok(sections),
            Some(Section { label, line, .. }) => Err(self.error(format!(
                "the {label} that begins on line {line} has no END line; the file is incomplete"
            ))),
        }
    }

    fn decode<T: PemObject>(&self, section: &Section) -> Result<T, FileError> {
        let Section { label, body, .. } = section;
        let canonical = format!("{BEGIN}{label}{DASHES}\n{body}\n{END}{label}{DASHES}\n");
        T::from_pem_slice(canonical.as_bytes()).map_err(|_| self.damaged(section))
    }

    fn damaged(&self, Section { label, line, .. }: &Section) -> FileError {
        self.error(format!(
            "the {label} that begins on line {line} is damaged; copy the file again"
        ))
    }
}

/// The label of a `BEGIN` or `END` line. Errors show it, so it cannot be arbitrary text.
fn label_after<'a>(marker: &str, line: &'a str) -> Option<&'a str> {
    let label = line.strip_prefix(marker)?.strip_suffix(DASHES)?;
    let is_allowed = |it: char| it.is_ascii_uppercase() || it.is_ascii_digit() || it == ' ';
    (label.len() <= 40 && label.chars().all(is_allowed)).then_some(label)
}
