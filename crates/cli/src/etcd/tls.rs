//! Translates the TLS flags. As in etcd:
//!
//! - The scheme of a listen URL decides whether that listener uses TLS.
//! - A trusted CA alone makes certificates mandatory, and so does `--client-cert-auth` alone, with
//!   the system's CAs.
//! - The common name is a user only with `--client-cert-auth`.
//! - A member with an http peer URL uses its peer certificate towards members with https.
//! - Certificate files take precedence over auto-TLS.
//! - A flag that verifies the other side may have no effect. Unlike etcd, kvctl warns about that.

use kvstore::config::{CIPHER_SUITES, Transition};
use kvstore::tls::{Identity, PemFile};

use super::document::Document;
use super::settings::Settings;
use super::urls::PeerListeners;
use crate::failure::Failure;

/// The value of a CA key that stands for the CAs of the operating system.
const SYSTEM_CAS: &str = "{system}";

/// The flags for clients, or those for peers.
struct Side {
    name: &'static str,
    cert: &'static str,
    key: &'static str,
    auto: &'static str,
    ca: &'static str,
    cert_auth: &'static str,
    /// The flags that reject some of the certificates that the CA has signed.
    restrictions: &'static [&'static str],
}

const CLIENTS: Side = Side {
    name: "client",
    cert: "cert-file",
    key: "key-file",
    auto: "auto-tls",
    ca: "trusted-ca-file",
    cert_auth: "client-cert-auth",
    restrictions: &["client-crl-file", "client-cert-allowed-cn", "client-cert-allowed-hostname"],
};

const PEERS: Side = Side {
    name: "peer",
    cert: "peer-cert-file",
    key: "peer-key-file",
    auto: "peer-auto-tls",
    ca: "peer-trusted-ca-file",
    cert_auth: "peer-client-cert-auth",
    restrictions: &["peer-crl-file", "peer-cert-allowed-cn", "peer-cert-allowed-hostname"],
};

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Mode {
    Off,
    On,
    Auto,
}

