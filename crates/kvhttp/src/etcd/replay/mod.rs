//! Applies the entries of etcd's log that its database lacks, with the results that etcd has.
//!
//! A request that fails in etcd must fail here too, or all later revisions would shift. An entry
//! whose result is not certain is an error, and is never skipped.

mod alarms;
mod entry;
mod permissions;
#[cfg(test)]
mod tests;

use std::num::NonZeroU32;

use base64::prelude::{BASE64_STANDARD, Engine};
use bytes::Bytes;
use kvstore::frontend::{hash_cost, hash_password};
use kvstore::store::auth::{Auth, AuthChange, PasswordHash};
use kvstore::store::{AlarmKind, Conversion, ConversionError, LeaseId, Revision, Ttl};
use kvstore::wire::auth::Secret;
use prost::Message;

pub use self::alarms::AlarmChange;
use self::alarms::has_put;
pub use self::entry::{Attributes, V2Request};
use self::entry::{Body, Header, Outside, RaftRequest};
use self::permissions::{Checks, Permissions};
use super::kv::request::translate_txn;
use crate::pb::etcdserverpb::request_op::Request as Op;
use crate::pb::etcdserverpb::{self as pb, RequestOp, TxnRequest};

/// etcd refuses a lease with a longer TTL.
const TTL_SECONDS_MAX: i64 = 9_000_000_000;

/// Why an entry cannot be replayed.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum ReplayError {
    /// It is no request of etcd 3.4 to 3.7.
    #[error("it is an unknown kind of request")]
    Unknown,
    /// Releases of etcd have different results for it, or kvctl has another one.
    #[error("its result depends on the release of etcd")]
    Ambiguous,
    /// The store cannot execute it.
    #[error(transparent)]
    Conversion(#[from] ConversionError),
}

/// What the result of a request depends on, besides the store.
#[derive(Clone, Copy, Debug)]
pub struct Rules {
    /// Whether all members ran etcd 3.7.
    pub is_current: bool,
    /// etcd raises a shorter TTL to this one.
    pub ttl_min: Ttl,
    /// The most severe alarm that is active.
    pub alarm: Option<AlarmKind>,
}

/// The contents of a normal entry.
#[derive(Debug)]
pub enum Logged {
    /// It changes nothing that a takeover keeps. See also [`V2Request::key_write`].
    Nothing,
    /// The member with this ID publishes its attributes.
    Attributes(u64, Attributes),
    /// The version of the cluster changes, for example to `3.6.0`.
    ClusterVersion(String),
    /// It raises or clears an alarm.
    Alarm(AlarmChange),
    /// It may change the store.
    Request(Box<Request>),
}

/// A request that may change the store.
#[derive(Debug)]
pub struct Request {
    header: Header,
    change: Change,
}

#[derive(Debug)]
enum Change {
    /// A put, a delete or a transaction.
    Keys(Op),
    Compact(i64),
    Grant(pb::LeaseGrantRequest),
    Revoke(i64),
    Auth(AuthChange),
    GrantPermission(pb::AuthRoleGrantPermissionRequest),
}

impl Logged {
    /// Whether an entry matters although the database has applied it: it may publish attributes,
    /// change an alarm, or write keys of the v2 API. This is much faster than decoding it.
    #[must_use]
    pub fn is_outside_database(data: &Bytes) -> bool {
        // Field 10 of a whole v2 request is no message.
        !Outside::decode(data.clone()).is_ok_and(|it| it == Outside::default())
    }

    /// Decodes the data of an entry.
    ///
    /// # Errors
    /// The entry can never be replayed.
    pub fn decode(data: &Bytes) -> Result<Logged, ReplayError> {
        if data.is_empty() {
            return Ok(Logged::Nothing);
        }
        if let Some(logged) = V2Request::decode(data.clone()).ok().and_then(|it| decode_v2(&it)) {
            return logged;
        }
        let RaftRequest { header, body } =
            RaftRequest::decode(data.clone()).map_err(|_| ReplayError::Unknown)?;
        let change = match body.ok_or(ReplayError::Unknown)? {
            Body::V2(it) => return decode_v2(&it).unwrap_or(Err(ReplayError::Unknown)),
            Body::ClusterVersion(it) => return Ok(Logged::ClusterVersion(it.version)),
            Body::MemberAttributes(it) => {
                return Ok(Logged::Attributes(it.member, it.attributes.unwrap_or_default()));
            }
            Body::Alarm(it) => {
                return Ok(AlarmChange::of(&it).map_or(Logged::Nothing, Logged::Alarm));
            }
            Body::Put(it) => Some(Change::Keys(Op::RequestPut(it))),
            Body::DeleteRange(it) => Some(Change::Keys(Op::RequestDeleteRange(it))),
            Body::Txn(it) => Some(Change::Keys(Op::RequestTxn(it.0))),
            Body::Compaction(it) => Some(Change::Compact(it.revision)),
            Body::LeaseGrant(it) => Some(Change::Grant(it)),
            Body::LeaseRevoke(it) => Some(Change::Revoke(it.id)),
            Body::RoleGrantPermission(it) => Some(Change::GrantPermission(it)),
            other => auth_change(other)?.map(Change::Auth),
        };
        let request = |change| Box::new(Request { header: header.unwrap_or_default(), change });
        Ok(change.map(request).map_or(Logged::Nothing, Logged::Request))
    }
}

