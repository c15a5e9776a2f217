//! Values that are only in files, on a disk whose reads block or fail. Each test runs
//! the table in `operations`, which has every operation that shows or needs a value.

mod calls;
mod operations;
mod server;

use std::thread;

use serde_json::json;
use verify::cluster::eventually;
use verify::http::LIMIT;

use self::calls::Failure;
use self::operations::Kind::{Command, Metadata, Read, Removal, Stale, Write};
use self::operations::{Kind, Operation, operations};
use self::server::{BIG_KEYS, Loads, Server, large};

/// Each operation of these kinds with a new server, so that no load of an earlier one is in flight.
fn cases(kinds: &[Kind]) -> impl Iterator<Item = (Operation, Server)> {
    sweep::sample(operations(kinds), 7).map(|operation| {
        // The output of a failed test ends with the name of the operation.
        println!("{}", operation.name);
        (operation, Server::start())
    })
}

/// Runs an operation while loads fail, and returns its error.
fn fail(operation: &Operation, server: &Server, loads: Loads) -> Failure {
    server.store.set(loads);
    // On a busy machine, the native client may time out before the server loads anything.
    eventually("a load to fail", LIMIT, || {
        let Err(failure) = operation.run(server) else { panic!("it succeeds with {loads:?}") };
        (server.store.state().failure_count > 0).then_some(failure)
    })
}

/// The ways in which the loads of an operation can fail.
fn failures(operation: &Operation) -> Vec<Loads> {
    let is_long = operation.expected.contains(&large(BIG_KEYS - 1));
    [Loads::Fail].into_iter().chain(is_long.then_some(Loads::FailLate)).collect()
}

/// Blocks the loads of each operation, and runs the operations of the kinds `others` meanwhile.
fn check_progress_while_blocked(blocked: &[Kind], others: &[Kind]) {
    /// Lets the blocked thread end, even if an assertion fails.
    struct Gate<'a>(&'a Server);

    impl Drop for Gate<'_> {
        fn drop(&mut self) {
            self.0.store.set(Loads::Succeed);
        }
    }

    let others = operations(others);
    // The other operations expect the large keys, which one of the writes deletes.
    let keeps_keys = |it: &Operation| it.kind != Write || it.expected.len() != BIG_KEYS;
    for (operation, server) in cases(blocked).filter(|(operation, _)| keeps_keys(operation)) {
        server.store.set(Loads::Block);
        thread::scope(|scope| {
            let _gate = Gate(&server);
            let waiting = scope.spawn(|| operation.check(&server));
            eventually("a load", LIMIT, || (server.store.state().read_count > 0).then_some(()));
            others.iter().for_each(|other| other.check(&server));
            assert!(!waiting.is_finished(), "it must wait for its values");
        });
    }
}

#[test]
fn every_operation_shows_the_stored_values() {
    for (operation, server) in cases(&[Read, Write, Command]) {
        operation.check(&server);
        assert!(server.store.state().read_count > 0, "it must use the store");
    }
}

#[test]
fn the_hash_of_the_keys_does_not_depend_on_where_values_are_kept() {
    let [stored, inline] = [Server::start(), Server::start_without_store()]
        .map(|server| server.gateway.call("/v3/maintenance/hashkv", &json!({}))["hash"].take());
    assert!(stored.is_number());
    assert_eq!(stored, inline);
}

#[test]
fn a_response_that_waits_for_values_delays_no_write_count_or_list_of_keys() {
    check_progress_while_blocked(&[Read, Write], &[Metadata]);
}

#[test]
fn a_command_that_waits_for_a_value_delays_no_other_request() {
    check_progress_while_blocked(&[Command], &[Stale, Metadata]);
}

#[test]
fn a_read_fails_while_its_values_cannot_be_loaded_and_then_works_again() {
    for (operation, server) in cases(&[Read]) {
        for loads in failures(&operation) {
            fail(&operation, &server, loads);
        }
        server.store.set(Loads::Succeed);
        // A live watch has changed this key.
        server.put("w", "before");
        operation.check(&server);
    }
}

#[test]
fn a_write_whose_results_cannot_be_loaded_has_an_unknown_outcome() {
    for operation in sweep::sample(operations(&[Write]), 4) {
        for loads in failures(&operation) {
            println!("{} with {loads:?}", operation.name);
            let server = Server::start();
            let revision = server.revision();
            let failure = fail(&operation, &server, loads);
            assert!(failure.is_outcome_unknown, "{}", failure.message);
            assert!(server.revision() > revision, "it must have been applied");
        }
    }
}

#[test]
fn a_command_whose_value_cannot_be_loaded_is_refused_and_then_works_again() {
    for (operation, server) in cases(&[Command]) {
        let revision = server.revision();
        assert!(!fail(&operation, &server, Loads::Fail).is_outcome_unknown);
        assert_eq!(server.revision(), revision);
        server.store.set(Loads::Succeed);
        operation.check(&server);
    }
}

#[test]
fn operations_on_metadata_load_no_value() {
    let server = Server::start();
    for operation in operations(&[Stale, Metadata, Removal]) {
        operation.check(&server);
        assert_eq!(server.store.state().read_count, 0, "{}", operation.name);
    }
}