/// `https_clients` is a flag that has an https URL for clients. Returns whether anything uses TLS.
pub(super) fn write(
    settings: &Settings,
    (https_clients, listeners): (Option<&'static str>, &PeerListeners),
    document: &mut Document,
    warnings: &mut Vec<String>,
) -> Result<bool, Failure> {
    let mut lists = CLIENTS.restrictions.iter().chain(PEERS.restrictions).chain(&["cipher-suites"]);
    if let Some(flag) = lists.find(|flag| settings.is_set(flag) && settings.list(flag).is_empty()) {
        // A template whose variables are unset must not lift the restriction.
        return Err(settings.error(flag, "the value has only commas and spaces"));
    }
    let clients = CLIENTS.mode(settings, https_clients, warnings)?;
    let (peers, transition) = peer_mode(settings, listeners, warnings)?;
    let versions = versions(settings)?;
    if (clients, peers) == (Mode::Off, Mode::Off) {
        return Ok(false);
    }
    document.table("[tls]");
    CLIENTS.write_identity(settings, clients, document);
    let (verifies_clients, verifies_peers) =
        (CLIENTS.verifies(settings, clients), PEERS.verifies(settings, peers));
    if verifies_clients {
        CLIENTS.write_ca(settings, "client_ca", document);
        document.set("cn_is_user", settings.is_set(CLIENTS.cert_auth));
        write_path(settings, "client-crl-file", "client_crl", document);
        write_list(settings, "client-cert-allowed-cn", "allowed_cns", document);
        write_list(settings, "client-cert-allowed-hostname", "allowed_hosts", document);
    }
    if verifies_clients && settings.is_set("client-crl-file")
        || verifies_peers && settings.is_set("peer-crl-file")
    {
        document.set("crl_any_issuer", true);
    }
    write_protocol(settings, versions, document, warnings)?;
    document.table("[tls.peer]");
    PEERS.write_identity(settings, peers, document);
    // The peer port directs clients to the client URLs, whose settings they must be able to use.
    document.set("guards_clients", false);
    document.set_from("listen-peer-urls", "transition", transition.map(Transition::name));
    if verifies_peers && transition.is_none() {
        document.set("dial_http_urls", true);
    }
    if verifies_peers && listeners.has_both_schemes {
        document.set_from("listen-peer-urls", "plaintext_listen", listeners.plaintext.clone());
    }
    if peers == Mode::On {
        write_peer_verification(settings, document)?;
    }
    Ok(true)
}

/// Whether an https listener for clients would admit a client without a certificate.
pub(super) fn admits_anonymous_clients(settings: &Settings) -> bool {
    !(settings.is_set(CLIENTS.cert) && CLIENTS.requires_certificates(settings))
}

/// A member with an http listener and a certificate accepts both schemes, so that a cluster can
/// move to https one member at a time.
fn peer_mode(
    settings: &Settings,
    listeners: &PeerListeners,
    warnings: &mut Vec<String>,
) -> Result<(Mode, Option<Transition>), Failure> {
    const LISTEN: &str = "listen-peer-urls";
    let transition = match (listeners.has_tls, listeners.has_both_schemes) {
        (true, false) => return Ok((PEERS.mode(settings, Some(LISTEN), warnings)?, None)),
        (false, false) if !has_peer_certificate(settings) => {
            return Ok((PEERS.mode(settings, None, warnings)?, None));
        }
        (true, true) => Transition::AcceptPlaintext,
        (false, _) => Transition::DialPlaintext,
    };
    let mode = PEERS.mode(settings, Some(LISTEN), warnings)?;
    if PEERS.verifies(settings, mode) {
        warnings.push(settings.about(LISTEN, "peers are NOT verified on a URL with http"));
    }
    Ok((mode, Some(transition)))
}

/// Whether the flags give this member a usable peer certificate. Without an https listener, other
/// files must not stop the start.
fn has_peer_certificate(settings: &Settings) -> bool {
    let read = |flag| PemFile::read(settings.text(flag)?.as_ref()).ok();
    let is_pair = |[cert, key]: [&'static str; 2]| {
        read(cert).zip(read(key)).is_some_and(|(cert, key)| Identity::new(&cert, &key).is_ok())
    };
    let is_unset = |flags: &[&str]| !flags.iter().any(|flag| settings.is_set(flag));
    let (own, crl) = ([PEERS.cert, PEERS.key], "peer-crl-file");
    let dialing = ["peer-client-cert-file", "peer-client-key-file"];
    if is_unset(&own) {
        return settings.is_set(PEERS.auto);
    }
    is_pair(own)
        && (is_unset(&dialing) || is_pair(dialing))
        && (is_unset(&[PEERS.ca]) || read(PEERS.ca).is_some_and(|it| it.certificates().is_ok()))
        && (is_unset(&[crl]) || read(crl).is_some_and(|it| it.revocation_lists().is_ok()))
}

impl Side {
    fn requires_certificates(&self, settings: &Settings) -> bool {
        settings.is_set(self.ca) || settings.is_set(self.cert_auth)
    }

    fn verifies(&self, settings: &Settings, mode: Mode) -> bool {
        mode == Mode::On && self.requires_certificates(settings)
    }

    fn mode(
        &self,
        settings: &Settings,
        https: Option<&str>,
        warnings: &mut Vec<String>,
    ) -> Result<Mode, Failure> {
        let Side { name, cert, key, auto, ca, .. } = *self;
        let mut warn = |flags: &[&str], problem: String| {
            let set = flags.iter().filter(|flag| settings.is_set(flag));
            let sources = Vec::from_iter(set.map(|flag| settings.source(flag))).join(", ");
            warnings.extend((!sources.is_empty()).then(|| format!("{sources}: {problem}")));
        };
        let verification = [&[self.cert_auth, ca], self.restrictions].concat();
        let unverified = format!("no effect, so {name}s are NOT verified");
        let Some(https) = https else {
            let cause = format!("no {name} listener has an https URL");
            warn(&verification, format!("{unverified}: {cause}"));
            warn(&[cert, key, auto], format!("no effect, because {cause}"));
            return Ok(Mode::Off);
        };
        if check_pair(settings, cert, key)? {
            if !self.requires_certificates(settings) {
                warn(self.restrictions, format!("{unverified}; add --{ca}"));
            }
            warn(&[auto], format!("ignored, because {} is set", settings.source(cert)));
            return Ok(Mode::On);
        }
        if !settings.is_set(auto) {
            return Err(settings
                .error(https, "an https URL requires a certificate")
                .hint(format!("add --{cert} and --{key}, or --{auto}")));
        }
        let remedy = format!("use --{cert} and --{key} instead of {}", settings.source(auto));
        warn(&verification, format!("{unverified}; {remedy}"));
        Ok(Mode::Auto)
    }

    fn write_identity(&self, settings: &Settings, mode: Mode, document: &mut Document) {
        match mode {
            Mode::Off => document.set("mode", "off"),
            Mode::Auto => document.set("mode", "auto"),
            Mode::On => {
                document.set("mode", "on");
                write_path(settings, self.cert, "cert", document);
                write_path(settings, self.key, "key", document);
            }
        }
    }

    fn write_ca(&self, settings: &Settings, key: &'static str, document: &mut Document) {
        match settings.is_set(self.ca) {
            true => write_path(settings, self.ca, key, document),
            false => document.set_from(self.ca, key, SYSTEM_CAS),
        }
    }
}

/// Returns whether a certificate and its key are set.
pub(super) fn check_pair(settings: &Settings, cert: &str, key: &str) -> Result<bool, Failure> {
    match (settings.is_set(cert), settings.is_set(key)) {
        (true, false) => Err(settings.error(cert, format!("it requires --{key}"))),
        (false, true) => Err(settings.error(key, format!("it requires --{cert}"))),
        (is_set, _) => Ok(is_set),
    }
}

fn write_path(settings: &Settings, flag: &'static str, key: &'static str, document: &mut Document) {
    let path = settings.text(flag).map(|path| match path {
        SYSTEM_CAS => format!("./{path}"),
        _ => path.to_owned(),
    });
    document.set_from(flag, key, path);
}

fn write_list(settings: &Settings, flag: &'static str, key: &'static str, document: &mut Document) {
    document.set_from(flag, key, settings.list(flag));
}

fn write_peer_verification(settings: &Settings, document: &mut Document) -> Result<(), Failure> {
    const ALLOWED: [&str; 2] = ["peer-cert-allowed-cn", "peer-cert-allowed-hostname"];
    PEERS.write_ca(settings, "ca", document);
    let verifies = PEERS.requires_certificates(settings);
    document.set("client_auth", verifies);
    if verifies {
        document.set("check_source", !settings.is_set("peer-skip-client-san-verification"));
        write_path(settings, "peer-crl-file", "crl", document);
        write_list(settings, ALLOWED[0], "allowed_cns", document);
        write_list(settings, ALLOWED[1], "allowed_hosts", document);
    }
    if check_pair(settings, "peer-client-cert-file", "peer-client-key-file")? {
        write_path(settings, "peer-client-cert-file", "client_cert", document);
        write_path(settings, "peer-client-key-file", "client_key", document);
        // A certificate that is used only for dialing often names no host.
        let mut names = ALLOWED.map(|flag| settings.list(flag)).concat();
        names.extend(settings.is_set("peer-skip-client-san-verification").then_some("*"));
        names.retain(|_| verifies);
        document.set_from("peer-client-cert-file", "names", names);
    }
    Ok(())
}

/// The lowest and the highest TLS version.
fn versions(settings: &Settings) -> Result<(&'static str, &'static str), Failure> {
    let version = |flag, default| match settings.text(flag) {
        None => Ok(default),
        Some("TLS1.2") => Ok("1.2"),
        Some("TLS1.3") => Ok("1.3"),
        Some(other) => Err(settings
            .error(flag, format!("invalid value {other:?}"))
            .hint("use TLS1.2 or TLS1.3")),
    };
    let (min, max) = (version("tls-min-version", "1.2")?, version("tls-max-version", "1.3")?);
    if min > max {
        let problem = format!("it is higher than {}", settings.source("tls-max-version"));
        return Err(settings.error("tls-min-version", problem));
    }
    Ok((min, max))
}

/// As in Go, the list of cipher suites restricts only TLS 1.2.
fn write_protocol(
    settings: &Settings,
    (mut min, max): (&str, &str),
    document: &mut Document,
    warnings: &mut Vec<String>,
) -> Result<(), Failure> {
    const FLAG: &str = "cipher-suites";
    let listed = settings.list(FLAG);
    if let Some(name) = listed.iter().find(|name| !name.starts_with("TLS_")) {
        return Err(settings
            .error(FLAG, format!("{name:?} is not the name of a cipher suite"))
            .hint(format!("use some of {}", CIPHER_SUITES.join(","))));
    }
    // Go also accepts the suites with ChaCha20 without the name of their hash.
    let is_listed = |suite: &&str| {
        let short = suite.strip_suffix("_SHA256").filter(|it| it.ends_with("POLY1305"));
        listed.iter().any(|name| name == suite || Some(*name) == short)
    };
    let suites: Vec<&str> = CIPHER_SUITES.iter().copied().filter(is_listed).collect();
    if !listed.is_empty() && suites.is_empty() && min == "1.2" {
        let problem = "kvctl supports none of these suites for TLS 1.2";
        if max == "1.2" {
            let hint = format!("add one of {}", CIPHER_SUITES.join(","));
            return Err(settings.error(FLAG, problem).hint(hint));
        }
        warnings.push(settings.about(FLAG, format!("{problem}, so it accepts only TLS 1.3")));
        min = "1.3";
    }
    document.set_from("tls-min-version", "min_version", (min != "1.2").then_some(min));
    document.set_from("tls-max-version", "max_version", (max != "1.3").then_some(max));
    document.set_from(FLAG, "cipher_suites", (min == "1.2").then_some(suites));
    Ok(())
}
