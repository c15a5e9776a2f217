//! What an etcd snapshot contains that kvctl cannot restore, or restores with a change.

use std::collections::BTreeMap;

use kvstore::config::format_size as size;
use kvstore::escape::visible_short;
use kvstore::store::auth::{
    NAME_BYTES_MAX, ROLE_BYTES_MAX, ROLES_MAX, ROLES_PER_USER_MAX, USERS_MAX,
};
use kvstore::store::command::{KEY_BYTES_MAX, SHORT_KEY_BYTES_MAX};
use kvstore::store::upload::REQUEST_BYTES_MAX;
use kvstore::store::{FeatureLevel, LEASES_MAX, StoreLimits};
use serde_json::{Value, json};

/// The number of examples that are kept for each kind of finding.
const EXAMPLES_MAX: usize = 5;

/// A kind of finding. The kinds that have a remedy prevent a restore.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
#[allow(missing_docs, reason = "`describe` has the text of each kind")]
pub enum Kind {
    KeySize,
    ValueSize,
    KeyVersion,
    DataSize,
    LeaseCount,
    UserCount,
    RoleCount,
    Name,
    RolesPerUser,
    RoleSize,
    NoRoot,
    MissingLease,
    LeaseTtl,
    LeaseId,
    InvalidHash,
    EmptyPermission,
    Quota,
    CorruptionAlarm,
    NewerVersion,
    OneMetaPage,
    NoChecksum,
}

impl Kind {
    fn prevents_restore(self) -> bool {
        self.remedy().is_some()
    }

    /// What the operator can do in etcd about a finding that prevents a restore.
    fn remedy(self) -> Option<&'static str> {
        Some(match self {
            Kind::KeySize | Kind::ValueSize | Kind::KeyVersion | Kind::DataSize => {
                "delete keys with `etcdctl del KEY`, then their history with \
                 `etcdctl compact REVISION`"
            }
            Kind::LeaseCount => "let leases expire, or run `etcdctl lease revoke ID`",
            Kind::UserCount => "delete users with `etcdctl user delete NAME`",
            Kind::RoleCount => "delete roles with `etcdctl role delete NAME`",
            Kind::Name => {
                "add them under other names, then run `etcdctl user delete NAME` or \
                 `etcdctl role delete NAME`"
            }
            Kind::RolesPerUser => "revoke roles with `etcdctl user revoke-role USER ROLE`",
            Kind::RoleSize => "revoke permissions with `etcdctl role revoke-permission ROLE KEY`",
            Kind::NoRoot => "run `etcdctl user grant-role root root`",
            _ => return None,
        })
    }

    /// The name in JSON, and the description.
    fn describe(self) -> (&'static str, String) {
        let [key_max, short_key_max, value_max, role_max] =
            [KEY_BYTES_MAX, SHORT_KEY_BYTES_MAX, REQUEST_BYTES_MAX, ROLE_BYTES_MAX]
                .map(|bytes| size(bytes.into()));
        let data_max = size(StoreLimits::default().live_bytes_max_at(FeatureLevel::LARGE));
        let fixed = |name, text: &str| (name, text.to_owned());
        match self {
            Kind::KeySize => ("key_size", format!("keys longer than {key_max}")),
            Kind::ValueSize => ("value_size", format!("values larger than {value_max}")),
            Kind::KeyVersion => fixed("key_version", "keys with more versions than revisions"),
            Kind::DataSize => ("data_size", format!("keys and values exceed {data_max} in total")),
            Kind::LeaseCount => ("lease_count", format!("more than {LEASES_MAX} leases")),
            Kind::UserCount => ("user_count", format!("more than {USERS_MAX} users")),
            Kind::RoleCount => ("role_count", format!("more than {ROLES_MAX} roles")),
            Kind::Name => (
                "name",
                format!("user or role names that are not 1 to {NAME_BYTES_MAX} bytes of UTF-8"),
            ),
            Kind::RolesPerUser => {
                ("roles_per_user", format!("users with more than {ROLES_PER_USER_MAX} roles"))
            }
            Kind::RoleSize => (
                "role_size",
                format!(
                    "roles with over {role_max} of permissions, or with a key over {short_key_max}"
                ),
            ),
            Kind::NoRoot => fixed("no_root", "auth is enabled, but no user root has the role root"),
            Kind::MissingLease => fixed(
                "missing_lease",
                "keys whose lease is missing are kept without one and, as in etcd, never expire",
            ),
            Kind::LeaseTtl => ("lease_ttl", format!("lease TTLs are reduced to {} s", u32::MAX)),
            Kind::LeaseId => fixed("lease_id", "a lease with the ID 0 is dropped; it has no keys"),
            Kind::InvalidHash => {
                fixed("invalid_hash", "users without a valid bcrypt hash need a new password")
            }
            Kind::EmptyPermission => {
                fixed("empty_permission", "permissions that allow nothing are dropped from roles")
            }
            Kind::Quota => fixed(
                "quota",
                "servers will refuse writes that add data, unless you raise `[limits] quota` or \
                 --quota-backend-bytes",
            ),
            Kind::CorruptionAlarm => fixed(
                "corruption_alarm",
                "etcd had raised a corruption alarm; use a snapshot of a member without one",
            ),
            Kind::NewerVersion => {
                fixed("newer_version", "data that etcd added after version 3.7 is not restored")
            }
            Kind::OneMetaPage => {
                fixed("one_meta_page", "a meta page is corrupt, so the last writes may be missing")
            }
            Kind::NoChecksum => fixed(
                "no_checksum",
                "the file has no checksum; a copy of member/snap/db may lack acknowledged writes",
            ),
        }
    }
}

