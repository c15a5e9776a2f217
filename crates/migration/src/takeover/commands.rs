//! `--check` and `--unfence`.

use futures_util::future::join_all;
use kvstore::config::{Url, format_size as size};
use kvstore::escape::visible_short;
use kvstore::server::{Pace, Staging, StandaloneTls};

use super::error::{Error, WayBack};
use super::launch::{Flags, Identity, Options};
use super::links::rehearsal;
use super::messages::{Peer, Record};
use super::peers::{Peers, Seen, decision};
use super::plan::server_id_of;
use super::source::Lock;
use super::survey::{Need, Survey};

/// Adds the lines of a report on what a takeover of this member needs, and fails with everything
/// that would prevent it.
pub async fn check(
    options: &Options,
    flags: &dyn Flags,
    lines: &mut Vec<String>,
) -> Result<(), Error> {
    let directory = options.directory();
    let member = directory.member.display();
    if options.has_server() {
        lines.push(format!("{member} belongs to kvctl already"));
        return Ok(());
    }
    if !directory.has_database() {
        return Err(Error::NoData(directory.member));
    }
    let lock = Lock::take(&directory)?;
    let mut survey = Survey::new(options, flags, &lock)?;
    if lock.is_etcd_running || !survey.may_convert() {
        survey.read_keys(None)?;
    } else {
        let failed = |error| Error::file("write to", &directory.member, &error);
        let trial = directory.temporary_directory().map_err(failed)?;
        survey.read_keys(Some(&Staging::open(trial.path(), Pace::Urgent).map_err(failed)?))?;
    }
    // Invalid flags or certificates are among the problems.
    let seen = probe(flags, &survey.record).await.unwrap_or_default();
    describe_survey(&survey, &lock, &seen, lines);
    let tls = load_tls(flags, &survey.record).ok();
    let warnings = survey.warnings().into_iter().chain(survey.relay_warnings(flags, tls.as_ref()));
    lines.extend(warnings.map(|text| format!("warning: {text}")));
    survey.verdict()?;
    if decision(&seen).is_none() {
        check_links(flags, &survey.record).await?;
    }
    let failing = seen.iter().filter(|(_, it)| matches!(it, Seen::Absent(_) | Seen::Conflict(_)));
    let names = Vec::from_iter(failing.map(|(peer, _)| visible_short(peer.name.as_bytes())));
    if !names.is_empty() {
        return Err(Error::OthersFail(names));
    }
    lines.push("kvctl can take over this member".to_owned());
    Ok(())
}

/// Finds what would keep the servers from connecting, as far as that is possible next to etcd.
async fn check_links(flags: &dyn Flags, record: &Record) -> Result<(), Error> {
    if record.acceptor.quorums().is_met_by(&[record.me()].into()) {
        return Ok(());
    }
    let peers = Peers::new(&load_tls(flags, record)?);
    let proxied = join_all(record.members.iter().map(async |peer| {
        peers.is_behind_http_proxy(peer).await.then(|| visible_short(peer.name.as_bytes()))
    }));
    let proxied = Vec::from_iter(proxied.await.into_iter().flatten());
    if !proxied.is_empty() {
        return Err(Error::Proxied(proxied));
    }
    let scratch = tempfile::tempdir().map_err(Error::system)?;
    let (config, state) = (flags.configure(&Identity::of(record))?, scratch.path().join("state"));
    let problem = rehearsal(&config, record, (scratch.path(), &state))?.certificate_problem().await;
    problem.map_or(Ok(()), |problem| Err(Error::Certificate(problem)))
}

