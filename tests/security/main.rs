//! Tests TLS and auth with real servers, each on a host and in a directory of its own. The tests
//! run the examples of `docs/operating/SECURITY.md`. `permissions` tests authorization.

mod certificates;
mod exposure;
mod load;
mod manual;
mod members;
mod network;
mod permissions;
mod probe;
mod rotation;
mod secrets;
mod setup;
mod site;

use std::process::ExitCode;

use libtest_mimic::Arguments;
use verify::trials::{arguments, missing, trial};

/// Makes trials of functions. They are ignored if `$obstacle` gives a reason.
macro_rules! trials {
    ($obstacle:expr => $($module:ident::$test:ident),+ $(,)?) => {{
        let obstacle: Option<String> = $obstacle;
        vec![$(trial(
            concat!(stringify!($module), "::", stringify!($test)),
            obstacle.as_deref(),
            $module::$test,
        )),+]
    }};
}

fn main() -> ExitCode {
    let in_namespaces = trials![network::obstacle().or_else(|| missing(&["curl", "openssl"])) =>
        setup::every_command_of_the_manual_works_across_network_namespaces,
        setup::off_loopback_a_server_needs_tls_or_the_insecure_option,
        exposure::a_public_peer_url_opens_no_store_whose_clients_are_on_loopback,
        exposure::one_reachable_client_url_is_enough,
        exposure::a_wildcard_certificate_admits_a_peer_by_its_reverse_name,
        exposure::a_rebound_host_name_reaches_no_keys_on_any_plaintext_listener,
        exposure::tls_without_authentication_serves_only_local_clients,
        exposure::a_password_crosses_the_network_in_plaintext_only_on_request,
    ];
    let with_openssl = trials![missing(&["openssl"]) =>
        rotation::a_reloaded_crl_closes_the_connection_of_a_revoked_client,
    ];
    let others = trials![None =>
        rotation::a_plaintext_cluster_moves_to_tls_without_a_failed_write,
        rotation::certificates_and_the_ca_are_replaced_without_a_failed_write,
        members::members_join_move_and_are_replaced_with_tls_and_auth,
        members::a_restore_keeps_users_and_ends_tokens,
        secrets::tls_hides_all_secrets_and_none_is_stored,
        secrets::without_tls_the_recording_shows_all_secrets,
        certificates::every_listener_checks_the_certificate_that_it_is_shown,
        certificates::clients_and_peers_check_the_certificate_of_a_server,
        certificates::a_listed_client_and_an_expired_ca_cannot_issue_a_login_for_root,
        certificates::a_listed_server_and_an_expired_ca_cannot_issue_a_server_certificate,
        certificates::plaintext_and_tls_name_each_other,
        certificates::common_key_formats_chains_and_bundles_work,
        certificates::peers_and_the_http_address_can_have_their_own_ca,
        certificates::the_configuration_check_warns_about_a_peer_ca_that_peers_would_reject,
        setup::a_full_server_completes_handshakes_except_for_grpc,
        setup::the_tables_for_existing_authorities_are_valid,
    ];
    let all = [in_namespaces, with_openssl, others].into_iter().flatten().collect();
    let arguments = arguments();
    let tls = libtest_mimic::run(&arguments, all);
    let one_at_a_time = Arguments { test_threads: Some(1), ..arguments };
    let permissions = libtest_mimic::run(&one_at_a_time, permissions::trials());
    if tls.has_failed() { tls.exit_code() } else { permissions.exit_code() }
}