/// Returns `None` if the message is no request of the v2 API.
fn decode_v2(request: &V2Request) -> Option<Result<Logged, ReplayError>> {
    let V2Request { method, path, value, .. } = request;
    let path = str::from_utf8(path).unwrap_or_default();
    let member = path.strip_prefix("/0/members/").and_then(|it| it.strip_suffix("/attributes"));
    Some(match (&**method, member) {
        (b"PUT", Some(member)) => {
            let decoded =
                u64::from_str_radix(member, 16).ok().zip(serde_json::from_slice(value).ok());
            decoded.map(|(id, it)| Logged::Attributes(id, it)).ok_or(ReplayError::Unknown)
        }
        (b"PUT", None) if path == "/0/version" => {
            Ok(Logged::ClusterVersion(String::from_utf8_lossy(value).into_owned()))
        }
        (b"PUT" | b"POST" | b"DELETE" | b"SYNC" | b"QGET", _) => Ok(Logged::Nothing),
        _ => return None,
    })
}

/// Returns `None` for a request that changes nothing.
fn auth_change(body: Body) -> Result<Option<AuthChange>, ReplayError> {
    Ok(Some(match body {
        Body::AuthEnable(_) => AuthChange::Enable,
        Body::AuthDisable(_) => AuthChange::Disable,
        Body::UserAdd(it) if it.options.is_some_and(|options| options.no_password) => {
            AuthChange::AddUser(it.name, None)
        }
        Body::UserAdd(it) => {
            let hash = password_hash(it.password, &it.hashed_password)?;
            AuthChange::AddUser(it.name, Some(hash))
        }
        Body::UserChangePassword(it) if it.password.is_empty() && it.hashed_password.is_empty() => {
            AuthChange::SetPassword(it.name, None)
        }
        Body::UserChangePassword(it) => {
            AuthChange::SetPassword(it.name, Some(password_hash(it.password, &it.hashed_password)?))
        }
        Body::UserDelete(it) => AuthChange::DeleteUser(it.name),
        Body::UserGrantRole(it) => AuthChange::GrantRole(it.user, it.role),
        Body::UserRevokeRole(it) => AuthChange::RevokeRole(it.name, it.role),
        Body::RoleAdd(it) => AuthChange::AddRole(it.name),
        Body::RoleDelete(it) => AuthChange::DeleteRole(it.role),
        Body::RoleRevokePermission(it) => {
            AuthChange::RevokePermission(it.role, it.key, it.range_end)
        }
        _ => return Ok(None),
    }))
}

/// etcd 3.4 logs the password, and later releases its hash.
fn password_hash(password: String, hashed: &str) -> Result<PasswordHash, ReplayError> {
    let hash = match hashed {
        "" => hash_password(&Secret(password)).ok(),
        _ => {
            BASE64_STANDARD.decode(hashed).ok().and_then(|it| it.try_into().ok()).map(PasswordHash)
        }
    };
    hash.filter(|hash| hash_cost(hash).is_some()).ok_or(ReplayError::Ambiguous)
}

