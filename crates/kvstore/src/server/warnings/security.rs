//! Warnings about TLS and authentication: what is not protected, and certificates that will stop
//! working.

use std::collections::BTreeSet;
use std::time::Duration;

use tokio::time::sleep;

use crate::clock::{unix_now, utc_time};
use crate::config::Transition;
use crate::server::local::LocalMember;
use crate::server::state::SharedServer;
use crate::server::tls::{Credentials, Purpose, ServerTls};
use crate::tls::{ChainError, Fault, Remote, explain_tls, valid_from};
use crate::wire::tls::CertificateExpiry;

const DAY_SECONDS: i64 = 24 * 60 * 60;
/// A warning begins this long before a certificate expires.
const EXPIRY_NOTICE_SECONDS: i64 = 30 * DAY_SECONDS;
const LOG_INTERVAL: Duration = Duration::from_millis(500);

/// Logs each of these warnings when it begins to hold.
pub(crate) async fn log_changes(server: SharedServer) {
    let mut logged = BTreeSet::new();
    loop {
        {
            let server = server.borrow();
            let (local, tls) = (&server.local, server.tls.as_deref());
            let mut current = tls_warnings(tls);
            // Until the log is applied, authentication may only seem to be disabled.
            let auth = auth_warning(local, tls).filter(|_| has_applied_log(local));
            // Warning `authentication`: Clients are not authenticated, or passwords are accepted
            // without TLS.
            current.extend(auth.map(|text| ("authentication", text)));
            for (kind, text) in current.iter().filter(|it| !logged.contains(*it)) {
                server.events.warn(kind, text.clone());
            }
            logged.retain(|it| current.contains(it) || !has_applied_log(local));
            logged.extend(current);
        }
        sleep(LOG_INTERVAL).await;
    }
}

/// The warnings for a status.
pub(super) fn security_warnings(
    local: &LocalMember,
    tls: Option<&ServerTls>,
) -> impl Iterator<Item = String> {
    let reload_error = tls.and_then(ServerTls::reload_error);
    let texts = tls_warnings(tls).into_iter().map(|(_, text)| text);
    texts.chain(auth_warning(local, tls)).chain(reload_error)
}

fn has_applied_log(local: &LocalMember) -> bool {
    local.replica().is_some_and(|replica| {
        let node = replica.node();
        node.term_at(node.commit()) == Some(node.term())
            && node.leader().is_some()
            && replica.status().applied >= node.commit()
    })
}

fn auth_warning(local: &LocalMember, tls: Option<&ServerTls>) -> Option<String> {
    let is_enabled = local.store()?.auth().is_enabled();
    let tls = tls.filter(|tls| tls.config.peer_transition().is_none());
    let Some(tls) = tls else {
        let text = "authentication is enabled, but this server accepts plaintext: passwords \
                    can be read on the network, and any host can act as a peer; require TLS";
        return is_enabled.then(|| text.to_owned());
    };
    let credentials = tls.credentials();
    // Plaintext has a warning of its own.
    let is_open =
        |purpose| credentials.profile(purpose).is_some_and(|it| !it.requires_certificate());
    (!is_enabled && (is_open(Purpose::Client) || is_open(Purpose::Http))).then(|| {
        let consequence = match local.settings.serves_anyone {
            true => "any client that can reach the port can read and write all data",
            false => "only those on this machine are served",
        };
        format!(
            "clients are not authenticated: {consequence}; set client_ca in [tls], or run `kvctl \
             auth enable`"
        )
    })
}

/// The kind and the text of each warning.
fn tls_warnings(tls: Option<&ServerTls>) -> Vec<(&'static str, String)> {
    let Some(tls) = tls else { return Vec::new() };
    let credentials = tls.credentials();
    // Warning `tls-transition`: `[tls] transition` is set, so plaintext connections are accepted.
    let transition = tls.config.transition.map(|it| ("tls-transition", transition_warning(it)));
    let mut warnings = Vec::from_iter(transition);
    warnings.extend(credentials.warnings());
    warnings.extend(credentials.world_readable_keys.iter().map(|key| {
        let key = key.display();
        let text = format!("the private key {key} is world-readable; restrict it with `chmod 600`");
        // Warning `key-permissions`: A private key is world-readable.
        ("key-permissions", text)
    }));
    warnings
}

impl Credentials {
    /// The kind and the text of each warning about certificates that do not work, or soon will not.
    pub(in crate::server) fn warnings(&self) -> impl Iterator<Item = (&'static str, String)> {
        let expiries = self.expiries.iter().filter_map(|it| expiry_warning(it, unix_now()));
        expiries
            // Warning `certificate-expiry`: A certificate has expired, or expires within 30 days.
            .map(|text| ("certificate-expiry", text))
            // Warning `peer-certificate`: Other servers will reject this server's certificate.
            .chain(peer_warning(self).map(|text| ("peer-certificate", text)))
            // Warning `client-ca`: A CA file for clients has no usable CA.
            .chain(self.client_ca_warnings.keys().map(|text| ("client-ca", text.clone())))
    }

    /// The first of those warnings whose cause is the size of an RSA key.
    pub(in crate::server) fn key_size_warning(&self) -> Option<String> {
        let is_key_size = |fault: &Fault| matches!(fault, Fault::RsaKeySize { .. });
        if let Some(rustls::Error::InvalidCertificate(error)) = &self.peer_problem
            && ChainError::of(error).is_some_and(|error| is_key_size(&error.fault))
        {
            return peer_warning(self);
        }
        let mut warnings = self.client_ca_warnings.iter();
        warnings.find(|(_, fault)| is_key_size(fault)).map(|(text, _)| text.clone())
    }
}

fn transition_warning(transition: Transition) -> String {
    let next = match transition {
        Transition::DialPlaintext => "set it to \"accept-plaintext\"",
        Transition::AcceptPlaintext => "remove it",
    };
    format!(
        "[tls] transition is \"{}\": plaintext connections are accepted, which is insecure; when \
         all servers run with this setting, {next} and restart each server",
        transition.name()
    )
}

fn expiry_warning(expiry: &CertificateExpiry, now: i64) -> Option<String> {
    let CertificateExpiry { file, not_after, .. } = expiry;
    let verb = match not_after - now {
        ..0 => "expired",
        0..EXPIRY_NOTICE_SECONDS => "expires soon,",
        _ => return None,
    };
    Some(format!("the certificate {file} {verb} at {}; replace the file", utc_time(*not_after)))
}

/// A mistake in this server's own certificate would otherwise show only in the logs of its peers.
fn peer_warning(credentials: &Credentials) -> Option<String> {
    use rustls::CertificateError::ExpiredContext;
    let error = credentials.peer_problem.as_ref().filter(|error| {
        // These depend on the time at which the files were loaded.
        valid_from(error).is_none()
            && !matches!(error, rustls::Error::InvalidCertificate(ExpiredContext { .. }))
    })?;
    let reason = explain_tls(error, Remote::Server);
    Some(format!("other servers will reject this server as a peer: {reason}"))
}
