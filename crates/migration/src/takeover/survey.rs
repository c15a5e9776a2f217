//! Finds every reason to refuse a takeover, before etcd's files are changed.

use std::io::ErrorKind;

use kvstore::config::{HttpUrl, Scheme, ServerConfig, Url, format_size as size};
use kvstore::escape::visible_short;
use kvstore::server::{Staging, StandaloneTls};
use kvstore::store::{AlarmKind, Conversion, ConversionError};
use raft::takeover::{Acceptor, LogEnd, Quorums};

use super::directory::{Directory, SpaceWatch, free_disk_bytes};
use super::error::Error;
use super::launch::{Flags, Identity, Options};
use super::messages::{Origin, Peer, Record};
use super::relay::{AddedTls, targets};
use super::source::{DRAIN, Lock, Source};
use crate::database::{Member, SERVER_BYTES};

/// The segments of a new log, and the reserve for checkpoints.
const SERVER_DISK_BYTES: u64 = 2 * SERVER_BYTES;

/// The amount of a resource that is needed, and the amount that there is if that is known.
pub(super) type Need = (u64, Option<u64>);

/// A member's data, checked against its flags and its machine.
pub(super) struct Survey<'a> {
    options: &'a Options,
    pub(super) source: Source,
    pub(super) record: Record,
    /// The members that were added, and have never started.
    pub(super) reserved: Vec<Peer>,
    /// It exists once the keys were read, unless etcd is running or there is a problem.
    pub(super) conversion: Option<Conversion>,
    /// The size of the values that a preparation has supplied.
    pub(super) reused_bytes: u64,
    pub(super) memory: Need,
    pub(super) disk: Need,
    /// `--quota-backend-bytes`.
    quota: Option<u64>,
    /// The quota, if the keys fit into it but their history does not.
    exceeded_quota: Option<u64>,
}

impl<'a> Survey<'a> {
    /// Checks everything except the keys, which takes little time.
    pub(super) fn new(options: &'a Options, flags: &dyn Flags, lock: &Lock) -> Result<Self, Error> {
        let directory = options.directory();
        let mut source = Source::read(&directory, lock)?;
        let me = source.log.metadata.member;
        if options.forces_new_cluster {
            source.members.retain(|member| member.id == me);
            source.members.iter_mut().for_each(|member| member.is_learner = false);
            source.quorums = Quorums(vec![[me].into()]);
        }
        let unnamed = source.members.iter_mut().filter(|it| it.id == me && it.name.is_empty());
        unnamed.for_each(|member| member.name.clone_from(&options.name));
        let peers = source.members.iter().map(|member| peer(member, options.peers_have_tls));
        let (reserved, members) = peers
            .filter_map(|it| it.map_err(|problem| source.problems.push(problem)).ok())
            .partition(|peer| peer.name.is_empty());
        let (term, index) = source.log.end();
        let committed = source.log.state.commit.max(source.contents.index.unwrap_or(0));
        let record = Record {
            // A leader's first entry has term 2 or higher.
            origin: Origin {
                cluster: source.log.metadata.cluster,
                restored: (term < 2).then_some(0),
            },
            members,
            committed: LogEnd { term: source.log.term_through(committed), index: committed },
            acceptor: Acceptor::new(me, LogEnd { term, index }, source.quorums.clone()),
            decided: None,
            is_installed: false,
        };
        let (memory, disk) =
            ((0, kvstore::memory_limit::limit_bytes()), (0, free_disk_bytes(&directory.member)));
        let (conversion, reused_bytes, quota, exceeded_quota) = Default::default();
        let mut survey = Survey {
            options,
            source,
            record,
            reserved,
            conversion,
            reused_bytes,
            memory,
            disk,
            quota,
            exceeded_quota,
        };
        survey.check_member(flags);
        survey.check_directory(&directory, lock);
        Ok(survey)
    }

