//! `etcd grpc-proxy` and `etcd gateway`, which are clients of a cluster, run etcd's own program.

use std::ffi::OsString;
use std::io;
use std::os::unix::process::CommandExt;
use std::path::{Path, PathBuf};
use std::process::Command;

use crate::failure::Failure;

const NAME: &str = "etcd.original";

/// Replaces this process if `words` start with one of those commands.
pub(super) fn run_proxy(words: &[OsString]) -> Result<(), Failure> {
    let Some(command) = words.first().filter(|it| *it == "grpc-proxy" || *it == "gateway") else {
        return Ok(());
    };
    // If the link was found on the PATH, this is a bare name, which is searched there too.
    let link = PathBuf::from(std::env::args_os().next().unwrap_or_default());
    for program in [&link.with_file_name(NAME), Path::new(NAME)] {
        let error = Command::new(program).args(words).exec();
        if error.kind() != io::ErrorKind::NotFound {
            return Err(Failure::file("run", program, &error));
        }
    }
    let command = command.display();
    Err(Failure::usage(format!(
        "`etcd {command}` needs etcd's own program, but {NAME} was not found"
    ))
    .hint(format!("install etcd as {NAME}, next to {} or on the PATH", link.display())))
}
