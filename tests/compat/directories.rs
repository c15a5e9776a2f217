//! Data that earlier versions wrote: the present program answers every question about it as the
//! version did that wrote it, and goes on with it. `tests/compat/README.md` tells how it was made.

use verify::compat::record::SAMPLES;
use verify::compat::replay::{differences, kept_as, play};

use crate::KVCTL;

fn check(name: &str) {
    let kept = kept_as(name);
    assert!(!kept.is_empty(), "no release has kept {name}");
    for (path, steps) in kept {
        let steps = if path.ends_with("45441be/not-founded") {
            // The first write of a new cluster gets revision 2.
            steps.replace("revision\":1,", "revision\":2,")
        } else if path.ends_with("45441be/accused") {
            // The server no longer exits.
            steps.replace("ends s3 10\n", "")
        } else if steps.contains(".0 kv/") {
            // Its tokens have no expiry, so they end at level 6.
            steps.replace("start s1\n", "hold 5\nstart s1\n")
        } else {
            steps
        };
        let differences = differences(&steps, &play(KVCTL, &path, &steps));
        assert!(differences.is_empty(), "{}:\n{}", path.display(), differences.join("\n"));
    }
}

#[test]
fn an_idle_token_without_an_expiry_ends_when_the_level_rises() {
    let (path, steps) = kept_as("users").remove(0);
    let lines = Vec::from_iter(steps.lines());
    let read = lines.windows(2).find(|it| it[1].starts_with("  200 ")).unwrap()[0];
    // A fenced request needs level 6.
    let raise = "user root:toor\nstart s1\nrun compact 2 --yes --fence a:1";
    let played = play(KVCTL, &path, &format!("{}\nhttp s1\n{raise}\n{read}\n", lines[0]));
    assert!(played.contains("\n  12 ") && played.contains("\n  401 "), "{played}");
}

/// A test for each name, so that they run side by side.
macro_rules! kept {
    ($($test:ident $name:literal)+) => {
        $(
            #[test]
            fn $test() {
                check($name);
            }
        )+

        #[test]
        fn every_kept_directory_is_opened() {
            assert_eq!(SAMPLES.map(|sample| sample.name), [$($name),+]);
        }
    };
}

kept! {
    a_log_with_every_kind_of_command_is_read_and_goes_on "alone"
    a_snapshot_with_a_log_behind_it_is_read_and_goes_on "compacted"
    a_cluster_that_a_server_has_joined_goes_on "joined"
    a_server_that_had_not_met_the_others_founds_a_cluster_with_them "not-founded"
    a_server_that_is_taken_for_an_older_copy_rejoins "accused"
    a_recovered_server_goes_on "recovered"
    a_server_that_could_not_read_its_disk_looks_at_it_and_goes_on "suspect"
    a_repair_that_was_killed_is_finished "half-repaired"
    earlier_revisions_can_be_read_and_watched "history"
    retried_transactions_return_their_stored_results "transactions"
    leases_keep_their_keys_and_fences "leases"
    a_member_that_has_moved_votes_at_its_new_address "moved"
    a_restored_cluster_continues "restored"
    a_saved_snapshot_can_be_restored "saved"
    exported_lines_can_be_imported "exported"
    users_keep_their_roles_passwords_and_tokens "users"
    nested_transactions_keep_their_results "nested"
    leases_continue_from_their_checkpoints "checkpoints"
    reservations_keep_their_ids_and_can_be_claimed "reservations"
    a_cluster_that_was_restored_from_etcd_continues "converted"
    a_backup_of_etcdctl_can_be_restored "etcdctl-backup"
    values_are_read_from_the_files_of_a_checkpoint "value-files"
    a_member_that_was_taken_over_from_etcd_continues "taken-over"
    an_archive_can_be_restored_and_continued "archive"
    an_encrypted_archive_can_be_restored_and_continued "encrypted-archive"
    quotas_keep_their_limits_and_usage "quotas"
    a_damaged_snapshot_is_restored_from_its_parity_file "parity"
    value_files_of_a_held_level_are_read_before_and_after_it_rises "held-value-files"
    a_member_that_was_taken_over_at_a_held_level_continues "held-taken-over"
    an_archive_of_a_held_level_can_be_restored_and_continued "held-archive"
    a_member_whose_fence_is_a_socket_continues "socket-fence"
    three_members_continue "cluster"
    three_members_of_a_held_level_continue "held-cluster"
    private_tokens_and_logouts_are_read "private-tokens"
    fenced_revocations_and_compactions_keep_their_results "fenced-commands"
    a_cluster_with_a_recorded_start_continues "start-records"
    the_successor_of_a_rolled_back_member_votes "successor"
}
