//! The rules for the certificates of a chain whose signatures are valid. They are those of Go's
//! `crypto/x509`, and therefore of etcd.

use rustls::pki_types::alg_id;
use x509_parser::certificate::X509Certificate;
use x509_parser::extensions::{GeneralName, ParsedExtension, X509Extension};
use x509_parser::oid_registry::{
    OID_X509_EXT_CERTIFICATE_POLICIES, OID_X509_EXT_CRL_DISTRIBUTION_POINTS,
};
use x509_parser::public_key::PublicKey;
use x509_parser::x509::X509Version;

use super::names::{alternative_names, check_constraints};
use super::{policies, syntax};

/// What a certificate is presented for.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Usage {
    Server,
    Client,
}

/// The rule that a certificate breaks. Times are in seconds since the Unix epoch.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Fault {
    Expired {
        not_after: i64,
    },
    NotValidYet {
        not_before: i64,
    },
    Usage(Usage),
    NotCa,
    NoCertSign,
    PathLength,
    NameConstraints,
    Policy,
    CriticalExtension,
    SameAsIssuer,
    /// An extension is damaged or repeated.
    Malformed,
    /// Another field is damaged.
    Encoding,
    NegativeSerial,
    RsaKeySize {
        bits: usize,
    },
    KeyType,
    SignatureAlgorithm,
    TooComplex,
}

/// The certificate that breaks a rule.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Position {
    Leaf,
    /// An intermediate or a root, with its subject.
    Issuer(String),
}

/// Why a chain is rejected. `explain.rs` has the messages.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct ChainError {
    pub(crate) position: Position,
    pub(crate) fault: Fault,
}

impl ChainError {
    pub(super) fn in_leaf(fault: Fault) -> ChainError {
        ChainError { position: Position::Leaf, fault }
    }

    pub(crate) fn in_issuer(issuer: &X509Certificate<'_>, fault: Fault) -> ChainError {
        ChainError { position: Position::Issuer(issuer.subject().to_string()), fault }
    }
}

/// Checks the rules that apply to every certificate, wherever it is in a chain.
pub(crate) fn check_certificate(
    certificate: &X509Certificate<'_>,
    usage: Usage,
    now: i64,
) -> Result<(), Fault> {
    syntax::check(certificate)?;
    check_key(certificate)?;
    check_critical(certificate)?;
    let validity = certificate.validity();
    let (not_before, not_after) = (validity.not_before.timestamp(), validity.not_after.timestamp());
    if now < not_before {
        return Err(Fault::NotValidYet { not_before });
    }
    if now > not_after {
        return Err(Fault::Expired { not_after });
    }
    if allows(certificate, usage) { Ok(()) } else { Err(Fault::Usage(usage)) }
}

/// Refuses a critical extension that verification would not take into account.
pub(crate) fn check_critical(certificate: &X509Certificate<'_>) -> Result<(), Fault> {
    let is_unknown = certificate.extensions().iter().any(|it| it.critical && !may_be_critical(it));
    if is_unknown { Err(Fault::CriticalExtension) } else { Ok(()) }
}

/// Whether the extended key usage allows a use. As in Go, an empty list restricts nothing.
pub(crate) fn allows(certificate: &X509Certificate<'_>, usage: Usage) -> bool {
    const EMPTY_LIST: &[u8] = &[0x30, 0];
    certificate.extensions().iter().all(|it| match (it.parsed_extension(), usage) {
        _ if it.value == EMPTY_LIST => true,
        (ParsedExtension::ExtendedKeyUsage(it), Usage::Server) => it.any || it.server_auth,
        (ParsedExtension::ExtendedKeyUsage(it), Usage::Client) => it.any || it.client_auth,
        _ => true,
    })
}

/// Names an unsupported key, which would otherwise be reported as a wrong signature.
pub(crate) fn check_key(certificate: &X509Certificate<'_>) -> Result<(), Fault> {
    use alg_id::{ECDSA_P256, ECDSA_P384, ECDSA_P521, ED25519, RSA_ENCRYPTION};
    let supported = [ECDSA_P256, ECDSA_P384, ECDSA_P521, ED25519, RSA_ENCRYPTION];
    if !supported.iter().any(|it| Some(&**it) == syntax::key_algorithm(certificate)) {
        return Err(Fault::KeyType);
    }
    let Ok(PublicKey::RSA(key)) = certificate.public_key().parsed() else { return Ok(()) };
    // ring also rounds the size up to whole bytes.
    match 8 * key.modulus.iter().skip_while(|byte| **byte == 0).count() {
        2048..=8192 => Ok(()),
        bits => Err(Fault::RsaKeySize { bits }),
    }
}

