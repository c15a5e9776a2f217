//! The commands that a demo adds to the shell.

use std::future::pending;
use std::rc::Rc;

use super::cluster::DemoCluster;
use super::experiment::{Experiment, needs_one_server};
use super::printer::Activity;
use crate::args::LogArgs;
use crate::commands::log::{self, Uncommitted};
use crate::commands::status;
use crate::context::CommandContext;
use crate::exit::Exit;
use crate::failure::Failure;
use crate::shell::{self, DotCommands, Flow};

pub(super) const NAMES: [&str; 21] = [
    ".clock", ".cut", ".elect", ".freeze", ".heal", ".help", ".kill", ".lead", ".log", ".on",
    ".pause", ".quit", ".reset", ".restart", ".resume", ".slow", ".start", ".status", ".step",
    ".stop", ".timeout",
];

const HELP: &str = "\
Look:
  .status           show the leader and each server's progress
  .log ID           show a server's log: index, term, command; entries after its
                    commit index are marked [uncommitted]
  .on ID COMMAND    send a command to this server only: .on s1 get ana
Servers:
  .kill ID          kill a server immediately, to simulate a crash
  .stop ID          stop a server gracefully; a leader transfers leadership first
  .start ID         start a server again; it recovers its log and catches up
  .restart ID       kill a server and start it again
  .pause ID         suspend a server, to simulate a long stall
  .resume ID        resume a paused server
  .lead ID          make a server the leader
Network and time:
  .cut s1 | s2 s3   partition the network; clients still reach every server
  .heal             end the partition and `.clock stop`; unless time is frozen,
                    wait until all running servers have caught up
  .slow [on|off]    slow motion: a message takes 0.6 s, and a follower waits
                    5 to 10 s for its leader
  .clock stop|start [ID...]
                    a server with a stopped clock handles messages, but sends no
                    periodic heartbeats and never times out
  .timeout ID...    let the election timers of these servers expire now
One step at a time:
  .freeze [on|off]  stop all clocks, and hold all messages in flight; those from
                    and to a server are lost when it is killed
  .step [N]         freeze, and deliver the messages in flight; without any,
                    let time pass until the next heartbeat or election timeout
  .elect ID         freeze, let a server time out, and step until it has won
Start over or exit:
  .reset            end all faults, and make s1 the leader; the data stays
  .quit             exit the demo (or press Enter twice)
ID is s1, s2, ... or `leader` for the leader that has a majority. Commands that
kill, stop, start, pause or resume take several: .pause s2 s3
Any other line runs as in kvctl shell: set ana 4, get ana, show, help ...
";

pub(super) struct DemoCommands(pub(super) Rc<DemoCluster>);

impl DotCommands for DemoCommands {
    fn names(&self) -> &'static [&'static str] {
        &NAMES
    }

    async fn run(&mut self, context: &CommandContext, line: &[String]) -> Result<Flow, Failure> {
        let DemoCommands(demo) = self;
        let words: Vec<&str> = line.iter().map(String::as_str).collect();
        match words.as_slice() {
            [".help"] => context.print(HELP)?,
            [".quit"] => return Ok(Flow::End),
            [".status"] => status::run(context).await?,
            [".log", name] => {
                let id = Some(demo.resolve(name).await?.id.clone());
                log::run(context, LogArgs { id, from: 1, limit: None }, Uncommitted::Marked)
                    .await?;
            }
            [".log", ..] => return Err(needs_one_server(".log")),
            [".on", name, _, ..] => {
                let context = demo.pin(context, name).await?;
                let command = line.get(2..).unwrap_or_default();
                shell::run_command(&context, command, &[], pending()).await?;
            }
            [".on", ..] => {
                return Err(Failure::usage(".on requires a server ID and a command")
                    .hint("for example: .on s1 get ana"));
            }
            words => context.print(&(demo.run(Experiment::parse(words)?).await? + "\n"))?,
        }
        Ok(Flow::GoOn)
    }

    fn before_line(&self) {
        self.0.timeline.printer().set_activity(Activity::Running);
    }

    fn after_line(&self, outcome: Result<Flow, Failure>) -> Result<Flow, Failure> {
        self.0.timeline.flush();
        self.0.timeline.printer().set_activity(Activity::Prompting);
        outcome.map_err(|failure| match failure.exit() {
            Exit::Unknown | Exit::TimedOut | Exit::Unreachable if self.0.faults().is_frozen => {
                failure.hint("time is frozen; continue with .step or .freeze off")
            }
            _ => failure,
        })
    }
}
