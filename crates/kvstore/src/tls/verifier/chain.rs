//! The rules for the certificates of a chain whose signatures are valid. They are those of Go's
//! `crypto/x509`, and therefore of etcd. Go's parser also refuses some malformed fields that do not
//! affect trust, such as a negative serial number. Those are accepted here.
//!
//! webpki applies only some of them. It reduces a trusted certificate to its name, its key and its
//! name constraints, and it ignores the key usage and the policies of intermediates.

use std::net::IpAddr;

use x509_parser::certificate::X509Certificate;
use x509_parser::extensions::{GeneralName, ParsedExtension, X509Extension};
use x509_parser::oid_registry::{
    OID_X509_EXT_BASIC_CONSTRAINTS, OID_X509_EXT_EXTENDED_KEY_USAGE, OID_X509_EXT_KEY_USAGE,
    OID_X509_EXT_NAME_CONSTRAINTS, OID_X509_EXT_POLICY_CONSTRAINTS, OID_X509_EXT_POLICY_MAPPINGS,
    OID_X509_EXT_SUBJECT_ALT_NAME, Oid,
};
use x509_parser::x509::X509Version;

/// The encoding of `anyPolicy`, 2.5.29.32.0.
const ANY_POLICY: &[u8] = &[0x55, 0x1d, 0x20, 0];

/// The extensions that restrict a certificate. One that cannot be parsed must not count as absent.
const RESTRICTIONS: [Oid<'static>; 7] = [
    OID_X509_EXT_BASIC_CONSTRAINTS,
    OID_X509_EXT_EXTENDED_KEY_USAGE,
    OID_X509_EXT_KEY_USAGE,
    OID_X509_EXT_NAME_CONSTRAINTS,
    OID_X509_EXT_POLICY_CONSTRAINTS,
    OID_X509_EXT_POLICY_MAPPINGS,
    OID_X509_EXT_SUBJECT_ALT_NAME,
];

/// What a certificate is presented for.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Usage {
    Server,
    Client,
}

/// The rule that a certificate breaks. Times are in seconds since the Unix epoch.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Fault {
    Expired { not_after: i64 },
    NotValidYet { not_before: i64 },
    Usage(Usage),
    NotCa,
    NoCertSign,
    PathLength,
    NameConstraints,
    Policy,
    CriticalExtension,
    SameAsIssuer,
    Malformed,
}

/// The certificate that breaks a rule.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Position {
    Leaf,
    /// An intermediate or a root, with its subject.
    Issuer(String),
    /// webpki does not report which intermediate it has rejected.
    SomeIntermediate,
}

/// Why a chain is rejected. `explain.rs` has the messages.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct ChainError {
    pub(crate) position: Position,
    pub(crate) fault: Fault,
}

/// Checks the rules that apply to every certificate, wherever it is in a chain.
pub(crate) fn check_certificate(
    certificate: &X509Certificate<'_>,
    usage: Usage,
    now: i64,
) -> Result<(), Fault> {
    let extensions = certificate.extensions();
    let is_unreadable = |it: &X509Extension<'_>| {
        it.parsed_extension().error().is_some() && RESTRICTIONS.contains(&it.oid)
    };
    let has_duplicates = certificate.extensions_map().is_err();
    if has_duplicates || extensions.iter().any(is_unreadable) {
        return Err(Fault::Malformed);
    }
    if extensions.iter().any(|it| it.critical && !may_be_critical(it.parsed_extension())) {
        return Err(Fault::CriticalExtension);
    }
    let validity = certificate.validity();
    let (not_before, not_after) = (validity.not_before.timestamp(), validity.not_after.timestamp());
    if now < not_before {
        return Err(Fault::NotValidYet { not_before });
    }
    if now > not_after {
        return Err(Fault::Expired { not_after });
    }
    let allowed = certificate.extended_key_usage().map_err(|_| Fault::Malformed)?;
    let is_allowed = allowed.is_none_or(|allowed| match usage {
        Usage::Server => allowed.value.any || allowed.value.server_auth,
        Usage::Client => allowed.value.any || allowed.value.client_auth,
    });
    if is_allowed { Ok(()) } else { Err(Fault::Usage(usage)) }
}

/// Checks that a certificate may sign others.
pub(crate) fn check_authority(certificate: &X509Certificate<'_>) -> Result<(), Fault> {
    // Version 1 has no extensions. Only a root can have it, because webpki rejects it elsewhere.
    if certificate.version() != X509Version::V1 && !certificate.is_ca() {
        return Err(Fault::NotCa);
    }
    let key_usage = certificate.key_usage().map_err(|_| Fault::Malformed)?;
    let may_sign = key_usage.is_none_or(|it| it.value.flags == 0 || it.value.key_cert_sign());
    if may_sign { Ok(()) } else { Err(Fault::NoCertSign) }
}

