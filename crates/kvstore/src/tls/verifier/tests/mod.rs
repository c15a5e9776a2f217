//! Which chains are accepted. Each case is verified as a client's chain and as a server's.

mod private_ca;

use std::time::Duration;

use rcgen::ExtendedKeyUsagePurpose::{Any, ClientAuth, ServerAuth};
use rcgen::{
    BasicConstraints, CertificateParams, CertificateRevocationListParams, CrlDistributionPoint,
    CrlIssuingDistributionPoint, CustomExtension, DnType, GeneralSubtree, IsCa, Issuer,
    KeyIdMethod, KeyPair, KeyUsagePurpose, NameConstraints, RevokedCertParams, SanType,
    date_time_ymd,
};
use rustls::pki_types::{ServerName, UnixTime};

use crate::tls::revoked::Revoked;
use crate::tls::{PemFile, Remote, Trust, explain_tls};

const HOST: &str = "kv.test";
const YEAR: i32 = 2030;

/// A self-signed certificate of X.509 version 1, which rcgen cannot write, and its key.
const V1_ROOT: &str = "-----BEGIN CERTIFICATE-----
MIHCMHYCAQEwBQYDK2VwMA0xCzAJBgNVBAMMAnYxMCAXDTI2MTIyNzEwMzMxMFoY
DzIxMjYxMjAzMTAzMzEwWjANMQswCQYDVQQDDAJ2MTAqMAUGAytlcAMhACO832Ch
iweG4aOoJ8rFGrhz4y+/eazpgVNZ4g1Yq7/yMAUGAytlcANBAO4mVYcIn0pWytYU
3f+VlYHcN0bG1o+Np43m2F/V/8I5fCKqmSUyeOMvreb2i27yjM1sXeEINuKfwR5U
lNSS1AQ=
-----END CERTIFICATE-----
";
const V1_KEY: &str = "-----BEGIN PRIVATE KEY-----
MC4CAQAwBQYDK2VwBCIEICXJdvALQNq2yn5K+CGiS3wn2oRQ1TqC0KfYH0CX4qzf
-----END PRIVATE KEY-----
";

/// A change to the contents of a certificate.
type Edit = fn(&mut CertificateParams);

const UNCHANGED: Edit = |_| {};
const EXPIRED: Edit = |it| it.not_after = date_time_ymd(2001, 1, 1);
const FUTURE: Edit = |it| it.not_before = date_time_ymd(3000, 1, 1);
const UNKNOWN_CRITICAL: Edit = |it| add_critical(it, &[1, 2, 3, 4], b"\x05\x00");

/// A certificate with its key.
struct Cert {
    params: CertificateParams,
    key: String,
    pem: String,
}

impl Cert {
    /// Without an issuer, the certificate is self-signed.
    fn new(params: CertificateParams, key: &KeyPair, issuer: Option<&Cert>) -> Cert {
        let signed = match issuer {
            Some(issuer) => params.signed_by(key, &issuer.issuer()),
            None => params.self_signed(key),
        };
        Cert { pem: signed.unwrap().pem(), key: key.serialize_pem(), params }
    }

    fn issuer(&self) -> Issuer<'_, KeyPair> {
        Issuer::from_params(&self.params, KeyPair::from_pem(&self.key).unwrap())
    }

    /// A self-signed certificate with the same name and key.
    fn reissue(&self, edit: Edit) -> Cert {
        let mut params = self.params.clone();
        edit(&mut params);
        Cert::new(params, &KeyPair::from_pem(&self.key).unwrap(), None)
    }

    fn revoke(&self, revoked: &Cert) -> PemFile {
        PemFile::from_bytes("crl", self.list(revoked, None))
    }

    /// A CRL in PEM, optionally with the URL at which it is distributed.
    fn list(&self, revoked: &Cert, url: Option<&str>) -> String {
        let params = CertificateRevocationListParams {
            this_update: date_time_ymd(2001, 1, 1),
            next_update: date_time_ymd(2002, 1, 1),
            crl_number: 1_u64.into(),
            issuing_distribution_point: url.map(|url| CrlIssuingDistributionPoint {
                distribution_point: CrlDistributionPoint { uris: vec![url.into()] },
                scope: None,
            }),
            revoked_certs: vec![RevokedCertParams {
                serial_number: revoked.params.serial_number.clone().unwrap(),
                revocation_time: date_time_ymd(2001, 1, 1),
                reason_code: None,
                invalidity_date: None,
            }],
            key_identifier_method: KeyIdMethod::Sha256,
        };
        params.signed_by(&self.issuer()).unwrap().pem().unwrap()
    }
}

