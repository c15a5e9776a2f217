//! Runs the examples of `docs/operating/SECURITY.md` on a site, and sets up the cluster that they
//! need. `tests/harness/transcript.rs` describes the format of examples.

use tidy::{Block, Page};
use verify::cluster::TEST_ELECTION;
use verify::transcript::Transcript;

use crate::network::{HOSTS, Network};
use crate::site::{ADMIN, Site};

/// The servers of the manual, without TLS.
pub(crate) const SERVERS: &str = r#"cluster = "config"
server = [
    { id = "s1", addr = "10.0.0.1:10000", http = "10.0.0.1:2379" },
    { id = "s2", addr = "10.0.0.2:10000", http = "10.0.0.2:2379" },
    { id = "s3", addr = "10.0.0.3:10000", http = "10.0.0.3:2379" },
]
"#;

/// The paths of the package, and what stands for them in the directory of a host.
const PATHS: [(&str, &str); 4] = [
    ("/etc/kvctl/cluster.toml", "kv.toml"),
    ("/etc/kvctl", "."),
    ("/etc/default/kvctl", "kvctl.default"),
    ("/var/lib/kvctl", "data"),
];

pub(crate) fn page() -> Page {
    Page::read("docs/operating/SECURITY.md")
}

/// The code blocks between a heading and the next one.
pub(crate) fn blocks(title: &str) -> Vec<Block> {
    let page = page();
    let prose = page.prose();
    let is_inside = |block: &Block| {
        let heading = prose[..block.line].iter().rfind(|line| line.starts_with('#'));
        heading.is_some_and(|it| it.trim_start_matches('#').trim() == title)
    };
    let blocks: Vec<Block> = page.blocks().into_iter().filter(is_inside).collect();
    assert!(!blocks.is_empty(), "{} has no examples under `{title}`", page.path);
    blocks
}

/// Runs the commands of one section.
pub(crate) fn follow(site: &Site, title: &str) {
    run(site, &blocks(title));
}

/// Runs the commands in one shell, and compares their output with the page.
pub(crate) fn run(site: &Site, blocks: &[Block]) {
    let outcome = Transcript::new(&page().path, blocks).and_then(|transcript| {
        let run = site.sh(&with_local_paths(&transcript.script()));
        transcript.check(&run.stdout, &run.stderr)
    });
    outcome.unwrap_or_else(|failure| panic!("{failure}"));
}

fn with_local_paths(script: &str) -> String {
    let script = PATHS.iter().fold(script.to_owned(), |it, (path, local)| it.replace(path, local));
    let is_outside = script.contains("/etc/") || script.contains("/var/");
    assert!(!is_outside, "a path would be outside of the site:\n{script}");
    script
}

/// Gives the three servers a configuration with mutual TLS and their certificates, with the script
/// `push.sh` of `docs/operating/INSTALL.md`.
pub(crate) fn create_certificates(site: &Site) {
    let blocks = Page::read("docs/operating/INSTALL.md").blocks();
    let push = blocks.iter().find(|block| block.marker == "file: push.sh").unwrap();
    site.write(ADMIN, "push.sh", &with_local_paths(&push.text));
    site.write(ADMIN, "kv.toml", SERVERS);
    (1..=HOSTS).for_each(|host| site.write(host, "kvctl.default", "KVCTL_ID=s1\n"));
    site.ok("kvctl cert init >> kv.toml; for n in 1 2 3; do sh push.sh s$n 10.0.0.$n; done");
}

/// A site on loopback whose machines have the configuration and the certificates.
pub(crate) fn site_with_certificates() -> Site {
    let site = Site::new(Network::loopback());
    create_certificates(&site);
    site
}

/// A running cluster with TLS, auth, the key `app/port` and the read-only user `ana`.
pub(crate) fn secured_site() -> Site {
    let mut site = site_with_certificates();
    site.reconfigure("[tls]\n", &format!("[raft]\n{TEST_ELECTION}\n[tls]\n"));
    site.start_all();
    follow(&site, "Enable auth");
    follow(&site, "Add a read-only user");
    site
}

/// Adds the server s4, which is in no configuration file.
pub(crate) fn add_member(site: &mut Site) {
    site.ok("kvctl cert issue --server s4 --host 10.0.0.4; sh push.sh s4 10.0.0.4");
    site.serve(4, "--id s4 --config kv.toml --join 10.0.0.1:10000 --addr 10.0.0.4:10000");
    site.ok("kvctl member add s4 10.0.0.4:10000");
}
