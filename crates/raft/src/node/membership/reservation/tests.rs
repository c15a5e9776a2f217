//! Tests of how configuration changes affect reservations.

use super::*;
use crate::node::membership::{ConfigurationParts, Voter};
use crate::node::types::{Incarnation, NodeId};

fn member(name: &str) -> Member {
    Member { id: NodeId::new(name).unwrap(), incarnation: Incarnation(1) }
}

fn alone() -> Configuration {
    Configuration::new(vec![Voter { member: member("s1"), address: "s1:1".into() }]).unwrap()
}

fn reservation(id: u64, address: &str) -> Reservation {
    Reservation::new(id, address, false, ReservedRole::Voter)
}

fn reserve(configuration: &Configuration, id: u64, at: &str) -> Result<Configuration, ChangeError> {
    let change = ReservationChange::Reserve(reservation(id, at));
    Ok(configuration.joint_reserving(&change)?.final_configuration())
}

fn add(configuration: &Configuration, name: &str) -> Configuration {
    let change = Change::AddVoter { member: member(name), address: format!("{name}:1") };
    configuration.joint_by(&change).unwrap()
}

#[test]
fn a_reservation_is_neither_a_member_nor_part_of_a_quorum() {
    let reserved = reserve(&alone(), 7, "s2:1").unwrap();
    assert_eq!(reserved.members().collect::<Vec<_>>(), [member("s1")]);
    assert!(reserved.quorum().has(|voter| voter.member == member("s1")));
    assert_eq!(reserved.voters_required(), None);
}

#[test]
fn the_entry_that_adds_a_member_claims_its_reservation() {
    let joint = add(&reserve(&alone(), 7, "S2:1").unwrap(), "s2");
    assert_eq!((joint.reservations(), joint.claimed_id(member("s2"))), (&[][..], Some(7)));
    let promoted = joint.final_configuration().joint_promoting(member("s2")).unwrap();
    assert_eq!(promoted.final_configuration().claimed_id(member("s2")), Some(7));
}

#[test]
fn a_removed_member_leaves_nothing_behind() {
    let added = add(&reserve(&alone(), 7, "s2:1").unwrap(), "s2").final_configuration();
    let promoted = added.joint_promoting(member("s2")).unwrap().final_configuration();
    let joint = promoted.joint_by(&Change::Remove(member("s2").id)).unwrap();
    assert_eq!(joint.claimed_id(member("s2")), Some(7), "it still votes");
    assert_eq!(joint.final_configuration().encode(), alone().encode());
}

#[test]
fn ids_and_addresses_are_used_once() {
    let reserved = reserve(&alone(), 7, "s2:1").unwrap();
    for (id, address) in [(7, "s3:1"), (0, "s3:1"), (8, "S2:1"), (8, "s1:1"), (8, "")] {
        assert!(reserve(&reserved, id, address).is_err(), "{id} {address}");
    }
    assert!(reserve(&add(&reserved, "s2").final_configuration(), 7, "s3:1").is_err());
    assert!(reserved.joint_reserving(&ReservationChange::Cancel(8)).is_err());
    let cancelled = reserved.joint_reserving(&ReservationChange::Cancel(7)).unwrap();
    assert_eq!(cancelled.final_configuration(), alone());
}

#[test]
fn reservations_count_toward_the_limit_of_members() {
    let members_max = Configuration::MEMBERS_MAX;
    let next = |before, id| reserve(&before, id, &format!("r{id}:1")).unwrap();
    let full = (1..u64::from(members_max)).fold(alone(), next);
    assert_eq!(reserve(&full, 99, "s2:1"), Err(ChangeError::TooMany { members_max }));
    assert_eq!(add(&full, "r1").claimed_id(member("r1")), Some(1));
}

#[test]
fn a_restored_cluster_waits_until_a_majority_of_its_list_votes() {
    let others = (2..=5).map(|id| reservation(id, &format!("s{id}:1")));
    let mut configuration = alone().awaiting(others.collect()).unwrap();
    for name in ["s2", "s3"] {
        configuration = add(&configuration, name).final_configuration();
        configuration = configuration.joint_promoting(member(name)).unwrap();
        assert_eq!(configuration.voters_required(), Some(3));
        configuration = configuration.final_configuration();
    }
    assert_eq!(configuration.voters_required(), None);
    let shrunk = configuration.joint_by(&Change::Remove(member("s3").id)).unwrap();
    assert_eq!(shrunk.final_configuration().voters_required(), None);
    assert_eq!(alone().awaiting(Vec::new()).unwrap(), alone());
}

