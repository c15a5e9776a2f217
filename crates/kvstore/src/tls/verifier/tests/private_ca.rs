//! Certificates that private CAs issue and public ones do not, and malformed ones.

use super::*;
use crate::tls::Identity;
use crate::tls::tests::openssl;
use crate::tls::verifier::names::verify_host;

const AS_CA: Edit = |it| it.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);

fn pem(text: &str) -> PemFile {
    PemFile::from_bytes("file", text)
}

/// Why the chain of a client is rejected, or an empty string.
fn rejection(trusted: &str, chain: &[&str]) -> String {
    let chain = Cert { params: named(""), key: String::new(), pem: chain.concat() };
    let [client, _] = verify(&Trust::new(&pem(trusted), None).unwrap(), &[&chain], YEAR);
    client.unwrap_or_default()
}

fn der(tag: u8, contents: &[u8]) -> Vec<u8> {
    [&[tag, contents.len().try_into().unwrap()], contents].concat()
}

#[test]
fn unusual_leaves_are_accepted_until_they_are_revoked() {
    let root = ca("ca", None, UNCHANGED);
    let middle = ca("middle", Some(&root), UNCHANGED);
    let edits: [Edit; 4] = [
        AS_CA,
        |it| it.extended_key_usages = vec![Any],
        |it| add(it, &[2, 5, 29, 37], b"\x30\x00"),
        |it| add_critical(it, POLICIES, b"\x30\x06\x30\x04\x06\x02\x2a\x01"),
    ];
    for edit in edits {
        let ana = leaf("ana", Some(&middle), edit);
        accepts(&[&root], &[&ana, &middle]);
        for list in [middle.revoke(&ana), root.revoke(&middle)] {
            let trust = Trust::new(&file(&[&root]), Some(&list)).unwrap();
            assert_causes(verify(&trust, &[&ana, &middle], YEAR), [Some("revoked"); 2]);
        }
    }
}

#[test]
fn a_revoked_intermediate_cannot_pass_as_a_root() {
    let root = ca("ca", None, UNCHANGED);
    let same_name = ca("ca", Some(&root), UNCHANGED);
    let trust = Trust::new(&file(&[&root]), Some(&root.revoke(&same_name))).unwrap();
    let eve = leaf("eve", Some(&same_name), UNCHANGED);
    assert_causes(verify(&trust, &[&eve, &same_name], YEAR), [Some("revoked"); 2]);
}

#[test]
fn a_certificate_of_version_1_is_an_issuer_only_if_it_is_trusted() {
    use openssl::{BELOW_V1, CA, V1};
    assert_eq!(rejection(CA, &[V1]), "");
    assert_eq!(rejection(V1, &[V1]), "");
    assert_eq!(rejection(V1, &[BELOW_V1]), "");
    assert!(rejection(CA, &[BELOW_V1, V1]).contains("\"CN=v1\", which is not a CA"));
}

#[test]
fn a_short_rsa_key_is_refused_by_name() {
    let (own, cause) = (pem(openssl::RSA_1024), "RSA key of 1024 bits");
    assert!(rejection(openssl::CA, &[openssl::RSA_1024]).contains(cause));
    assert!(Identity::new(&own, &own).unwrap_err().problem.contains(cause));
}

#[test]
fn a_certificate_with_any_changed_bit_is_refused() {
    let root = ca("ca", None, UNCHANGED);
    let trust = Trust::new(&file(&[&root]), None).unwrap();
    let check = |der: Vec<u8>| trust.clients.verify_client_cert(&der.into(), &[], UnixTime::now());
    let valid = file(&[&leaf("ana", Some(&root), UNCHANGED)]).certificates().unwrap()[0].to_vec();
    assert!(check(valid.clone()).is_ok() && check([&valid[..], &[0]].concat()).is_err());
    for bit in 0..valid.len() * 8 {
        let mut changed = valid.clone();
        changed[bit / 8] ^= 1 << (bit % 8);
        assert!(check(changed).is_err(), "bit {bit}");
    }
    let mut negative = valid.clone();
    negative[valid.windows(3).position(|it| it == b"ana").unwrap()] |= 0x80;
    assert!(explain_tls(&check(negative).unwrap_err(), Remote::Client).contains("negative serial"));
}

#[test]
fn every_signature_of_a_chain_is_verified() {
    let [root, false_root] = [0, 1].map(|_| ca("ca", None, UNCHANGED));
    let [middle, false_middle] = [&root, &false_root].map(|it| ca("middle", Some(it), UNCHANGED));
    let [ana, eve] = [&middle, &false_middle].map(|it| leaf("ana", Some(it), UNCHANGED));
    accepts(&[&root], &[&ana, &false_root, &false_middle, &middle]);
    rejects(&[&root], &[&eve, &false_root, &false_middle, &middle], "unknown CA");
}

#[test]
fn the_search_among_intermediates_of_one_name_ends() {
    let same: Vec<_> = (0..10).map(|_| ca("same", None, UNCHANGED)).collect();
    let eve = leaf("eve", Some(&same[0]), UNCHANGED);
    let chain: Vec<_> = [&eve].into_iter().chain(&same).collect();
    rejects(&[&ca("ca", None, UNCHANGED)], &chain, "too many intermediates");
}

