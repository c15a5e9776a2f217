//! `--check` and `--unfence`.

use kvstore::config::Url;
use kvstore::server::StandaloneTls;

use super::messages::{Peer, Record};
use super::peers::{Peers, Seen};
use super::relay::targets;
use super::source::Lock;
use super::survey::{Need, Survey, configure};
use super::{directory_of, has_server};
use crate::etcd::hints;
use crate::etcd::settings::Settings;
use crate::exit::Exit;
use crate::failure::Failure;
use crate::output::{size, visible_short};
use crate::runtime::block_on;

/// Reports what a takeover of this member needs, and everything that would prevent it.
pub(in crate::etcd) fn check(settings: &Settings) -> Result<(), Failure> {
    let directory = directory_of(settings);
    let member = directory.member.display();
    if has_server(settings) {
        return crate::print(&format!("{member} belongs to kvctl already\n"));
    }
    if !directory.has_database() {
        let failure = Failure::new(Exit::Refused, format!("{member} has no data of etcd"));
        return Err(
            failure.hint("use the flags and variables of etcd, its working directory and its user")
        );
    }
    let lock = Lock::take(&directory)?;
    let survey = Survey::new(settings, &directory, &lock)?;
    let Survey { source, record, .. } = &survey;
    let (contents, etcd) =
        (&source.contents, if lock.is_etcd_running { "running" } else { "stopped" });
    let version = contents.version.as_deref().unwrap_or("(unknown version)");
    let mut lines = vec![
        format!("cluster  {:x}, etcd {version}", record.origin.cluster),
        format!(
            "data     {} keys in {} versions, {} leases, revision {}, without etcd's latest writes",
            contents.keys.len(),
            contents.keys.versions,
            contents.state.leases().count(),
            contents.state.revision()
        ),
        format!("memory   {}", describe(survey.memory, "in total")),
        format!("disk     {}", describe(survey.disk, "free")),
    ];
    // Invalid flags or certificates are among the problems.
    let seen = probe(settings, record).unwrap_or_default();
    lines.extend(record.members.iter().map(|peer| {
        let seen =
            seen.iter().find(|(other, _)| other.id == peer.id).map(|(_, seen)| seen.describe());
        let state = if peer.id == record.me() {
            Some(format!("is this member; etcd is {etcd}"))
        } else {
            seen
        };
        let (name, role) = (
            visible_short(peer.name.as_bytes()),
            if peer.is_learner { "learner" } else { "voter" },
        );
        format!(
            "{role:8} {name} ({:x}) {}",
            peer.id,
            state.as_deref().unwrap_or("was not contacted")
        )
    }));
    let warnings = survey.warnings().into_iter().chain(relay_warnings(settings, record));
    lines.extend(warnings.map(|text| format!("warning: {text}")));
    crate::print(&(lines.join("\n") + "\n"))?;
    survey.verdict(&directory)?;
    let failing = seen.iter().filter(|(_, it)| matches!(it, Seen::Absent(_) | Seen::Conflict(_)));
    let names = Vec::from_iter(failing.map(|(peer, _)| visible_short(peer.name.as_bytes())));
    if !names.is_empty() {
        let what = format!("this member can be taken over, but not {}", names.join(" and "));
        let failure = Failure::new(Exit::Refused, what);
        return Err(failure.hint(
            "repair or remove them, or the cluster may be unavailable until more of the \
             others run kvctl",
        ));
    }
    crate::print("kvctl can take over this member\n")
}

/// What may keep this member's clients from being relayed.
fn relay_warnings(settings: &Settings, record: &Record) -> Vec<String> {
    let others = || record.members.iter().filter(|it| it.id != record.me() && !it.is_learner);
    let is_closed = |url: &&Url| others().all(|peer| targets(peer, url.has_tls).is_empty());
    let urls = settings.list("listen-client-urls").into_iter();
    let urls = Vec::from_iter(urls.filter_map(|url| Url::parse(url).ok()));
    let closed = urls.iter().filter(|_| others().count() > 1).filter(is_closed);
    let warn = |url| {
        format!(
            "clients of {url} are not served until a majority runs kvctl, because no other member \
             advertises a client URL to which they can be relayed"
        )
    };
    let mut warnings = Vec::from_iter(closed.map(warn));
    if others().count() > 1 && urls.iter().any(|url| url.has_tls) {
        warnings.push(
            "until a majority runs kvctl, TLS clients of this member get the certificate of \
             another one, which must also name the host that they use"
                .to_owned(),
        );
    }
    warnings
}

fn describe((needed, found): Need, found_is: &str) -> String {
    let found = found.map(|found| format!(", of {} {found_is}", size(found)));
    format!("needs about {}{}", size(needed), found.unwrap_or_default())
}

/// Lets etcd start again on a member whose takeover has not finished.
///
/// This withdraws the member's votes, which is safe only if no member uses them later.
pub(in crate::etcd) fn unfence(settings: &Settings) -> Result<(), Failure> {
    let directory = directory_of(settings);
    let (member, record) = (directory.member.display(), directory.read_record()?);
    let refused = |what: String| Failure::new(Exit::Refused, what).detail("nothing was changed");
    let finished = |who: &str| {
        refused(format!("the takeover has finished on {who}, so etcd's files may lack writes"))
            .hint(
                "start kvctl on all members; to return to etcd, use `etcdctl snapshot save` and \
                 `etcdutl snapshot restore`",
            )
    };
    if has_server(settings) || record.as_ref().is_some_and(|record| record.decided.is_some()) {
        return Err(finished("this member"));
    }
    if !directory.is_fenced() {
        return match directory.has_database() {
            true => crate::print(&format!("{member} is not fenced, and etcd can start on it\n")),
            false => Err(refused(format!("{member} has no data of etcd"))),
        };
    }
    let (lock, running) = (Lock::take(&directory)?, "stop kvctl on all members first");
    if lock.is_etcd_running {
        return Err(refused("kvctl is running on this member".to_owned()).hint(running));
    }
    for (peer, seen) in record.map_or(Ok(Vec::new()), |record| probe(settings, &record))? {
        let name = visible_short(peer.name.as_bytes());
        match seen {
            Seen::Decided(_) => return Err(finished(&name)),
            Seen::Waiting(_) | Seen::Conflict(_) => {
                return Err(refused(format!("kvctl is running on {name}")).hint(running));
            }
            Seen::Absent(_) | Seen::Etcd => {}
        }
    }
    directory.unfence().map_err(|error| Failure::file("write to", &directory.member, &error))?;
    crate::print(&format!(
        "{member} belongs to etcd again; start etcd only after this has succeeded on every member\n"
    ))
}

fn probe(settings: &Settings, record: &Record) -> Result<Vec<(Peer, Seen)>, Failure> {
    let (translation, config) = configure(settings, record)?;
    // The certificate of auto-TLS must not be created in the data directory.
    let scratch = tempfile::tempdir()?;
    let tls = StandaloneTls::load(&config, &translation.cluster.id, scratch.path());
    let peers = Peers::new(&tls.map_err(|error| hints::failure(error, &translation))?);
    block_on(async { Ok(peers.probe_all(record).await) })
}
