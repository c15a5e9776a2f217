//! The certificate of `mode = "auto"`. It is kept in the data directory, so that a client can trust
//! that file across restarts.

use std::fs::{self, File, OpenOptions};
use std::io::{self, Write};
use std::os::unix::fs::OpenOptionsExt;
use std::path::Path;

use rcgen::{CertificateParams, DnType, KeyPair};

use super::paths::KeyPairFiles;
use crate::config::host_of;

/// Returns the files in the data directory, and first creates them for the hosts of `addresses` if
/// one is missing.
pub(super) fn ensure(data: &Path, id: &str, addresses: &[&str]) -> io::Result<KeyPairFiles> {
    let directory = data.join("tls");
    let files = KeyPairFiles { cert: directory.join("auto.crt"), key: directory.join("auto.key") };
    if files.cert.try_exists()? && files.key.try_exists()? {
        return Ok(files);
    }
    let hosts = addresses.iter().map(|address| host_of(address)).filter(|host| host.is_ascii());
    let mut hosts: Vec<String> = hosts.chain(["localhost"]).map(str::to_owned).collect();
    hosts.sort();
    hosts.dedup();
    let mut params = CertificateParams::new(hosts).map_err(io::Error::other)?;
    params.distinguished_name.push(DnType::CommonName, format!("self-signed {id}"));
    let key = KeyPair::generate().map_err(io::Error::other)?;
    let cert = params.self_signed(&key).map_err(io::Error::other)?;
    fs::create_dir_all(&directory)?;
    // The certificate is removed first and written last,
    // so a crash never leaves it with another key.
    if files.cert.try_exists()? {
        fs::remove_file(&files.cert)?;
    }
    for (path, text, mode) in
        [(&files.key, key.serialize_pem(), 0o600), (&files.cert, cert.pem(), 0o644)]
    {
        replace(path, &text, mode)?;
        File::open(&directory)?.sync_all()?;
    }
    Ok(files)
}

fn replace(path: &Path, text: &str, mode: u32) -> io::Result<()> {
    let temporary = path.with_added_extension("tmp");
    let mut options = OpenOptions::new();
    let mut file = options.write(true).create(true).truncate(true).mode(mode).open(&temporary)?;
    file.write_all(text.as_bytes())?;
    file.sync_all()?;
    fs::rename(temporary, path)
}