#[test]
fn a_name_is_either_permitted_or_excluded_by_a_subtree() {
    let (email, dns, uri, ip) = (0x81, 0x82, 0x86, 0x87);
    let (inside, outside, neither) = ([true, false], [false, true], [false, false]);
    let cases: [(u8, &[u8], &[u8], _); 14] = [
        (dns, b"a.test", b"x.A.test", inside),
        (dns, b"a.test", b"xa.test", outside),
        (dns, b".a.test", b"a.test", outside),
        (dns, b"x.a.test", b"*.a.test", neither),
        (dns, b"a.test", b"a.test.", neither),
        (uri, b"a.test", b"spiffe://a.test:1/ana", inside),
        (uri, b"a.test", b"spiffe://a.test@b.test/a.test", outside),
        (uri, b"a.test", b"spiffe://%61.test", neither),
        (email, b"a.test", b"ana@a.test", inside),
        (email, b"ana@a.test", b"eve@a.test", outside),
        (email, b"ana@a.test", b"\"ana\"@a.test", neither),
        (email, b"a.test", b"ana@b.test@a.test", neither),
        (ip, &[10, 0, 0, 0, 255, 128, 0, 0], &[10, 127, 0, 1], inside),
        (ip, &[10, 0, 0, 0, 255, 128, 0, 0], &[10, 128, 0, 1], outside),
    ];
    for (tag, subtree, name, expected) in cases {
        let is_accepted = [0xa0, 0xa1].map(|list| {
            let (mut root, mut ana) = (named("ca"), named("ana"));
            AS_CA(&mut root);
            let constraints = der(0x30, &der(list, &der(0x30, &der(tag, subtree))));
            add_critical(&mut root, &[2, 5, 29, 30], &constraints);
            add(&mut ana, &[2, 5, 29, 17], &der(0x30, &der(tag, name)));
            let root = Cert::new(root, &KeyPair::generate().unwrap(), None);
            let ana = Cert::new(ana, &KeyPair::generate().unwrap(), Some(&root));
            rejection(&root.pem, &[&ana.pem]).is_empty()
        });
        assert_eq!(is_accepted, expected, "{}", name.escape_ascii());
    }
}

#[test]
fn a_constraint_on_directory_names_applies_to_the_subject() {
    let root = ca("ca", None, |it| {
        let tags = [0x30, 0x31, 0x30, 0xa4, 0x30, 0xa0, 0x30].into_iter();
        let common_name = b"\x06\x03\x55\x04\x03\x13\x03ANA".to_vec();
        add(it, &[2, 5, 29, 30], &tags.fold(common_name, |inner, tag| der(tag, &inner)));
    });
    accepts(&[&root], &[&leaf("ana", Some(&root), UNCHANGED)]);
    rejects(&[&root], &[&leaf("eve", Some(&root), UNCHANGED)], "name constraints");
}

#[test]
fn a_value_that_is_not_decoded_is_accepted_but_escapes_no_constraint() {
    let universal: Edit = |it| {
        let name = rcgen::DnValue::UniversalString("eve".try_into().unwrap());
        it.distinguished_name.push(DnType::CommonName, name);
    };
    let root = ca("ca", None, UNCHANGED);
    let eve = leaf("eve", Some(&root), universal);
    accepts(&[&root], &[&eve]);
    let info = crate::tls::CertificateInfo::parse(&file(&[&eve]).certificates().unwrap()[0]);
    assert_eq!(info.unwrap().common_name, None);

    let root = ca("ca", None, |it| {
        let tags = [0x30, 0x31, 0x30, 0xa4, 0x30, 0xa1, 0x30].into_iter();
        let common_name = b"\x06\x03\x55\x04\x03\x13\x03eve".to_vec();
        add(it, &[2, 5, 29, 30], &tags.fold(common_name, |inner, tag| der(tag, &inner)));
    });
    rejects(&[&root], &[&leaf("eve", Some(&root), universal)], "name constraints");
}

#[test]
fn unreadable_name_constraints_do_not_count_as_absent() {
    let edit: Edit = |it| add(it, &[2, 5, 29, 30], b"\x30\x04\xa0\x02\x05\x00");
    expect_of_issuers(edit, [Some("damaged"); 2]);
}

#[test]
fn a_wildcard_matches_exactly_one_label() {
    for (name, host, expected) in [
        ("KV.test", "kv.TEST.", true),
        ("kv.test", "a.kv.test", false),
        ("*.etcd", "s1.etcd", true),
        ("*.etcd", "etcd", false),
        ("*.etcd", "a.s1.etcd", false),
        ("*1.etcd", "s1.etcd", false),
        ("*", "etcd", false),
        ("*.", "etcd.", false),
        ("10.0.0.1", "10.0.0.1", false),
    ] {
        let mut params = named(host);
        params.subject_alt_names.push(SanType::DnsName(name.try_into().unwrap()));
        let leaf = params.self_signed(&KeyPair::generate().unwrap()).unwrap();
        let outcome = verify_host(leaf.der(), &host.try_into().unwrap());
        assert_eq!(outcome.is_ok(), expected, "{name} for {host}");
    }
}
