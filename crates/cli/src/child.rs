//! What the commands that `watch`, `lock` and `elect` run for the user have in common.

use std::ffi::OsStr;
use std::io;
use std::os::unix::process::ExitStatusExt;
use std::process::ExitStatus;

use tokio::process::Command;

use crate::context::CommandContext;
use crate::exit::Exit;
use crate::failure::Failure;
use crate::quote::quoted;

/// Has a `kvctl` in the command use the same cluster and the same credentials.
pub(crate) fn pass_cluster(context: &CommandContext, command: &mut Command) -> io::Result<()> {
    let addresses: Vec<&str> = context.servers().iter().map(|it| it.address.as_str()).collect();
    match context.file() {
        Some(file) => {
            command.env("KVCTL_CONFIG", std::path::absolute(file)?).env_remove("KVCTL_ENDPOINTS")
        }
        None => command.env("KVCTL_ENDPOINTS", addresses.join(",")),
    };
    context.credentials().pass_to(command)
}

/// The failure of a program that did not start, with the code that a shell gives.
pub(crate) fn cannot_run(program: &OsStr, error: &io::Error) -> Failure {
    let (code, remedy) = match error.kind() {
        io::ErrorKind::NotFound => (127, "to run a shell command line, use: -- sh -c 'LINE'"),
        _ => (126, "check that the file is executable (chmod +x) and that a script starts with #!"),
    };
    Failure::new(Exit::OfCommand(code), format!("cannot run {}: {error}", quoted(program)))
        .hint(remedy)
}

/// The code of a program that has ended, as a shell gives it.
pub(crate) fn exit_code(status: ExitStatus) -> u8 {
    let code = status.code().or(status.signal().map(|signal| 128 + signal));
    code.and_then(|code| u8::try_from(code).ok()).unwrap_or(1)
}