impl Request {
    /// Applies the request, unless etcd would have refused it.
    ///
    /// # Errors
    /// The result might differ from etcd's. The store is then of no further use.
    pub fn apply(self, to: &mut Conversion, rules: Rules) -> Result<(), ReplayError> {
        let permits = |checks| {
            self.is_permitted(&Permissions { store: to.store(), header: &self.header, checks })
        };
        if self.is_refused_by_alarm(rules)? {
            return Ok(());
        }
        let is_permitted = permits(Checks::Current);
        // Before 3.6, an alarm disables the checks until etcd restarts.
        if !rules.is_current && rules.alarm.is_some() && !is_permitted {
            return Err(ReplayError::Ambiguous);
        }
        if !rules.is_current && permits(Checks::Fewest) != permits(Checks::Most) {
            return Err(ReplayError::Ambiguous);
        }
        match self.change {
            _ if !is_permitted => {}
            Change::Keys(operation) => transact(operation, to)?,
            Change::Compact(revision) => {
                u64::try_from(revision).into_iter().for_each(|it| to.compact(Revision(it)));
            }
            Change::Grant(pb::LeaseGrantRequest { id, ttl }) => {
                let seconds = NonZeroU32::new(u32::try_from(ttl.max(0)).unwrap_or(u32::MAX));
                let id = LeaseId::new(id.cast_unsigned()).filter(|_| ttl <= TTL_SECONDS_MAX);
                let ttl = seconds.map_or(rules.ttl_min, Ttl).max(rules.ttl_min);
                id.map_or(Ok(()), |id| to.grant(id, ttl))?;
            }
            Change::Revoke(id) => {
                LeaseId::new(id.cast_unsigned()).into_iter().for_each(|it| to.revoke(it))
            }
            Change::Auth(change) => to.change_auth(&change)?,
            Change::GrantPermission(request) => {
                let change = grant_permission(request, to.store().auth(), rules)?;
                change.map_or(Ok(()), |change| to.change_auth(&change))?;
            }
        }
        Ok(())
    }

    fn is_refused_by_alarm(&self, rules: Rules) -> Result<bool, ReplayError> {
        Ok(match (rules.alarm, &self.change) {
            (None, _) | (_, Change::Auth(_) | Change::GrantPermission(_)) => false,
            (Some(AlarmKind::Corrupt), _) | (_, Change::Grant(_)) => true,
            (_, Change::Keys(operation)) => match has_put(operation, u32::MAX) {
                // Earlier releases overlook the puts in nested transactions.
                true if !rules.is_current && !has_put(operation, 1) => {
                    return Err(ReplayError::Ambiguous);
                }
                is_refused => is_refused,
            },
            (_, Change::Compact(_) | Change::Revoke(_)) => false,
        })
    }

    fn is_permitted(&self, permissions: &Permissions<'_>) -> bool {
        match &self.change {
            Change::Keys(Op::RequestPut(put)) => permissions.may_put(put),
            Change::Keys(Op::RequestDeleteRange(delete)) => permissions.may_delete(delete),
            Change::Keys(Op::RequestTxn(txn)) => permissions.may_transact(txn),
            Change::Keys(Op::RequestRange(_)) | Change::Compact(_) | Change::Grant(_) => true,
            Change::Revoke(id) => permissions.may_use_lease(*id),
            Change::Auth(_) | Change::GrantPermission(_) => permissions.is_admin(),
        }
    }
}

fn transact(operation: Op, to: &mut Conversion) -> Result<(), ReplayError> {
    let request = match operation {
        Op::RequestTxn(request) => request,
        other => {
            TxnRequest { success: vec![RequestOp { request: Some(other) }], ..Default::default() }
        }
    };
    // etcd has validated the request before it logged it, so only a limit of kvctl can reject it.
    let txn = translate_txn(&request, usize::MAX);
    Ok(to.transact(&txn.map_err(|status| ConversionError::Limit(status.message().to_owned()))?)?)
}

/// Returns `None` if etcd refuses the permission.
fn grant_permission(
    pb::AuthRoleGrantPermissionRequest { name, perm }: pb::AuthRoleGrantPermissionRequest,
    auth: &Auth,
    rules: Rules,
) -> Result<Option<AuthChange>, ReplayError> {
    let Some((permission, granted)) = perm.zip(auth.permissions(&name)) else { return Ok(None) };
    let permission = super::auth::parse(permission).map_err(|_| ReplayError::Ambiguous)?;
    // Earlier releases stored a permission on an invalid range.
    if !permission.is_valid() {
        return if rules.is_current { Ok(None) } else { Err(ReplayError::Ambiguous) };
    }
    // etcd may keep both of two permissions on one range, if a third starts at the same key.
    let range = permission.etcd_range();
    let same_start = Vec::from_iter(granted.iter().filter(|it| it.etcd_range().0 == range.0));
    let replaces = same_start.iter().any(|it| it.etcd_range() == range && **it != permission);
    if replaces && same_start.len() > 1 {
        return Err(ReplayError::Ambiguous);
    }
    Ok(Some(AuthChange::GrantPermission(name, permission)))
}