/// Checks the issuers of a chain, which begins with the leaf and ends with a trusted certificate.
pub(crate) fn check_issuers(
    chain: &[X509Certificate<'_>],
    usage: Usage,
    now: i64,
) -> Result<(), ChainError> {
    let in_leaf = |fault| ChainError { position: Position::Leaf, fault };
    let Some((root, issued)) = chain.split_last() else { return Err(in_leaf(Fault::Malformed)) };
    for (index, issuer) in chain.iter().enumerate().skip(1) {
        let check = || {
            check_authority(issuer)?;
            check_certificate(issuer, usage, now)?;
            check_path_length(issuer, index - 1)
        };
        let position = || Position::Issuer(issuer.subject().to_string());
        check().map_err(|fault| ChainError { position: position(), fault })?;
        let has_constraints = matches!(issuer.name_constraints(), Ok(Some(_)));
        let mut names = chain.iter().take(index).flat_map(alternative_names);
        if has_constraints && !names.all(can_be_constrained) {
            return Err(in_leaf(Fault::NameConstraints));
        }
    }
    if issued.iter().any(|it| is_same_entity(it, root)) {
        return Err(in_leaf(Fault::SameAsIssuer));
    }
    if satisfies_policies(issued) { Ok(()) } else { Err(in_leaf(Fault::Policy)) }
}

fn check_path_length(issuer: &X509Certificate<'_>, intermediates: usize) -> Result<(), Fault> {
    let constraints = issuer.basic_constraints().map_err(|_| Fault::Malformed)?;
    match constraints.and_then(|it| it.value.path_len_constraint) {
        Some(limit) if intermediates as u64 > u64::from(limit) => Err(Fault::PathLength),
        _ => Ok(()),
    }
}

/// Whether verification takes everything in this extension into account.
fn may_be_critical(extension: &ParsedExtension<'_>) -> bool {
    use GeneralName::{DNSName, IPAddress, RFC822Name, URI};
    let is_known =
        |name: &GeneralName<'_>| matches!(name, DNSName(_) | IPAddress(_) | RFC822Name(_) | URI(_));
    match extension {
        ParsedExtension::SubjectAlternativeName(names) => names.general_names.iter().any(is_known),
        ParsedExtension::NameConstraints(constraints) => {
            let subtrees = constraints.permitted_subtrees.iter();
            subtrees.chain(&constraints.excluded_subtrees).flatten().all(|it| is_known(&it.base))
        }
        ParsedExtension::BasicConstraints(_)
        | ParsedExtension::CertificatePolicies(_)
        | ParsedExtension::CRLDistributionPoints(_)
        | ParsedExtension::ExtendedKeyUsage(_)
        | ParsedExtension::InhibitAnyPolicy(_)
        | ParsedExtension::KeyUsage(_)
        | ParsedExtension::PolicyConstraints(_)
        | ParsedExtension::PolicyMappings(_) => true,
        _ => false,
    }
}

fn alternative_names<'a>(certificate: &'a X509Certificate<'_>) -> &'a [GeneralName<'a>] {
    let names = certificate.subject_alternative_name().ok().flatten();
    names.map_or(&[], |names| &names.value.general_names)
}

/// Whether a name has the domain that a constraint would be compared with. webpki does the
/// comparison, but skips a name whose type has no constraint, even if that name is malformed.
fn can_be_constrained(name: &GeneralName<'_>) -> bool {
    let is_label = |label: &str| !label.is_empty() && label.bytes().all(|it| it.is_ascii_graphic());
    let is_domain = |domain: &str| domain.split('.').all(is_label);
    match name {
        GeneralName::DNSName(name) => name.is_empty() || is_domain(name),
        GeneralName::RFC822Name(address) => {
            address.split_once('@').is_some_and(|(user, host)| is_domain(user) && is_domain(host))
        }
        GeneralName::URI(uri) => {
            let rest = uri.split_once("://").map_or("", |(_, rest)| rest);
            let authority = rest.split(['/', '?', '#']).next().unwrap_or_default();
            let host = authority.rsplit('@').next().and_then(|it| it.split(':').next());
            host.is_some_and(|it| {
                is_domain(it) && !it.starts_with('[') && it.parse::<IpAddr>().is_err()
            })
        }
        _ => true,
    }
}

/// Whether two certificates would form a loop in a chain.
fn is_same_entity(one: &X509Certificate<'_>, other: &X509Certificate<'_>) -> bool {
    one.subject().as_raw() == other.subject().as_raw()
        && one.public_key().raw == other.public_key().raw
        && alternative_names(one) == alternative_names(other)
}

/// Whether the certificates below the root share a policy, if one of them requires that (RFC 5280,
/// section 6.1). Policy mappings are not followed, so a chain with one fails such a requirement.
fn satisfies_policies(issued: &[X509Certificate<'_>]) -> bool {
    let (mut is_required, mut is_mapped, mut is_any_inhibited) = (false, false, false);
    for (certificate, index) in issued.iter().zip(0..) {
        for extension in certificate.extensions() {
            match extension.parsed_extension() {
                ParsedExtension::PolicyConstraints(it) => {
                    is_required |= it.require_explicit_policy.is_some_and(|skip| skip <= index);
                }
                ParsedExtension::PolicyMappings(it) if index > 0 => {
                    let pairs = it.mappings.iter();
                    let mut mapped =
                        pairs.flat_map(|it| [&it.issuer_domain_policy, &it.subject_domain_policy]);
                    if mapped.any(|policy| policy.as_bytes() == ANY_POLICY) {
                        return false;
                    }
                    is_mapped = true;
                }
                ParsedExtension::InhibitAnyPolicy(it) => is_any_inhibited |= it.skip_certs < index,
                _ => {}
            }
        }
    }
    let is_shared = |policy: &[u8]| {
        let covers = |own: &[u8]| if own == ANY_POLICY { !is_any_inhibited } else { own == policy };
        issued.iter().all(|certificate| policies(certificate).any(covers))
    };
    !is_required || (!is_mapped && issued.iter().flat_map(policies).any(is_shared))
}

fn policies<'a>(certificate: &'a X509Certificate<'_>) -> impl Iterator<Item = &'a [u8]> {
    let lists = certificate.extensions().iter().filter_map(|it| match it.parsed_extension() {
        ParsedExtension::CertificatePolicies(policies) => Some(policies),
        _ => None,
    });
    lists.flatten().map(|policy| policy.policy_id.as_bytes())
}