/// All findings of one kind.
#[derive(Debug)]
pub struct Finding {
    kind: Kind,
    count: u64,
    examples: Vec<String>,
    /// Whether the examples name items, such as keys, rather than describe the whole snapshot.
    has_items: bool,
}

impl Finding {
    /// One line with the count and the examples.
    pub fn text(&self) -> String {
        let ((_, what), examples) = (self.kind.describe(), self.examples.join(", "));
        match self.count - self.examples.len() as u64 {
            _ if examples.is_empty() => what,
            _ if !self.has_items => format!("{what}: {examples}"),
            0 => format!("{what} ({}): {examples}", self.count),
            more => format!("{what} ({}): {examples}, and {more} more", self.count),
        }
    }

    /// The same line, followed by what to do in etcd.
    pub fn text_with_remedy(&self) -> String {
        match self.kind.remedy() {
            Some(remedy) => format!("{}; {remedy}", self.text()),
            None => self.text(),
        }
    }

    /// The same for programs.
    pub fn json(&self) -> Value {
        let (kind, what) = self.kind.describe();
        json!({ "kind": kind, "what": what, "count": self.count, "examples": self.examples })
    }
}

/// The findings of one snapshot. Their memory is bounded.
#[derive(Debug, Default)]
pub struct Findings(BTreeMap<Kind, Finding>);

impl Findings {
    /// Counts one key, lease, user or role.
    pub(super) fn add(&mut self, kind: Kind, item: &[u8]) {
        let new = Finding { kind, count: 0, examples: Vec::new(), has_items: true };
        let finding = self.0.entry(kind).or_insert(new);
        finding.count += 1;
        if finding.examples.len() < EXAMPLES_MAX {
            finding.examples.push(visible_short(item));
        }
    }

    /// Records a finding about the whole snapshot.
    pub fn set(&mut self, kind: Kind, detail: Option<String>) {
        let examples = detail.into_iter().collect();
        self.0.insert(kind, Finding { kind, count: 1, examples, has_items: false });
    }

    /// Records a finding if `count` exceeds `max`.
    pub(super) fn check_count(&mut self, kind: Kind, count: u64, max: impl Into<u64>) {
        if count > max.into() {
            self.set(kind, Some(count.to_string()));
        }
    }

    /// The findings that prevent a restore.
    pub fn problems(&self) -> impl Iterator<Item = &Finding> {
        self.0.values().filter(|finding| finding.kind.prevents_restore())
    }

    /// The other findings.
    pub fn warnings(&self) -> impl Iterator<Item = &Finding> {
        self.0.values().filter(|finding| !finding.kind.prevents_restore())
    }
}
