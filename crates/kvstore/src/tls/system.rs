//! The CAs of the operating system, from the places where Go's programs, such as etcd, find them.

use std::env;
use std::path::{Path, PathBuf};
use std::sync::{Mutex, PoisonError};
use std::time::{Duration, Instant};

use pem::Pem;
use rustls_native_certs::load_certs_from_paths;
use x509_parser::parse_x509_certificate;

use super::{FileError, PemFile};
use crate::config::SYSTEM_CA;

/// Where Linux distributions and macOS keep their bundle. Only the first that exists is read.
const BUNDLES: [&str; 6] = [
    "/etc/ssl/certs/ca-certificates.crt",
    "/etc/pki/tls/certs/ca-bundle.crt",
    "/etc/ssl/ca-bundle.pem",
    "/etc/pki/tls/cacert.pem",
    "/etc/pki/ca-trust/extracted/pem/tls-ca-bundle.pem",
    "/etc/ssl/cert.pem",
];

const DIRECTORIES: [&str; 2] = ["/etc/ssl/certs", "/etc/pki/tls/certs"];

/// A server looks for changed certificates twice a second, and the directories have hundreds.
const CACHE_TIME: Duration = Duration::from_secs(10);

static CACHE: Mutex<Option<(Instant, PemFile)>> = Mutex::new(None);

impl PemFile {
    /// The CAs in the system's bundle and in its directories of certificates. `SSL_CERT_FILE`
    /// replaces both, and `SSL_CERT_DIR` lists the directories. Damaged certificates are skipped.
    ///
    /// # Errors
    /// No certificate was found.
    pub fn system_cas() -> Result<PemFile, FileError> {
        let mut cache = CACHE.lock().unwrap_or_else(PoisonError::into_inner);
        if let Some((_, cas)) = cache.as_ref().filter(|(at, _)| at.elapsed() < CACHE_TIME) {
            return Ok(cas.clone());
        }
        let variable = |name| env::var_os(name).filter(|value| !value.is_empty());
        let named = variable("SSL_CERT_FILE").map(PathBuf::from);
        let directories = match variable("SSL_CERT_DIR") {
            Some(list) => Vec::from_iter(env::split_paths(&list)),
            // Go would add its directories, but this file may be what keeps other clients out.
            None if named.is_some() => Vec::new(),
            None => Vec::from(DIRECTORIES.map(PathBuf::from)),
        };
        let bundle =
            named.or_else(|| BUNDLES.map(PathBuf::from).into_iter().find(|it| it.exists()));
        let cas = load(bundle.as_deref(), &directories)?;
        Ok(cache.insert((Instant::now(), cas)).1.clone())
    }
}

fn load(bundle: Option<&Path>, directories: &[PathBuf]) -> Result<PemFile, FileError> {
    let found = directories.iter().map(|directory| load_certs_from_paths(None, Some(directory)));
    let found = found.chain([load_certs_from_paths(bundle, None)]).flat_map(|it| it.certs);
    // Only kvctl's own reader decodes a file with a byte order mark.
    let file = bundle.filter(|path| path.as_os_str() != SYSTEM_CA);
    let decoded = file.and_then(|path| PemFile::read(path).ok()?.certificates().ok());
    let found = found.chain(decoded.into_iter().flatten());
    let mut certificates = Vec::from_iter(found.map(|der| der.to_vec()));
    certificates.sort();
    certificates.dedup();
    certificates.retain(|der| parse_x509_certificate(der).is_ok_and(|it| it.0.is_empty()));
    let sections = Vec::from_iter(certificates.into_iter().map(|der| Pem::new("CERTIFICATE", der)));
    let cas = PemFile::from_bytes("the system's CAs", pem::encode_many(&sections));
    if sections.is_empty() {
        let places = bundle.into_iter().chain(directories.iter().map(PathBuf::as_path));
        let places = Vec::from_iter(places.map(|it| it.display().to_string())).join(" or ");
        return Err(cas.error(format!(
            "no certificate can be read from {places}; install the package ca-certificates, or \
             correct SSL_CERT_FILE and SSL_CERT_DIR"
        )));
    }
    Ok(cas)
}

#[cfg(test)]
mod tests {
    use std::fs;

    use super::load;

    #[test]
    fn the_bundle_and_all_directories_count_and_damaged_files_do_not() {
        let root = tempfile::tempdir().unwrap();
        let [bundle, first, absent, second] =
            ["bundle", "first", "absent", "second"].map(|name| root.path().join(name));
        let new = || rcgen::generate_simple_self_signed([]).unwrap().cert.pem();
        let shared = new();
        fs::write(&bundle, new() + &shared).unwrap();
        for directory in [&first, &second] {
            fs::create_dir(directory).unwrap();
            fs::write(directory.join("own.pem"), new()).unwrap();
            fs::write(directory.join("shared"), &shared).unwrap();
            let damaged = "-----BEGIN CERTIFICATE-----\nAAAA\n-----END CERTIFICATE-----\n";
            fs::write(directory.join("damaged.crt"), damaged).unwrap();
        }
        let cas = load(Some(&bundle), &[first, absent.clone(), second]).unwrap();
        assert_eq!(cas.certificates().unwrap().len(), 4);
        let error = load(None, &[absent]).unwrap_err().to_string();
        assert!(error.contains("absent; install"), "{error}");
    }
}
