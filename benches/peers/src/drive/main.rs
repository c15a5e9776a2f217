//! Loads a system with requests of so many clients and prints what it did. Every system is driven
//! by the same program in the same way: one thread, a connection for each client, a task for each
//! request that is under way. What differs is the protocol.

mod etcd;
mod kvctl;
mod system;
mod watch;
mod work;

use std::process::ExitCode;

use clap::{Parser, Subcommand, ValueEnum};
use load::{Data, Load, Result, WatchLoad};
use tokio::runtime::Builder;

use crate::system::{System, Target};

/// Loads a system and prints what it did, as JSON.
#[derive(Debug, Parser)]
#[command(name = "drive")]
struct Arguments {
    /// Which protocol to speak.
    #[arg(long)]
    system: Name,

    /// Where its servers listen.
    #[arg(long, value_delimiter = ',', required = true)]
    endpoints: Vec<String>,

    /// Which of them to ask.
    #[arg(long, default_value = "leader")]
    to: Target,

    #[command(subcommand)]
    task: Task,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
enum Name {
    Etcd,
    Kvctl,
}

#[derive(Debug, Subcommand)]
enum Task {
    /// Say which servers would be asked.
    Find,
    /// Wait until the system works, and give every key a value.
    Prepare(Data),
    /// Wait until a read of the first key is answered, as it is by a server that has started.
    Await,
    /// Measure.
    Run(Load),
    /// Measure watchers of one prefix.
    Watch(WatchLoad),
}

async fn carry_out<S: System>(arguments: &Arguments) -> Result<String> {
    let Arguments { endpoints, to, task, .. } = arguments;
    Ok(match task {
        Task::Find => serde_json::to_string(&to.find::<S>(endpoints).await?)?,
        Task::Prepare(data) => {
            serde_json::to_string(&work::prepare::<S>(endpoints, *to, *data).await?)?
        }
        Task::Await => serde_json::to_string(&work::await_read::<S>(endpoints, *to).await?)?,
        Task::Run(load) => serde_json::to_string(&work::run::<S>(endpoints, *to, load).await?)?,
        Task::Watch(load) => serde_json::to_string(&match arguments.system {
            Name::Etcd => watch::run::<etcd::Etcd, etcd::Watcher>(endpoints, load).await?,
            Name::Kvctl => watch::run::<kvctl::Kvctl, kvstore::Watcher>(endpoints, load).await?,
        })?,
    })
}

fn run(arguments: &Arguments) -> Result<String> {
    let runtime = Builder::new_current_thread().enable_all().build()?;
    runtime.block_on(async {
        match arguments.system {
            Name::Etcd => carry_out::<etcd::Etcd>(arguments).await,
            Name::Kvctl => carry_out::<kvctl::Kvctl>(arguments).await,
        }
    })
}

fn main() -> ExitCode {
    match run(&Arguments::parse()) {
        Ok(report) => {
            println!("{report}");
            ExitCode::SUCCESS
        }
        Err(error) => {
            eprintln!("drive: {error}");
            ExitCode::FAILURE
        }
    }
}
