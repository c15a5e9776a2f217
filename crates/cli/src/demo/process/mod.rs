//! What a server of a demo does in addition to `kvctl serve`: it lets the demo control its Raft
//! clock through standard input, and it narrates writes.

mod narrator;

use std::io::{self, Read};
use std::sync::Arc;
use std::sync::atomic::{AtomicU8, Ordering};
use std::thread;
use std::time::Duration;

use kvstore::config::Config;
use kvstore::server::{Level, Logger, Record, TurnRunner};
use kvstore::service::Machine;
use raft::node::Message;
use raft::replica::Fatal;
use raft::{Driver, Input, Transport};

use self::narrator::Narrator;
use crate::commands::serve::NewTurnRunner;

/// The name under which a demo starts its servers.
pub(super) const PROGRAM_NAME: &str = "kvctl-demo-server";

/// The event by which a server tells the demo that auth is enabled.
pub(super) const AUTH_EVENT: &str = "auth-enabled";

/// How much slower a clock runs in slow motion.
pub(super) const SLOWDOWN: u32 = 5;

/// The length of a tick on a stopped clock.
const FOREVER: Duration = Duration::from_secs(365 * 24 * 60 * 60);

/// The longest pause between two turns, after which a change of the clock takes effect.
const TURN_INTERVAL_MAX: Duration = Duration::from_millis(100);

/// The speed of a server's heartbeats and timeouts. The demo sends it as one byte.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[repr(u8)]
pub(super) enum Clock {
    Normal,
    Slow,
    Stopped,
}

/// Returns `None` unless a demo has started this process.
pub(crate) fn turn_runner() -> Option<NewTurnRunner> {
    let is_in_demo = std::env::args_os().next().is_some_and(|name| name == PROGRAM_NAME);
    is_in_demo.then_some(DemoTurns::start)
}

struct DemoTurns {
    clock: Arc<AtomicU8>,
    tick: Duration,
    narrator: Narrator,
    logger: Logger,
    has_auth: bool,
}

impl DemoTurns {
    fn start(logger: Logger, config: &Config) -> Box<dyn TurnRunner> {
        let clock = Arc::new(AtomicU8::new(Clock::Normal as u8));
        let (shared, log) = (Arc::clone(&clock), logger.clone());
        thread::spawn(move || {
            for byte in io::stdin().lock().bytes().map_while(Result::ok) {
                shared.store(byte, Ordering::Relaxed);
                // A repeated experiment must show its events again.
                log.end_intervals();
            }
        });
        let tick = config.raft.heartbeat / raft::node::Config::TICKS_PER_HEARTBEAT;
        Box::new(DemoTurns { clock, tick, narrator: Narrator::new(), logger, has_auth: false })
    }
}

impl TurnRunner for DemoTurns {
    fn turn(
        &mut self,
        driver: &mut Driver<Machine>,
        mut inputs: Vec<Input>,
        transport: &mut dyn Transport,
        now: Duration,
    ) -> Result<Duration, Fatal> {
        let tick = match self.clock.load(Ordering::Relaxed) {
            clock if clock == Clock::Slow as u8 => self.tick * SLOWDOWN,
            clock if clock == Clock::Stopped as u8 => FOREVER,
            _ => self.tick,
        };
        driver.set_tick(tick);
        if tick == self.tick * SLOWDOWN {
            // The shortcut after a crash would hide the election timeout, which is what slow
            // motion is meant to show.
            inputs.retain(|input| !matches!(input, Input::LeaderCrashed(..)));
        }
        let acknowledging = inputs.iter().filter_map(|input| match input {
            Input::Message(it) if matches!(it.message, Message::AppendAccepted { .. }) => {
                Some(it.from.id)
            }
            _ => None,
        });
        let acknowledging: Vec<_> = acknowledging.collect();
        let deadline = driver.turn(inputs, transport)?;
        let store = driver.replica().machine().map(Machine::store);
        if !self.has_auth && store.is_some_and(|store| store.auth().is_enabled()) {
            self.has_auth = true;
            self.logger.log(Record::new(Level::Info, AUTH_EVENT, ""));
        }
        let records = self.narrator.observe(driver.replica_mut(), &acknowledging);
        records.into_iter().for_each(|record| self.logger.log(record));
        Ok(deadline.min(now + TURN_INTERVAL_MAX))
    }
}
