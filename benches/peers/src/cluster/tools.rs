//! Where the programs are, and how they are installed.

use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::Duration;

use benches::Result;

use crate::cluster::process;
use crate::cluster::system::System;

/// How long an installation may take.
const INSTALL_LIMIT: Duration = Duration::from_secs(900);

/// What a system is started with.
#[derive(Clone, Debug)]
pub(crate) struct Tool {
    pub(crate) program: PathBuf,
    /// What it says of its version.
    pub(crate) version: String,
}

/// Returns the path at which `--install` puts etcd, in the build directory of this program.
fn etcd_path() -> Result<PathBuf> {
    let program = std::env::current_exe()?;
    let build = program.parent().and_then(Path::parent).ok_or("this program is in no build")?;
    Ok(build.join("tools/etcd"))
}

/// A program that was built together with this one.
pub(crate) fn sibling(name: &str) -> Result<PathBuf> {
    let path = std::env::current_exe()?.with_file_name(name);
    match path.exists() {
        true => Ok(path),
        false => Err(format!("{} is not built; use the script run", path.display()).into()),
    }
}

/// Builds the version of etcd that the Go module in `etcd/` pins.
pub(crate) fn install_etcd() -> Result<()> {
    let mut go = Command::new("go");
    go.current_dir(concat!(env!("CARGO_MANIFEST_DIR"), "/etcd"));
    go.args(["build", "-o"]).arg(etcd_path()?).arg("go.etcd.io/etcd/server/v3");
    process::output(go, INSTALL_LIMIT).map_err(|error| format!("cannot install etcd: {error}"))?;
    Ok(())
}

/// Finds the server binary of a system.
pub(crate) fn find(system: System) -> Result<Tool> {
    match system {
        System::Kvctl => at(&sibling("kvctl")?),
        System::Etcd => {
            let program = etcd_path()?;
            if !program.exists() {
                return Err("etcd is not installed; run again with --install".into());
            }
            at(&program)
        }
    }
}

/// Returns the server binary at this path, with its version.
pub(crate) fn at(program: &Path) -> Result<Tool> {
    let program = std::path::absolute(program)?;
    let mut command = Command::new(&program);
    command.arg("--version");
    let text = process::output(command, Duration::from_secs(10))
        .map_err(|error| format!("cannot run {}: {error}", program.display()))?;
    let version = text.lines().next().unwrap_or_default().to_owned();
    Ok(Tool { program, version })
}
