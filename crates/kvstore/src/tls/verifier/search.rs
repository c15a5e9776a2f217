//! Searches for a chain from a leaf to a trusted certificate.
//!
//! The search follows names only. The signatures of a complete chain are then verified from the
//! trusted end, so an unknown client cannot make the server compute with keys of its choice.

use rustls::{CertificateError, Error};
use x509_parser::certificate::X509Certificate;

use super::chain::{ChainError, Fault, is_same_entity};
use super::signature::check_issued_by;

const INTERMEDIATES_MAX: usize = 10;
/// Intermediates that have the same name can be arranged in very many orders.
const STEPS_MAX: usize = 1000;
const SIGNATURES_MAX: usize = 100;

/// Decides about a chain whose signatures are valid. The leaf comes first.
type Rules<'a> = &'a dyn Fn(&[&X509Certificate<'_>]) -> Result<(), Error>;

/// Succeeds if any chain satisfies the rules, so an expired CA does not hide its renewal.
pub(super) fn find_chain(
    leaf: &X509Certificate<'_>,
    intermediates: &[X509Certificate<'_>],
    trusted: &[X509Certificate<'_>],
    rules: Rules<'_>,
) -> Result<(), Error> {
    let mut search = Search {
        intermediates,
        trusted,
        rules,
        steps_left: STEPS_MAX,
        signatures_left: SIGNATURES_MAX,
        broken_rule: None,
        bad_signature: None,
    };
    let otherwise = match search.complete(&[leaf]) {
        Ok(true) => return Ok(()),
        Ok(false) => CertificateError::UnknownIssuer.into(),
        Err(LimitReached) => ChainError::in_leaf(Fault::TooComplex).into(),
    };
    // A broken rule is the better explanation, because that issuer has really signed.
    Err(search.broken_rule.or(search.bad_signature).unwrap_or(otherwise))
}

struct LimitReached;

struct Search<'a> {
    intermediates: &'a [X509Certificate<'a>],
    trusted: &'a [X509Certificate<'a>],
    rules: Rules<'a>,
    steps_left: usize,
    signatures_left: usize,
    broken_rule: Option<Error>,
    bad_signature: Option<Error>,
}

impl Search<'_> {
    /// Whether an acceptable chain begins with `start`.
    fn complete(&mut self, start: &[&X509Certificate<'_>]) -> Result<bool, LimitReached> {
        let wanted = start.last().map(|it| it.issuer().as_raw());
        let is_named = |it: &&X509Certificate<'_>| Some(it.subject().as_raw()) == wanted;
        for root in self.trusted.iter().filter(is_named) {
            if self.accepts(&[start, &[root]].concat())? {
                return Ok(true);
            }
        }
        for issuer in self.intermediates.iter().filter(is_named) {
            self.steps_left = self.steps_left.checked_sub(1).ok_or(LimitReached)?;
            if start.iter().any(|it| is_same_entity(it, issuer)) {
                continue;
            }
            if start.len() > INTERMEDIATES_MAX {
                return Err(LimitReached);
            }
            if self.complete(&[start, &[issuer]].concat())? {
                return Ok(true);
            }
        }
        Ok(false)
    }

    fn accepts(&mut self, chain: &[&X509Certificate<'_>]) -> Result<bool, LimitReached> {
        for [certificate, issuer] in chain.array_windows().rev() {
            self.signatures_left = self.signatures_left.checked_sub(1).ok_or(LimitReached)?;
            if let Err(error) = check_issued_by(certificate, issuer) {
                self.bad_signature.get_or_insert(error);
                return Ok(false);
            }
        }
        let Err(error) = (self.rules)(chain) else { return Ok(true) };
        self.broken_rule.get_or_insert(error);
        Ok(false)
    }
}
