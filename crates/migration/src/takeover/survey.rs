//! Finds every reason to refuse a takeover, before anything is changed.

use std::path::Path;

use kvstore::config::Url;
use kvstore::config::format_size as size;
use kvstore::escape::visible_short;
use kvstore::store::Conversion;
use raft::takeover::{Acceptor, LogEnd, Quorums};

use super::directory::Directory;
use super::error::Error;
use super::launch::{Flags, Identity, Options};
use super::messages::{Origin, Peer, Record};
use super::source::{DRAIN, Lock, Source};
use crate::database::contents::{Member, SERVER_BYTES};

/// The amount of a resource that is needed, and the amount that there is if that is known.
pub(super) type Need = (u64, Option<u64>);

/// A member's data, checked against its flags and its machine.
pub(super) struct Survey {
    pub(super) source: Source,
    pub(super) record: Record,
    /// `None` if etcd is running, or if there is a problem.
    pub(super) conversion: Option<Conversion>,
    pub(super) memory: Need,
    pub(super) disk: Need,
    /// The quota, if the keys fit into it but their history does not.
    exceeded_quota: Option<u64>,
}

impl Survey {
    pub(super) fn new(options: &Options, flags: &dyn Flags, lock: &Lock) -> Result<Survey, Error> {
        let directory = &options.directory();
        let mut source = Source::read(directory, lock)?;
        let me = source.log.metadata.member;
        if options.forces_new_cluster {
            source.members.retain(|member| member.id == me);
            source.members.iter_mut().for_each(|member| member.is_learner = false);
            source.quorums = Quorums(vec![[me].into()]);
        }
        let has_tls = options.peers_have_tls;
        let peers = source.members.iter().map(|member| peer(member, has_tls));
        let peers = Vec::from_iter(
            peers.filter_map(|it| it.map_err(|problem| source.problems.push(problem)).ok()),
        );
        let (term, index) = source.log.end();
        let committed = source.log.state.commit.max(source.contents.index.unwrap_or(0));
        let record = Record {
            // A leader's first entry has term 2 or higher.
            origin: Origin {
                cluster: source.log.metadata.cluster,
                restored: (term < 2).then_some(0),
            },
            members: peers,
            committed: LogEnd { term: source.log.term_through(committed), index: committed },
            acceptor: Acceptor::new(me, LogEnd { term, index }, source.quorums.clone()),
            decided: None,
            is_installed: false,
        };
        let keys = &source.contents.keys;
        let memory = (source.contents.memory_bytes(), crate::memory::limit_bytes());
        // The state is on the disk twice while it is installed.
        let disk = (SERVER_BYTES + 2 * keys.version_bytes, free_disk_bytes(&directory.member));
        let mut survey =
            Survey { source, record, conversion: None, memory, disk, exceeded_quota: None };
        survey.check_flags(flags);
        survey.check_machine(directory, lock);
        if survey.source.problems.is_empty() && !lock.is_etcd_running {
            match survey.source.convert(directory, options.ttl_min)? {
                Ok(conversion) => {
                    if let Some(digest) = &mut survey.record.origin.restored {
                        let hash = conversion.store().try_hash();
                        *digest = hash.map_err(|it| Error::Values(it.to_string()))?;
                    }
                    survey.conversion = Some(conversion);
                }
                Err(problem) => survey.source.problems.push(problem),
            }
        }
        Ok(survey)
    }

    fn check_flags(&mut self, flags: &dyn Flags) {
        let Survey { source, record, exceeded_quota, .. } = self;
        let Source { members, problems, contents, .. } = source;
        if record.members.iter().all(|peer| peer.id != record.me()) {
            if members.iter().all(|member| member.id != record.me()) {
                problems.push(format!(
                    "this member is not in its own list of members; if it was removed, delete its \
                     data, and if it is new, {DRAIN}"
                ));
            }
            return;
        }
        let identity = Identity::of(record);
        let checked = flags.configure(&identity).and_then(|config| {
            let quota = config.history.quota_bytes;
            if contents.check_quota(quota) {
                *exceeded_quota = contents.quota_exceeded_by_history(quota);
            } else {
                let what = "the current keys fill the quota; raise --quota-backend-bytes";
                problems.push(what.to_owned());
            }
            flags.check_certificates(&identity)
        });
        problems.extend(checked.err().map(|failure| failure.to_string().replace('\n', ";")));
    }

    fn check_machine(&mut self, directory: &Directory, lock: &Lock) {
        let log = (SERVER_BYTES, directory.wal_dir.as_deref().and_then(free_disk_bytes));
        let or_compact = "add some, or run `etcdctl compact`";
        for (resource, (needed, found), remedy) in [
            ("memory", self.memory, or_compact),
            ("free disk space", self.disk, or_compact),
            ("free disk space in --wal-dir", log, "add some"),
        ] {
            if let Some(found) = found.filter(|found| *found < needed) {
                let (needed, found) = (size(needed), size(found));
                self.source.problems.push(format!(
                    "the data needs {needed} of {resource}, and there is {found}; {remedy}"
                ));
            }
        }
        // A check changes nothing next to a running etcd.
        let fence =
            if lock.is_etcd_running { directory.check_fence() } else { directory.try_fence() };
        if let Err(error) = fence {
            let path = directory.member.display();
            self.source.problems.push(format!(
                "cannot create and atomically exchange files in {path}: {error}; check its \
                 permissions and its file system"
            ));
        }
    }

    /// What the takeover changes in the data, or the operator must know about the rollout.
    pub(super) fn warnings(&self) -> Vec<String> {
        let mut warnings =
            Vec::from_iter(self.source.contents.findings.warnings().map(|it| it.text()));
        warnings.extend(self.exceeded_quota.map(|quota| {
            format!(
                "the history may exceed the quota of {}, and its oldest revisions would then be \
                 compacted; to keep them, raise --quota-backend-bytes",
                size(quota)
            )
        }));
        let voters = self.record.members.iter().filter(|peer| !peer.is_learner).count();
        if voters % 2 == 0 {
            warnings.push(format!(
                "the cluster is unavailable while exactly {} of its {voters} voters run kvctl; \
                 replace the next one at the same time",
                voters / 2
            ));
        }
        warnings
    }

    /// Fails with all problems.
    pub(super) fn verdict(&self, directory: &Directory) -> Result<(), Error> {
        match self.source.problems.as_slice() {
            [] => Ok(()),
            problems => Err(Error::Refused(directory.member.clone(), problems.to_vec())),
        }
    }
}

fn peer(member: &Member, has_tls: bool) -> Result<Peer, String> {
    let Member { id, name, peer_urls, client_urls, is_learner } = member.clone();
    if name.is_empty() {
        return Err(format!(
            "member {id:x} was added but has not started; start it, or run `etcdctl member remove \
             {id:x}`"
        ));
    }
    let urls = Url::parse_peers(&peer_urls);
    let url = urls.filter(|url| url.has_tls == has_tls).min_by_key(Url::rank).ok_or_else(|| {
        let name = visible_short(name.as_bytes());
        let scheme = if has_tls { "https" } else { "http" };
        format!(
            "{name} has no {scheme} peer URL, as this member has; use `etcdctl member update` to \
             give all members one scheme"
        )
    })?;
    Ok(Peer { id, name, address: url.address, peer_urls, client_urls, is_learner })
}

fn free_disk_bytes(path: &Path) -> Option<u64> {
    rustix::fs::statvfs(path).ok().map(|it| it.f_bavail.saturating_mul(it.f_frsize))
}
