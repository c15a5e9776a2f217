//! The output of `--help` and `--version`.

use super::flags::{FORMERLY_EXPERIMENTAL, Group, HONORED, IGNORED, REFUSED};

const INTRODUCTION: &str = "\
Run a kvctl server with etcd's flags

Usage: kvctl etcd [FLAGS]
       etcd [FLAGS]            through a link to kvctl that is named etcd

Each flag can also be set as a variable, such as ETCD_DATA_DIR for --data-dir. With --config-file,
other flags and variables are not used. kvctl's own settings come from the file in KVCTL_CONFIG, or
from variables such as KVCTL_LIMITS_CACHE for `[limits] cache`. See ETCD_FLAGS.md in the manual.

If the data directory is etcd's, the server takes it over once a majority of the members runs kvctl.
Until then, etcd can be started on it again. See MIGRATION.md in the manual.

  --check
      report whether etcd's data can be taken over, and exit; etcd may be running
  --prepare
      convert the large values while etcd is running, to shorten the takeover, and exit
  --unfence
      let etcd start again after a takeover that has not finished, and exit; first stop kvctl on
      all members, and then run this on each of them before you start any; after a finished
      takeover, it prints the commands that return to etcd
  --print-config
      print the equivalent configuration for `kvctl serve`, and exit
  --version
      print the version of etcd that kvctl is compatible with, and its own
";

pub(super) fn help() -> String {
    let sections = [
        ("Honored flags, and their settings in kvctl's configuration", HONORED),
        ("Ignored flags, which cause a warning", IGNORED),
        ("Refused flags, unless they have etcd's default value", REFUSED),
    ];
    let mut text = INTRODUCTION.to_owned();
    for (heading, groups) in sections {
        text += &format!("\n{heading}:\n");
        for Group { flags, note, .. } in groups {
            for (name, _) in *flags {
                text += &match FORMERLY_EXPERIMENTAL.contains(name) {
                    true => format!("  --{name}, --experimental-{name}\n"),
                    false => format!("  --{name}\n"),
                };
            }
            text += &format!("      {note}\n");
        }
    }
    text
}

/// Tools parse the first line.
pub(super) fn version() -> String {
    let (etcd, ours) = (kvhttp::ETCD_VERSION, crate::version::text());
    format!("etcd Version: {etcd}\nThis is not etcd, but a compatible server:\n{ours}")
}
