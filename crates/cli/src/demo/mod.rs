//! `demo`: a temporary cluster of real servers, with a shell and a web page for experiments.
//!
//! The faults are outside the servers: signals stop them, and a proxy in front of each one drops
//! and delays its messages. `kvctl serve` therefore has no interface for any experiment.
//!
//! | module | contents |
//! |---|---|
//! | `servers.rs`, `layout.rs` | the server processes, their addresses and their configuration |
//! | `network/` | the proxies, and the faults that are in effect |
//! | `process/`, `control.rs` | what runs inside a server, and how the demo controls it |
//! | `experiment.rs`, `cluster/` | the grammar of the experiments, and their execution |
//! | `timeline.rs`, `lessons.rs` | the servers' events, and the explanations between them |
//! | `printer.rs`, `console.rs` | the output of events and of commands |
//! | `last_reports.rs`, `http.rs` | the servers' own reports, which outlast them |
//! | `dot_commands.rs`, `page/` | the shell and the web page |

mod cluster;
mod console;
mod control;
mod dot_commands;
mod experiment;
mod http;
mod last_reports;
mod layout;
mod lessons;
mod network;
mod page;
mod printer;
mod process;
mod rate_limit;
mod servers;
mod timeline;

use std::io::Write;
use std::rc::Rc;
use std::sync::Arc;

use tokio::task::{LocalSet, spawn_local};

use self::cluster::DemoCluster;
use self::console::Terminal;
use self::dot_commands::{DemoCommands, NAMES};
use self::layout::Layout;
use self::page::Page;
pub(crate) use self::process::turn_runner;
use crate::args::{DemoArgs, Global};
use crate::context::CommandContext;
use crate::failure::Failure;
use crate::shell::{self, Interaction};
use crate::signals::Signals;

/// `kvctl demo`.
pub(crate) async fn run(global: &Global, args: DemoArgs) -> Result<(), Failure> {
    LocalSet::new().run_until(run_local(global, args)).await
}

async fn run_local(global: &Global, args: DemoArgs) -> Result<(), Failure> {
    // From here on a signal no longer ends the process by itself, so whatever is made is removed.
    let mut signals = Signals::listen()?;
    let layout = Layout::create(args.nodes)?;
    let page = Page::bind(args.http.as_deref(), layout.host()).await?;
    let interaction = Interaction::of_stdin();
    let context =
        CommandContext::with_servers(global, layout.endpoints())?.for_shell(interaction.typed_at());
    let demo = Rc::new(DemoCluster::new(layout, context.clone())?);
    let context = context.printing_to(Arc::new(Terminal(demo.timeline.clone())));
    let begun = tokio::select! {
        begun = demo.begin() => begun,
        _ = signals.next() => return Err(Failure::interrupted()),
    };
    demo.timeline.flush();
    begun?;
    let greeting = match interaction {
        Interaction::Terminal => banner(&demo.layout, page.url()),
        Interaction::Script => format!("page: {}\n", page.url()),
    };
    // If stderr is gone, the user cannot be told.
    let _ = anstream::stderr().write_all(greeting.as_bytes());
    spawn_local(page.serve(Rc::clone(&demo)));
    let opened = shell::open(&context, interaction, "demo> ", &NAMES);
    if let Some(above) = opened.above {
        demo.timeline.printer().use_editor(above);
    }
    shell::run(&context, interaction, opened.lines, &mut DemoCommands(demo), &mut signals).await
}

fn banner(layout: &Layout, page: &str) -> String {
    let http = layout.servers.iter().map(|server| server.http.to_string());
    let first = layout.servers.first().map(|server| server.address.to_string());
    let running = match layout.servers.len() {
        1 => "One server is running on this machine".to_owned(),
        count => {
            format!("{count} servers are running on this machine, each with a copy of the data")
        }
    };
    format!(
        "\n\
         {running}.\n\
         The leader appends each write to its log and replicates it to the followers.\n\
         A write is committed once a majority has it on disk. The lines above are the\n\
         servers' events, with times in seconds.\n\
         \n\
         Watch the cluster and follow the tutorial in a browser: {page}\n\
         \n\
         Try: set ana 4, get ana, .log leader, .status\n\
         Then: .slow and .kill leader, to follow an election. More: .help\n\
         From another terminal: kvctl -e {} get ana\n\
         or: etcdctl --endpoints {} get ana\n\
         \n\
         Press Enter twice to exit; this deletes the data in {}.\n\n",
        first.unwrap_or_default(),
        http.collect::<Vec<_>>().join(","),
        layout.directory().display()
    )
}