fn named(name: &str) -> CertificateParams {
    let mut params = CertificateParams::default();
    params.distinguished_name.push(DnType::CommonName, name);
    params.serial_number = Some(name.as_bytes().to_vec().into());
    params
}

fn ca(name: &str, issuer: Option<&Cert>, edit: Edit) -> Cert {
    let mut params = named(name);
    params.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
    edit(&mut params);
    Cert::new(params, &KeyPair::generate().unwrap(), issuer)
}

fn leaf(name: &str, issuer: Option<&Cert>, edit: Edit) -> Cert {
    let mut params = named(name);
    params.is_ca = IsCa::ExplicitNoCa;
    params.subject_alt_names.push(SanType::DnsName(HOST.try_into().unwrap()));
    edit(&mut params);
    Cert::new(params, &KeyPair::generate().unwrap(), issuer)
}

fn add(params: &mut CertificateParams, oid: &[u64], content: &[u8]) {
    params.custom_extensions.push(CustomExtension::from_oid_content(oid, content.to_vec()));
}

fn add_critical(params: &mut CertificateParams, oid: &[u64], content: &[u8]) {
    add(params, oid, content);
    params.custom_extensions.last_mut().unwrap().set_criticality(true);
}

fn permit(params: &mut CertificateParams, subtree: GeneralSubtree) {
    let (permitted_subtrees, excluded_subtrees) = (vec![subtree], Vec::new());
    params.name_constraints = Some(NameConstraints { permitted_subtrees, excluded_subtrees });
}

fn file(certificates: &[&Cert]) -> PemFile {
    PemFile::from_bytes("file", certificates.iter().map(|it| it.pem.as_str()).collect::<String>())
}

/// The causes for which a chain is rejected in a year: as a client's, and as a server's.
fn verify(trust: &Trust, chain: &[&Cert], year: i32) -> [Option<String>; 2] {
    let seconds = date_time_ymd(year, 6, 1).unix_timestamp().try_into().unwrap();
    let now = UnixTime::since_unix_epoch(Duration::from_secs(seconds));
    let (chain, host) = (file(chain).certificates().unwrap(), ServerName::try_from(HOST).unwrap());
    let client = trust.clients.verify_client_cert(&chain[0], &chain[1..], now).err();
    let server = trust.servers.verify_server_cert(&chain[0], &chain[1..], &host, &[], now).err();
    [client, server].map(|error| Some(explain_tls(&error?, Remote::Peer)))
}

/// Expects words of the cause, or `None` for an accepted chain: as a client's, and as a server's.
#[track_caller]
fn expect_each(trusted: &[&Cert], chain: &[&Cert], expected: [Option<&str>; 2]) {
    let causes = verify(&Trust::new(&file(trusted), None).unwrap(), chain, YEAR);
    assert_causes(causes, expected);
}

#[track_caller]
fn assert_causes(causes: [Option<String>; 2], expected: [Option<&str>; 2]) {
    let is_expected = causes.iter().zip(expected).all(|pair| match pair {
        (Some(cause), Some(words)) => cause.contains(words),
        (cause, words) => cause.is_none() && words.is_none(),
    });
    assert!(is_expected, "expected {expected:?}, got {causes:?}");
}

#[track_caller]
fn accepts(trusted: &[&Cert], chain: &[&Cert]) {
    expect_each(trusted, chain, [None; 2]);
}

#[track_caller]
fn rejects(trusted: &[&Cert], chain: &[&Cert], cause: &str) {
    expect_each(trusted, chain, [Some(cause); 2]);
}

