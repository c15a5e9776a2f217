//! Checks the encoding of a certificate against the grammar of RFC 5280.
//!
//! x509-parser is lenient: it ignores trailing data and some tags, and drops a list of name
//! constraints that it cannot read. Verification relies on its result only after this check.

use std::collections::BTreeSet;

use x509_parser::certificate::X509Certificate;
use x509_parser::extensions::{ParsedExtension, X509Extension};
use x509_parser::oid_registry::OID_X509_EXT_CERTIFICATE_POLICIES;
use x509_parser::x509::{AttributeTypeAndValue, X509Version};

use self::Shape::{Fields, List, OneOf, Optional, Rest, Tagged, Value};
use super::chain::Fault;
use super::names;
use crate::tls::certificate::attribute_text;

/// A rule of the grammar. The number is the tag, which is the first byte of an element.
enum Shape {
    /// An element with any contents.
    Tagged(u8),
    Value(u8, fn(&[u8]) -> bool),
    /// An element that consists of exactly these fields.
    Fields(u8, &'static [Shape]),
    /// An element that consists of any number of items.
    List(u8, &'static Shape),
    OneOf(&'static [Shape]),
    Optional(&'static Shape),
    /// The remaining fields, which verification does not use.
    Rest,
}

const SEQUENCE: u8 = 0x30;
const SET: u8 = 0x31;
const BOOLEAN: Shape = Value(1, |it| matches!(it, [0 | 0xff]));
const UNSIGNED: Shape = Value(2, is_unsigned);
const BITS: Shape = Value(3, is_bit_string);
/// A bit string without unused bits.
const BYTES: Shape = Value(3, |it| it.first() == Some(&0));
const OCTETS: Shape = Tagged(4);
const OID: Shape = Value(6, |it| is_oid(it) && has_small_numbers(it));
const POLICY: Shape = Value(6, is_oid);
const TIME: Shape = OneOf(&[Value(23, |it| is_time(it, 12)), Value(24, |it| is_time(it, 14))]);
/// `attribute_text` checks the characters of these string types.
const TEXT: Shape =
    OneOf(&[Tagged(12), Tagged(18), Tagged(19), Tagged(20), Tagged(22), Tagged(30)]);
/// Go accepts these values without decoding them, so they never name a user. The last two are
/// VisibleString and UniversalString.
const OPAQUE: Shape = OneOf(&[BITS, OCTETS, Tagged(26), Tagged(28)]);
const ATTRIBUTE: Shape = Fields(SEQUENCE, &[OID, OneOf(&[TEXT, OPAQUE])]);
const NAME: Shape = List(SEQUENCE, &Value(SET, |it| is_filled(it, &ATTRIBUTE)));
const ALGORITHM: Shape = Fields(SEQUENCE, &[OID, Rest]);
const EXTENSION: Shape = Fields(SEQUENCE, &[OID, Optional(&BOOLEAN), OCTETS]);

const CERTIFICATE: Shape = Fields(SEQUENCE, &[SIGNED_PART, ALGORITHM, BYTES]);
const SIGNED_PART: Shape = Fields(
    SEQUENCE,
    &[
        Optional(&Fields(0xa0, &[Value(2, |version| matches!(version, [0..=2]))])),
        UNSIGNED,                              // serialNumber
        ALGORITHM,                             // signature
        NAME,                                  // issuer
        Fields(SEQUENCE, &[TIME, TIME]),       // validity
        NAME,                                  // subject
        Fields(SEQUENCE, &[ALGORITHM, BYTES]), // subjectPublicKeyInfo
        Optional(&Tagged(0x81)),               // issuerUniqueID
        Optional(&Tagged(0x82)),               // subjectUniqueID
        Optional(&Fields(0xa3, &[List(SEQUENCE, &EXTENSION)])),
    ],
);

const GENERAL_NAME: Shape = OneOf(&[
    Tagged(0xa0),                  // otherName
    Value(0x81, <[u8]>::is_ascii), // rfc822Name
    Value(0x82, <[u8]>::is_ascii), // dNSName
    Tagged(0xa3),                  // x400Address
    Fields(0xa4, &[NAME]),         // directoryName
    Tagged(0xa5),                  // ediPartyName
    Value(0x86, <[u8]>::is_ascii), // uniformResourceIdentifier
    Tagged(0x87),                  // iPAddress
    Tagged(0x88),                  // registeredID
]);
/// Like a general name, but never compared with anything, so a URL need not be in ASCII.
const LOCATION: Shape = OneOf(&[GENERAL_NAME, Tagged(0x86)]);
const SUBTREE: Shape = Fields(SEQUENCE, &[GENERAL_NAME, Rest]);
const PERMITTED: Shape = Value(0xa0, |it| is_filled(it, &SUBTREE));
const EXCLUDED: Shape = Value(0xa1, |it| is_filled(it, &SUBTREE));

const ALTERNATIVE_NAMES: Shape = List(SEQUENCE, &GENERAL_NAME);
const BASIC_CONSTRAINTS: Shape = Fields(SEQUENCE, &[Optional(&BOOLEAN), Optional(&UNSIGNED)]);
const NAME_CONSTRAINTS: Shape =
    OneOf(&[Fields(SEQUENCE, &[PERMITTED, Optional(&EXCLUDED)]), Fields(SEQUENCE, &[EXCLUDED])]);
const POLICIES: Shape = List(SEQUENCE, &Fields(SEQUENCE, &[POLICY, Rest]));
const POLICY_MAPPINGS: Shape = List(SEQUENCE, &Fields(SEQUENCE, &[POLICY, POLICY]));
const POLICY_CONSTRAINTS: Shape =
    Fields(SEQUENCE, &[Optional(&Value(0x80, is_unsigned)), Optional(&Value(0x81, is_unsigned))]);
const EXTENDED_KEY_USAGE: Shape = List(SEQUENCE, &OID);
const POINT_NAME: Shape = Fields(0xa0, &[List(0xa0, &LOCATION)]);
const DISTRIBUTION_POINTS: Shape = List(
    SEQUENCE,
    &Fields(SEQUENCE, &[Optional(&POINT_NAME), Optional(&Tagged(0x81)), Optional(&Tagged(0xa2))]),
);
const AUTHORITY_KEY: Shape =
    Fields(SEQUENCE, &[Optional(&Tagged(0x80)), Optional(&Tagged(0xa1)), Optional(&Tagged(0x82))]);
const AUTHORITY_ACCESS: Shape = List(SEQUENCE, &Fields(SEQUENCE, &[OID, LOCATION]));

/// Checks everything that depends neither on the time nor on the use of a certificate.
pub(super) fn check(certificate: &X509Certificate<'_>) -> Result<(), Fault> {
    if matches!(certificate.raw_serial(), [0x80..=0xff, ..]) {
        return Err(Fault::NegativeSerial);
    }
    let extensions = certificate.extensions();
    let mut attributes =
        certificate.subject().iter_attributes().chain(certificate.issuer().iter_attributes());
    let is_valid = CERTIFICATE.matches(certificate.as_raw())
        && signature_algorithm(certificate).is_some()
        && attributes.all(|it| is_opaque(it) || attribute_text(it).is_some())
        && (extensions.is_empty() || certificate.version() == X509Version::V3);
    if !is_valid {
        return Err(Fault::Encoding);
    }
    let is_valid = certificate.extensions_map().is_ok() && extensions.iter().all(is_well_formed);
    if is_valid { Ok(()) } else { Err(Fault::Malformed) }
}

/// Whether the value of an attribute has one of the types of [`OPAQUE`].
fn is_opaque(attribute: &AttributeTypeAndValue<'_>) -> bool {
    matches!(attribute.attr_value().tag().0, 3 | 4 | 26 | 28)
}

fn is_well_formed(extension: &X509Extension<'_>) -> bool {
    let is = |shape: Shape| shape.matches(extension.value);
    // A restriction that x509-parser cannot read must not count as absent.
    let is_restriction = |shape| is(shape) && has_valid_values(extension.parsed_extension());
    match extension.oid.as_bytes() {
        [0x55, 29, 14] => is(OCTETS) && !extension.critical, // subjectKeyIdentifier
        [0x55, 29, 15] => is_restriction(BITS),              // keyUsage
        [0x55, 29, 17] => is_restriction(ALTERNATIVE_NAMES),
        [0x55, 29, 19] => is_restriction(BASIC_CONSTRAINTS),
        [0x55, 29, 30] => is_restriction(NAME_CONSTRAINTS),
        [0x55, 29, 31] => is(DISTRIBUTION_POINTS),
        [0x55, 29, 32] => is(POLICIES) && are_distinct(policies(extension)),
        [0x55, 29, 33] => is_restriction(POLICY_MAPPINGS),
        [0x55, 29, 35] => is(AUTHORITY_KEY) && !extension.critical,
        [0x55, 29, 36] => is_restriction(POLICY_CONSTRAINTS),
        [0x55, 29, 37] => is_restriction(EXTENDED_KEY_USAGE),
        [0x55, 29, 54] => is_restriction(UNSIGNED), // inhibitAnyPolicy
        [0x2b, 6, 1, 5, 5, 7, 1, 1] => is(AUTHORITY_ACCESS) && !extension.critical,
        _ => true,
    }
}

fn has_valid_values(extension: &ParsedExtension<'_>) -> bool {
    match extension {
        ParsedExtension::SubjectAlternativeName(it) => it.general_names.iter().all(names::is_name),
        ParsedExtension::NameConstraints(it) => {
            let mut subtrees = it.permitted_subtrees.iter().chain(&it.excluded_subtrees).flatten();
            subtrees.all(|it| names::is_constraint(&it.base))
        }
        other => other.error().is_none() && !other.unsupported(),
    }
}

fn are_distinct<'a>(mut items: impl Iterator<Item = &'a [u8]>) -> bool {
    let mut seen = BTreeSet::new();
    items.all(|item| seen.insert(item))
}

/// The policies that an extension lists. x509-parser gives up at a qualifier that it cannot read,
/// although qualifiers do not affect verification.
pub(super) fn policies<'a>(extension: &X509Extension<'a>) -> impl Iterator<Item = &'a [u8]> {
    let value = (extension.oid == OID_X509_EXT_CERTIFICATE_POLICIES).then_some(extension.value);
    sequences(value.unwrap_or_default()).flat_map(sequences).filter_map(|it| Some(split(it)?.1))
}

/// The encoded algorithm of the signature, if the signed part declares the same one.
pub(super) fn signature_algorithm<'a>(certificate: &X509Certificate<'a>) -> Option<&'a [u8]> {
    let mut parts = sequences(sequences(certificate.as_raw()).next()?);
    let signed = sequences(parts.next()?).next()?;
    parts.next().filter(|unsigned| *unsigned == signed)
}

