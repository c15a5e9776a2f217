//! What a server of a demo does in addition to `kvctl serve`: it lets the demo control its Raft
//! clock and its messages, and it narrates writes and reads.
//!
//! The event loop logs the events of a turn after that turn. The turn's messages therefore leave
//! only at the start of the next one, so that no server logs an effect before its cause.
//!
//! Slow motion and narration need the hook `TurnRunner`, because a proxy cannot see syncs or
//! commits. Only Raft's clock slows down. Leases and the timeouts of clients run in real time.

mod frozen;
mod narrator;
mod reads;

use std::io::{self, BufRead, Write};
use std::sync::mpsc::{self, Receiver};
use std::time::Duration;
use std::{mem, thread};

use kvstore::config::Config;
use kvstore::server::{Level, Logger, Record, TurnRunner};
use kvstore::service::Machine;
use raft::node::{Envelope, Message, Node};
use raft::replica::{Carried, Fatal, Replica, SnapshotEnvelope};
use raft::{Driver, Input, Transport};

use self::narrator::Narrator;
use self::reads::ReadNarrator;
use super::control::{Clock, Control, Encoded, Report, ServerState, Timer, to_line};
use crate::commands::serve::NewTurnRunner;

/// The name under which a demo starts its servers.
pub(super) const PROGRAM_NAME: &str = "kvctl-demo-server";

/// The event by which a server tells the demo that auth is enabled.
pub(super) const AUTH_EVENT: &str = "auth-enabled";

/// How much slower a clock runs in slow motion.
pub(super) const SLOWDOWN: u32 = 5;

/// The length of a tick on a stopped clock.
const FOREVER: Duration = Duration::from_secs(365 * 24 * 60 * 60);

/// The longest pause between two turns, after which a request of the demo takes effect. The
/// election timer is reported as often.
const TURN_INTERVAL_MAX: Duration = Duration::from_millis(100);

/// After a request, the demo's next one is expected so soon, and the server looks for it so often.
const BURST_LENGTH: Duration = Duration::from_millis(100);
const BURST_TURN_INTERVAL: Duration = Duration::from_millis(10);

/// Returns `None` unless a demo has started this process.
pub(crate) fn turn_runner() -> Option<NewTurnRunner> {
    let is_in_demo = std::env::args_os().next().is_some_and(|name| name == PROGRAM_NAME);
    is_in_demo.then_some(DemoTurns::start)
}

struct DemoTurns {
    controls: Receiver<Control>,
    /// How many requests were taken from `controls`.
    taken: u64,
    /// When the last of them was taken.
    taken_at: Duration,
    /// When the last report was sent, and what it said.
    reported: (Duration, ServerState),
    clock: Clock,
    tick: Duration,
    /// The shortest and the longest election timeout, in ticks.
    election_ticks: (u32, u32),
    /// The messages of the previous turn.
    unsent: Vec<Envelope>,
    /// Inputs that wait until time is no longer frozen.
    postponed: Vec<Input>,
    narrator: Narrator,
    reads: ReadNarrator,
    logger: Logger,
    has_auth: bool,
}

impl DemoTurns {
    fn start(logger: Logger, config: &Config) -> Box<dyn TurnRunner> {
        let read = || {
            let line = io::stdin().lock().lines().next()?.ok()?;
            serde_json::from_str::<Control>(&line).ok()
        };
        let clock = if let Some(Control::Clock(clock)) = read() { clock } else { Clock::Normal };
        let (sender, controls) = mpsc::channel();
        thread::spawn(move || std::iter::from_fn(read).try_for_each(|it| sender.send(it).ok()));
        let tick = config.raft.heartbeat / raft::node::Config::TICKS_PER_HEARTBEAT;
        let ticks = |time: &Duration| {
            u32::try_from(time.as_nanos() / tick.as_nanos().max(1)).unwrap_or(u32::MAX)
        };
        Box::new(DemoTurns {
            controls,
            taken: 1,
            taken_at: Duration::ZERO,
            reported: Default::default(),
            clock,
            tick,
            election_ticks: (
                ticks(config.raft.election.start()),
                ticks(config.raft.election.end()),
            ),
            unsent: Vec::new(),
            postponed: Vec::new(),
            narrator: Narrator::new(),
            reads: ReadNarrator::new(),
            logger,
            has_auth: false,
        })
    }

    fn send_unsent(&mut self, transport: &mut dyn Transport) {
        for envelope in self.unsent.drain(..) {
            match self.clock {
                Clock::Frozen => hold(envelope),
                _ => transport.send(envelope),
            }
        }
        transport.flush();
    }

    /// Reports completed requests at once, and other changes after an interval.
    fn report_state(&mut self, node: &Node, now: Duration) {
        let (time, last) = &self.reported;
        if last.completed == self.taken && now < *time + TURN_INTERVAL_MAX {
            return;
        }
        let tick_ms = u64::try_from(self.tick.as_millis()).unwrap_or_default();
        let state = ServerState {
            completed: self.taken,
            term: node.term().0,
            leader: node.leader().map(|id| id.to_string()),
            timer: node.election_timer().map(|(elapsed, timeout)| Timer {
                remaining_ms: tick_ms * u64::from(timeout.saturating_sub(elapsed)),
                longest_ms: tick_ms * u64::from(self.election_ticks.1),
            }),
            due_ticks: node.ticks_until_due(),
            tick_ms,
        };
        if state != *last {
            report(&Report::State(state.clone()));
            self.reported = (now, state);
        }
    }