/// Makes the same change to a root and to an intermediate, and expects the same result.
#[track_caller]
fn expect_of_issuers(edit: Edit, expected: [Option<&str>; 2]) {
    let root = ca("edited", None, edit);
    expect_each(&[&root], &[&leaf("ana", Some(&root), UNCHANGED)], expected);
    let root = ca("ca", None, UNCHANGED);
    let middle = ca("edited", Some(&root), edit);
    expect_each(&[&root], &[&leaf("ana", Some(&middle), UNCHANGED), &middle], expected);
}

#[test]
fn a_trusted_leaf_is_accepted_but_cannot_issue_certificates() {
    let ana = leaf("ana", None, UNCHANGED);
    let forged = leaf("root", Some(&ana), UNCHANGED);
    accepts(&[&ana], &[&ana]);
    let cause = "chains to \"CN=ana\", which is not a CA";
    rejects(&[&ana], &[&forged], cause);
    rejects(&[&ana], &[&forged, &ana], cause);
    let middle = ca("middle", Some(&ana), UNCHANGED);
    rejects(&[&ana], &[&leaf("root", Some(&middle), UNCHANGED), &middle], cause);
    rejects(&[&ana], &[&ana.reissue(|it| it.serial_number = Some(2_u64.into()))], cause);
}

#[test]
fn an_issuer_must_be_a_ca() {
    expect_of_issuers(UNCHANGED, [None; 2]);
    expect_of_issuers(|it| it.is_ca = IsCa::ExplicitNoCa, [Some("is not a CA"); 2]);
    expect_of_issuers(|it| it.is_ca = IsCa::NoCa, [Some("is not a CA"); 2]);
}

#[test]
fn a_root_of_version_1_is_a_ca() {
    let root = Cert { params: named("v1"), key: V1_KEY.to_owned(), pem: V1_ROOT.to_owned() };
    accepts(&[&root], &[&leaf("ana", Some(&root), UNCHANGED)]);
}

#[test]
fn the_key_usage_of_an_issuer_must_allow_signing() {
    expect_of_issuers(|it| it.key_usages = vec![KeyUsagePurpose::KeyCertSign], [None; 2]);
    let cause = Some("\"CN=edited\", which may not sign");
    expect_of_issuers(|it| it.key_usages = vec![KeyUsagePurpose::DigitalSignature], [cause; 2]);
}

#[test]
fn an_issuer_must_be_within_its_validity() {
    expect_of_issuers(EXPIRED, [Some("expired at 2001-01-01T00:00:00Z; renew that CA"); 2]);
    expect_of_issuers(FUTURE, [Some("is not valid before 3000"); 2]);
}

#[test]
fn the_validity_of_a_root_is_checked_at_each_handshake() {
    let root = ca("ca", None, |it| {
        (it.not_before, it.not_after) = (date_time_ymd(2100, 1, 1), date_time_ymd(2101, 1, 1));
    });
    let ana = leaf("ana", Some(&root), UNCHANGED);
    let trust = Trust::new(&file(&[&root]), None).unwrap();
    for (year, cause) in [(2099, Some("not valid before")), (2100, None), (2101, Some("expired"))] {
        assert_causes(verify(&trust, &[&ana], year), [cause; 2]);
    }
}

#[test]
fn an_unusable_root_does_not_affect_the_others() {
    let root = ca("ca", None, UNCHANGED);
    let ana = leaf("ana", Some(&root), UNCHANGED);
    let (expired, not_ca) = (root.reissue(EXPIRED), root.reissue(|it| it.is_ca = IsCa::NoCa));
    let (same_name, other) = (ca("ca", None, EXPIRED), ca("other", None, EXPIRED));
    for unusable in [&expired, &not_ca, &same_name, &other] {
        accepts(&[unusable, &root], &[&ana]);
        accepts(&[&root, unusable], &[&ana, unusable]);
    }
    for old in [&same_name, &other] {
        rejects(&[&root, old], &[&leaf("eve", Some(old), UNCHANGED)], "which expired");
    }
    // A valid copy that only the other side has does not renew the root.
    rejects(&[&expired], &[&ana, &root], "which expired");
}

