//! The replicated member attributes.

use raft::StateMachine;

use crate::inline::InlineStore;
use crate::store::command::{self, CommandLimits, Invalid};
use crate::store::{
    Action, Applied, CLIENT_URL_BYTES_MAX, CLIENT_URLS_MAX, Extension, FeatureLevel,
    MEMBER_NAME_BYTES_MAX, MemberAttributes, MemberKey, Rejection, Store, StoreLimits, UrlList,
    codec,
};

fn set(incarnation: u64, urls: &[&str]) -> bytes::Bytes {
    let urls = UrlList::new(urls.iter().map(|url| url.to_string()).collect()).unwrap();
    Extension::SetClientUrls(MemberKey { id: "s1".into(), incarnation }, urls).to_bytes(None)
}

fn set_named(name: &str, peer_has_tls: bool, urls: &[&str]) -> bytes::Bytes {
    let urls = UrlList::new(urls.iter().map(|url| url.to_string()).collect()).unwrap();
    let attributes = MemberAttributes::new("s1", name, peer_has_tls, urls).unwrap();
    let member = MemberKey { id: "s1".into(), incarnation: 1 };
    Extension::set_attributes(member, attributes).to_bytes(None)
}

fn store_after(level: FeatureLevel, commands: &[bytes::Bytes]) -> Store {
    let mut store = Store::new(StoreLimits::default());
    store.apply(1, &Action::RaiseLevel(level).to_bytes(None)).unwrap();
    for (command, index) in commands.iter().zip(2..) {
        assert_eq!(store.apply(index, command), Ok(Applied::Recorded));
    }
    store
}

fn written(store: &Store) -> Vec<u8> {
    let mut bytes = Vec::new();
    store.write_snapshot(&mut bytes).unwrap();
    bytes
}

#[test]
fn each_incarnation_has_its_own_urls_and_they_survive_a_snapshot() {
    let longest = "x".repeat(CLIENT_URL_BYTES_MAX);
    let many = [longest.as_str(); CLIENT_URLS_MAX];
    let store = store_after(FeatureLevel::ETCD, &[set(1, &["a"]), set(2, &many), set(1, &["c"])]);
    let bytes = written(&store);
    assert!(bytes.len() as u64 <= store.records_bytes_max());
    let loaded = Store::from_snapshot(&mut &bytes[..]).unwrap();
    assert_eq!(loaded.members().of("s1", 1).client_urls(), ["c"]);
    assert_eq!(loaded.members().of("s1", 2).client_urls(), many);
    assert_eq!(loaded.revision().0, 1);
}

#[test]
fn urls_count_in_the_digest_until_they_are_removed() {
    let mut never_set = store_after(FeatureLevel::ETCD, &[]);
    never_set.advance(3);
    let removed = store_after(FeatureLevel::ETCD, &[set(1, &["a"]), set(1, &[])]);
    assert_eq!(written(&removed), written(&never_set));
    let kept = store_after(FeatureLevel::ETCD, &[set(1, &["a"]), set(1, &["b"])]);
    assert_ne!(kept.hash(), never_set.hash());
}

#[test]
fn the_name_and_the_peer_scheme_count_in_the_digest_and_survive_a_snapshot() {
    let longest = "x".repeat(MEMBER_NAME_BYTES_MAX);
    let mut digests = std::collections::BTreeSet::new();
    for name in ["s1", "", &longest] {
        for peer_has_tls in [false, true] {
            for urls in [&[][..], &["http://a"], &["https://a"]] {
                let store = store_after(FeatureLevel::ETCD, &[set_named(name, peer_has_tls, urls)]);
                let bytes = written(&store);
                assert!(bytes.len() as u64 <= store.records_bytes_max());
                let loaded = Store::from_snapshot(&mut &bytes[..]).unwrap();
                let found = loaded.members().of("s1", 1);
                assert_eq!(found.name(), Some(name).filter(|name| *name != "s1"));
                assert_eq!(found.peer_has_tls(), peer_has_tls);
                assert_eq!(found.client_urls(), urls);
                assert!(digests.insert(loaded.hash()));
            }
        }
    }
}

#[test]
fn the_short_form_replaces_the_name_and_implies_the_peer_scheme() {
    let short = set(1, &["https://a"]);
    assert_eq!(set_named("s1", true, &["https://a"]), short);
    let store = store_after(FeatureLevel::ETCD, &[set_named("other", false, &[]), short]);
    let found = store.members().of("s1", 1);
    assert_eq!((found.name(), found.peer_has_tls()), (None, true));
}

#[test]
fn backups_and_new_clusters_have_no_urls() {
    let mut store = store_after(FeatureLevel::ETCD, &[set(1, &["a"])]);
    assert_eq!(store.clone().into_backup(FeatureLevel::ETCD).members().iter().count(), 0);
    store.skip_ahead(0);
    assert_eq!(store.members().iter().count(), 0);
}

#[test]
fn the_command_needs_its_level_fits_a_full_disk_and_is_not_for_clients() {
    for command in [set(1, &["a"]), set_named("other", true, &[])] {
        let applied = store_after(FeatureLevel::LEASES, &[]).apply(2, &command);
        assert_eq!(applied, Ok(Applied::Rejected(Rejection::LevelTooLow)));
        assert!(crate::service::Machine::gives_space_back(&command));
        assert_eq!(
            command::validate(&command, &CommandLimits::default()),
            Err(Invalid::NotForClients)
        );
    }
}

#[test]
fn the_table_and_its_entries_are_bounded() {
    let commands: Vec<_> = (0..200).map(|incarnation| set(incarnation, &["a"])).collect();
    assert_eq!(store_after(FeatureLevel::ETCD, &commands).members().iter().count(), 128);
    let too_long = vec!["x".repeat(CLIENT_URL_BYTES_MAX + 1)];
    for urls in [too_long, vec![String::new(); CLIENT_URLS_MAX + 1]] {
        let mut encoded = bytes::BytesMut::new();
        codec::append(&mut encoded, &urls);
        assert!(codec::exact::<UrlList>("URLs", &encoded).is_err());
        assert_eq!(UrlList::new(urls), None);
    }
    let name = "x".repeat(MEMBER_NAME_BYTES_MAX + 1);
    assert_eq!(MemberAttributes::new("s1", &name, false, UrlList::default()), None);
    let mut encoded = bytes::BytesMut::new();
    codec::append(&mut encoded, &(Some(name), false, UrlList::default()));
    assert!(codec::exact::<MemberAttributes>("attributes", &encoded).is_err());
}
