//! What `snapshot inspect` and `snapshot verify` print for an etcd snapshot. The JSON has the same
//! fields as for kvctl's snapshots, and some more.

use std::io::{self, Write};

use migration::database::{Contents, Finding, Member};
use serde_json::{Value, json};

use super::EtcdSnapshot;
use crate::failure::Failure;
use crate::output::{Answer, visible};
use crate::snapshot::console::Console;
use crate::snapshot::hex;

impl EtcdSnapshot {
    /// `kvctl snapshot inspect`.
    pub(in crate::snapshot) fn inspect(mut self, console: &Console) -> Result<(), Failure> {
        self.check_quota(None);
        self.warn(console);
        console.print(&self.description())
    }

    pub(in crate::snapshot) fn description(&self) -> impl Answer {
        Description(self)
    }

    /// `kvctl snapshot verify`.
    pub(in crate::snapshot) fn verify(mut self, console: &Console) -> Result<(), Failure> {
        self.check_quota(None);
        self.warn(console);
        console.print(&Verdict(&self))?;
        self.check_limits()
    }

    fn problems(&self) -> Vec<Value> {
        self.contents.findings.problems().map(Finding::json).collect()
    }
}

fn role(member: &Member) -> &'static str {
    if member.is_learner { "learner" } else { "voter" }
}

struct Description<'a>(&'a EtcdSnapshot);

impl Answer for Description<'_> {
    fn text(&self, out: &mut dyn Write) -> io::Result<()> {
        let EtcdSnapshot { path, bytes, checksum, contents, .. } = self.0;
        let Contents { state, findings, term, version, members, .. } = contents;
        let auth = state.auth();
        let (users, roles) = (auth.users().count(), auth.roles().count());
        let enabled = if auth.is_enabled() { "enabled" } else { "disabled" };
        let term = term.map(|term| format!(", term {term}")).unwrap_or_default();
        writeln!(out, "file      {}", path.display())?;
        let version = version.as_deref().unwrap_or("(no version; kvctl also writes this format)");
        writeln!(out, "source    etcd {version}")?;
        writeln!(out, "entry     {}{term}", self.0.index())?;
        writeln!(out, "revision  {}", state.revision())?;
        writeln!(out, "keys      {}", self.0.key_count())?;
        writeln!(out, "leases    {}", state.leases().count())?;
        writeln!(out, "auth      {enabled}; users: {users}, roles: {roles}")?;
        for member in members {
            let line = format!("{} {}", member.name, member.peer_urls.join(","));
            writeln!(out, "member    {}, {}", visible(line.as_bytes()), role(member))?;
        }
        let live_bytes = self.0.live_bytes();
        writeln!(out, "bytes     {bytes}, of which {live_bytes} are current keys and values")?;
        writeln!(out, "hash      {}", checksum.as_deref().map_or_else(|| "none".into(), hex))?;
        findings.problems().try_for_each(|problem| writeln!(out, "problem   {}", problem.text()))
    }

    fn json(&self) -> Value {
        let EtcdSnapshot { path, bytes, checksum, contents, .. } = self.0;
        let (state, auth) = (&contents.state, contents.state.auth());
        let member = |it: &Member| {
            let address = it.peer_urls.join(",");
            json!({ "id": it.name, "address": address, "part": role(it) })
        };
        json!({
            "file": path.display().to_string(),
            "index": self.0.index(),
            "term": contents.term,
            "revision": state.revision().0,
            "keys": self.0.key_count(),
            "sessions": 0,
            "feature_level": null,
            "members": contents.members.iter().map(member).collect::<Vec<_>>(),
            "bytes": bytes,
            "state_bytes": self.0.live_bytes(),
            "hash": checksum.as_deref().map(hex),
            "source": "etcd",
            "etcd_version": contents.version,
            "leases": state.leases().count(),
            "auth_enabled": auth.is_enabled(),
            "users": auth.users().count(),
            "roles": auth.roles().count(),
            "problems": self.0.problems(),
            "warnings": self.0.warnings(),
        })
    }
}

struct Verdict<'a>(&'a EtcdSnapshot);

impl Answer for Verdict<'_> {
    fn text(&self, out: &mut dyn Write) -> io::Result<()> {
        let EtcdSnapshot { path, bytes, checksum, contents, .. } = self.0;
        if contents.findings.problems().next().is_some() {
            // The error that follows lists them.
            return Ok(());
        }
        let state = if checksum.is_some() { "is intact" } else { "is readable" };
        let (keys, revision) = (self.0.key_count(), contents.state.revision());
        writeln!(out, "{} {state}, {bytes} bytes", path.display())?;
        writeln!(out, "kvctl can restore this etcd snapshot: {keys} keys at revision {revision}")
    }

    fn json(&self) -> Value {
        json!({
            "file": self.0.path.display().to_string(),
            "bytes": self.0.bytes,
            "whole": true,
            "damaged": [],
            "source": "etcd",
            "problems": self.0.problems(),
            "warnings": self.0.warnings(),
        })
    }
}
