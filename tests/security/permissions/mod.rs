//! Authorization on real servers: every kind of request of every front end as every kind of caller,
//! and the ways around a check that have been found in etcd or are possible in kvctl.
//!
//! The tests share one cluster, and run one at a time because they compare its state. It has mutual
//! TLS, so that a caller can be identified by a certificate or by a password.

mod binary;
mod binary_matrix;
mod bypasses;
mod calls;
mod certificates;
mod etcd_matrix;
mod fixture;
mod rest_matrix;
mod restarts;
mod rules;
mod sessions;
mod watches;

use std::sync::{Arc, Mutex, PoisonError};

use libtest_mimic::Trial;

use crate::permissions::fixture::Fixture;

type Test = (&'static str, fn(&mut Fixture));

macro_rules! tests {
    ($($module:ident::$name:ident,)*) => {
        [$((
            concat!("permissions::", stringify!($module), "::", stringify!($name)),
            $module::$name as _,
        )),*]
    };
}

pub(crate) fn trials() -> Vec<Trial> {
    let tests: &[Test] = &tests![
        etcd_matrix::every_call_and_request_type_has_a_case,
        etcd_matrix::grpc_allows_exactly_the_permitted_callers,
        etcd_matrix::the_gateway_allows_exactly_the_permitted_callers,
        etcd_matrix::the_plain_paths_are_public_and_name_no_member,
        rest_matrix::every_route_and_parameter_has_a_case,
        rest_matrix::rest_allows_exactly_the_permitted_callers,
        rest_matrix::passwords_tokens_and_certificates_identify_the_same_users,
        rest_matrix::only_root_sees_commands_in_the_cluster_overview,
        rest_matrix::a_user_sees_its_own_permissions,
        rest_matrix::basic_auth_writes_nothing_to_the_log,
        rest_matrix::a_revocation_ends_streams_and_cursors,
        binary_matrix::every_frame_kind_and_variant_has_a_case,
        binary_matrix::each_protocol_version_allows_exactly_the_permitted_callers,
        bypasses::calls_that_change_the_cluster_are_checked_before_they_start,
        bypasses::nested_transactions_are_checked_in_branches_that_do_not_run,
        bypasses::an_open_ended_watch_is_not_checked_as_one_key,
        bypasses::leases_do_not_reveal_key_names,
        bypasses::no_member_or_gateway_lends_its_identity,
        bypasses::indirect_reads_reveal_nothing,
        bypasses::a_client_cannot_send_an_envelope,
        bypasses::a_denied_keep_alive_changes_no_timer,
        sessions::a_user_cannot_replay_the_session_of_another,
        sessions::a_user_cannot_use_the_forwarding_session_of_a_member,
        sessions::a_retry_after_a_revocation_is_not_reported_as_not_applied,
        watches::every_kind_of_revocation_ends_idle_and_busy_watches,
        watches::a_stream_without_a_login_reveals_nothing_and_ends,
        watches::a_revocation_ends_the_waits_of_locks_and_elections,
        restarts::a_revocation_holds_after_a_restart_without_a_quorum,
        restarts::a_revocation_holds_after_a_snapshot_install,
    ];
    let shared = Arc::new(Mutex::new(None));
    let trials = tests.iter().map(|&(name, test)| {
        let shared = Arc::clone(&shared);
        Trial::test(name, move || {
            let mut slot = shared.lock().unwrap_or_else(PoisonError::into_inner);
            // A test that fails drops its cluster, so the next one starts from a known state.
            let mut fixture = slot.take().unwrap_or_else(Fixture::start);
            test(&mut fixture);
            *slot = Some(fixture);
            Ok(())
        })
    });
    trials.collect()
}
