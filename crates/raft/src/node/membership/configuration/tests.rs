//! Tests of the validation and the encoding of configurations.

use super::*;
use crate::node::types::Incarnation;

fn member(id: &str, incarnation: u64) -> Member {
    Member { id: NodeId::new(id).unwrap(), incarnation: Incarnation(incarnation) }
}

fn voter(id: &str, incarnation: u64) -> Voter {
    Voter { member: member(id, incarnation), address: format!("{id}:1") }
}

fn learner(id: &str, incarnation: u64, plan: LearnerPlan) -> Learner {
    Learner { member: member(id, incarnation), address: format!("{id}:2"), plan }
}

#[test]
fn voters_alone_survive_their_encoding_in_these_very_bytes() {
    let configuration = Configuration::new(vec![voter("s2", 300), voter("s1", 7)]).unwrap();
    let bytes = configuration.encode();
    assert_eq!(&bytes[..], b"\x01\x02\x02s1\x07\x04s1:1\x02s2\xac\x02\x04s2:1");
    assert_eq!(Configuration::decode(&bytes), Ok(configuration));
}

#[test]
fn all_parts_survive_their_encoding_in_these_very_bytes() {
    let replaces = Some(member("s1", 7));
    let configuration = Configuration::from_parts(ConfigurationParts {
        voters: vec![voter("s2", 300)],
        outgoing: vec![voter("s2", 300), voter("s1", 7)],
        learners: vec![
            learner("s4", 5, LearnerPlan::Stay),
            learner("s3", 4, LearnerPlan::Promote { replaces: None }),
            learner("s1", 8, LearnerPlan::Promote { replaces }),
        ],
    })
    .unwrap();
    let bytes = configuration.encode();
    let golden = b"\x02\
        \x01\x02s2\xac\x02\x04s2:1\
        \x02\x02s1\x07\x04s1:1\x02s2\xac\x02\x04s2:1\
        \x03\x02s1\x08\x04s1:2\x01\x01\x02s1\x07\x02s3\x04\x04s3:2\x01\x00\
        \x02s4\x05\x04s4:2\x00";
    assert_eq!(&bytes[..], golden);
    assert_eq!(Configuration::decode(&bytes), Ok(configuration));
}

#[test]
fn recorded_starts_survive_their_encoding_in_these_very_bytes() {
    let start = |member| RecordedStart { member, nonce: 300, is_exclusive: true };
    let starts = [start(member("s1", 7)), start(member("s2", 1))];
    let configuration = Configuration::new(vec![voter("s1", 7)]).unwrap().with_starts(&starts);
    let bytes = configuration.encode();
    let golden = b"\x05\x01\x02s1\x07\x04s1:1\x00\x00\x00\x00\x00\x00\x01\x02s1\x07\xac\x02\x01";
    assert_eq!(&bytes[..], golden, "only the start of a member is kept");
    assert_eq!(Configuration::decode(&bytes), Ok(configuration));
}

#[test]
fn bytes_that_are_no_configuration_are_refused() {
    assert_eq!(Configuration::decode(b"\x06\x00"), Err(ConfigurationError::Version(6)));
    for bytes in [b"".as_slice(), b"\x01", b"\x01\x00\x00", b"\x02\x00\x00"] {
        let refused = Configuration::decode(bytes);
        assert!(matches!(refused, Err(ConfigurationError::Malformed(_))), "{bytes:?}");
    }
}

#[test]
fn a_server_stands_in_no_list_twice_and_no_learner_votes() {
    let twice = Configuration::new(vec![voter("s1", 1), voter("s1", 2)]);
    assert_eq!(twice, Err(ConfigurationError::Twice(member("s1", 2))));
    let with = |outgoing: Vec<Voter>, learners: Vec<Learner>| {
        let voters = vec![voter("s1", 1)];
        Configuration::from_parts(ConfigurationParts { voters, outgoing, learners })
    };
    let both = vec![learner("s2", 1, LearnerPlan::Stay)];
    let refused = ConfigurationError::VoterAndLearner(member("s2", 1));
    assert_eq!(with(vec![voter("s2", 1)], both), Err(refused));
    let next_life = vec![learner("s1", 2, LearnerPlan::Stay)];
    assert!(with(Vec::new(), next_life).is_ok(), "another life of a voter may learn");
}

