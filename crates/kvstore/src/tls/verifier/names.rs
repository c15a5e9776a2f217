//! Subject alternative names: their syntax, and how they match a host or a name constraint.

use std::mem::discriminant;
use std::net::{IpAddr, Ipv6Addr};

use rustls::pki_types::{CertificateDer, ServerName};
use rustls::{CertificateError, Error};
use x509_parser::certificate::X509Certificate;
use x509_parser::extensions::GeneralName::{
    self, DNSName, DirectoryName, IPAddress, RFC822Name, URI,
};
use x509_parser::x509::X509Name;

use super::chain::Fault;
use super::parse;
use crate::tls::certificate::{self, attribute_text, ip_address};

/// The most pairs of a name and a constraint that are compared for one issuer.
const COMPARISONS_MAX: usize = 250_000;

pub(super) fn alternative_names<'a>(certificate: &'a X509Certificate<'_>) -> &'a [GeneralName<'a>] {
    let names = certificate.subject_alternative_name().ok().flatten();
    names.map_or(&[], |names| &names.value.general_names)
}

/// Checks that a subject alternative name matches `host`. As in Go, the common name never does.
pub(crate) fn verify_host(der: &CertificateDer<'_>, host: &ServerName<'_>) -> Result<(), Error> {
    let leaf = parse(der)?;
    let matches = |name: &GeneralName<'_>| match (name, host) {
        (IPAddress(bytes), ServerName::IpAddress(host)) => {
            ip_address(bytes) == Some(IpAddr::from(*host))
        }
        (DNSName(name), ServerName::DnsName(host)) => {
            let host = host.as_ref().trim_end_matches('.');
            name.eq_ignore_ascii_case(host) || (name.starts_with("*.") && are_siblings(name, host))
        }
        _ => false,
    };
    if alternative_names(&leaf).iter().any(matches) {
        return Ok(());
    }
    let presented = alternative_names(&leaf).iter().filter_map(certificate::host).collect();
    Err(CertificateError::NotValidForNameContext { expected: host.to_owned(), presented }.into())
}

/// Checks the names of the certificates below `issuer` against its name constraints.
pub(super) fn check_constraints(
    issuer: &X509Certificate<'_>,
    below: &[&X509Certificate<'_>],
) -> Result<(), Fault> {
    let Some(constraints) = issuer.name_constraints().map_err(|_| Fault::Malformed)? else {
        return Ok(());
    };
    let permitted = constraints.value.permitted_subtrees.as_deref().unwrap_or_default();
    let excluded = constraints.value.excluded_subtrees.as_deref().unwrap_or_default();
    let subjects = below.iter().map(|it| it.subject()).filter(|it| it.iter().next().is_some());
    let subjects: Vec<_> = subjects.cloned().map(DirectoryName).collect();
    let names: Vec<_> =
        below.iter().flat_map(|it| alternative_names(it)).chain(&subjects).collect();
    // Each comparison of directory names normalizes both of them.
    let size = |name: &GeneralName<'_>| match name {
        DirectoryName(name) => Some(name.as_raw().len()),
        _ => None,
    };
    let own = Vec::from_iter(names.iter().filter_map(|name| size(name)));
    let bases = Vec::from_iter(permitted.iter().chain(excluded).filter_map(|it| size(&it.base)));
    let bytes = own.iter().sum::<usize>() * bases.len() + bases.iter().sum::<usize>() * own.len();
    if names.len().saturating_mul(permitted.len() + excluded.len()).max(bytes) > COMPARISONS_MAX {
        return Err(Fault::TooComplex);
    }
    let is_allowed = |name: &GeneralName<'_>| {
        let comparable = match name {
            DNSName(domain) => (domain.is_empty() || is_domain(domain)).then(|| name.clone()),
            RFC822Name(address) => is_mailbox(address).then(|| name.clone()),
            URI(uri) => uri_host(uri).filter(|it| is_domain(it) && !is_address(it)).map(URI),
            // A value that is not decoded could spell an excluded name.
            DirectoryName(own) if !bases.is_empty() && !is_text(own) => None,
            IPAddress(_) | DirectoryName(_) => Some(name.clone()),
            // Names of the other types identify neither a host nor a user.
            _ => return true,
        };
        let Some(name) = &comparable else { return false };
        let is_limited = permitted.iter().any(|it| discriminant(&it.base) == discriminant(name));
        (!is_limited || permitted.iter().any(|it| contains(&it.base, name)))
            && !excluded.iter().any(|it| overlaps(&it.base, name))
    };
    if names.into_iter().all(is_allowed) { Ok(()) } else { Err(Fault::NameConstraints) }
}

