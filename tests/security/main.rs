//! Tests TLS and auth with real servers, each on a host and in a directory of its own. The tests
//! set up their clusters with the commands of `docs/SECURITY.md`.

mod certificates;
mod load;
mod manual;
mod members;
mod network;
#[path = "../manual/page.rs"]
mod page;
mod pki;
mod probe;
mod rotation;
mod secrets;
mod setup;
mod site;

use std::process::Command;

use libtest_mimic::{Arguments, Trial};

/// Makes trials of functions. They are ignored if `$obstacle` gives a reason.
macro_rules! trials {
    ($obstacle:expr => $($module:ident::$test:ident),+ $(,)?) => {{
        let obstacle: Option<String> = $obstacle;
        vec![$(trial(
            concat!(stringify!($module), "::", stringify!($test)),
            $module::$test,
            obstacle.as_deref(),
        )),+]
    }};
}

fn main() {
    let in_namespaces = trials![network::obstacle().or_else(|| missing(&["curl", "openssl"])) =>
        setup::every_command_of_the_manual_works_across_network_namespaces,
        setup::off_loopback_a_server_needs_tls_or_the_insecure_option,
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
        certificates::plaintext_and_tls_name_each_other,
        certificates::common_key_formats_chains_and_bundles_work,
        certificates::peers_and_the_http_address_can_have_their_own_ca,
        setup::the_tables_for_existing_authorities_are_valid,
    ];
    let all = [in_namespaces, with_openssl, others].into_iter().flatten().collect();
    let mut arguments = Arguments::from_args();
    arguments.test_threads = arguments.test_threads.or(verify::test_threads());
    libtest_mimic::run(&arguments, all).exit();
}

fn trial(name: &str, test: fn(), obstacle: Option<&str>) -> Trial {
    let run = move || {
        test();
        Ok(())
    };
    match obstacle {
        None => Trial::test(name, run),
        Some(why) => Trial::test(format!("{name} ({why})"), run).with_ignored_flag(true),
    }
}

fn missing(tools: &[&str]) -> Option<String> {
    let tool = tools.iter().find(|tool| Command::new(tool).arg("--help").output().is_err())?;
    Some(format!("needs {tool}"))
}