#[test]
fn the_restrictions_of_a_root_are_not_mixed_with_those_of_its_renewal() {
    let expired = ca("ca", None, EXPIRED);
    let renewed = expired.reissue(|it| {
        it.not_after = date_time_ymd(4000, 1, 1);
        permit(it, GeneralSubtree::DnsName("other.test".to_owned()));
    });
    rejects(&[&renewed, &expired], &[&leaf("ana", Some(&expired), UNCHANGED)], "name constraints");
}

#[test]
fn a_path_length_limits_the_intermediates() {
    let zero: Edit = |it| it.is_ca = IsCa::Ca(BasicConstraints::Constrained(0));
    expect_of_issuers(zero, [None; 2]);
    let root = ca("ca", None, |it| it.is_ca = IsCa::Ca(BasicConstraints::Constrained(1)));
    let first = ca("first", Some(&root), UNCHANGED);
    let second = ca("second", Some(&first), UNCHANGED);
    let ana = leaf("ana", Some(&second), UNCHANGED);
    rejects(&[&root], &[&ana, &second, &first], "path length");
    accepts(&[&root, &first], &[&ana, &second, &first]);
    rejects(&[&first.reissue(zero)], &[&ana, &second], "path length");
}

#[test]
fn the_extended_key_usage_of_an_issuer_restricts_its_leaves() {
    let (client, server) = (Some("not allow client auth"), Some("not allow server auth"));
    expect_of_issuers(|it| it.extended_key_usages = vec![ClientAuth], [None, server]);
    expect_of_issuers(|it| it.extended_key_usages = vec![ServerAuth], [client, None]);
    expect_of_issuers(|it| it.extended_key_usages = vec![Any], [None; 2]);
    let root = ca("ca", None, UNCHANGED);
    let ana = leaf("ana", Some(&root), |it| it.extended_key_usages = vec![ClientAuth]);
    expect_each(&[&root], &[&ana], [None, server]);
}

#[test]
fn the_extensions_of_an_issuer_must_be_understood() {
    expect_of_issuers(UNKNOWN_CRITICAL, [Some("unsupported critical extension"); 2]);
    expect_of_issuers(|it| add(it, &[1, 2, 3, 4], b"\x05\x00"), [None; 2]);
    expect_of_issuers(|it| add(it, &[2, 5, 29, 15], b"\x05\x00"), [Some("damaged"); 2]);
    let repeated: Edit = |it| (0..2).for_each(|_| add(it, &[1, 2, 3, 4], b"\x05\x00"));
    expect_of_issuers(repeated, [Some("repeated extension"); 2]);
}

#[test]
fn name_constraints_apply() {
    let violated = "name constraints";
    let test: Edit = |it| permit(it, GeneralSubtree::DnsName("test".to_owned()));
    expect_of_issuers(test, [None; 2]);
    let other: Edit = |it| permit(it, GeneralSubtree::DnsName("other.test".to_owned()));
    expect_of_issuers(other, [Some(violated); 2]);

    let root = ca("ca", None, test);
    for (name, cause) in [("spiffe://kv.test/ana", None), ("urn:ana", Some(violated))] {
        let mut params = leaf("ana", None, UNCHANGED).params;
        params.subject_alt_names.push(SanType::URI(name.try_into().unwrap()));
        let ana = Cert::new(params, &KeyPair::generate().unwrap(), Some(&root));
        expect_each(&[&root], &[&ana], [cause; 2]);
    }
}

#[test]
fn an_empty_host_name_violates_no_constraint_on_addresses() {
    let root = ca("ca", None, |it| {
        permit(it, GeneralSubtree::IpAddress("10.0.0.0/8".parse().unwrap()));
    });
    let ana = leaf("ana", Some(&root), |it| {
        it.subject_alt_names.push(SanType::DnsName("".try_into().unwrap()));
    });
    accepts(&[&root], &[&ana]);
}

const POLICIES: &[u64] = &[2, 5, 29, 32];
const FIRST: Edit = |it| add(it, POLICIES, b"\x30\x06\x30\x04\x06\x02\x2a\x01");
const SECOND: Edit = |it| add(it, POLICIES, b"\x30\x06\x30\x04\x06\x02\x2a\x02");
const REQUIRES_FIRST: Edit = |it| {
    FIRST(it);
    add(it, &[2, 5, 29, 36], b"\x30\x03\x80\x01\x00");
};