/// Whether a subtree contains a name. A URI has been reduced to its host.
fn contains(subtree: &GeneralName<'_>, name: &GeneralName<'_>) -> bool {
    match (subtree, name) {
        (DNSName(domain), DNSName(host)) | (URI(domain), URI(host)) => is_in_domain(host, domain),
        (RFC822Name(subtree), RFC822Name(address)) => {
            address.split_once('@').is_some_and(|(user, host)| match subtree.split_once('@') {
                Some((only, domain)) => user == only && host.eq_ignore_ascii_case(domain),
                None => is_in_domain(host, subtree),
            })
        }
        (IPAddress(range), IPAddress(address)) => {
            let (network, mask) = range.split_at(range.len() / 2);
            let is_v4 = |bytes| ip_address(bytes).map(|it| it.to_canonical().is_ipv4());
            let mut bytes = network.iter().zip(*address).zip(mask);
            network.len() == address.len()
                && is_v4(network) == is_v4(address)
                && bytes.all(|((network, address), mask)| network & mask == address & mask)
        }
        (DirectoryName(prefix), DirectoryName(name)) => {
            let mut own = normalize(name);
            normalize(prefix).all(|part| own.next() == Some(part))
        }
        _ => false,
    }
}

/// Like [`contains`], but a wildcard also counts if only one of its hosts is in the subtree.
fn overlaps(subtree: &GeneralName<'_>, name: &GeneralName<'_>) -> bool {
    let (domain, host) = match (subtree, name) {
        (DNSName(domain), DNSName(host)) | (URI(domain), URI(host)) => (*domain, *host),
        (RFC822Name(domain), RFC822Name(address)) if !domain.contains('@') => {
            (*domain, address.split_once('@').unwrap_or_default().1)
        }
        _ => return contains(subtree, name),
    };
    is_in_domain(host, domain) || (host.starts_with('*') && are_siblings(host, domain))
}

/// A domain with a leading dot contains only its subdomains, and an empty one contains all hosts.
fn is_in_domain(host: &str, domain: &str) -> bool {
    let parts = host.len().checked_sub(domain.len()).and_then(|at| host.split_at_checked(at));
    let Some((start, end)) = parts else { return false };
    let is_at_label = start.is_empty() || start.ends_with('.') || end.starts_with('.');
    domain.is_empty() || (is_at_label && end.eq_ignore_ascii_case(domain))
}

/// Whether two names are equal after their first labels.
fn are_siblings(one: &str, other: &str) -> bool {
    let parents = one.split_once('.').zip(other.split_once('.'));
    parents.is_some_and(|((_, one), (_, other))| one.eq_ignore_ascii_case(other))
}

/// The parts of a directory name, without differences in string type, case and spacing.
fn normalize<'a>(name: &'a X509Name<'_>) -> impl Iterator<Item = Vec<(&'a [u8], String)>> {
    name.iter().map(|part| {
        let mut attributes = Vec::from_iter(part.iter().map(|it| {
            let text = attribute_text(it).unwrap_or_default().to_lowercase();
            (it.attr_type().as_bytes(), Vec::from_iter(text.split_whitespace()).join(" "))
        }));
        attributes.sort();
        attributes
    })
}

