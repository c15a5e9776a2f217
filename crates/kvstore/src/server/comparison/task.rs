//! Computes this server's digests, and acts on the results.

use std::io;
use std::time::Duration;

use raft::driver::Input;
use raft::node::Index;
use raft::replica::Replica;
use tokio::task::spawn_blocking;
use tokio::time::{Instant, sleep};

use crate::leader::maintenance::Maintenance;
use crate::server::error::{InitialMismatch, ServeError};
use crate::server::event_loop::UNAWAITED_TRANSFER;
use crate::server::state::{Server, SharedServer};
use crate::service::member_number;
use crate::store::{Alarm, AlarmKind, FeatureLevel};

const TICK: Duration = Duration::from_millis(500);

/// Runs until the server ends.
pub(in crate::server) async fn run(server: SharedServer) {
    loop {
        sleep(TICK).await;
        let image = {
            let Server { comparison, local, peers, .. } = &mut *server.borrow_mut();
            // Members that run an earlier release do not know the messages.
            if local.level() < FeatureLevel::LARGE {
                continue;
            }
            comparison.start_if_due(local, peers);
            local.replica_mut().and_then(Replica::machine_mut).and_then(|it| it.take_image())
        };
        if let Some(image) = image {
            server.borrow_mut().comparison.stop_waiting();
            judge(&mut server.borrow_mut());
            let index = Index(image.applied());
            let compute = move || {
                let start = Instant::now();
                (image.checksum_digest(), start.elapsed())
            };
            let Ok((digest, took)) = spawn_blocking(compute).await else { continue };
            let Server { comparison, local, peers, .. } = &mut *server.borrow_mut();
            comparison.on_computed((local, peers), (index, digest), took);
        }
        judge(&mut server.borrow_mut());
    }
}

/// Reports a mismatch, and takes the measures that the configuration requests.
fn judge(server: &mut Server) {
    let Server { comparison, local, inbox, events, failures, settings, .. } = server;
    let Some(tally) = comparison.conclude(local) else { return };
    if let Some(text) = comparison.warning(local) {
        events.warn("state-mismatch", text.clone());
        if comparison.is_outvoted()
            && !comparison.has_agreed()
            && settings.config.node.exit_on_initial_mismatch
        {
            let source = io::Error::other(InitialMismatch(text));
            failures.report(ServeError::Data { path: settings.data.clone(), source });
        }
    }
    if let Some((node, store)) = local.as_leader().zip(local.store())
        && settings.config.node.alarm_on_mismatch
    {
        // As in etcd, the member 0 stands for a cluster in which no state has a majority.
        let numbers = match tally.majority() {
            Some(majority) => Vec::from_iter(
                (tally.members(|digest| digest != majority).into_iter())
                    .map(|member| member_number(node.configuration(), member)),
            ),
            None => Vec::from_iter((!comparison.differs_from(local).is_empty()).then_some(0)),
        };
        for alarm in numbers.into_iter().map(|member| Alarm { kind: AlarmKind::Corrupt, member }) {
            if store.alarms().iter().all(|raised| raised != alarm) {
                inbox.push(Maintenance::raise_alarm(store, alarm));
                inbox.wake();
            }
        }
    }
    // A leader would pass its state on to other members, in snapshots.
    if comparison.is_outvoted() && local.as_leader().is_some() {
        inbox.push(Input::TransferToAny(UNAWAITED_TRANSFER));
        inbox.wake();
    }
}