/// Checks that a certificate may sign others, provided that it is trusted.
pub(crate) fn check_authority(certificate: &X509Certificate<'_>) -> Result<(), Fault> {
    // Earlier versions have no extensions.
    if certificate.version() == X509Version::V3 && !certificate.is_ca() {
        return Err(Fault::NotCa);
    }
    let key_usage = certificate.key_usage().map_err(|_| Fault::Malformed)?;
    let may_sign = key_usage.is_none_or(|it| it.value.flags == 0 || it.value.key_cert_sign());
    if may_sign { Ok(()) } else { Err(Fault::NoCertSign) }
}

/// Checks the issuers of a chain, which begins with the leaf and ends with a trusted certificate.
pub(crate) fn check_issuers(
    chain: &[&X509Certificate<'_>],
    usage: Usage,
    now: i64,
) -> Result<(), ChainError> {
    let in_leaf = ChainError::in_leaf;
    let Some((root, issued)) = chain.split_last() else { return Err(in_leaf(Fault::Malformed)) };
    for (index, issuer) in chain.iter().enumerate().skip(1) {
        let check = || {
            // Otherwise every client with a certificate of version 1 could issue others.
            if index < issued.len() && !issuer.is_ca() {
                return Err(Fault::NotCa);
            }
            check_authority(issuer)?;
            check_certificate(issuer, usage, now)?;
            check_path_length(issuer, index - 1)
        };
        check().map_err(|fault| ChainError::in_issuer(issuer, fault))?;
    }
    // Name constraints can be expensive, so they count only once every issuer is known to be a CA.
    for (index, issuer) in chain.iter().enumerate().skip(1) {
        check_constraints(issuer, chain.split_at(index).0).map_err(in_leaf)?;
    }
    if issued.iter().any(|it| is_same_entity(it, root)) {
        return Err(in_leaf(Fault::SameAsIssuer));
    }
    if policies::are_satisfied(issued) { Ok(()) } else { Err(in_leaf(Fault::Policy)) }
}

fn check_path_length(issuer: &X509Certificate<'_>, intermediates: usize) -> Result<(), Fault> {
    let constraints = issuer.basic_constraints().map_err(|_| Fault::Malformed)?;
    match constraints.and_then(|it| it.value.path_len_constraint) {
        Some(limit) if intermediates as u64 > u64::from(limit) => Err(Fault::PathLength),
        _ => Ok(()),
    }
}

/// Whether verification takes everything in this extension into account.
fn may_be_critical(extension: &X509Extension<'_>) -> bool {
    use GeneralName::{DNSName, IPAddress, RFC822Name, URI};
    let is_known =
        |name: &GeneralName<'_>| matches!(name, DNSName(_) | IPAddress(_) | RFC822Name(_) | URI(_));
    match extension.parsed_extension() {
        ParsedExtension::SubjectAlternativeName(names) => names.general_names.iter().any(is_known),
        ParsedExtension::NameConstraints(constraints) => {
            let subtrees = constraints.permitted_subtrees.iter();
            subtrees.chain(&constraints.excluded_subtrees).flatten().all(|it| is_known(&it.base))
        }
        ParsedExtension::BasicConstraints(_)
        | ParsedExtension::ExtendedKeyUsage(_)
        | ParsedExtension::InhibitAnyPolicy(_)
        | ParsedExtension::KeyUsage(_)
        | ParsedExtension::PolicyConstraints(_)
        | ParsedExtension::PolicyMappings(_) => true,
        // `syntax.rs` reads these without x509-parser.
        _ => [OID_X509_EXT_CERTIFICATE_POLICIES, OID_X509_EXT_CRL_DISTRIBUTION_POINTS]
            .contains(&extension.oid),
    }
}

/// Whether two certificates would form a loop in a chain.
pub(super) fn is_same_entity(one: &X509Certificate<'_>, other: &X509Certificate<'_>) -> bool {
    one.subject().as_raw() == other.subject().as_raw()
        && one.public_key().raw == other.public_key().raw
        && alternative_names(one) == alternative_names(other)
}
