//! Watches the files of `[tls]`, and replaces the credentials when they change. It compares their
//! contents, which works for every way of replacing a file, including a swap of symbolic links.
//! All reading and parsing happens on helper threads.

use std::io;
use std::iter::zip;
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use rustls::CertificateError::{ExpiredContext, Revoked};
use rustls::pki_types::ServerName;
use tokio::sync::Notify;
use tokio::time::{sleep, timeout};

use super::credentials::Purpose;
use super::paths::Files;
use super::{Credentials, Rejections, ServerTls};
use crate::clock::{unix_now, utc_time};
use crate::config::{Config, host_of};
use crate::server::events;
use crate::server::state::{Server, SharedServer};
use crate::tls::{
    CertificateInfo, Identity, PemFile, Remote, explain_tls, valid_from, verify_host,
};

const CHECK_INTERVAL: Duration = Duration::from_millis(500);
/// Files are loaded only if they stay the same for this long, because they may be half written.
const SETTLE_TIME: Duration = Duration::from_millis(100);

/// Checks the files periodically, and whenever `requested` is notified.
pub(crate) async fn run(server: SharedServer, requested: Arc<Notify>) {
    let Some(tls) = server.borrow().tls.clone() else { return };
    let rejections = server.borrow().rejections.clone();
    let mut is_requested = false;
    tls.own_host.replace(host_of(&server.borrow().local.address).to_owned());
    // Helper threads fail only when the runtime shuts down.
    while let Ok(outcome) = tls.reload(is_requested).await {
        match outcome {
            Outcome::Unchanged => {}
            Outcome::Loaded => {
                let expiries = &tls.credentials().expiries;
                server.borrow().events.log(events::tls::reloaded(expiries));
            }
            // Warning `tls-reload-failed`: The changed TLS files cannot be loaded. The previous
            // ones stay in use.
            Outcome::Failed(text) => server.borrow().events.warn("tls-reload-failed", text),
        }
        tls.verify_sessions(&rejections).await;
        read_addresses(&server, &tls).await;
        {
            let Server { authorizer, local, peers, .. } = &mut *server.borrow_mut();
            authorizer.announce_committed_members(local, peers);
        }
        is_requested = timeout(CHECK_INTERVAL, requested.notified()).await.is_ok();
    }
}

#[derive(Debug, PartialEq, Eq)]
pub(super) enum Outcome {
    Unchanged,
    Loaded,
    /// The previous credentials stay in use, with any new revocations.
    Failed(String),
}

impl ServerTls {
    /// Loads the files if they have changed, or if that `is_requested`.
    pub(super) async fn reload(&self, is_requested: bool) -> io::Result<Outcome> {
        let files = self.read_files().await?;
        let is_due = self.retry_at.get().is_some_and(|time| time <= unix_now());
        if !is_requested && !is_due && files == *self.files.borrow() {
            return Ok(Outcome::Unchanged);
        }
        sleep(SETTLE_TIME).await;
        if files != self.read_files().await? {
            return Ok(Outcome::Unchanged);
        }
        let (paths, names, previous) =
            (Arc::clone(&self.paths), self.names.clone(), self.credentials());
        let host = self.own_host.borrow().clone();
        let load = move || {
            let loaded = Credentials::new(&paths, &files, &names).map_err(|it| it.to_string());
            let loaded = loaded.and_then(|loaded| reject_if_worse(loaded, &previous));
            (loaded.and_then(|loaded| reject_if_host_is_lost(loaded, &previous, &host)), files)
        };
        let (loaded, files) = self.lanes.reloads.spawn(load).await?;
        self.retry_at.set(None);
        let loaded = loaded.and_then(|loaded| self.postpone_if_early(loaded));
        if loaded.is_err() {
            self.add_revocations(files.clone()).await?;
        }
        self.files.replace(files);
        let failure = loaded.map(|loaded| self.credentials.replace(Arc::new(loaded))).err();
        let failure = failure.map(|error| {
            format!("cannot reload the TLS files, so the previous ones stay in use: {error}")
        });
        self.reload_error.replace(failure.clone());
        Ok(failure.map_or(Outcome::Loaded, Outcome::Failed))
    }

    /// Applies the CRLs among files that were not loaded. A problem with another file must not keep
    /// a revoked certificate working.
    async fn add_revocations(&self, newer: Files) -> io::Result<()> {
        let (paths, names, previous) =
            (Arc::clone(&self.paths), self.names.clone(), self.credentials());
        let load = move || {
            let files = previous.files.with_revocations_of(&newer, &paths)?;
            Credentials::new(&paths, &files, &names).ok()
        };
        if let Some(credentials) = self.lanes.reloads.spawn(load).await? {
            self.credentials.replace(Arc::new(credentials));
        }
        Ok(())
    }

