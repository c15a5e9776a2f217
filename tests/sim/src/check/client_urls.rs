//! The log gives a member only attributes (name, peer scheme and client URLs) that it was started
//! with, and takes them away only if it was started without any or was removed. At rest, the store
//! has exactly the members' own attributes.

use std::collections::{BTreeMap, BTreeSet};

use kvstore::store::command::{EncodedBody, EncodedCommand};
use kvstore::store::{Extension, MemberAttributes, MemberKey, Store};
use raft::node::{Incarnation, Member, Node, NodeId, RoleName};

use super::Broken;

const OWN: &str = "client URLs are the member's own";
const CONVERGE: &str = "client URLs converge";

/// What the members have advertised, and how often each case was checked.
#[derive(Debug, Default)]
pub(crate) struct ClientUrls {
    /// The attributes of each start of a member, the latest last.
    advertised: BTreeMap<Member, Vec<MemberAttributes>>,
    published: BTreeSet<Member>,
    /// The published members that some leader's configuration did not list.
    unlisted: BTreeSet<Member>,
    applied: u64,
    deleted: u64,
    converged: u64,
}

impl ClientUrls {
    pub(crate) fn on_started(&mut self, member: Member, attributes: MemberAttributes) {
        self.advertised.entry(member).or_default().push(attributes);
    }

    /// A running server has become another member, and goes on advertising its attributes.
    pub(crate) fn on_moved(&mut self, before: Member, after: Member) {
        let latest = self.advertised.get(&before).and_then(|all| all.last()).cloned();
        self.advertised.entry(after).or_default().extend(latest);
    }

    pub(crate) fn on_seen(&mut self, node: &Node) {
        if node.role() == RoleName::Leader {
            let is_unlisted = |member: &&Member| !node.configuration().contains(**member);
            self.unlisted.extend(self.published.iter().filter(is_unlisted));
        }
    }

    pub(crate) fn on_applied(&mut self, command: &[u8]) -> Result<(), Broken> {
        let Some((member, attributes)) = published_by(command) else { return Ok(()) };
        let is_deletion = attributes == MemberAttributes::NONE;
        self.published.insert(member);
        self.applied += 1;
        self.deleted += u64::from(is_deletion);
        let advertised = self.advertised.get(&member).map_or(&[][..], Vec::as_slice);
        if advertised.contains(&attributes) || is_deletion && self.unlisted.contains(&member) {
            return Ok(());
        }
        Err(Broken::new(
            OWN,
            format!("{member} gets {attributes}, but has advertised {advertised:?}"),
        ))
    }

    /// Checks the store of a leader at rest. `runs` tells whether a member takes part.
    pub(crate) fn check_converged(
        &mut self,
        (node, store): (&Node, &Store),
        runs: impl Fn(Member) -> bool,
    ) -> Result<(), Broken> {
        let (members, stored) = (node.configuration(), store.members());
        if let Some((key, attributes)) =
            stored.iter().find(|(key, _)| !members.contains(member_of(key)))
        {
            return Err(Broken::new(
                CONVERGE,
                format!("{key:?} is no member, but has {attributes}"),
            ));
        }
        for member in members.members().filter(|member| runs(*member)) {
            let found = stored.of(member.id.as_str(), member.incarnation.0);
            let due = self.advertised.get(&member).and_then(|all| all.last());
            if found != due.unwrap_or(&MemberAttributes::NONE) {
                return Err(Broken::new(CONVERGE, format!("{member} has {found:?}, not {due:?}")));
            }
        }
        self.converged += 1;
        Ok(())
    }

    pub(crate) fn named(&self) -> [(&'static str, u64); 3] {
        [
            ("client URLs applied", self.applied),
            ("client URLs deleted", self.deleted),
            ("client URLs converged", self.converged),
        ]
    }
}

/// The member and the attributes in a command that sets them.
pub(crate) fn published_by(command: &[u8]) -> Option<(Member, MemberAttributes)> {
    let EncodedBody::Extension(extension) = EncodedCommand::from_bytes(command).ok()?.body else {
        return None;
    };
    match *extension {
        Extension::SetClientUrls(key, urls) => Some((member_of(&key), urls.into())),
        Extension::SetAttributes(key, attributes) => Some((member_of(&key), attributes)),
        _ => None,
    }
}

fn member_of(key: &MemberKey) -> Member {
    let id = NodeId::new(&key.id).expect("it is the id of a server");
    Member { id, incarnation: Incarnation(key.incarnation) }
}
