//! The help topics. Each is a part of the manual in `docs/`, which the library embeds.

use std::sync::OnceLock;

use super::markdown::{self, Renderer};
use crate::exit::Exit;

/// The name of each page in `docs/`, and its text.
type Manual = &'static [(&'static str, &'static str)];

static MANUAL: OnceLock<Manual> = OnceLock::new();

/// Replaces built-in pages that `kvctl help TOPIC` prints. Each pair is a file name, such as
/// `GUIDE.md`, and its text. Only the first call has an effect.
pub fn set_manual(pages: Manual) {
    MANUAL.get_or_init(|| pages);
}

/// A page of the manual.
struct Page {
    /// Its folder in `docs/`.
    folder: &'static str,
    file: &'static str,
    built_in: &'static str,
}

macro_rules! page {
    ($folder:literal, $file:literal) => {
        Page {
            folder: $folder,
            file: $file,
            built_in: include_str!(concat!("../../../../docs/", $folder, "/", $file)),
        }
    };
}

static GUIDE: Page = page!("using", "GUIDE.md");
static INSTALL: Page = page!("operating", "INSTALL.md");
static OPERATIONS: Page = page!("operating", "OPERATIONS.md");
static TENANTS: Page = page!("operating", "ZONES_AND_TENANTS.md");
static BACKUP: Page = page!("operating", "BACKUP.md");
static SECURITY: Page = page!("operating", "SECURITY.md");
static MONITORING: Page = page!("operating", "MONITORING.md");
static UPGRADES: Page = page!("operating", "UPGRADES.md");
static CONFIGURATION: Page = page!("reference", "CONFIGURATION.md");
static EVENTS: Page = page!("reference", "EVENTS.md");
static LIMITS: Page = page!("reference", "LIMITS.md");

/// What `kvctl help NAME` prints. A topic that is named after a command follows its help.
pub(super) struct Topic {
    pub(super) name: &'static str,
    pub(super) about: &'static str,
    page: &'static Page,
    /// The title of a second-level section, or `None` for the whole page.
    section: Option<&'static str>,
}

impl Page {
    fn text(&self) -> &'static str {
        let mut pages = MANUAL.get().copied().unwrap_or_default().iter();
        pages.find(|(file, _)| *file == self.file).map_or(self.built_in, |(_, text)| text)
    }

    const fn whole(&'static self, name: &'static str, about: &'static str) -> Topic {
        Topic { name, about, page: self, section: None }
    }

    const fn part(
        &'static self,
        section: &'static str,
        name: &'static str,
        about: &'static str,
    ) -> Topic {
        Topic { name, about, page: self, section: Some(section) }
    }
}

/// The topics, in the order in which they are listed.
pub(super) static TOPICS: &[Topic] = &[
    GUIDE.part("Keys and values", "keys", "keys, revisions, conditional writes and pagination"),
    GUIDE.part("Transactions", "txn", "transactions, as text and as JSON"),
    GUIDE.part("History and compaction", "history", "earlier revisions and compaction"),
    GUIDE.part("Watches", "watch", "streaming changes, and running a command for each"),
    GUIDE.part("Leases", "lease", "keys that expire, and how to renew them"),
    GUIDE.part("Locks and elections", "locks", "lock guarantees, fencing and leader election"),
    GUIDE.part("Import from etcd or Consul", "other-stores", "copying keys from etcd or Consul"),
    GUIDE.part("TLS connections", "tls", "the certificates of client commands"),
    GUIDE.part("Users and roles", "auth", "logins, permissions and enabling auth"),
    GUIDE.part("Consistency", "consistency", "durability, linearizable reads and stale reads"),
    GUIDE.part("Retries and timeouts", "retries", "timeouts, and how to retry a write safely"),
    GUIDE.part("Status and health", "health", "reading status, and health checks in scripts"),
    GUIDE.part("Output formats", "output", "output formats and JSON fields"),
    GUIDE.part("Exit codes", "exit-codes", "exit codes and error names for scripts"),
    GUIDE.part("Web UI", "web-ui", "watching a cluster and editing keys in a browser"),
    CONFIGURATION.whole("config", "the configuration file and environment variables"),
    LIMITS.whole("limits", "size limits, the storage quota and timeouts"),
    INSTALL.part("Running a cluster", "cluster", "deploying a cluster"),
    OPERATIONS.part("Sizing", "sizing", "cluster size, hardware, and outgrowing a cluster"),
    OPERATIONS.part("Running as a service", "service", "signals, resource limits and permissions"),
    OPERATIONS.part("Troubleshooting", "troubleshoot", "no leader, lag and slow requests"),
    OPERATIONS.part("Rolling restart", "restart", "restarting servers without downtime"),
    OPERATIONS.part("Membership", "membership", "adding, removing and replacing servers"),
    OPERATIONS.part("Full disk and quota", "disk", "a full disk and the storage quota"),
    MONITORING.whole("monitoring", "health checks, metrics, alerts and logs"),
    UPGRADES.whole("upgrade", "rolling upgrades, feature levels and downgrades"),
    BACKUP.part("Backup and restore", "backup", "continuous backup, snapshots, restore, export"),
    BACKUP.part("Recovery", "recovery", "quorum loss and corruption"),
    SECURITY.part("Deleted data", "deleted-data", "how long a deleted value stays on disk"),
    TENANTS.part("Zones", "zones", "partitions, a preferred leader, and a standby site"),
    TENANTS.part("Find a busy client", "top", "who sends what, and who has watches and leases"),
    TENANTS.part("Fairness", "fairness", "what happens when a client floods the cluster"),
    TENANTS.part("Prefix quotas", "quota", "limiting the keys with a prefix"),
    TENANTS.part("Audit log", "audit", "a log of who has changed what"),
    EVENTS.whole("events", "the events in the log of a server"),
];