    /// Keeps the previous files until the new ones are valid, because every handshake would fail.
    fn postpone_if_early(&self, loaded: Credentials) -> Result<Credentials, String> {
        if loaded.trusted_from <= unix_now().max(self.credentials().trusted_from) {
            return Ok(loaded);
        }
        self.retry_at.set(Some(loaded.trusted_from));
        let time = utc_time(loaded.trusted_from);
        Err(format!("a certificate is not valid before {time}; it will be loaded then"))
    }

    async fn read_files(&self) -> io::Result<Files> {
        let paths = Arc::clone(&self.paths);
        self.lanes.reloads.spawn(move || paths.read()).await
    }

    /// Closes the connections whose certificates the current credentials do not accept.
    pub(super) async fn verify_sessions(&self, rejections: &Rejections) {
        let (credentials, rejections) = (self.credentials(), rejections.clone());
        let sessions = self.sessions.take_unverified(&credentials);
        if !sessions.is_empty() {
            let verify =
                move || sessions.iter().for_each(|it| it.verify(&credentials, &rejections));
            let _ = self.lanes.reloads.spawn(verify).await;
        }
    }
}

/// Rejects files that would cut this server off from its peers. A fault that the previous files
/// share does not keep a new CRL or CA from being loaded, and neither does a revocation.
/// A renewal is loaded as it would be at startup, because the previous certificate will expire.
fn reject_if_worse(loaded: Credentials, previous: &Credentials) -> Result<Credentials, String> {
    let mut changed = loaded.expiries.iter().filter(|it| !previous.expiries.contains(it));
    // The expiry of a bundle is that of its CAs, and it may also list valid leaves.
    let has_valid_certificate = |file: &str| {
        let bundle = loaded.files.get(file.as_ref()).and_then(PemFile::certificates);
        let mut infos = bundle.iter().flatten().filter_map(|der| CertificateInfo::parse(der));
        infos.any(|it| it.not_after >= unix_now())
    };
    let expired = changed.find(|it| {
        it.not_after < unix_now() && !(it.used_as.is_ca() && has_valid_certificate(&it.file))
    });
    if let Some(it) = expired {
        return Err(format!("{}: the certificate expired at {}", it.file, utc_time(it.not_after)));
    }
    let is_renewed = zip(loaded.peer_identities(), previous.peer_identities())
        .all(|(new, old)| is_renewal(new, old));
    if is_renewed && loaded.verify_as_peer(previous).is_ok() {
        return Ok(loaded);
    }
    // The previous files are verified again, because their CA may have expired since their load.
    match loaded.peer_problem.as_ref().filter(|_| previous.verify_as_peer(previous).is_ok()) {
        None | Some(rustls::Error::InvalidCertificate(Revoked | ExpiredContext { .. })) => {
            Ok(loaded)
        }
        Some(error) if valid_from(error).is_some() => Ok(loaded),
        Some(error) => Err(format!(
            "other servers would reject this server as a peer: {}",
            explain_tls(error, Remote::Server)
        )),
    }
}

/// Rejects the certificate of another server or of a client, copied into place by mistake.
fn reject_if_host_is_lost(
    loaded: Credentials,
    previous: &Credentials,
    host: &str,
) -> Result<Credentials, String> {
    let Ok(name) = ServerName::try_from(host) else { return Ok(loaded) };
    let [new, old] = [&loaded, previous].map(|credentials| {
        let profile = credentials.profile(Purpose::Client).or(credentials.profile(Purpose::Peer));
        profile.map(|profile| &profile.identity)
    });
    let names_host = |identity: Option<&Identity>| {
        identity.and_then(|it| it.chain().first()).is_some_and(|it| verify_host(it, &name).is_ok())
    };
    if names_host(old) && !names_host(new) && !is_renewal(new, old) {
        return Err(format!("the new certificate is not valid for this server's host, {host}"));
    }
    Ok(loaded)
}

/// Whether two certificates are for the same server: they have the same common name, or share a
/// host other than those that every machine has.
fn is_renewal(new: Option<&Identity>, old: Option<&Identity>) -> bool {
    let [Some(new), Some(old)] = [new, old].map(|it| it?.info()) else { return false };
    let mut shared = new.hosts.iter().filter(|host| old.hosts.contains(host));
    new.common_name.is_some() && new.common_name == old.common_name
        || shared.any(|host| !["localhost", "127.0.0.1", "::1"].contains(&host.as_str()))
}

/// Reads the servers' addresses from the configuration file again. They decide which certificates
/// may speak for a server, so an operator can admit a moved server without restarting the others.
async fn read_addresses(server: &SharedServer, tls: &ServerTls) {
    let Some(path) = server.borrow().settings.config.file().map(Path::to_owned) else { return };
    let read = |path: &Path| path.is_file().then(|| Config::load(path).ok()).flatten();
    // A file that is being written may be invalid for a moment.
    if let Ok(Some(config)) = tls.lanes.reloads.spawn(move || read(&path)).await {
        let Server { authorizer, local, .. } = &mut *server.borrow_mut();
        authorizer.set_configured_servers(local, &config);
    }
}