    /// Runs a request of the demo, and returns the input for the replica if it has one.
    fn run(&mut self, control: Control, replica: &mut Replica<Machine>) -> Option<Input> {
        self.taken += 1;
        // A repeated experiment must show its events again.
        self.logger.end_intervals();
        let (shortest, longest) = self.election_ticks;
        let elapsed = replica.node().election_timer().map(|(elapsed, _)| elapsed);
        let ticks = match (control, elapsed) {
            (Control::Clock(clock), _) => {
                self.clock = clock;
                0
            }
            (Control::Deliver(message), _) => return message.decode().map(Input::Message),
            (Control::Advance(ticks), _) => ticks,
            (Control::TimeOut, Some(elapsed)) => {
                let ticks = shortest.saturating_sub(elapsed).max(1);
                replica.set_election_timeout(elapsed + ticks);
                ticks
            }
            (Control::PassShortestTimeout, Some(elapsed)) if elapsed < shortest => {
                replica.set_election_timeout(longest);
                shortest - elapsed
            }
            (Control::TimeOut | Control::PassShortestTimeout, _) => 0,
        };
        (0..ticks).for_each(|_| replica.tick());
        None
    }

    /// Returns the inputs that the replica may see with the present clock.
    fn admit(&mut self, mut inputs: Vec<Input>, node: &Node) -> Vec<Input> {
        if self.clock == Clock::Frozen {
            return frozen::admit(inputs, node, &mut self.postponed);
        }
        if self.clock == Clock::Slow {
            // The shortcut after a crash would hide the election timeout, which is what slow
            // motion is meant to show.
            inputs.retain(|input| !matches!(input, Input::LeaderCrashed(..)));
        }
        inputs.extend(mem::take(&mut self.postponed));
        inputs
    }
}

impl TurnRunner for DemoTurns {
    fn turn(
        &mut self,
        driver: &mut Driver<Machine>,
        inputs: Vec<Input>,
        transport: &mut dyn Transport,
        now: Duration,
    ) -> Result<Duration, Fatal> {
        self.send_unsent(transport);
        let replica = driver.replica_mut();
        if !replica.write_deferred() && !replica.node().is_writing() {
            self.report_state(replica.node(), now);
        }
        let control = self.controls.try_recv().ok();
        let has_control = control.is_some();
        if has_control {
            self.taken_at = now;
        }
        let delivered = control.and_then(|control| self.run(control, replica));
        let mut inputs = self.admit(inputs, replica.node());
        inputs.extend(delivered);
        driver.set_tick(match self.clock {
            Clock::Normal => self.tick,
            Clock::Slow => self.tick * SLOWDOWN,
            Clock::Stopped | Clock::Frozen => FOREVER,
        });
        let acknowledging = inputs.iter().filter_map(|input| match input {
            Input::Message(it) if matches!(it.message, Message::AppendAccepted { .. }) => {
                Some(it.from.id)
            }
            _ => None,
        });
        let acknowledging: Vec<_> = acknowledging.collect();
        self.reads.before_turn(driver.replica().node(), &inputs);
        let deadline = driver.turn(inputs, &mut Outbox { unsent: &mut self.unsent, transport })?;
        let store = driver.replica().machine().map(Machine::store);
        if !self.has_auth && store.is_some_and(|store| store.auth().is_enabled()) {
            self.has_auth = true;
            self.logger.log(Record::new(Level::Info, AUTH_EVENT, ""));
        }
        let mut records = self.narrator.observe(driver.replica_mut(), &acknowledging);
        records.extend(self.reads.after_turn(driver.replica()));
        records.into_iter().for_each(|record| self.logger.log(record));
        let pause = if has_control || !self.unsent.is_empty() {
            Duration::ZERO
        } else if now < self.taken_at + BURST_LENGTH {
            BURST_TURN_INTERVAL
        } else {
            TURN_INTERVAL_MAX
        };
        Ok(deadline.min(now + pause))
    }
}

/// Keeps the Raft messages of a turn.
struct Outbox<'a> {
    unsent: &'a mut Vec<Envelope>,
    transport: &'a mut dyn Transport,
}

impl Transport for Outbox<'_> {
    fn send(&mut self, envelope: Envelope) {
        self.unsent.push(envelope);
    }

    fn send_snapshot(&mut self, envelope: &SnapshotEnvelope) -> Carried {
        self.transport.send_snapshot(envelope)
    }

    fn flush(&mut self) {
        self.transport.flush();
    }
}

/// Hands a message to the demo.
fn hold(envelope: Envelope) {
    report(&Report::Held(Encoded::new(frozen::with_one_term(envelope))));
}

fn report(report: &Report) {
    // This fails only if the demo has ended, and this process ends with it.
    let _ = io::stdout().write_all(to_line(report).as_bytes());
}
