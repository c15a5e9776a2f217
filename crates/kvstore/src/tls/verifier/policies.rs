//! Certificate policies (RFC 5280, section 6.1). kvctl requires no particular policy, so the last
//! level of the RFC's policy tree is enough to decide, and a set represents it.

use std::collections::BTreeSet;

use x509_parser::certificate::X509Certificate;
use x509_parser::extensions::{ParsedExtension, PolicyMapping};

use super::syntax;

/// The encoding of `anyPolicy`, 2.5.29.32.0.
const ANY_POLICY: &[u8] = &[0x55, 0x1d, 0x20, 0];

type Policies<'a> = BTreeSet<&'a [u8]>;

/// Whether a policy holds for all certificates below the root, if one of them requires that. The
/// leaf comes first.
pub(super) fn are_satisfied(issued: &[&X509Certificate<'_>]) -> bool {
    // How many more certificates may lack a policy, map policies, and use `anyPolicy`.
    let (mut optional, mut mapping, mut any) = (u32::MAX, u32::MAX, u32::MAX);
    let mut valid = Policies::from([ANY_POLICY]);
    for (index, certificate) in issued.iter().enumerate().rev() {
        // A CA that certifies its own new key does not count.
        let counts = index == 0 || certificate.subject().as_raw() != certificate.issuer().as_raw();
        let mut own: Policies<'_> =
            certificate.extensions().iter().flat_map(syntax::policies).collect();
        let keeps_all = own.remove(ANY_POLICY) && (any > 0 || !counts);
        own.retain(|policy| valid.contains(policy) || valid.contains(ANY_POLICY));
        valid = if keeps_all { &valid | &own } else { own };
        let may_map = mapping > 0;
        if counts {
            [optional, mapping, any] = [optional, mapping, any].map(|it| it.saturating_sub(1));
        }
        for extension in certificate.extensions() {
            match extension.parsed_extension() {
                ParsedExtension::PolicyMappings(it) if index > 0 => {
                    let Some(mapped) = take_mapped(&mut valid, &it.mappings) else { return false };
                    valid.extend(mapped.into_iter().filter(|_| may_map));
                }
                ParsedExtension::PolicyConstraints(it) => {
                    optional = optional.min(it.require_explicit_policy.unwrap_or(u32::MAX));
                    mapping = mapping.min(it.inhibit_policy_mapping.unwrap_or(u32::MAX));
                }
                ParsedExtension::InhibitAnyPolicy(it) => any = any.min(it.skip_certs),
                _ => {}
            }
        }
    }
    optional > 0 || !valid.is_empty()
}

/// Removes the policies that are mapped, and returns their replacements. `None` if a mapping has
/// `anyPolicy`, which is forbidden.
fn take_mapped<'a>(
    valid: &mut Policies<'a>,
    mappings: &'a [PolicyMapping<'_>],
) -> Option<Policies<'a>> {
    let (before, mut replacements) = (valid.clone(), Policies::new());
    for it in mappings {
        let (from, to) = (it.issuer_domain_policy.as_bytes(), it.subject_domain_policy.as_bytes());
        if from == ANY_POLICY || to == ANY_POLICY {
            return None;
        }
        valid.remove(from);
        replacements.extend(before.contains(from).then_some(to));
    }
    Some(replacements)
}
