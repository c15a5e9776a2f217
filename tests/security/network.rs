//! The networks on which the tests stand in for the manual's 10.0.0.0/24. Neither changes the
//! network of the machine.

use std::net::Ipv4Addr;
use std::os::unix::process::CommandExt;
use std::process::{Child, Command, Stdio};
use std::sync::atomic::{AtomicU8, Ordering};
use std::time::Duration;

use verify::cluster::{Reserved, eventually, run};

/// The hosts have the numbers from 1 to this one.
pub(crate) const HOSTS: u8 = 5;
/// The start of the addresses in the manual.
pub(crate) const MANUAL_PREFIX: &str = "10.0.0.";

/// Why network namespaces cannot be created; `None` if they can.
pub(crate) fn obstacle() -> Option<String> {
    let script = "ip link add name one type bridge && ip link add type veth && nsenter --version";
    let tried = Command::new("unshare").args(["--net", "sh", "-c", script]).output();
    let works = tried.is_ok_and(|output| output.status.success());
    (!works).then(|| "needs root, ip, unshare and nsenter".to_owned())
}

/// A process that leads a new process group, and kills that group when the test ends in any way.
pub(crate) struct Anchor(Child);

impl Anchor {
    pub(crate) fn start(wrapper: &[&str]) -> Anchor {
        let mut command = Command::new("env");
        command.args(wrapper).args(["sh", "-c", "read -r line; kill -KILL 0"]);
        Anchor(command.process_group(0).stdin(Stdio::piped()).spawn().unwrap())
    }

    fn in_new_namespace() -> Anchor {
        let anchor = Anchor::start(&["unshare", "--net"]);
        let own = std::fs::read_link("/proc/self/ns/net").unwrap();
        eventually("a new network namespace", Duration::from_secs(30), || {
            let link = std::fs::read_link(format!("/proc/{}/ns/net", anchor.pid()));
            (link.unwrap() != own).then_some(())
        });
        anchor
    }

    pub(crate) fn pid(&self) -> u32 {
        self.0.id()
    }

    fn enter(&self) -> String {
        format!("nsenter --net --target {}", self.pid())
    }

    fn configure(&self, commands: &str) {
        let line = format!("{} ip -batch -", self.enter());
        let commands = format!("link set lo up\n{commands}");
        run(Command::new("sh"), &["-c", &line], commands.as_bytes()).expect_code(0);
    }
}

impl Drop for Anchor {
    fn drop(&mut self) {
        // This closes its standard input first.
        let _ = self.0.wait();
    }
}

/// A workstation, which has the number 0, and [`HOSTS`] hosts.
pub(crate) struct Network {
    /// The addresses without their last number.
    pub(crate) prefix: String,
    namespaces: Vec<Anchor>,
    _reserved: Option<Reserved>,
}

impl Network {
    /// A part of 127.32.0.0/11 that no other test uses at this time.
    pub(crate) fn loopback() -> Network {
        static COUNTER: AtomicU8 = AtomicU8::new(0);
        let second = 32 + COUNTER.fetch_add(1, Ordering::Relaxed) % 32;
        let third = std::process::id().to_le_bytes()[0];
        let _reserved = Some(Reserved::wait_for(Ipv4Addr::new(127, second, third, 254)));
        Network { prefix: format!("127.{second}.{third}."), namespaces: Vec::new(), _reserved }
    }

    /// A namespace for each machine, joined by a bridge in that of the workstation.
    pub(crate) fn namespaces() -> Network {
        let namespaces: Vec<Anchor> = (0..=HOSTS).map(|_| Anchor::in_new_namespace()).collect();
        namespaces[0].configure(&format!(
            "link add name lan type bridge\naddress add {MANUAL_PREFIX}100/24 dev lan\n\
             link set lan up\n"
        ));
        for (number, host) in namespaces.iter().enumerate().skip(1) {
            namespaces[0].configure(&format!(
                "link add name host{number} type veth peer name eth0 netns {}\n\
                 link set host{number} master lan up\n",
                host.pid()
            ));
            host.configure(&format!(
                "address add {MANUAL_PREFIX}{number}/24 dev eth0\nlink set eth0 up\n"
            ));
        }
        Network { prefix: MANUAL_PREFIX.to_owned(), namespaces, _reserved: None }
    }

    /// The words that make a command run on a machine.
    pub(crate) fn enter(&self, machine: u8) -> String {
        self.namespaces.get(usize::from(machine)).map(Anchor::enter).unwrap_or_default()
    }
}
