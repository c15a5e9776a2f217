//! `demo`: a throw-away cluster of real servers and a shell to play with it. One command shows Raft
//! elect, fail over and catch up.

mod server_events;
mod servers;

use std::time::Duration;

use tokio::time::{Instant, sleep};

use crate::args::{DemoArgs, Global, LogArgs};
use crate::commands::{log, status};
use crate::context::CommandContext;
use crate::exit::Exit;
use crate::failure::Failure;
use crate::shell::{self, DotCommands, Flow, Interaction};
use crate::signals::Signals;
use server_events::ServerEvents;
use servers::Servers;

/// How long the first election may take on a busy machine.
const ELECTION_PATIENCE: Duration = Duration::from_secs(20);
/// How long a server may take to read its log.
const RECOVERY_PATIENCE: Duration = Duration::from_secs(20);
/// Between two looks.
const LOOK_INTERVAL: Duration = Duration::from_millis(20);

const DOT_COMMANDS: [&str; 9] =
    [".help", ".kill", ".log", ".pause", ".quit", ".resume", ".start", ".status", ".stop"];

const DOT_HELP: &str = "\
  .status           show the leader and each server's progress
  .kill ID          kill a server immediately, to simulate a crash
  .stop ID          stop a server gracefully; a leader transfers leadership first
  .start ID         restart a server; it recovers its log and catches up
  .pause ID         suspend a server, to simulate a long stall
  .resume ID        resume a paused server
  .log ID           show a server's log: index, term, command
  .quit             exit the demo (or press Enter twice)
ID is s1, s2, ... or `leader` for the current leader.
Any other line runs as in kvctl shell: set ana 4, get ana, show, help ...
";

/// `kvctl demo`.
pub(crate) async fn run(global: &Global, args: DemoArgs) -> Result<(), Failure> {
    // From here on a signal no longer ends the process by itself, so whatever is made is removed.
    let mut signals = Signals::listen()?;
    let server_events = ServerEvents::begin();
    let mut servers = Servers::prepare(args.nodes, server_events.clone())?;
    let interaction = Interaction::of_stdin();
    let context = CommandContext::with_servers(global, servers.addresses())?
        .for_shell(interaction.typed_at());
    let begin = async {
        servers.start_all()?;
        wait_for_leader(&context).await
    };
    tokio::select! {
        begun = begin => begun?,
        _ = signals.next() => return Err(Failure::interrupted()),
    }
    if interaction == Interaction::Terminal {
        eprint!("{}", banner(&servers));
    }
    let mut demo = Demo { servers };
    let opened = shell::open(&context, interaction, "demo> ", &DOT_COMMANDS);
    server_events.print_above(opened.above);
    shell::run(&context, interaction, opened.lines, &mut demo, &mut signals).await
}

fn banner(servers: &Servers) -> String {
    let addresses = servers.addresses();
    let first = addresses.first().map(|server| server.address.as_str()).unwrap_or_default();
    format!(
        "\n\
         {} servers are running on this machine, each with a copy of the same data. The\n\
         leader receives every write and replicates it to the followers. A write is\n\
         committed once a majority has it on disk, so it survives any single crash.\n\
         The lines above are the servers' events, with times in seconds. `help events`\n\
         explains them.\n\
         \n\
         Try: set ana 4, get ana, show, .status\n\
         Then: .kill leader, and watch the others elect a new one. More: .help\n\
         etcd's API, from another terminal:\n\
         etcdctl --endpoints {} get ana\n\
         \n\
         The first server listens on {first}. Press Enter twice to exit; this deletes\n\
         the data in {}.\n\n",
        addresses.len(),
        servers.http_endpoints(),
        servers.directory().display()
    )
}

async fn wait_for_leader(context: &CommandContext) -> Result<(), Failure> {
    let start = Instant::now();
    while context.client().cluster().status().await.leader_id().is_none() {
        if start.elapsed() > ELECTION_PATIENCE {
            return Err(Failure::new(Exit::NoLeader, "the servers have not elected a leader")
                .hint("check the servers: .status"));
        }
        sleep(LOOK_INTERVAL).await;
    }
    Ok(())
}

/// What a demo adds to the shell.
struct Demo {
    servers: Servers,
}

impl DotCommands for Demo {
    fn names(&self) -> &'static [&'static str] {
        &DOT_COMMANDS
    }

    async fn run(&mut self, context: &CommandContext, words: &[String]) -> Result<Flow, Failure> {
        let words: Vec<&str> = words.iter().map(String::as_str).collect();
        match words.as_slice() {
            [".help"] => context.print(DOT_HELP)?,
            [".quit"] => return Ok(Flow::End),
            [".status"] => status::run(context).await?,
            [".kill", name] => {
                let id = resolve(context, name).await?;
                self.servers.kill(&id)?;
                context.print(&format!("{id} killed\n"))?;
            }
            [".stop", name] => {
                let id = resolve(context, name).await?;
                self.servers.stop(&id).await?;
                context.print(&format!("{id} stopped\n"))?;
            }
            [".start", name] => {
                let id = resolve(context, name).await?;
                self.servers.start(&id)?;
                wait_for_recovery(context, &id).await?;
                context.print(&format!("{id} started\n"))?;
            }
            [".pause", name] => {
                let id = resolve(context, name).await?;
                self.servers.pause(&id)?;
                context.print(&format!("{id} paused\n"))?;
            }
            [".resume", name] => {
                let id = resolve(context, name).await?;
                self.servers.resume(&id)?;
                context.print(&format!("{id} resumed\n"))?;
            }
            [".log", name] => {
                let id = resolve(context, name).await?;
                log::run(context, LogArgs { id: Some(id), from: 1, limit: None }).await?;
            }
            [command @ (".kill" | ".log" | ".pause" | ".resume" | ".start" | ".stop")] => {
                let paused = self.servers.paused().into_iter().next();
                let meant = paused.filter(|_| *command == ".resume");
                let example = format!("{command} {}", meant.as_deref().unwrap_or("s1"));
                return Err(Failure::usage(format!("{command} requires a server id"))
                    .hint(format!("for example: {example}")));
            }
            _ => {
                return Err(Failure::usage(format!("invalid command `{}`", words.join(" ")))
                    .hint("list the commands: .help"));
            }
        }
        Ok(Flow::GoOn)
    }
}

/// Waits until a server that was started has read its log and answers.
async fn wait_for_recovery(context: &CommandContext, id: &str) -> Result<(), Failure> {
    let start = Instant::now();
    let mut servers = context.servers().iter();
    let Some(server) = servers.find(|server| server.id.as_deref() == Some(id)) else {
        return Ok(());
    };
    while let Err(reason) = context.status_of(server).await {
        if start.elapsed() > RECOVERY_PATIENCE {
            let what = format!("{id} was started but does not respond: {reason}");
            return Err(Failure::new(Exit::Unreachable, what));
        }
        sleep(LOOK_INTERVAL).await;
    }
    Ok(())
}

/// The id that a name stands for.
async fn resolve(context: &CommandContext, name: &str) -> Result<String, Failure> {
    if name != "leader" {
        return Ok(name.to_owned());
    }
    wait_for_leader(context).await?;
    let status = context.client().cluster().status().await;
    let leader = status.leader_id().map(str::to_owned);
    leader.ok_or_else(|| {
        Failure::new(Exit::NoLeader, "the cluster has no leader").hint("check the servers: .status")
    })
}