/// The encoded type of the public key.
pub(super) fn key_algorithm<'a>(certificate: &X509Certificate<'a>) -> Option<&'a [u8]> {
    sequences(sequences(certificate.subject_pki.raw).next()?).next()
}

/// The contents of the sequences among the elements of `input`.
fn sequences(input: &[u8]) -> impl Iterator<Item = &[u8]> {
    let elements = std::iter::successors(split(input), |(_, _, rest)| split(rest));
    elements.filter(|(tag, ..)| *tag == SEQUENCE).map(|(_, contents, _)| contents)
}

/// The tag and the contents of the first element, and what follows it. DER requires the shortest
/// form of a length, and rustls limits a whole chain to 64 KiB.
fn split(input: &[u8]) -> Option<(u8, &[u8], &[u8])> {
    let (tag, length, rest) = match *input {
        [tag, low @ 0..=0x7f, ref rest @ ..] | [tag, 0x81, low @ 0x80..=0xff, ref rest @ ..] => {
            (tag, [0, low], rest)
        }
        [tag, 0x82, high @ 1..=0xff, low, ref rest @ ..] => (tag, [high, low], rest),
        _ => return None,
    };
    let (contents, rest) = rest.split_at_checked(u16::from_be_bytes(length).into())?;
    Some((tag, contents, rest))
}

