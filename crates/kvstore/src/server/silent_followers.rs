//! Logs when a follower stops responding to the leader, and when it responds again.

use std::collections::BTreeMap;
use std::time::Duration;

use raft::node::{FollowerStatus, Member, ProgressState, Term};
use tokio::time::{Instant, sleep};

use super::events::event_log::EventLog;
use super::events::{Level, Record};
use super::peer::Peers;
use super::state::SharedServer;

const CHECK_INTERVAL: Duration = Duration::from_millis(250);

/// What the leader of one term knows about a follower.
#[derive(Clone, Copy)]
struct Contact {
    /// The time of its last message, or of the first check that found it among the followers.
    last: Instant,
    /// The number of consecutive checks that found it silent for an election timeout.
    silent_checks: u32,
}

/// After a stall of the leader itself, responses may wait unread in its sockets. A follower is
/// therefore reported only if a second check finds it silent too.
const SILENT_CHECKS_MIN: u32 = 2;

/// Checks the followers and the latency periodically, which adds no work to a turn.
pub(super) async fn run(server: SharedServer) {
    let mut contacts: BTreeMap<(Term, Member), Contact> = BTreeMap::new();
    loop {
        sleep(CHECK_INTERVAL).await;
        server.borrow_mut().check_latency();
        let server = server.borrow();
        let Some(node) = server.local.node() else { continue };
        let timeout = server.settings.election_timeout_max();
        let check = |follower: &FollowerStatus| {
            let key = (node.term(), follower.member);
            let first = Contact { last: Instant::now(), silent_checks: 0 };
            let before = contacts.get(&key).copied().unwrap_or(first);
            (key, before.check(follower, &server.peers, timeout, &server.events))
        };
        // Only a leader has followers.
        contacts = node.status().followers.iter().map(check).collect();
    }
}

impl Contact {
    /// Event `follower-back`, `follower-silent`: A follower responds again, or has not responded
    /// for an election timeout.
    fn check(
        self,
        follower: &FollowerStatus,
        peers: &Peers,
        timeout: Duration,
        events: &EventLog,
    ) -> Contact {
        let id = follower.member.id;
        // A server that has lost its data sends messages under the same ID, but is no follower.
        let heard = peers.last_contact(id).filter(|_| follower.state != ProgressState::Inactive);
        let last = heard.map_or(self.last, |heard| heard.max(self.last));
        let silent = self.last.elapsed();
        let seconds = silent.as_secs_f64();
        let log =
            |record: Record| events.log(record.field("follower", id).field("silent_ms", silent));
        if last > self.last || silent < timeout {
            if self.silent_checks >= SILENT_CHECKS_MIN {
                let message = format!("{id} responds again after {seconds:.1} s");
                log(Record::new(Level::Info, "follower-back", message));
            }
            return Contact { last, silent_checks: 0 };
        }
        let silent_checks = self.silent_checks.saturating_add(1);
        if silent_checks == SILENT_CHECKS_MIN {
            let message = format!(
                "{id} has not responded for {seconds:.1} s; check that it is running and reachable"
            );
            log(Record::new(Level::Warn, "follower-silent", message));
        }
        Contact { last, silent_checks }
    }
}
