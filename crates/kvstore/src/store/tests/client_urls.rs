//! The replicated client URLs.

use raft::StateMachine;

use crate::store::command::{self, CommandLimits, Invalid};
use crate::store::{
    Action, Applied, CLIENT_URL_BYTES_MAX, CLIENT_URLS_MAX, Extension, FeatureLevel, MemberKey,
    Rejection, Store, StoreLimits, UrlList, codec,
};

fn set(incarnation: u64, urls: &[&str]) -> bytes::Bytes {
    let urls = UrlList::new(urls.iter().map(|url| url.to_string()).collect()).unwrap();
    Extension::SetClientUrls(MemberKey { id: "s1".into(), incarnation }, urls).to_bytes(None)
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
    <Store as StateMachine>::write(store.clone(), &mut bytes).unwrap();
    bytes
}

#[test]
fn each_incarnation_has_its_own_urls_and_they_survive_a_snapshot() {
    let longest = "x".repeat(CLIENT_URL_BYTES_MAX);
    let many = [longest.as_str(); CLIENT_URLS_MAX];
    let store = store_after(FeatureLevel::ETCD, &[set(1, &["a"]), set(2, &many), set(1, &["c"])]);
    let bytes = written(&store);
    assert!(bytes.len() as u64 <= store.records_bytes_max());
    let loaded = <Store as StateMachine>::restore(&mut &bytes[..]).unwrap();
    assert_eq!(loaded.client_urls().of("s1", 1), ["c"]);
    assert_eq!(loaded.client_urls().of("s1", 2), many);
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
fn backups_and_new_clusters_have_no_urls() {
    let mut store = store_after(FeatureLevel::ETCD, &[set(1, &["a"])]);
    assert_eq!(store.clone().into_backup(FeatureLevel::ETCD).client_urls().iter().count(), 0);
    store.skip_ahead(0);
    assert_eq!(store.client_urls().iter().count(), 0);
}

#[test]
fn the_command_needs_its_level_fits_a_full_disk_and_is_not_for_clients() {
    let command = set(1, &["a"]);
    let applied = store_after(FeatureLevel::LEASES, &[]).apply(2, &command);
    assert_eq!(applied, Ok(Applied::Rejected(Rejection::LevelTooLow)));
    assert!(Store::gives_space_back(&command));
    assert_eq!(command::validate(&command, &CommandLimits::default()), Err(Invalid::NotForClients));
}

#[test]
fn the_table_and_its_entries_are_bounded() {
    let commands: Vec<_> = (0..200).map(|incarnation| set(incarnation, &["a"])).collect();
    assert_eq!(store_after(FeatureLevel::ETCD, &commands).client_urls().iter().count(), 128);
    let too_long = vec!["x".repeat(CLIENT_URL_BYTES_MAX + 1)];
    for urls in [too_long, vec![String::new(); CLIENT_URLS_MAX + 1]] {
        let mut encoded = bytes::BytesMut::new();
        codec::append(&mut encoded, &urls);
        assert!(codec::exact::<UrlList>("URLs", &encoded).is_err());
        assert_eq!(UrlList::new(urls), None);
    }
}