impl Topic {
    /// The topic as plain text, in lines of at most `width` characters.
    pub(super) fn render(&self, width: usize) -> String {
        let reference = |target: &str| self.reference(target);
        let mut source = self.source().to_owned();
        if self.name == "exit-codes" {
            // `Exit` is the source of this table. The guide has a generated copy.
            source.truncate(source.find("\n|").unwrap_or(source.len()));
            source.extend(["\n", &exit_code_table()]);
        }
        Renderer { width, reference: &reference }.render(&source)
    }

    fn source(&self) -> &'static str {
        match self.section {
            Some(title) => markdown::section(self.page.text(), title).unwrap_or_default(),
            None => self.page.text(),
        }
    }

    /// Where a reader in a terminal finds the target of a link: another topic, or a file of the
    /// repository. Returns `None` for a target within this topic.
    fn reference(&self, target: &str) -> Option<String> {
        if target.starts_with("https://") {
            return Some(target.to_owned());
        }
        let (path, anchor) = target.split_once('#').unwrap_or((target, ""));
        let path = if path.is_empty() { self.page.file } else { path };
        let file = path.rsplit('/').next().unwrap_or(path);
        let contains_target = |topic: &&Topic| {
            topic.page.file == file
                && (topic.section.is_none()
                    || markdown::anchors(topic.source()).any(|it| it == anchor))
        };
        match TOPICS.iter().find(contains_target) {
            Some(topic) if topic.name == self.name => None,
            Some(topic) => Some(format!("`kvctl help {}`", topic.name)),
            None => Some(match (path.strip_prefix("../../"), path.strip_prefix("../")) {
                (Some(in_repository), _) => in_repository.to_owned(),
                (None, Some(in_docs)) => format!("docs/{in_docs}"),
                (None, None) => format!("docs/{}/{path}", self.page.folder),
            }),
        }
    }
}

fn exit_code_table() -> String {
    let row =
        |exit: Exit| format!("| {} | `{}` | {} |\n", exit.code(), exit.name(), exit.meaning());
    format!("| Code | Name | Meaning |\n|---|---|---|\n{}", Exit::ALL.map(row).concat())
}

#[cfg(test)]
mod tests {
    use super::{BACKUP, GUIDE, OPERATIONS, TENANTS, TOPICS, exit_code_table};

    #[test]
    fn every_section_of_the_guides_is_a_topic() {
        for page in [&GUIDE, &OPERATIONS, &BACKUP, &TENANTS] {
            let sections = page.text().lines().filter_map(|line| line.strip_prefix("## "));
            let topics = TOPICS.iter().filter(|topic| topic.page.file == page.file);
            let topics: Vec<_> = topics.filter_map(|topic| topic.section).collect();
            assert_eq!(sections.collect::<Vec<_>>(), topics, "{}", page.file);
        }
    }

    #[test]
    fn topics_fit_a_terminal_and_have_no_markup() {
        for topic in TOPICS {
            for line in topic.render(80).lines() {
                assert!(line.chars().count() <= 80, "{}: too long: {line}", topic.name);
                let markup = ["```", "](", "**", "<!--", "|-", "##"];
                assert!(!markup.iter().any(|it| line.contains(it)), "{}: {line}", topic.name);
            }
        }
    }

    #[test]
    fn a_link_becomes_the_command_that_shows_its_target() {
        let topic = TOPICS.iter().find(|topic| topic.name == "history").unwrap();
        for (target, expected) in [
            ("#compaction", None),
            ("#fencing", Some("`kvctl help locks`")),
            ("../operating/UPGRADES.md#feature-levels", Some("`kvctl help upgrade`")),
            ("../reference/LIMITS.md", Some("`kvctl help limits`")),
            ("TUTORIAL.md", Some("docs/using/TUTORIAL.md")),
            ("../reference/BENCHMARKS.md#loss-of-the-leader", Some("docs/reference/BENCHMARKS.md")),
            ("../../examples/reload.sh", Some("examples/reload.sh")),
        ] {
            assert_eq!(topic.reference(target).as_deref(), expected);
        }
    }

    #[test]
    fn the_exit_code_table_in_the_guide_is_current() {
        let table = exit_code_table();
        assert!(
            GUIDE.text().contains(&format!("\n\n{table}\n")),
            "replace the table of exit codes in docs/using/GUIDE.md:\n{table}"
        );
    }
}
