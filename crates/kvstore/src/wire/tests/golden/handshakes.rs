//! The first frame in each direction.

use super::{Golden, every};
use crate::store::FeatureLevel;
use crate::wire::frame::Message;
use crate::wire::handshake::{Epoch, Timing, VersionRange, level_of_version};
use crate::wire::tests::encoded;
use crate::wire::{Answer, ClusterClaim, Hello, PeerHello, Refused, RefusedReason, Role, Welcome};

pub(super) const TIMING: Timing =
    Timing { heartbeat_ms: 50, election_min_ms: 500, election_max_ms: 1000 };
const EPOCH: Epoch = Epoch { boot: 3, nonce: 300, term: 7 };
/// A hello has the same encoding in every version, so that any program gets a refusal.
const VERSIONS: VersionRange = VersionRange { min: 3, max: 3 };

fn peer(cluster_id: Option<[u8; 16]>, to_incarnation: Option<u64>) -> PeerHello {
    PeerHello {
        cluster: "demo".to_owned(),
        cluster_id,
        node: "s2".to_owned(),
        incarnation: 5,
        epoch: EPOCH,
        timing: TIMING,
        to: "s1".to_owned(),
        to_incarnation,
    }
}

fn welcome(cluster_id: Option<[u8; 16]>) -> Welcome {
    Welcome {
        version: 7,
        level: FeatureLevel::PURGE,
        node: "s1".to_owned(),
        cluster: "demo".to_owned(),
        cluster_id,
        incarnation: 9,
        epoch: EPOCH,
        commit: 40,
        timing: TIMING,
    }
}

pub(super) fn add(golden: &mut Golden) {
    let id = *b"0123456789abcdef";
    let claims = every!(ClusterClaim {
        "any" ClusterClaim::Any => ClusterClaim::Any,
        "name" ClusterClaim::Name(_) => ClusterClaim::Name("demo".to_owned()),
        "id" ClusterClaim::Id(_) => ClusterClaim::Id(*b"0123456789abcdef"),
    });
    let roles = every!(Role {
        "client" Role::Client(_) => Role::Client(ClusterClaim::Any),
        "peer" Role::Peer(_) => Role::Peer(peer(None, None)),
        "snapshots" Role::Snapshots(_) => Role::Snapshots(peer(None, None)),
    });
    let claims = claims.into_iter().map(|(name, claim)| (name, Role::Client(claim)));
    let claims = claims.map(|(name, role)| (format!("hello/claim/{name}"), role));
    let roles = roles.into_iter().map(|(name, role)| (format!("hello/role/{name}"), role));
    let known = ("hello/of-a-member".to_owned(), Role::Peer(peer(Some(id), Some(8))));
    for (name, role) in claims.chain(roles).chain([known]) {
        let hello = Hello { versions: VERSIONS, role };
        golden.add_frame(name, &encoded(0, &hello), &hello, |it| Hello::decode_body(&it.body));
    }
    let answers = every!(Answer {
        "welcome" Answer::Welcome(_) => Answer::Welcome(welcome(None)),
        "refused" Answer::Refused(_) => Answer::Refused(Refused::new(RefusedReason::Version, "no")),
    });
    let answers = answers.into_iter().map(|(name, answer)| (format!("answer/{name}"), answer));
    let member = ("answer/welcome/member".to_owned(), Answer::Welcome(welcome(Some(id))));
    let reasons = reasons().into_iter().map(|(name, reason)| {
        (format!("answer/refused/{name}"), Answer::Refused(Refused::new(reason, "no")))
    });
    for (name, answer) in answers.chain([member]).chain(reasons) {
        let bytes = match &answer {
            Answer::Welcome(welcome) => encoded(0, welcome),
            Answer::Refused(refused) => encoded(0, refused),
        };
        golden.add_frame(name, &bytes, &answer, |it| Answer::decode(it.kind, &it.body));
    }
    let versions = VersionRange { min: 3, max: 7 };
    let hello = Hello { versions, role: Role::Peer(peer(None, None)) };
    let bytes = encoded(0, &hello);
    golden.add_frame("version-7/hello", &bytes, &hello, |it| Hello::decode_body(&it.body));
}

#[test]
fn released_protocol_versions_keep_their_feature_levels() {
    assert_eq!(level_of_version(7), FeatureLevel(5));
    assert_eq!(level_of_version(8), FeatureLevel(6));
    assert_eq!(level_of_version(crate::wire::PROTOCOL_VERSION_MAX), FeatureLevel::SUPPORTED);
}

fn reasons() -> Vec<(&'static str, RefusedReason)> {
    every!(RefusedReason {
        "wrong-magic" RefusedReason::WrongMagic => RefusedReason::WrongMagic,
        "malformed" RefusedReason::Malformed => RefusedReason::Malformed,
        "version" RefusedReason::Version => RefusedReason::Version,
        "cluster" RefusedReason::Cluster => RefusedReason::Cluster,
        "identity" RefusedReason::Identity => RefusedReason::Identity,
        "rolled-back" RefusedReason::RolledBack { .. } => RefusedReason::RolledBack { seen: EPOCH },
        "connections" RefusedReason::TooManyConnections => RefusedReason::TooManyConnections,
        "shutting-down" RefusedReason::ShuttingDown => RefusedReason::ShuttingDown,
        "other" RefusedReason::Other(_) => RefusedReason::Other(200),
    })
}