#[test]
fn a_required_policy_follows_mappings_and_is_not_met_by_an_inhibited_wildcard() {
    let any: Edit = |it| add(it, POLICIES, b"\x30\x08\x30\x06\x06\x04\x55\x1d\x20\x00");
    let inhibits: Edit = |it| {
        REQUIRES_FIRST(it);
        add(it, &[2, 5, 29, 54], b"\x02\x01\x00");
    };
    let maps: Edit = |it| {
        REQUIRES_FIRST(it);
        add(it, &[2, 5, 29, 33], b"\x30\x0a\x30\x08\x06\x02\x2a\x01\x06\x02\x2a\x02");
    };
    let (root, policy) = (ca("ca", None, UNCHANGED), Some("policy"));
    for (issuer, own, cause) in [
        (REQUIRES_FIRST, any, None),
        (inhibits, any, policy),
        (maps, FIRST, policy),
        (maps, SECOND, None),
    ] {
        let middle = ca("middle", Some(&root), issuer);
        expect_each(&[&root], &[&leaf("ana", Some(&middle), own), &middle], [cause; 2]);
    }
}

#[test]
fn an_intermediate_can_require_a_policy() {
    let root = ca("ca", None, FIRST);
    let middle = ca("middle", Some(&root), REQUIRES_FIRST);
    for (edit, cause) in [(FIRST, None), (SECOND, Some("policy")), (UNCHANGED, Some("policy"))] {
        expect_each(&[&root], &[&leaf("ana", Some(&middle), edit), &middle], [cause; 2]);
    }
}

#[test]
fn a_certificate_is_not_its_own_issuer() {
    let root = leaf("ca", None, |it| it.is_ca = IsCa::Ca(BasicConstraints::Unconstrained));
    rejects(&[&root], &[&root.reissue(|it| it.is_ca = IsCa::ExplicitNoCa)], "key of its CA");
}

#[test]
fn a_trusted_certificate_is_a_leaf_regardless_of_its_issuer() {
    let unlisted = ca("unlisted", None, UNCHANGED);
    let as_ca: Edit = |it| it.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
    for issuer in [None, Some(&unlisted)] {
        for edit in [UNCHANGED, as_ca, |it| it.is_ca = IsCa::NoCa] {
            let ana = leaf("ana", issuer, edit);
            accepts(&[&ana], &[&ana]);
        }
    }
    let [ana, eve] = ["ana", "eve"].map(|name| leaf(name, Some(&unlisted), UNCHANGED));
    rejects(&[&ana], &[&eve, &unlisted], "unknown CA");
}

#[test]
fn a_trusted_leaf_is_checked_like_any_other() {
    let unlisted = ca("unlisted", None, UNCHANGED);
    let cases: [(Edit, _); 6] = [
        (EXPIRED, [Some("certificate expired at 2001"); 2]),
        (FUTURE, [Some("certificate is not valid before 3000"); 2]),
        (UNKNOWN_CRITICAL, [Some("critical extension"); 2]),
        (|it| it.extended_key_usages = vec![ClientAuth], [None, Some("extended key usage")]),
        (|it| it.extended_key_usages = vec![ServerAuth], [Some("extended key usage"), None]),
        (|it| it.subject_alt_names.clear(), [None, Some("not valid for the host")]),
    ];
    for (edit, expected) in cases {
        let ana = leaf("ana", Some(&unlisted), edit);
        expect_each(&[&ana], &[&ana], expected);
    }
}

#[test]
fn a_trusted_certificate_can_be_revoked() {
    let root = ca("ca", None, UNCHANGED);
    let [ana, eve] = ["ana", "eve"].map(|name| leaf(name, Some(&root), UNCHANGED));
    let trust = Trust::new(&file(&[&ana, &eve]), Some(&root.revoke(&eve))).unwrap();
    assert_causes(verify(&trust, &[&ana], YEAR), [None; 2]);
    assert_causes(verify(&trust, &[&eve], YEAR), [Some("revoked"); 2]);

    let middle = ca("middle", Some(&root), UNCHANGED);
    let trust = Trust::new(&file(&[&root, &middle]), Some(&root.revoke(&middle))).unwrap();
    let bob = leaf("bob", Some(&middle), UNCHANGED);
    assert_causes(verify(&trust, &[&bob], YEAR), [Some("revoked"); 2]);
    let trust = Trust::new(&file(&[&root, &bob]), Some(&root.revoke(&middle))).unwrap();
    assert_causes(verify(&trust, &[&bob, &middle], YEAR), [Some("revoked"); 2]);
}

