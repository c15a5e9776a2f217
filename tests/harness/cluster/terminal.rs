//! A terminal for programs that ask whether they have one.

use std::ffi::OsStr;
use std::fs::File;
use std::process::{Command, Stdio};

use rustix::pty::{OpenptFlags, grantpt, openpt, ptsname, unlockpt};
use rustix::termios::{Winsize, tcsetwinsize};

use super::run::{RUN_LIMIT, collect};

/// A terminal: this end of it, and the end that a program takes for one.
///
/// # Panics
/// If the machine has no more of them.
pub fn terminal() -> (File, File) {
    let ours = openpt(OpenptFlags::RDWR | OpenptFlags::NOCTTY | OpenptFlags::CLOEXEC)
        .expect("a terminal can be had");
    grantpt(&ours).expect("it is ours");
    unlockpt(&ours).expect("it is ours");
    let name = ptsname(&ours, Vec::new()).expect("it has a name");
    let name = name.to_str().expect("a name in UTF-8");
    let theirs = File::options().read(true).write(true).open(name).expect("it can be opened");
    (ours.into(), theirs)
}

/// What a command prints on a terminal of this width, and that it ends well. A terminal of width 0
/// does not tell how wide it is.
///
/// # Panics
/// If it does not end in time, or with an error.
pub fn printed_on_terminal<A: AsRef<OsStr>>(
    mut command: Command,
    arguments: &[A],
    width: u16,
) -> String {
    let (ours, theirs) = terminal();
    let size = Winsize { ws_row: 0, ws_col: width, ws_xpixel: 0, ws_ypixel: 0 };
    tcsetwinsize(&theirs, size).expect("a terminal has a size");
    command.args(arguments).stdin(Stdio::null()).stdout(theirs).stderr(Stdio::null());
    let mut child = command.spawn().expect("kvctl can be started");
    // The terminal ends when nobody has its other side any more.
    drop(command);
    let printed = collect(ours).recv_timeout(RUN_LIMIT);
    let _ = printed.is_err().then(|| child.kill());
    let status = child.wait().expect("kvctl can be waited for");
    let printed = printed.expect("kvctl ends in time").replace("\r\n", "\n");
    assert!(status.success(), "{status}:\n{printed}");
    printed
}
