//! Counts the special cases that the model has seen. The simulator fails if one never occurs.

use kvstore::store::auth::AuthChange;

/// The cases, by their names in the simulator's report.
const NAMES: [&str; 28] = [
    "lease_grant_repeated",
    "lease_id_taken",
    "lease_kept_by_a_set",
    "lease_left_by_a_set",
    "lease_compared",
    "lease_ends_with_its_last_key",
    "lease_ends_with_several_keys",
    "lease_expiry_spares_a_later_grant",
    "lease_checkpoint_spares_a_later_grant",
    "fence_without_its_key",
    "fence_with_an_old_token",
    "fence_fails_behind_another",
    "fence_allows_a_revoke_or_compaction",
    "fence_stops_a_revoke",
    "fence_stops_a_compaction",
    "auth_enabled",
    "auth_disabled",
    "auth_user_deleted",
    "auth_password_changed",
    "auth_token_issued",
    "auth_logout",
    "auth_role_revoked",
    "auth_permission_revoked",
    "auth_change_refused",
    "auth_command_denied",
    "auth_denial_repeated_after_a_grant",
    "auth_session_of_a_member_named",
    "auth_session_of_a_user_named",
];

/// How often each case occurred.
#[derive(Clone, Copy, Debug, Default)]
pub struct Coverage([u64; NAMES.len()]);

impl Coverage {
    pub(crate) fn add_if(&mut self, name: &str, has_occurred: bool) {
        if has_occurred {
            self.0[NAMES.iter().position(|it| *it == name).expect("the counter is listed")] += 1;
        }
    }

    pub(crate) fn add_change(&mut self, change: &AuthChange) {
        let name = match change {
            AuthChange::Enable => "auth_enabled",
            AuthChange::Disable => "auth_disabled",
            AuthChange::DeleteUser(_) => "auth_user_deleted",
            AuthChange::SetPassword(..) => "auth_password_changed",
            AuthChange::AddToken(..) => "auth_token_issued",
            AuthChange::RemovePrivateToken(_) => "auth_logout",
            AuthChange::RevokeRole(..) | AuthChange::DeleteRole(_) => "auth_role_revoked",
            AuthChange::RevokePermission(..) => "auth_permission_revoked",
            _ => return,
        };
        self.add_if(name, true);
    }

    /// The counts, by their names.
    pub fn named(self) -> impl Iterator<Item = (&'static str, u64)> {
        NAMES.into_iter().zip(self.0)
    }
}