    fn check_member(&mut self, flags: &dyn Flags) {
        let Survey { source: Source { members, problems, alarms, .. }, record, .. } = self;
        if record.members.iter().all(|peer| peer.id != record.me()) {
            if members.iter().all(|member| member.id != record.me()) {
                problems.push(format!(
                    "this member is not in its own list of members; if it was removed, delete its \
                     data, and if it is new, {DRAIN}"
                ));
            }
            return;
        }
        let started = record.members.iter().map(|peer| peer.id).collect();
        if !record.acceptor.quorums().is_met_by(&started) {
            problems.push(
                "the cluster has no quorum without voters that have never started; start them \
                 with etcd, or add --force-new-cluster for one start to remove all other members"
                    .to_owned(),
            );
        }
        let is_alone = record.acceptor.quorums().is_met_by(&[record.me()].into());
        if !is_alone
            && alarms.iter().any(|it| (it.kind, it.member) == (AlarmKind::Corrupt, record.me()))
        {
            problems.push(
                "a CORRUPT alarm names this member, so its data must not become that of the \
                 cluster; replace etcd on the other members first, or run `etcdctl alarm disarm`"
                    .to_owned(),
            );
        }
        let identity = Identity::of(record);
        let checked = flags.configure(&identity).and_then(|config| {
            self.quota = config.history.quota_bytes;
            flags.check_server(&identity)
        });
        problems.extend(checked.err().map(|error| error.to_string().replace('\n', ";")));
    }

    fn check_directory(&mut self, directory: &Directory, lock: &Lock) {
        let log = (SERVER_BYTES, directory.wal_dir.as_deref().and_then(free_disk_bytes));
        self.require("free disk space in --wal-dir", log, "add some");
        // Next to a running etcd, a check may have mounted the directory read-only.
        if let Err(error) = directory.try_fence()
            && !(lock.is_etcd_running && error.kind() == ErrorKind::ReadOnlyFilesystem)
        {
            let path = directory.member.display();
            self.source.problems.push(format!(
                "cannot create and exchange or link files in {path}: {error}; check its \
                 permissions and its file system"
            ));
        }
    }

    fn require(&mut self, resource: &str, (needed, found): Need, remedy: &str) {
        if let Some(found) = found.filter(|found| *found < needed) {
            let (needed, found) = (size(needed), size(found));
            let problem = format!("the data needs {needed} of {resource}, and there is {found}");
            self.source.problems.push(format!("{problem}; {remedy}"));
        }
    }

    /// Whether no problem is known that would make a conversion useless.
    pub(super) fn may_convert(&self) -> bool {
        self.source.problems.is_empty() && self.disk.1.is_none_or(|free| free >= SERVER_BYTES)
    }

    /// Checks the keys in one pass. With `staging`, it also converts them.
    pub(super) fn read_keys(&mut self, staging: Option<&Staging>) -> Result<(), Error> {
        let directory = self.options.directory();
        let converted = match staging {
            Some(staging) => self.import(staging)?,
            None => self.source.read_keys(|_, _| {}).map(|()| None)?,
        };
        let contents = &mut self.source.contents;
        if contents.check_quota(self.quota) {
            self.exceeded_quota = contents.quota_exceeded_by_history(self.quota);
        }
        let (keys, now_free) = (&contents.keys, free_disk_bytes(&directory.member));
        let value_bytes = match (&converted, self.disk.1.zip(now_free)) {
            (Some(Ok(_)), Some((before, after))) => before.saturating_sub(after),
            _ if staging.is_some() => keys.version_bytes,
            _ => keys.version_bytes.saturating_sub(directory.staged_bytes()),
        };
        // A member may have its own checkpoint and that of another one.
        self.disk.0 = SERVER_DISK_BYTES + value_bytes + 2 * keys.checkpoint_bytes();
        self.memory.0 = keys.memory_bytes();
        let compact = format!("run `etcdctl compact --physical {}`", contents.state.revision());
        let remedy = &match directory.is_fenced() {
            true => "add some, or go back to etcd with `kvctl etcd --unfence`".to_owned(),
            false => format!("add some, or {compact} while etcd has a quorum"),
        };
        self.require("memory", self.memory, remedy);
        self.require("free disk space", self.disk, remedy);
        let problem = match converted {
            _ if !self.source.problems.is_empty() => None,
            Some(Ok(conversion)) => self.complete(conversion)?,
            Some(Err(ConversionError::Scratch(why))) => return Err(Error::Values(why)),
            Some(Err(error)) => Some(format!("{error}; {compact}")),
            None => staging.map(|_| format!("there is too little free disk space; {remedy}")),
        };
        self.source.problems.extend(problem);
        Ok(())
    }

