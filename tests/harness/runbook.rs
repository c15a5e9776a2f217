//! The machines of the runbook: a workstation and four hosts, each of which is a directory and a
//! loopback address. The scripts in `stand-ins/` replace `ssh`, `scp` and systemd.

use std::fs;
use std::net::Ipv4Addr;
use std::os::unix::fs::symlink;
use std::os::unix::process::CommandExt;
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};
use std::sync::atomic::{AtomicU32, Ordering};
use std::time::Duration;

use tempfile::TempDir;
use tidy::{Block, Page, repository};

use crate::cluster::{Reserved, Run, TEST_ELECTION, clean_command, eventually, run};
use crate::transcript::Transcript;

/// How long a test waits for something that must happen.
pub const LIMIT: Duration = Duration::from_secs(60);
/// The pages in `docs/operating` that form the runbook.
const PAGES: [&str; 5] = ["INSTALL", "OPERATIONS", "ZONES_AND_TENANTS", "BACKUP", "UPGRADES"];
/// The addresses of the runbook's hosts are this prefix and a number.
const RUNBOOK_PREFIX: &str = "10.0.0.";
/// Small files save the time that a server needs to fill them with zeros.
const SMALL_FILES: &str = "snapshot_every = '4MiB'\n[wal]\nsegment = '4MiB'\n";

/// A heading of the runbook, with the text up to the next one.
pub struct Section {
    /// The path of the page.
    pub path: String,
    /// The text of the heading.
    pub title: String,
    /// The code blocks.
    pub blocks: Vec<Block>,
    /// Whether the text is a procedure.
    pub has_numbered_steps: bool,
}

/// All sections of the runbook.
pub fn sections() -> Vec<Section> {
    let page = |name| Page::read(&format!("docs/operating/{name}.md"));
    PAGES.iter().flat_map(|name| sections_of(&page(name))).collect()
}

fn sections_of(page: &Page) -> Vec<Section> {
    let mut blocks = page.blocks().into_iter().peekable();
    let mut sections: Vec<Section> = Vec::new();
    for (text, line) in page.prose().into_iter().zip(1..) {
        if text.starts_with('#') {
            let title = text.trim_start_matches(['#', ' ']).to_owned();
            let path = page.path.clone();
            sections.push(Section { path, title, blocks: Vec::new(), has_numbered_steps: false });
        }
        let section = sections.last_mut().unwrap_or_else(|| panic!("{} has no title", page.path));
        section.blocks.extend(blocks.next_if(|block| block.line == line));
        section.has_numbered_steps |= text.starts_with("1. ");
    }
    sections
}

fn section(title: &str) -> Section {
    let section = sections().into_iter().find(|section| section.title == title);
    section.unwrap_or_else(|| panic!("the runbook has no section `{title}`"))
}

/// In all commands, the addresses and paths of the runbook stand for those of the site.
pub struct Site {
    /// Leads the process group of everything on the site, and kills it when its input is closed.
    supervisor: Child,
    prefix: String,
    _reserved: Reserved,
    root: TempDir,
}

impl Site {
    /// A workstation with `kvctl`, and hosts on which the package with `program` is installed.
    pub fn new(kvctl: &str, program: &Path) -> Site {
        let mut supervisor = Command::new("sh");
        supervisor.args(["-c", "read _; kill -9 0"]).stdin(Stdio::piped()).process_group(0);
        let (supervisor, root) = (supervisor.spawn().unwrap(), TempDir::new().unwrap());
        let (prefix, _reserved) = reserve_network();
        let site = Site { supervisor, prefix, _reserved, root };
        fs::create_dir(site.workstation()).unwrap();
        symlink(kvctl, site.workstation().join("kvctl")).unwrap();
        for host in 1..=4 {
            for directory in ["etc/default", "etc/kvctl", "usr/bin", "var/lib/kvctl"] {
                fs::create_dir_all(site.machine(host).join(directory)).unwrap();
            }
            let defaults = repository().join("packaging/kvctl.default");
            fs::copy(defaults, site.machine(host).join("etc/default/kvctl")).unwrap();
            symlink(program, site.machine(host).join("usr/bin/kvctl")).unwrap();
        }
        let unit = Page::read("examples/kvctl.service").text.replace("\\\n", "");
        let start = unit.lines().find_map(|line| line.strip_prefix("ExecStart=/usr/local/bin/"));
        fs::write(site.root.path().join("exec-start"), site.localize(start.unwrap())).unwrap();
        site
    }