impl Shape {
    fn matches(&self, input: &[u8]) -> bool {
        self.skip(input).is_some_and(<[u8]>::is_empty)
    }

    /// What follows this shape, if `input` begins with it. The grammar limits the recursion.
    fn skip<'a>(&self, input: &'a [u8]) -> Option<&'a [u8]> {
        let element = |wanted: u8, is_valid: &dyn Fn(&[u8]) -> bool| {
            let (tag, contents, rest) = split(input)?;
            (tag == wanted && is_valid(contents)).then_some(rest)
        };
        match *self {
            Tagged(tag) => element(tag, &|_| true),
            Value(tag, is_valid) => element(tag, &is_valid),
            Fields(tag, fields) => element(tag, &|contents| {
                let rest = fields.iter().try_fold(contents, |rest, field| field.skip(rest));
                rest.is_some_and(<[u8]>::is_empty)
            }),
            List(tag, item) => element(tag, &|it| it.is_empty() || is_filled(it, item)),
            OneOf(shapes) => shapes.iter().find_map(|shape| shape.skip(input)),
            Optional(shape) => shape.skip(input).or(Some(input)),
            Rest => Some(&[]),
        }
    }
}

/// Whether `contents` consist of one or more items.
fn is_filled(contents: &[u8], item: &Shape) -> bool {
    std::iter::successors(item.skip(contents), |rest| item.skip(rest)).any(<[u8]>::is_empty)
}

/// A number has only one encoding, so a CRL can be searched for the bytes of a serial number.
fn is_unsigned(contents: &[u8]) -> bool {
    matches!(contents, [0] | [0, 0x80..=0xff, ..] | [1..0x80, ..])
}

fn is_bit_string(contents: &[u8]) -> bool {
    match *contents {
        [unused @ 0..8, .., last] => last.trailing_zeros() >= u32::from(unused),
        _ => contents == [0],
    }
}

fn is_oid(contents: &[u8]) -> bool {
    let mut numbers = contents.split_inclusive(|byte| *byte < 0x80);
    matches!(contents, [.., 0..0x80]) && numbers.all(|it| it.first() != Some(&0x80))
}

/// Go limits the numbers of an OID to 31 bits, except in policies.
fn has_small_numbers(oid: &[u8]) -> bool {
    let mut numbers = oid.split_inclusive(|byte| *byte < 0x80);
    numbers.all(|it| it.len() < 5 || matches!(it, [0x81..=0x87, _, _, _, _]))
}

fn is_time(contents: &[u8], digits: usize) -> bool {
    let time = contents.strip_suffix(b"Z");
    time.is_some_and(|it| it.len() == digits && it.iter().all(u8::is_ascii_digit))
}