#[test]
fn only_current_cas_of_its_name_must_have_signed_a_crl() {
    let root = ca("ca", None, UNCHANGED);
    let [ana, eve] = ["ana", "eve"].map(|name| leaf(name, Some(&root), UNCHANGED));
    let bundle = file(&[&ca("ca", None, EXPIRED), &leaf("ca", None, UNCHANGED), &root]);
    let trust = Trust::new(&bundle, Some(&root.revoke(&eve))).unwrap();
    assert_causes(verify(&trust, &[&ana], YEAR), [None; 2]);
    assert_causes(verify(&trust, &[&eve], YEAR), [Some("revoked"); 2]);
}

#[test]
fn revoking_a_ca_revokes_its_trusted_descendants() {
    let root = ca("ca", None, UNCHANGED);
    let a = ca("a", Some(&root), UNCHANGED);
    let b = ca("b", Some(&a), UNCHANGED);
    let c = ca("c", Some(&b), UNCHANGED);
    let eve = leaf("eve", Some(&c), UNCHANGED);
    let expect = |trusted: &[&Cert], chain: &[&Cert], cause| {
        let trust = Trust::new(&file(trusted), Some(&root.revoke(&a))).unwrap();
        assert_causes(verify(&trust, chain, YEAR), [cause; 2]);
    };
    expect(&[&c, &b, &a, &root], &[&eve], Some("revoked"));
    expect(&[&eve, &c, &b, &a], &[&eve], Some("revoked"));
    expect(&[&b], &[&eve, &c, &b, &a], Some("revoked"));
    expect(&[&c, &b, &a], &[&eve, &a.reissue(UNCHANGED)], Some("revoked"));
    expect(&[&c, &b, &a, &a.reissue(EXPIRED)], &[&eve], Some("revoked"));
    expect(&[&c, &b, &a, &a.reissue(UNCHANGED)], &[&eve], None);
    expect(&[&c, &b, &a, &root], &[&leaf("ana", Some(&root), UNCHANGED)], None);
}

#[test]
fn every_list_applies_whatever_its_distribution_point() {
    let root = ca("ca", None, UNCHANGED);
    let with_url: Edit = |it| {
        it.crl_distribution_points =
            vec![CrlDistributionPoint { uris: vec!["http://a.test".into()] }];
    };
    for edit in [with_url, UNCHANGED] {
        let [ana, bob, eve] = ["ana", "bob", "eve"].map(|name| leaf(name, Some(&root), edit));
        let lists =
            root.list(&bob, Some("http://b.test")) + &root.list(&eve, Some("http://c.test"));
        let trust = Trust::new(&file(&[&root]), Some(&PemFile::from_bytes("crl", lists))).unwrap();
        for (client, cause) in [(&ana, None), (&bob, Some("revoked")), (&eve, Some("revoked"))] {
            assert_causes(verify(&trust, &[client], YEAR), [cause; 2]);
        }
    }
}

#[test]
fn a_ca_with_the_name_of_its_issuer_can_be_revoked() {
    let root = ca("ca", None, UNCHANGED);
    let rekeyed = ca("ca", Some(&root), |it| it.use_authority_key_identifier_extension = true);
    let list = root.revoke(&rekeyed);
    let mut revoked = Revoked::default();
    revoked.add_lists(&list, &[]).unwrap();
    // Both have the same serial number.
    for (issuer, cause) in [(&root, None), (&rekeyed, Some("revoked"))] {
        let trust = Trust::with_revoked(&file(&[issuer]), None, revoked.clone()).unwrap();
        assert_causes(verify(&trust, &[&leaf("ana", Some(issuer), UNCHANGED)], YEAR), [cause; 2]);
    }
}
