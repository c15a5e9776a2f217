//! Tests of the state transitions of `Progress`.

use super::*;
use crate::node::types::{Position, Term};

#[test]
fn a_probe_sends_its_entries_once() {
    let mut progress = Progress::new(Index(5));
    assert!(progress.may_send(Index(6), 100));
    progress.on_sent(Some((Index(6), 40)), Index(0), 0);
    assert_eq!(progress.next(), Index(6), "a probe is not counted as received");
    assert!(!progress.may_send(Index(6), 100));
    progress.on_heartbeat();
    assert!(!progress.may_send(Index(6), 100), "it may still be in flight");
    progress.on_accepted(Index(5), Index(5), Index(0));
    assert!(progress.may_send(Index(6), 100), "the response to a heartbeat shows that it is lost");
}

#[test]
fn a_stream_is_bounded_by_bytes_in_flight_and_acknowledgements_free_them() {
    let mut progress = Progress::new(Index(0));
    progress.on_accepted(Index(0), Index(0), Index(0));
    progress.on_sent(Some((Index(1), 60)), Index(0), 0);
    progress.on_sent(Some((Index(2), 60)), Index(0), 0);
    assert!(!progress.may_send(Index(3), 100));
    progress.on_accepted(Index(1), Index(1), Index(0));
    assert!(progress.may_send(Index(3), 100));
}

#[test]
fn one_message_may_be_under_way_whatever_the_limit() {
    let mut progress = Progress::new(Index(0));
    progress.on_accepted(Index(0), Index(0), Index(0));
    assert!(progress.may_send(Index(1), 0), "or nothing would ever be sent");
    progress.on_sent(Some((Index(1), 60)), Index(0), 0);
    assert!(!progress.may_send(Index(2), 0));
}

#[test]
fn a_silent_follower_is_sent_again_only_what_it_reports_as_missing() {
    let mut progress = Progress::new(Index(0));
    progress.on_accepted(Index(3), Index(3), Index(0));
    progress.on_sent(Some((Index(9), 60)), Index(0), 0);
    progress.tick(2);
    assert!(progress.in_flight_bytes() > 0, "a new leader gives everybody an election timeout");
    progress.tick(2);
    assert_eq!((progress.in_flight_bytes(), progress.next()), (0, Index(10)));
    progress.on_heartbeat();
    assert!(!progress.may_send(Index(10), 100), "a heartbeat is no answer");
    progress.on_accepted(Index(3), Index(3), Index(0));
    assert_eq!((progress.in_flight_bytes(), progress.next()), (60, Index(10)));
    assert!(progress.may_send(Index(10), 100));
    assert!(progress.on_rejected(Index(9), Index(4)));
    assert_eq!((progress.in_flight_bytes(), progress.next()), (0, Index(4)));
}

#[test]
fn a_follower_with_corrupt_entries_gets_what_follows_and_counts_only_below_them() {
    let mut progress = Progress::new(Index(8));
    progress.on_accepted(Index(3), Index(8), Index(0));
    assert_eq!((progress.matched(), progress.next()), (Index(3), Index(9)));
    progress.on_sent(Some((Index(9), 100)), Index(0), 0);
    assert!(!progress.may_send(Index(10), 100));
    assert!(!progress.on_accepted(Index(3), Index(9), Index(0)), "no news for the commit index");
    assert!(progress.may_send(Index(10), 100), "what it took is not in flight any more");
    assert!(progress.on_accepted(Index(9), Index(9), Index(0)), "it is whole again");
}

#[test]
fn a_late_rejection_moves_nothing() {
    let mut progress = Progress::new(Index(9));
    progress.on_accepted(Index(7), Index(7), Index(0));
    assert!(!progress.on_rejected(Index(7), Index(3)), "what is matched stays matched");
    assert_eq!(progress.next(), Index(8));
    assert!(progress.on_rejected(Index(9), Index(4)));
    assert_eq!(progress.next(), Index(8), "never back below what is matched");
    assert!(!progress.on_rejected(Index(9), Index(4)), "the probe now asks about 7");
}

#[test]
fn another_start_of_a_follower_is_asked_what_it_holds() {
    let mut progress = Progress::new(Index(9));
    progress.on_accepted(Index(9), Index(9), Index(0));
    progress.on_sent(Some((Index(10), 60)), Index(9), 4);
    progress.on_heartbeat_ack(3);
    progress.on_restarted(Index(10));
    assert_eq!((progress.matched(), progress.next()), (Index(0), Index(11)));
    assert_eq!((progress.in_flight_bytes(), progress.seq_acked()), (0, 0));
    assert!(progress.lacks_heartbeat(4), "it was told to the earlier start");
    assert!(progress.on_rejected(Index(10), Index(8)), "below what that had acknowledged");
    assert!(progress.may_send(Index(10), 100));
    assert_eq!(progress.next(), Index(8));
}

#[test]
fn a_follower_that_needs_a_snapshot_gets_no_entries_until_it_reaches_the_log() {
    let position = Position { index: Index(8), term: Term(1) };
    let snapshot = SnapshotId { position, bytes: 1, hash: [0; 16] };
    let mut progress = Progress::new(Index(3));
    assert!(progress.on_compacted());
    assert!(!progress.on_compacted(), "it is news once");
    progress.set_offer(Some(snapshot));
    assert_eq!(progress.take_offer_due(), Some(snapshot));
    assert_eq!(progress.take_offer_due(), None, "until the next heartbeat");
    progress.on_heartbeat();
    assert_eq!(progress.take_offer_due(), Some(snapshot));
    assert!(!progress.may_send(Index(20), 100));
    assert_eq!(progress.needs_log_from(), Index(8), "what the snapshot leaves to the log");
    progress.on_accepted(Index(2), Index(2), Index(6));
    assert!(progress.needs_snapshot(), "an old acknowledgement does not reach the log");
    progress.on_accepted(Index(8), Index(8), Index(6));
    assert!(progress.may_send(Index(20), 100));
    assert_eq!((progress.next(), progress.offer()), (Index(9), None));
}

/// The follower's log may already extend beyond the snapshot, so its matched index does not show
/// whether it has the snapshot. Only the end of its requests does.
#[test]
fn an_offer_to_a_follower_without_state_ends_when_it_does_not_ask_any_more() {
    let position = Position { index: Index(3), term: Term(1) };
    let snapshot = SnapshotId { position, bytes: 1, hash: [0; 16] };
    let mut progress = Progress::new(Index(8));
    progress.on_accepted(Index(8), Index(8), Index(0));
    progress.set_offer(Some(snapshot));
    for _ in 0..3 * OFFER_HEARTBEATS_MAX {
        progress.on_heartbeat();
        progress.on_offer_wanted();
    }
    assert_eq!(progress.offer(), Some(snapshot), "it still fetches it, however long that takes");
    (1..OFFER_HEARTBEATS_MAX).for_each(|_| progress.on_heartbeat());
    assert_eq!(progress.offer(), Some(snapshot));
    progress.on_heartbeat();
    assert_eq!(progress.offer(), None);
}

#[test]
fn a_heartbeat_that_was_never_sent_cannot_be_acknowledged() {
    let mut progress = Progress::new(Index(0));
    progress.on_sent(None, Index(0), 3);
    assert!(progress.on_heartbeat_ack(9));
    assert_eq!(progress.seq_acked(), 3);
    assert!(!progress.on_heartbeat_ack(3));
}
