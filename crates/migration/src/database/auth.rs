//! Converts etcd's users and roles. No conversion allows more than etcd did.

use std::collections::BTreeMap;
use std::collections::btree_map::Entry as MapEntry;

use etcdfile::bolt::{BucketEntry, Error, corrupt};
use etcdfile::records;
use kvstore::frontend::hash_cost;
use kvstore::store::ImportedState;
use kvstore::store::auth::{
    NAME_BYTES_MAX, Password, PasswordHash, ROLE_BYTES_MAX, ROLES_PER_USER_MAX,
};
use kvstore::store::command::SHORT_KEY_BYTES_MAX;
use kvstore::{Permission, PermissionKind};

use super::findings::{Findings, Kind};

/// A larger user or role exceeds the limits anyway, and decoding it could take much more memory.
const RECORD_BYTES_MAX: usize = 1 << 20;

/// The size of a bcrypt hash in its text form.
const HASH_BYTES: usize = 60;

fn valid_name(name: &[u8]) -> Option<&str> {
    str::from_utf8(name).ok().filter(|name| (1..=NAME_BYTES_MAX).contains(&name.len()))
}

/// Adds an entry of the bucket `authUsers`.
pub(super) fn add_user(
    entry: &BucketEntry<'_>,
    state: &mut ImportedState,
    findings: &mut Findings,
) -> Result<(), Error> {
    if entry.value.len() > RECORD_BYTES_MAX {
        findings.add(Kind::RolesPerUser, entry.key);
        return Ok(());
    }
    let user: records::User = records::decode(entry.value, entry.offset)?;
    if user.name != entry.key {
        return corrupt(entry.offset, "user with inconsistent names");
    }
    if user.roles.len() > ROLES_PER_USER_MAX as usize {
        findings.add(Kind::RolesPerUser, &user.name);
    }
    let password = password(&user, findings);
    // An invalid name of a role is reported with that role.
    let roles = user.roles.iter().filter_map(|role| valid_name(role)).map(str::to_owned);
    match valid_name(&user.name) {
        Some(name) => state.add_user(name, password, roles.collect()),
        None => findings.add(Kind::Name, &user.name),
    }
    Ok(())
}

fn password(user: &records::User, findings: &mut Findings) -> Password {
    if user.options.as_ref().is_some_and(|options| options.no_password) {
        return Password::Never;
    }
    if user.password_hash.is_empty() {
        return Password::Removed;
    }
    // A client can send etcd any bytes as the hash.
    let text = str::from_utf8(&user.password_hash).ok().filter(|text| text.len() == HASH_BYTES);
    let hash = PasswordHash(text.unwrap_or_default().to_owned());
    if hash_cost(&hash).is_none() {
        findings.add(Kind::InvalidHash, &user.name);
        return Password::Removed;
    }
    Password::Set(0, hash)
}

/// Adds an entry of the bucket `authRoles`.
pub(super) fn add_role(
    entry: &BucketEntry<'_>,
    state: &mut ImportedState,
    findings: &mut Findings,
) -> Result<(), Error> {
    if entry.value.len() > RECORD_BYTES_MAX {
        findings.add(Kind::RoleSize, entry.key);
        return Ok(());
    }
    let role: records::Role = records::decode(entry.value, entry.offset)?;
    if role.name != entry.key {
        return corrupt(entry.offset, "role with inconsistent names");
    }
    let stored = role.permissions.len();
    let valid: Vec<Permission> = role.permissions.into_iter().filter_map(permission).collect();
    if valid.len() < stored {
        findings.add(Kind::EmptyPermission, &role.name);
    }
    let permissions = merge_equal_ranges(valid);
    let has_long_key = |permission: &Permission| {
        let (key, end) = permission.etcd_range();
        key.len() > SHORT_KEY_BYTES_MAX as usize || end.len() > SHORT_KEY_BYTES_MAX as usize + 1
    };
    let bytes: usize = permissions.iter().map(Permission::bytes).sum();
    if bytes > ROLE_BYTES_MAX as usize || permissions.iter().any(has_long_key) {
        findings.add(Kind::RoleSize, &role.name);
    }
    match valid_name(&role.name) {
        Some(name) => state.add_role(name, permissions),
        None => findings.add(Kind::Name, &role.name),
    }
    Ok(())
}

/// Returns `None` for a permission that allows nothing. etcd 3.4 did not always reject those.
fn permission(stored: records::Permission) -> Option<Permission> {
    let kind = match stored.kind {
        0 => PermissionKind::Read,
        1 => PermissionKind::Write,
        2 => PermissionKind::ReadWrite,
        _ => return None,
    };
    // etcd sorts the empty key after all others, so a range that starts there is empty too.
    Some(Permission::from_etcd(kind, stored.key.into(), stored.range_end.into()))
        .filter(|it| it.is_valid())
}

/// etcd can hold several permissions on one range, and revokes them together. A role of kvctl has
/// one, so they are replaced with their union. The result is sorted stably by key.
fn merge_equal_ranges(permissions: Vec<Permission>) -> Vec<Permission> {
    let (mut merged, mut positions) = (Vec::<Permission>::new(), BTreeMap::new());
    for permission in permissions {
        let (key, end) = permission.etcd_range();
        let (key, end) = (key.clone(), end.clone());
        match positions.entry((key.clone(), end.clone())) {
            MapEntry::Vacant(position) => {
                position.insert(merged.len());
                merged.push(permission);
            }
            MapEntry::Occupied(position) => {
                let earlier = merged.get_mut(*position.get());
                if let Some(earlier) = earlier.filter(|it| it.kind() != permission.kind()) {
                    *earlier = Permission::from_etcd(PermissionKind::ReadWrite, key, end);
                }
            }
        }
    }
    merged.sort_by(|one, other| one.etcd_range().0.cmp(other.etcd_range().0));
    merged
}
