//! How soon a server with a million keys is back after it was killed, and what memory they take:
//! ours beside etcd. The clusters run side by side and take turns of seconds; while one is
//! measured, the other has nothing to do.

use std::time::{Duration, Instant};

use benches::Result;
use benches::measure::median;
use tempfile::TempDir;

use crate::cluster::process::output;
use crate::cluster::servers::{self, Servers};
use crate::cluster::system::System;
use crate::print::Comparison;
use crate::{Care, Session};

/// What filling a system may take.
const FILL_LIMIT: Duration = Duration::from_secs(900);
/// What anything else may take.
const LIMIT: Duration = Duration::from_secs(90);

/// Measures both.
pub(crate) fn measure(session: &mut Session) -> Result<()> {
    let (turns, keys) = if session.care == Care::Quick { (1, 100_000) } else { (7, 1_000_000) };
    let mut ours = Filled::start(session, System::Kvctl, keys)?;
    let mut etcd = Filled::start(session, System::Etcd, keys)?;
    let (mut of_ours, mut of_etcd) = (Vec::new(), Vec::new());
    for _ in 0..turns {
        of_ours.push(ours.restart()?.as_secs_f64() * 1e3);
        of_etcd.push(etcd.restart()?.as_secs_f64() * 1e3);
    }
    let mut print = |name: &str, unit, value, etcd| {
        session.printer.print(&Comparison {
            name: name.to_owned(),
            value,
            unit,
            others: vec![("etcd", etcd)],
        })
    };
    print("restart.to_first_read", "ms", median(&of_ours), median(&of_etcd))?;
    print("memory.of_a_key", "B", ours.bytes_a_key, etcd.bytes_a_key)?;
    Ok(())
}

/// Three servers that have their keys.
struct Filled {
    system: System,
    servers: Servers,
    /// Before anybody was killed, on each server.
    bytes_a_key: f64,
    /// Holds their files.
    _directory: TempDir,
}

impl Filled {
    fn start(session: &Session, system: System, keys: u64) -> Result<Filled> {
        let (tool, directory) = (session.tool(system)?, session.place.corner()?);
        let servers = servers::start(system, &tool, directory.path())?;
        let mut filled = Filled { system, servers, bytes_a_key: 0.0, _directory: directory };
        let task = ["prepare", "--keys", &keys.to_string()];
        let _prepared: serde_json::Value =
            system.drive(&filled.servers.endpoints, "leader", &task, FILL_LIMIT)?;
        let bytes = filled.servers.resident_bytes()? as f64;
        filled.bytes_a_key = bytes / filled.servers.endpoints.len() as f64 / keys as f64;
        Ok(filled)
    }

    /// Kills a follower and starts it again; returns how long it took from the kill until it had
    /// answered a linearizable read.
    fn restart(&mut self) -> Result<Duration> {
        let followers: Vec<String> =
            self.system.drive(&self.servers.endpoints, "followers", &["find"], LIMIT)?;
        let follower = followers.first().ok_or("nobody follows")?;
        let begun = Instant::now();
        self.servers.start_again(follower)?;
        let mut read = self.system.driver(&followers[..1], "first")?;
        read.arg("await");
        output(read, LIMIT)?;
        Ok(begun.elapsed())
    }
}