    /// A healthy cluster with TLS, auth and the key `app/port`.
    pub fn deployed(kvctl: &str) -> Site {
        let site = Site::new(kvctl, Path::new(kvctl));
        site.deploy("");
        site
    }

    /// Follows the deployment procedure, with further tables in the configuration.
    pub fn deploy(&self, tables: &str) {
        let mut section = section("Deploy a cluster");
        section.blocks[0].text.extend(["[raft]\n", TEST_ELECTION, "\n", SMALL_FILES, tables]);
        self.run(&section);
        self.ok("kvctl user add root --no-password; kvctl user grant-role root root
                 kvctl auth enable; kvctl set app/port 8081");
    }

    /// Runs the examples of a section, and compares their output with the page.
    pub fn follow(&self, title: &str) {
        self.run(&section(title));
    }

    /// Runs the examples of a section, and returns why they did not work as shown.
    pub fn fail_to_follow(&self, title: &str) -> String {
        self.check(&section(title)).expect_err("the procedure must fail")
    }

    fn run(&self, section: &Section) {
        self.check(section).unwrap_or_else(|failure| panic!("{failure}"));
    }

    fn check(&self, section: &Section) -> Result<(), String> {
        let transcript = Transcript::new(&section.path, &section.blocks)?;
        let run = self.sh(&transcript.script());
        transcript.check(&run.stdout.replace(&self.prefix, RUNBOOK_PREFIX), &run.stderr)
    }

    /// Runs a script on the workstation.
    pub fn sh(&self, script: &str) -> Run {
        let bin = stand_ins();
        let (workstation, path) = (self.workstation(), std::env::var("PATH").unwrap());
        let mut command = clean_command("bash");
        command.env("PATH", format!("{}:{}:{path}", bin.display(), workstation.display()));
        command.env("SITE", self.root.path()).env("KVCTL_TIMEOUT", "30s").current_dir(workstation);
        command.process_group(self.supervisor.id().try_into().unwrap());
        run(command, &["-c", &self.localize(script)], b"")
    }

    /// Runs a script that must succeed, and returns its standard output.
    #[track_caller]
    pub fn ok(&self, script: &str) -> String {
        self.sh(&format!("set -e -o pipefail\n{script}")).expect_code(0).stdout
    }

    /// Retries a command until it exits with `code`. On a busy machine, the commands that ask every
    /// server for its status can give up too early.
    pub fn wait_for_code(&self, command: &str, code: i32) -> Run {
        eventually(command, LIMIT, || Some(self.sh(command)).filter(|run| run.code == Some(code)))
    }

    /// Replaces the addresses, and makes paths relative to the directory of a machine.
    pub fn localize(&self, text: &str) -> String {
        let text = text.replace(RUNBOOK_PREFIX, &self.prefix);
        let text = text.replace("/etc/", "etc/").replace("/var/", "var/");
        // In the configuration file, a relative path starts at `etc/kvctl`.
        let text = text.replace("data = \"var/", "data = \"../../var/");
        let is_outside = |word: &&str| word.starts_with('/') && *word != "/dev/null";
        let outside = text.split([' ', '\n', '"', '\'', '=', '>']).find(is_outside);
        assert_eq!(outside, None, "this path would be outside of the site");
        text
    }

    /// The directory in which scripts run.
    pub fn workstation(&self) -> PathBuf {
        self.root.path().join("workstation")
    }

    /// The root directory of a host.
    pub fn machine(&self, host: u8) -> PathBuf {
        self.root.path().join(format!("{}{host}", self.prefix))
    }
}

impl Drop for Site {
    fn drop(&mut self) {
        if std::thread::panicking() {
            eprintln!("{}", self.sh("tail -n 30 ../*/journal").stdout);
        }
        // This closes the input of the supervisor first.
        let _ = self.supervisor.wait();
    }
}

/// The directory with the scripts `ssh` and `scp`. They find each host in `$SITE/HOST`.
pub fn stand_ins() -> PathBuf {
    repository().join("tests/harness/stand-ins")
}

/// A network that no other test uses until the reservation is dropped.
fn reserve_network() -> (String, Reserved) {
    static SITES: AtomicU32 = AtomicU32::new(0);
    let number = std::process::id() * 16 + SITES.fetch_add(1, Ordering::Relaxed);
    let [_, _, high, third] = number.to_be_bytes();
    let second = 48 + high % 16;
    (format!("127.{second}.{third}."), Reserved::wait_for(Ipv4Addr::new(127, second, third, 254)))
}
