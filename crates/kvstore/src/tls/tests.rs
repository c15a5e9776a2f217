//! Tests of the loading of files, and a CA for other tests.

use std::path::Path;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::{Duration, UNIX_EPOCH};

use rcgen::{
    BasicConstraints, CertificateParams, CertificateRevocationListParams, CertifiedIssuer, DnType,
    ExtendedKeyUsagePurpose, IsCa, KeyIdMethod, KeyPair, KeyUsagePurpose, RevokedCertParams,
    date_time_ymd,
};
use rustls::pki_types::UnixTime;

use super::{Identity, PemFile, Trust};
use crate::clock::utc_time;
use crate::config::host_of;

/// The files of `testdata/generate`. The CA has a P-521 key, and `CRL` revokes `P521` and `V1`.
pub(crate) mod openssl {
    pub(crate) const CA: &str = include_str!("testdata/ca.pem");
    pub(crate) const P521: &str = include_str!("testdata/p521.pem");
    pub(crate) const V1: &str = include_str!("testdata/v1.pem");
    pub(crate) const BELOW_V1: &str = include_str!("testdata/below-v1.pem");
    pub(crate) const RSA_1024: &str = include_str!("testdata/rsa1024.pem");
    pub(crate) const CRL: &str = include_str!("testdata/crl.pem");
}