#[test]
fn a_lost_learner_is_replaced_only_while_a_restored_cluster_waits() {
    let wiped = Member { incarnation: Incarnation(2), ..member("s2") };
    let waiting = alone().awaiting(vec![reservation(7, "s2:1")]).unwrap();
    let claimed = add(&waiting, "s2").final_configuration();
    assert_eq!(claimed.claim_by(member("s2"), "s2:1"), None);
    let replaced = claimed.joint_by(&claimed.claim_by(wiped, "s2:1").unwrap()).unwrap();
    let promoted = replaced.final_configuration().joint_promoting(wiped).unwrap();
    assert_eq!(promoted.final_configuration().voters_required(), None);

    let serving = add(&reserve(&alone(), 7, "s2:1").unwrap(), "s2").final_configuration();
    assert_eq!(serving.claim_by(wiped, "s2:1"), None);
}

#[test]
fn servers_that_have_all_moved_keep_the_reservations() {
    let waiting = alone().awaiting(vec![reservation(7, "s2:1")]).unwrap();
    let moved = Member { incarnation: Incarnation(2), ..member("s1") };
    let voters = vec![Voter { member: moved, address: "s1:2".into() }];
    let parts = ConfigurationParts { voters, ..ConfigurationParts::default() };
    let next = Configuration::from_parts(parts).unwrap().following(&waiting).unwrap();
    assert_eq!((next.reservations(), next.voters_required()), (waiting.reservations(), Some(2)));
}

#[test]
fn the_encoding_is_stable_and_every_damaged_byte_is_handled() {
    let open =
        vec![reservation(7, "s2:1"), Reservation::new(8, "s3:1", true, ReservedRole::Learner)];
    let configuration = add(&alone().awaiting(open).unwrap(), "s2").final_configuration();
    let bytes = configuration.encode();
    let recorded = b"\x03\x01\x02s1\x01\x04s1:1\x00\x01\x02s2\x01\x04s2:1\x01\x00\
                     \x01\x08\x04s3:1\x01\x01\x01\x02s2\x01\x07\x02";
    assert_eq!(bytes, recorded[..]);
    assert_eq!(Configuration::decode(&bytes), Ok(configuration));
    for (at, value) in (0..bytes.len()).flat_map(|at| (0..=255).map(move |value| (at, value))) {
        let mut damaged = bytes.to_vec();
        damaged[at] = value;
        if let Ok(decoded) = Configuration::decode(&damaged) {
            assert_eq!(Configuration::decode(&decoded.encode()), Ok(decoded));
        }
    }
}

#[test]
fn a_new_address_changes_neither_the_member_nor_its_id() {
    let added = add(&reserve(&alone(), 7, "s2:1").unwrap(), "s2").final_configuration();
    let reserved = reserve(&added, 8, "s3:1").unwrap();
    let set = |name, address: &str| {
        reserved.joint_reserving(&ReservationChange::SetAddress(member(name), address.into()))
    };
    for name in ["s1", "s2"] {
        let joint = set(name, "new:1").unwrap();
        for changed in [joint.final_configuration(), joint] {
            assert_eq!(changed.address_of_member(member(name)), Some("new:1"));
            assert!(changed.members().eq(reserved.members()));
            assert_eq!(changed.claimed_id(member("s2")), Some(7));
            assert_eq!(changed.reservations(), reserved.reservations());
        }
    }
    assert!(set("s3", "new:1").is_err() && set("s1", "S3:1").is_err() && set("s1", "").is_err());
}

#[test]
fn an_updated_reservation_keeps_its_id() {
    let reserved = reserve(&alone(), 7, "s2:1").unwrap();
    let update = |id, at| reserved.joint_reserving(&ReservationChange::Update(reservation(id, at)));
    assert_eq!(update(7, "new:1").unwrap().reservations(), [reservation(7, "new:1")]);
    assert!(update(8, "new:1").is_err() && update(7, "s1:1").is_err());
}

#[test]
fn urls_have_fixed_bytes_and_a_limit_and_end_with_their_address() {
    let with_url = |at, url: &str| alone().with_urls(&[AddressUrls::new(at, vec![url.into()])]);
    let recorded = with_url("s1:1", "u").unwrap();
    let bytes = b"\x04\x01\x02s1\x01\x04s1:1\0\0\0\0\0\x01\x04s1:1\x01\x01u";
    assert_eq!(recorded.encode(), &bytes[..]);
    assert_eq!(Configuration::decode(bytes).unwrap(), recorded);
    assert!(with_url("s2:1", "u").is_err() && with_url("s1:1", &"u".repeat(8192)).is_err());
    assert_eq!(add(&recorded, "s2").final_configuration().urls_of("S1:1").unwrap(), ["u"]);
    let moved = ReservationChange::SetAddress(member("s1"), "s1:2".into());
    assert_eq!(recorded.joint_reserving(&moved).unwrap().urls(), []);
}
