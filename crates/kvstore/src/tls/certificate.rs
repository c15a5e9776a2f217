//! The names and the validity of a certificate, which rustls does not expose.

use std::net::IpAddr;

use x509_parser::asn1_rs::Tag;
use x509_parser::extensions::GeneralName;
use x509_parser::parse_x509_certificate;
use x509_parser::x509::AttributeTypeAndValue;

use super::verifier::chain::{Usage, allows};

/// What a certificate says. Parsing it does not verify it.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct CertificateInfo {
    /// The common name of the subject. Of several, it is the last, as in etcd.
    pub common_name: Option<String>,
    /// The DNS names and IP addresses among the subject alternative names.
    pub hosts: Vec<String>,
    /// The start of the validity, in seconds since the Unix epoch.
    pub not_before: i64,
    /// The end of the validity, in seconds since the Unix epoch.
    pub not_after: i64,
    /// Whether the extended key usage allows the certificate to identify a server.
    pub allows_server_auth: bool,
}

impl CertificateInfo {
    /// Parses a certificate in DER.
    #[must_use]
    pub fn parse(der: &[u8]) -> Option<CertificateInfo> {
        let (_, certificate) = parse_x509_certificate(der).ok()?;
        let common_name = certificate.subject().iter_common_name().last();
        let common_name = common_name.and_then(attribute_text);
        let names = certificate.subject_alternative_name().ok().flatten();
        let hosts = names.iter().flat_map(|names| &names.value.general_names).filter_map(host);
        Some(CertificateInfo {
            common_name: common_name.filter(|name| !name.is_empty()),
            hosts: hosts.collect(),
            not_before: certificate.validity().not_before.timestamp(),
            not_after: certificate.validity().not_after.timestamp(),
            allows_server_auth: allows(&certificate, Usage::Server),
        })
    }
}

pub(super) fn host(name: &GeneralName<'_>) -> Option<String> {
    match name {
        GeneralName::DNSName(name) => Some((*name).to_owned()),
        GeneralName::IPAddress(bytes) => ip_address(bytes).map(|address| address.to_string()),
        _ => None,
    }
}

pub(super) fn ip_address(bytes: &[u8]) -> Option<IpAddr> {
    let v4 = <[u8; 4]>::try_from(bytes).map(IpAddr::from);
    v4.or_else(|_| <[u8; 16]>::try_from(bytes).map(IpAddr::from)).ok()
}

/// Decodes a part of a subject. `None` if it has a character that its string type does not allow.
pub(super) fn attribute_text(attribute: &AttributeTypeAndValue<'_>) -> Option<String> {
    let bytes = attribute.as_slice();
    let latin_1 = |is_allowed: fn(&u8) -> bool| {
        bytes.iter().map(|it| is_allowed(it).then_some(char::from(*it))).collect()
    };
    match attribute.attr_value().tag() {
        Tag::Utf8String => String::from_utf8(bytes.to_vec()).ok(),
        // The standard has neither `&` nor `*`, but CAs use them.
        Tag::PrintableString => {
            latin_1(|it| it.is_ascii_alphanumeric() || b" &'()*+,-./:=?".contains(it))
        }
        Tag::NumericString => latin_1(|it| it.is_ascii_digit() || *it == b' '),
        Tag::Ia5String => latin_1(u8::is_ascii),
        Tag::T61String => latin_1(|_| true),
        Tag::BmpString => {
            let decode = |pair: &[u8]| match u16::from_be_bytes(pair.try_into().ok()?) {
                0xfdd0..=0xfdef | 0xfffe.. => None,
                code => char::from_u32(code.into()),
            };
            bytes.chunks(2).map(decode).collect()
        }
        _ => None,
    }
}
