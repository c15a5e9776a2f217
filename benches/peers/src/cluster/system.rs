//! The systems that are compared, and how the load generator `drive` is run against them.

use std::process::Command;
use std::time::Duration;

use benches::Result;
use serde::de::DeserializeOwned;

use crate::cluster::process::{command, output};
use crate::cluster::tools::sibling;

/// A system that runs as a cluster of three servers.
#[derive(Clone, Copy, Debug)]
pub(crate) enum System {
    Kvctl,
    Etcd,
}

impl System {
    pub(crate) fn name(self) -> &'static str {
        match self {
            System::Kvctl => "kvctl",
            System::Etcd => "etcd",
        }
    }

    /// Returns a `drive` command without a task. `to` selects among the endpoints.
    pub(crate) fn driver(self, endpoints: &[String], to: &str) -> Result<Command> {
        let mut drive = command(&sibling("drive")?);
        drive.args(["--system", self.name(), "--endpoints", &endpoints.join(","), "--to", to]);
        Ok(drive)
    }

    /// Runs a task of `drive` and parses its report.
    pub(crate) fn drive<T: DeserializeOwned>(
        self,
        endpoints: &[String],
        to: &str,
        task: &[&str],
        limit: Duration,
    ) -> Result<T> {
        let mut drive = self.driver(endpoints, to)?;
        drive.args(task);
        Ok(serde_json::from_str(output(drive, limit)?.trim())?)
    }
}