/// Adds the lines about the data and the members.
fn describe_survey(
    survey: &Survey<'_>,
    lock: &Lock,
    seen: &[(Peer, Seen)],
    lines: &mut Vec<String>,
) {
    let Survey { source, record, .. } = survey;
    let (contents, etcd) =
        (&source.contents, if lock.is_etcd_running { "running" } else { "stopped" });
    let version = contents.version.as_deref().unwrap_or("(unknown version)");
    lines.extend([
        format!("cluster  {:x}, etcd {version}", record.origin.cluster),
        format!(
            "data     {} keys in {} versions, {} leases, revision {}, plus any later writes",
            contents.keys.count(),
            contents.keys.versions,
            contents.state.leases().count(),
            contents.state.revision()
        ),
        format!("memory   {}", describe(survey.memory, "in total")),
        format!("disk     {}", describe(survey.disk, "free")),
    ]);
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
    lines.extend(survey.reserved.iter().map(|peer| {
        format!(
            "{:8} ({:x}) has never started",
            if peer.is_learner { "learner" } else { "voter" },
            peer.id
        )
    }));
}

fn describe((needed, found): Need, found_is: &str) -> String {
    let found = found.map(|found| format!(", of {} {found_is}", size(found)));
    format!("needs about {}{}", size(needed), found.unwrap_or_default())
}

/// Lets etcd start again on a member whose takeover has not finished, and returns a message
/// for the operator.
///
/// This withdraws the member's votes, which is safe only if no member uses them later.
pub async fn unfence(options: &Options, flags: &dyn Flags) -> Result<String, Error> {
    let directory = options.directory();
    let (member, record) = (directory.member.display(), directory.read_record()?);
    let finished = |name| {
        Error::Finished(name, record.as_ref().map(|record| Box::new(way_back(options, record))))
    };
    if options.has_server() || record.as_ref().is_some_and(|record| record.decided.is_some()) {
        return Err(finished("this member".to_owned()));
    }
    if !directory.is_fenced() {
        return match directory.has_database() {
            true => Ok(format!("{member} has no guard file, so etcd can start on it")),
            false => Err(Error::NoData(directory.member)),
        };
    }
    let lock = Lock::take(&directory)?;
    if lock.is_etcd_running {
        return Err(Error::Running("this member".to_owned()));
    }
    let others = match &record {
        Some(record) => probe(flags, record).await?,
        None => Vec::new(),
    };
    for (peer, seen) in others {
        let name = visible_short(peer.name.as_bytes());
        match seen {
            Seen::Decided(_) => return Err(finished(name)),
            Seen::Waiting(_) | Seen::Conflict(_) => return Err(Error::Running(name)),
            Seen::Absent(_) | Seen::Etcd => {}
        }
    }
    directory.unfence().map_err(|error| Error::file("write to", &directory.member, &error))?;
    Ok(format!(
        "{member} belongs to etcd again; start etcd only after this has succeeded on every member"
    ))
}

fn way_back(options: &Options, record: &Record) -> WayBack {
    let members = record.decided.as_ref().map_or(&record.members, |plan| &plan.members);
    let voters = || members.iter().filter(|peer| !peer.is_learner);
    let urls = |peer: &Peer| match peer.peer_urls.as_slice() {
        // The first release with a takeover has stored only the address.
        [] => {
            vec![Url { has_tls: options.peers_have_tls, address: peer.address.clone() }.to_string()]
        }
        urls => urls.to_vec(),
    };
    WayBack {
        voters: voters().map(|peer| (server_id_of(peer, members), urls(peer))).collect(),
        me: voters().position(|peer| peer.id == record.me()),
        is_installed: options.has_server() || record.is_installed,
    }
}

async fn probe(flags: &dyn Flags, record: &Record) -> Result<Vec<(Peer, Seen)>, Error> {
    Ok(Peers::new(&load_tls(flags, record)?).probe_all(record).await)
}

fn load_tls(flags: &dyn Flags, record: &Record) -> Result<StandaloneTls, Error> {
    // The certificate of auto-TLS must not be created in the data directory.
    let scratch = tempfile::tempdir().map_err(Error::system)?;
    flags.load_tls(&Identity::of(record), scratch.path())
}