/// A certificate authority.
pub(crate) struct Authority(CertifiedIssuer<'static, KeyPair>);

/// What a certificate is issued for.
pub(crate) enum Profile<'a> {
    /// A server on this host.
    Server(&'a str),
    Client,
    Expired,
    NotValidYet,
}

/// A certificate and its key, in PEM.
pub(crate) struct Issued {
    pub(crate) cert: String,
    pub(crate) key: String,
    serial: u64,
}

impl Authority {
    pub(crate) fn new(name: &str) -> Authority {
        let mut params = CertificateParams::default();
        params.distinguished_name.push(DnType::CommonName, name);
        params.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
        params.key_usages = vec![KeyUsagePurpose::KeyCertSign, KeyUsagePurpose::CrlSign];
        Authority(CertifiedIssuer::self_signed(params, KeyPair::generate().unwrap()).unwrap())
    }

    /// The certificate of this CA with another end of validity, in PEM.
    pub(crate) fn pem_until(&self, name: &str, not_after: i64) -> String {
        self.pem_between(name, 0, not_after)
    }

    pub(crate) fn pem_between(&self, name: &str, not_before: i64, not_after: i64) -> String {
        let time = |it: i64| (UNIX_EPOCH + Duration::from_secs(it.try_into().unwrap())).into();
        let mut params = CertificateParams::default();
        params.distinguished_name.push(DnType::CommonName, name);
        params.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
        (params.not_before, params.not_after) = (time(not_before), time(not_after));
        params.self_signed(self.0.key()).unwrap().pem()
    }

    pub(crate) fn pem(&self) -> String {
        self.0.pem()
    }

    pub(crate) fn file(&self) -> PemFile {
        file(self.pem())
    }

    pub(crate) fn issue(&self, common_name: &str, profile: Profile<'_>) -> Issued {
        static SERIAL: AtomicU64 = AtomicU64::new(1);
        let mut params = CertificateParams::default();
        match profile {
            Profile::Server(host) => params = CertificateParams::new([host.to_owned()]).unwrap(),
            Profile::Client => params.extended_key_usages.push(ExtendedKeyUsagePurpose::ClientAuth),
            Profile::NotValidYet => params.not_before = date_time_ymd(3000, 1, 1),
            Profile::Expired => params.not_after = date_time_ymd(2001, 1, 1),
        }
        let (key, serial) = (KeyPair::generate().unwrap(), SERIAL.fetch_add(1, Ordering::Relaxed));
        params.distinguished_name.push(DnType::CommonName, common_name);
        params.serial_number = Some(serial.into());
        let cert = params.signed_by(&key, &self.0).unwrap().pem();
        Issued { cert, key: key.serialize_pem(), serial }
    }

    /// A CRL in PEM.
    pub(crate) fn revoke(&self, certificates: &[&Issued]) -> String {
        let entry = |issued: &&Issued| RevokedCertParams {
            serial_number: issued.serial.into(),
            revocation_time: date_time_ymd(2001, 1, 1),
            reason_code: None,
            invalidity_date: None,
        };
        let params = CertificateRevocationListParams {
            this_update: date_time_ymd(2001, 1, 1),
            next_update: date_time_ymd(2002, 1, 1),
            crl_number: (certificates.len() as u64 + 1).into(),
            issuing_distribution_point: None,
            revoked_certs: certificates.iter().map(entry).collect(),
            key_identifier_method: KeyIdMethod::Sha256,
        };
        params.signed_by(&self.0).unwrap().pem().unwrap()
    }
}

impl Issued {
    pub(crate) fn identity(&self) -> Identity {
        Identity::new(&file(self.cert.as_str()), &file(self.key.as_str())).unwrap()
    }
}

fn file(bytes: impl Into<Vec<u8>>) -> PemFile {
    PemFile::from_bytes("file", bytes)
}

const ENCRYPTED_KEY: &str = "-----BEGIN RSA PRIVATE KEY-----\nProc-Type: 4,ENCRYPTED\n\
    DEK-Info: AES-128-CBC,00\n\nAAAA\n-----END RSA PRIVATE KEY-----\n";

#[test]
fn a_bundle_is_read_however_it_was_saved() {
    let (one, two) = (Authority::new("one").pem(), Authority::new("two").pem());
    let bundle = format!("{one}{two}");
    let expected = file(bundle.as_str()).certificates().unwrap();
    assert_eq!(expected.len(), 2);
    let utf_16 = format!("\u{feff}{bundle}").encode_utf16().flat_map(u16::to_le_bytes).collect();
    for bytes in [
        format!("\u{feff}{one}\u{feff}{two}").into_bytes(),
        bundle.replace('\n', "\r\n").into_bytes(),
        bundle.replace('\n', " \n    ").into_bytes(),
        bundle.replace('\n', "\n\n").into_bytes(),
        bundle.replacen("CERTIFICATE", "X509 CERTIFICATE", 2).into_bytes(),
        format!("#{}\n{bundle}\0", one.replace('\n', "\n#")).into_bytes(),
        format!("{bundle}{ENCRYPTED_KEY}").into_bytes(),
        format!("{}{two}", one.trim_end()).into_bytes(),
        [b"subject=f\xfcr\n", one.as_bytes(), b"```\n", two.as_bytes()].concat(),
        utf_16,
    ] {
        assert_eq!(file(bytes).certificates().unwrap(), expected);
    }
}

#[test]
fn no_section_of_a_bundle_is_skipped() {
    let (one, two) = (Authority::new("one").pem(), Authority::new("two").pem());
    let utf_16 = |text: &str| -> Vec<u8> {
        format!("\u{feff}{text}").encode_utf16().flat_map(u16::to_le_bytes).collect()
    };
    let unusable: [Vec<u8>; 10] = [
        two[..200].into(),
        two[200..].into(),
        format!("#{two}").into(),
        format!("// {two}").into(),
        two.replace("-----", "—–").into(),
        two.replace("-----", "----").into(),
        two.replacen("MII", "M*I", 1).into(),
        two.replacen("MII", "AAA", 1).into(),
        two.replacen("MII", "AAA", 1).replace("CERTIFICATE", "PKCS7").into(),
        utf_16(&two),
    ];
    for section in unusable {
        for parts in [[one.as_bytes(), &section], [&section, one.as_bytes()]] {
            let read = file(parts.concat()).certificates();
            assert!(read.is_err(), "{}", String::from_utf8_lossy(&parts.concat()));
        }
    }
}

#[test]
fn an_unusable_file_is_named_with_its_cause() {
    let ca = Authority::new("ca");
    let [Issued { cert, key, .. }, other] = ["a", "b"].map(|it| ca.issue(it, Profile::Client));
    let der = file(cert.as_str()).certificates().unwrap()[0].to_vec();
    let encrypted = key.replace("PRIVATE KEY", "ENCRYPTED PRIVATE KEY");
    let cases: [(Vec<u8>, &str, &str); 10] = [
        (key.clone().into(), &cert, "swapped"),
        (der, &key, "DER"),
        (Vec::new(), &key, "is empty"),
        (cert[..200].into(), &key, "incomplete"),
        (cert.replacen("MII", "M*I", 1).into(), &key, "damaged"),
        (format!("{}{cert}", ca.pem()).into(), &key, "wrong order"),
        (cert.clone().into(), &other.key, "does not match"),
        (cert.clone().into(), &encrypted, "encrypted"),
        (cert.clone().into(), ENCRYPTED_KEY, "encrypted"),
        (cert.clone().into(), &format!("{key}{}", other.key), "several"),
    ];
    for (cert, key, cause) in cases {
        let error = Identity::new(&file(cert), &file(key)).unwrap_err().to_string();
        assert!(error.starts_with("file: ") && error.contains(cause), "{cause}: {error}");
    }
    let both = file(format!("#{}\n{key}{cert}", ENCRYPTED_KEY.replace('\n', "\n#")));
    assert!(Identity::new(&both, &both).is_ok());
}

#[test]
fn the_latest_crl_counts_and_may_be_in_der() {
    let ca = Authority::new("ca");
    let revoked = ca.issue("eve", Profile::Client);
    let der = file(ca.revoke(&[&revoked])).revocation_lists().unwrap()[0].to_vec();
    for crl in [file(der), file(ca.revoke(&[]) + &ca.revoke(&[&revoked]))] {
        let trust = Trust::new(&ca.file(), Some(&crl)).unwrap();
        let (identity, now) = (revoked.identity(), UnixTime::now());
        let error = trust.clients.verify_client_cert(&identity.chain()[0], &[], now).unwrap_err();
        assert_eq!(error, rustls::CertificateError::Revoked.into());
    }
}

#[test]
fn a_crl_that_another_ca_of_the_same_name_has_signed_is_refused() {
    let (old, new) = (Authority::new("ca"), Authority::new("ca"));
    let crl = file(old.revoke(&[]));
    for bundle in [new.pem(), old.pem() + &new.pem()] {
        let error = Trust::new(&file(bundle), Some(&crl)).unwrap_err();
        assert!(error.problem.contains("has not signed it"), "{error}");
    }
    assert!(Trust::new(&file(old.pem() + &Authority::new("next").pem()), Some(&crl)).is_ok());
}

/// kubeadm's CAs lack that key usage.
#[test]
fn a_root_ca_can_revoke_without_the_key_usage_for_crls() {
    let ca = Authority::new("ca");
    let mut params = CertificateParams::default();
    params.distinguished_name.push(DnType::CommonName, "ca");
    params.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
    params.key_usages = vec![KeyUsagePurpose::KeyCertSign];
    let restricted = file(params.self_signed(ca.0.key()).unwrap().pem());
    let [valid, revoked] = ["ana", "eve"].map(|name| ca.issue(name, Profile::Client));
    let trust = Trust::new(&restricted, Some(&file(ca.revoke(&[&revoked])))).unwrap();
    let verify = |it: &Issued| {
        trust.clients.verify_client_cert(&it.identity().chain()[0], &[], UnixTime::now()).err()
    };
    assert_eq!(verify(&valid), None);
    assert_eq!(verify(&revoked), Some(rustls::CertificateError::Revoked.into()));
}

#[cfg(target_os = "linux")]
#[test]
fn special_files_end_in_an_error() {
    let directory = tempfile::tempdir().unwrap();
    let fifo = directory.path().join("fifo");
    rustix::fs::mkfifoat(rustix::fs::CWD, &fifo, rustix::fs::Mode::RWXU).unwrap();
    for (path, cause) in [
        (fifo.as_path(), "is empty"),
        (Path::new("/dev/zero"), "too large"),
        (directory.path(), "directory"),
        (&directory.path().join("missing"), "does not exist"),
    ] {
        let error = PemFile::read(path).and_then(|file| file.certificates()).unwrap_err();
        assert!(error.problem.contains(cause), "{error}");
    }
}

#[test]
fn hosts_and_times_are_formatted() {
    let hosts = ["kv1:1", "10.0.0.1:1", "[::1]:1", "[fe80::1%2]:1"].map(host_of);
    assert_eq!(hosts, ["kv1", "10.0.0.1", "::1", "fe80::1"]);
    assert_eq!(utc_time(1_000_000_000), "2001-09-09T01:46:40Z");
}
