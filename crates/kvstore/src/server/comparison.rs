//! Runs this server's part in the [comparison of members](crate::comparison): it supplies the time,
//! the connections and a helper thread, and takes the measures that the configuration requests.

use std::io;
use std::time::Duration;

use raft::node::{Index, Member};
use tokio::task::spawn_blocking;
use tokio::time::{Instant, sleep};

use super::error::{InitialMismatch, ServeError};
use super::state::{Server, SharedServer};
use crate::comparison::Tally;
use crate::event::record::{Level, Record};
use crate::leader::maintenance::Maintenance;
use crate::service::member_number;
use crate::store::{Alarm, AlarmKind, Store};
use crate::wire::digest::DigestMessage;

const TICK: Duration = Duration::from_millis(500);

const RESOLVED: &str = "the mismatch is resolved, and this server serves clients again";

/// Runs until the server ends.
pub(super) async fn run(server: SharedServer) {
    loop {
        sleep(TICK).await;
        let image = poll(&mut server.borrow_mut());
        conclude(&mut server.borrow_mut());
        let Some(image) = image else { continue };
        let index = Index(image.applied());
        let compute = move || {
            let start = Instant::now();
            (image.checksum_digest(), start.elapsed())
        };
        let Ok((digest, took)) = spawn_blocking(compute).await else { continue };
        on_computed(&mut server.borrow_mut(), (index, digest), took);
        conclude(&mut server.borrow_mut());
    }
}

/// Handles a message from a verified server.
pub(super) fn on_message(server: &mut Server, from: Member, message: DigestMessage) {
    if let Some(running) = server.local.running_mut() {
        let (comparison, replica, _) = running.comparison_mut();
        comparison.on_message(replica, from, message);
    }
}

fn poll(Server { local, peers, .. }: &mut Server) -> Option<Box<Store>> {
    let now = local.started.elapsed();
    let (comparison, replica, _) = local.running_mut()?.comparison_mut();
    comparison.poll(replica, now, &mut |to, it| peers.connections.send_digest_message(to, it))
}

fn on_computed(Server { local, peers, .. }: &mut Server, digest: (Index, u64), took: Duration) {
    let now = local.started.elapsed();
    let Some(running) = local.running_mut() else { return };
    let (comparison, replica, _) = running.comparison_mut();
    let send = &mut |to, it| peers.connections.send_digest_message(to, it);
    comparison.on_computed(replica.node(), digest, (now, took), send);
}

fn conclude(server: &mut Server) {
    let Server { local, inbox, events, failures, settings, .. } = server;
    let now = local.started.elapsed();
    let Some(running) = local.running_mut() else { return };
    let (comparison, replica, data_dir) = running.comparison_mut();
    let was_quarantined = replica.node().is_quarantined();
    let tally = comparison.conclude(replica, now);
    let (saved, warning) = (comparison.save(data_dir), comparison.warning());
    if was_quarantined || warning.is_some() {
        inbox.require_turn();
        inbox.wake();
    }
    if was_quarantined && warning.is_none() {
        // Event `mismatch-resolved`: The server is no longer quarantined.
        events.log(Record::new(Level::Info, "mismatch-resolved", RESOLVED.to_owned()));
    }
    let Some(tally) = tally else { return };
    if let Err(error) = saved {
        events.warn("state-mismatch", format!("the verdict cannot be stored yet: {error}"));
    }
    if let Some(text) = warning {
        // Warning `state-mismatch`: The server's data differs from that of other members, so it
        // serves no clients.
        events.warn("state-mismatch", text.clone());
        if comparison.is_initially_outvoted() && settings.config.node.exit_on_initial_mismatch {
            let source = io::Error::other(InitialMismatch(text));
            failures.report(ServeError::Data { path: settings.data.clone(), source });
        }
    }
    if settings.config.node.alarm_on_mismatch {
        raise_alarms(server, &tally);
    }
}

fn raise_alarms(Server { local, inbox, .. }: &mut Server, tally: &Tally) {
    let Some((node, store)) = local.as_leader().zip(local.store()) else { return };
    // As in etcd, the member 0 stands for a cluster in which no state has a majority.
    let numbers = match tally.majority() {
        Some(majority) => {
            let is_outvoted = |member: &Member| {
                tally.servers(|digest| digest != majority).any(|id| id == member.id)
            };
            let outvoted = node.configuration().members().filter(is_outvoted);
            Vec::from_iter(outvoted.map(|member| member_number(node.configuration(), member)))
        }
        None => Vec::from_iter(node.is_quarantined().then_some(0)),
    };
    for alarm in numbers.into_iter().map(|member| Alarm { kind: AlarmKind::Corrupt, member }) {
        if store.alarms().iter().all(|raised| raised != alarm) {
            inbox.push(Maintenance::raise_alarm(store, alarm));
            inbox.wake();
        }
    }
}