/// Whether a subject alternative name is well-formed. Below name constraints, more is required.
pub(super) fn is_name(name: &GeneralName<'_>) -> bool {
    match name {
        IPAddress(bytes) => ip_address(bytes).is_some(),
        URI(uri) => uri_host(uri).is_some(),
        _ => true,
    }
}

/// Whether the base of a name constraint is well-formed.
pub(super) fn is_constraint(base: &GeneralName<'_>) -> bool {
    let is_subtree = |it: &str| it.is_empty() || is_domain(it.strip_prefix('.').unwrap_or(it));
    match base {
        RFC822Name(address) if address.contains('@') => is_mailbox(address),
        DNSName(domain) | RFC822Name(domain) => is_subtree(domain),
        URI(domain) => is_subtree(domain) && !is_address(domain),
        IPAddress(range) => {
            let mask = range.iter().skip(range.len() / 2);
            let bits = mask.flat_map(|byte| (0..8).rev().map(move |bit| (byte >> bit) & 1));
            matches!(range.len(), 8 | 32) && bits.is_sorted_by(|high, low| high >= low)
        }
        DirectoryName(name) => is_text(name),
        GeneralName::Invalid(..) => false,
        _ => true,
    }
}

fn is_text(name: &X509Name<'_>) -> bool {
    name.iter_attributes().all(|it| attribute_text(it).is_some())
}

fn is_domain(domain: &str) -> bool {
    domain.split('.').all(|it| !it.is_empty() && it.bytes().all(|it| it.is_ascii_graphic()))
}

fn is_address(host: &str) -> bool {
    host.parse::<IpAddr>().is_ok()
}

/// Quotes and escapes are refused, because they would give one address several spellings.
fn is_mailbox(address: &str) -> bool {
    address.split_once('@').is_some_and(|(user, host)| {
        let is_user = is_domain(user) && is_alphanumeric_or(user, "!#$%&'*+-./=?^_`{|}~");
        is_user && is_domain(host) && !host.contains('@')
    })
}

/// The host of a URI, which is empty if it has none. `None` if the URI is malformed.
fn uri_host(uri: &str) -> Option<&str> {
    let (uri, fragment) = uri.split_once('#').unwrap_or((uri, ""));
    if uri.contains(|it: char| it.is_ascii_control()) || !has_valid_escapes(fragment) {
        return None;
    }
    let mut rest = uri.split('?').next()?;
    if let Some((scheme, after)) = rest.split_once(':').filter(|(it, _)| !it.contains('/')) {
        let starts_with_letter = scheme.starts_with(|it: char| it.is_ascii_alphabetic());
        if !starts_with_letter || !is_alphanumeric_or(scheme, "+-.") {
            return None;
        }
        // The rest of a name such as `urn:a:b` has no structure.
        rest = if after.starts_with('/') { after } else { "" };
    }
    let authority = rest.strip_prefix("//").unwrap_or_default().split('/').next()?;
    let (user, address) = authority.rsplit_once('@').unwrap_or(("", authority));
    if !has_valid_escapes(rest) || !is_alphanumeric_or(user, "!$%&'()*+,-.:;=@_~") {
        return None;
    }
    let without_port = address.trim_end_matches(|it: char| it.is_ascii_digit()).strip_suffix(':');
    let host = without_port.unwrap_or(address);
    if let Some(bracketed) = host.strip_prefix('[') {
        return bracketed.strip_suffix(']').filter(|it| it.parse::<Ipv6Addr>().is_ok());
    }
    let is_valid = is_domain(address) && is_alphanumeric_or(host, "!\"$&'()*+,-.;<=>_~");
    (address.is_empty() || is_valid).then_some(host)
}

fn has_valid_escapes(text: &str) -> bool {
    let is_hex = |digits: &str| digits.bytes().all(|it| it.is_ascii_hexdigit());
    text.split('%').skip(1).all(|after| after.get(..2).is_some_and(is_hex))
}

fn is_alphanumeric_or(text: &str, others: &str) -> bool {
    text.chars().all(|it| it.is_ascii_alphanumeric() || others.contains(it))
}