#[test]
fn neither_parts_nor_bytes_pass_the_limits() {
    let voters = |count: u32| (0..count).map(|n| voter(&format!("s{n}"), 1)).collect();
    let (members_max, bytes_max) = (Configuration::MEMBERS_MAX, Configuration::ADDRESS_BYTES_MAX);
    let full = Configuration::new(voters(members_max)).unwrap();
    assert_eq!(Configuration::decode(&full.encode()), Ok(full));
    let too_many = ConfigurationError::TooMany { members_max };
    assert_eq!(Configuration::new(voters(members_max + 1)), Err(too_many.clone()));
    let crowd: Vec<Voter> = voters(members_max + 1);
    let bytes = postcard::to_vec(&(Configuration::VOTERS_ONLY, crowd)).unwrap();
    assert_eq!(Configuration::decode(&bytes), Err(too_many));

    let at = |bytes: u32| Voter { member: member("s1", 1), address: "x".repeat(bytes as usize) };
    assert!(Configuration::new(vec![at(bytes_max)]).is_ok());
    let parts = ConfigurationParts {
        voters: vec![at(bytes_max)],
        outgoing: vec![at(bytes_max + 1)],
        learners: Vec::new(),
    };
    let (member, bytes) = (member("s1", 1), u64::from(bytes_max) + 1);
    let too_long = ConfigurationError::Address { member, bytes, bytes_max };
    assert_eq!(Configuration::from_parts(parts.clone()), Err(too_long.clone()));
    let bytes = postcard::to_vec(&(Configuration::ALL_PARTS, parts)).unwrap();
    assert_eq!(Configuration::decode(&bytes), Err(too_long));
}

#[test]
fn everybody_is_listed_once_and_a_server_is_found_where_its_latest_life_listens() {
    let configuration = Configuration::from_parts(ConfigurationParts {
        voters: vec![voter("s1", 1), voter("s2", 2)],
        outgoing: vec![voter("s1", 1), voter("s3", 3)],
        learners: vec![learner("s2", 9, LearnerPlan::Stay)],
    })
    .unwrap();
    let listed = [member("s1", 1), member("s2", 2), member("s3", 3), member("s2", 9)];
    assert_eq!(configuration.members().collect::<Vec<_>>(), listed);
    assert!(listed.into_iter().all(|member| configuration.contains(member)));
    assert!(!configuration.contains(member("s3", 4)));
    let voting = listed.into_iter().filter(|member| configuration.is_voter(*member));
    assert_eq!(voting.count(), 3);
    assert!(!configuration.is_incoming_voter(member("s3", 3)));
    let s2 = configuration.address_of(NodeId::new("s2").unwrap());
    assert_eq!(s2, Some("s2:2"));
    assert_eq!(configuration.address_of_member(member("s2", 2)), Some("s2:1"));
}

#[test]
fn while_a_life_replaces_another_the_later_one_is_found_and_each_by_itself() {
    let at = |incarnation, address: &str| Voter {
        member: member("s2", incarnation),
        address: address.to_string(),
    };
    // Incarnations are random, so their numeric order must not matter.
    for (old, new) in [(2, 9), (9, 2)] {
        let configuration = Configuration::from_parts(ConfigurationParts {
            voters: vec![at(new, "new:1")],
            outgoing: vec![at(old, "old:1")],
            learners: Vec::new(),
        })
        .unwrap();
        assert_eq!(configuration.address_of(member("s2", 0).id), Some("new:1"));
        assert_eq!(configuration.address_of_member(member("s2", new)), Some("new:1"));
        assert_eq!(configuration.address_of_member(member("s2", old)), Some("old:1"));
    }
}