    /// Returns `None` if the conversion was given up before it exhausted the memory or the disk.
    fn import(
        &mut self,
        staging: &Staging,
    ) -> Result<Option<Result<Conversion, ConversionError>>, Error> {
        let history = staging.begin(self.source.contents.begin_history());
        let mut history = Some(Ok(history.map_err(Error::system)?));
        let mut space = SpaceWatch::new(&self.options.directory(), SERVER_BYTES);
        let memory_bytes_max = self.memory.1.unwrap_or(u64::MAX);
        self.source.read_keys(|keys, version| {
            if let Some(Ok(import)) = &mut history {
                if keys.memory_bytes() > memory_bytes_max || space.is_short(keys.version_bytes) {
                    history = None;
                } else if let Err(error) = import.add(version) {
                    history = Some(Err(error));
                }
            }
        })?;
        let finish = |history: Result<_, _>| {
            let (conversion, reused_bytes) = staging.finish(history?)?;
            self.reused_bytes = reused_bytes;
            Ok(conversion)
        };
        Ok(history.map(finish))
    }

    /// Replays the end of the log. Returns the problem that has prevented that.
    fn complete(&mut self, conversion: Conversion) -> Result<Option<String>, Error> {
        let conversion = match self.source.replay(conversion, self.options.ttl_min)? {
            Ok(conversion) => conversion,
            Err(problem) => return Ok(Some(problem)),
        };
        // The digest reads all values, and only other members need it.
        let has_others = self.record.members.len() > 1;
        if let Some(digest) = self.record.origin.restored.as_mut().filter(|_| has_others) {
            *digest = conversion.store().try_hash().map_err(|it| Error::Values(it.to_string()))?;
        }
        self.conversion = Some(conversion);
        Ok(None)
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
        if self.source.alarms.iter().any(|alarm| alarm.kind == AlarmKind::NoSpace) {
            warnings.push(
                "the NOSPACE alarm ends with the takeover; kvctl refuses writes only while the \
                 current keys fill the quota or the disk"
                    .to_owned(),
            );
        }
        let all = self.record.members.iter().chain(&self.reserved);
        let voters = all.filter(|peer| !peer.is_learner).count();
        if voters % 2 == 0 {
            warnings.push(format!(
                "the cluster is unavailable while exactly {} of its {voters} voters run kvctl; \
                 replace the next one at the same time",
                voters / 2
            ));
        }
        warnings.extend(self.reserved.iter().filter(|peer| !peer.is_learner).map(|peer| {
            format!(
                "the voter {0:x} has never started, but counts toward the majority; unless you \
                 still need it, run `etcdctl member remove {0:x}` first",
                peer.id
            )
        }));
        warnings
    }

    /// What may keep this member's clients from being relayed.
    pub(super) fn relay_warnings(
        &self,
        flags: &dyn Flags,
        tls: Option<&StandaloneTls>,
    ) -> Vec<String> {
        let Survey { record, source, .. } = self;
        let added_tls = tls.and_then(AddedTls::new);
        let may_add_tls = added_tls.is_some_and(|tls| tls.is_usable(source.contents.state.auth()));
        let others = || record.members.iter().filter(|it| it.id != record.me() && !it.is_learner);
        let lacks = |has_tls| others().all(|peer| targets(peer, has_tls).is_empty());
        let is_closed = |url: &&Url| lacks(url.has_tls) && (!may_add_tls || lacks(true));
        let identity = Identity::of(record);
        let Ok(config) = flags.configure(&identity) else { return Vec::new() };
        let listeners = config.server(&identity.id).map_or(&[][..], ServerConfig::http_listeners);
        let url = |it: &HttpUrl| Url {
            has_tls: it.scheme == Some(Scheme::Https),
            address: it.address.clone(),
        };
        let urls = Vec::from_iter(listeners.iter().filter(|it| !it.is_unix).map(url));
        let closed = urls.iter().filter(|_| others().count() > 1).filter(is_closed);
        let warn = |url| {
            format!(
                "clients of {url} are not served until a majority runs kvctl, because no other \
                 member advertises a client URL to which they can be relayed"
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

    /// Fails with all problems.
    pub(super) fn verdict(&self) -> Result<(), Error> {
        match self.source.problems.as_slice() {
            [] => Ok(()),
            problems => Err(Error::Refused(self.options.directory().member, problems.to_vec())),
        }
    }
}

/// Its address is that of a URL with this member's scheme, if it has one.
fn peer(member: &Member, has_tls: bool) -> Result<Peer, String> {
    let Member { id, name, peer_urls, client_urls, is_learner } = member.clone();
    let url = Url::parse_peers(&peer_urls).min_by_key(|url| (url.has_tls != has_tls, url.rank()));
    let url = url.ok_or_else(|| {
        format!(
            "{} has no valid peer URL; run `etcdctl member update {id:x} --peer-urls URL`",
            visible_short(name.as_bytes())
        )
    })?;
    Ok(Peer { id, name, address: url.address, peer_urls, client_urls, is_learner })
}
