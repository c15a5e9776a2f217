//! Many watchers of one prefix at 1,000 puts a second: how late their events come, and what becomes
//! of the writes. Three fresh servers of ours take the load, and then three of etcd.

use std::time::Duration;

use benches::Result;
use clap::Args;
use load::{WatchLoad, WatchReport};

use crate::cluster::servers;
use crate::cluster::system::System;
use crate::cluster::tools::Tool;
use crate::print::Comparison;
use crate::{Care, Session};

/// What it may take to elect a leader, or to connect all watchers.
const START_LIMIT: Duration = Duration::from_secs(90);

/// What is particular to this section.
#[derive(Args, Debug)]
#[command(next_help_heading = "Watchers")]
pub(crate) struct WatchOptions {
    /// How many watchers; a measurement for each number.
    #[arg(long, value_delimiter = ',', default_value = "1,1000")]
    watchers: Vec<u32>,
}

/// A name, a unit and a value.
type Figure = (&'static str, &'static str, f64);

/// Measures both, or with `--only kvctl` ours alone.
pub(crate) fn measure(session: &mut Session, options: &WatchOptions) -> Result<()> {
    let kvctl = session.tool(System::Kvctl)?;
    let etcd = (session.only != "kvctl").then(|| session.tool(System::Etcd)).transpose()?;
    let seconds = if session.care == Care::Quick { 2 } else { 10 };
    for &watchers in &options.watchers {
        let load = WatchLoad { watchers, seconds };
        let ours = run(session, System::Kvctl, &kvctl, load)?;
        let theirs = etcd.as_ref().map(|etcd| run(session, System::Etcd, etcd, load));
        for (at, (name, unit, value)) in ours.into_iter().enumerate() {
            let name = format!("watch.{watchers}.{name}");
            let others = theirs.iter().flatten().map(|figures| ("etcd", figures[at].2)).collect();
            session.printer.print(&Comparison { name, value, unit, others })?;
        }
        // Only now, so that a failure of etcd does not cost our figures.
        theirs.transpose()?;
    }
    Ok(())
}

fn run(session: &Session, system: System, tool: &Tool, load: WatchLoad) -> Result<Vec<Figure>> {
    let (watchers, seconds) = (load.watchers.to_string(), load.seconds.to_string());
    eprintln!("{watchers} watchers for {seconds} s: {}", tool.version);
    let directory = session.place.corner()?;
    let mut servers = servers::start(system, tool, directory.path())?;
    let _prepared: serde_json::Value =
        system.drive(&servers.endpoints, "leader", &["prepare", "--keys", "1"], START_LIMIT)?;
    let cpu_before = servers.cpu_seconds()?;
    let task = ["watch", "--watchers", &watchers, "--seconds", &seconds];
    let report = system.drive(&servers.endpoints, "leader", &task, START_LIMIT + load.limit());
    servers.check()?;
    let WatchReport { events, puts, puts_per_second, load_cpu_seconds } = report?;
    let due = u64::from(load.puts()) * u64::from(load.watchers);
    if events.count < due {
        let (count, limit) = (events.count, load.limit());
        eprintln!("only {count} of {due} events came in {limit:?}; the percentiles are of those");
    }
    Ok(vec![
        ("events.delivered", "events", events.count as f64),
        ("events.p50", "us", events.p50_us as f64),
        ("events.p99", "us", events.p99_us as f64),
        ("puts.acknowledged", "puts", puts.count as f64),
        ("puts.rate", "puts/s", puts_per_second),
        ("puts.p50", "us", puts.p50_us as f64),
        ("puts.p99", "us", puts.p99_us as f64),
        ("cpu.servers", "ms", (servers.cpu_seconds()? - cpu_before) * 1e3),
        ("cpu.generator", "ms", load_cpu_seconds * 1e3),
    ])
}
