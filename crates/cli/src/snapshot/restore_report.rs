//! What `snapshot restore` prints: the new cluster, and the commands that start it.

use std::io::{self, Write};
use std::path::PathBuf;

use kvstore::server::Restored;
use raft::storage::RestoreOptions;
use serde_json::{Value, json};

use super::next_steps::NextSteps;
use super::target::RestoreTarget;
use crate::new_cluster::HTTP_NOTE;
use crate::output::Answer;
use crate::quote::quoted;

/// What the snapshot contained.
pub(super) struct Saved {
    /// `kvctl` or `etcd`.
    pub(super) source: &'static str,
    pub(super) keys: u64,
    pub(super) revision: u64,
    /// The last log entry of the old cluster.
    pub(super) index: u64,
    /// The log index to which the gap is added. etcd's own indexes are not continued.
    pub(super) base_index: u64,
    pub(super) warnings: Vec<Value>,
}

pub(super) struct RestoreReport {
    pub(super) file: PathBuf,
    pub(super) target: RestoreTarget,
    pub(super) saved: Saved,
    pub(super) restored: Restored,
    pub(super) next: NextSteps,
}

impl RestoreReport {
    fn write_other_members(&self, out: &mut dyn Write) -> io::Result<()> {
        let members = self.target.others.len() + 1;
        if members > 1 {
            writeln!(
                out,
                "\nRestore on this one server only. Start each other server with an empty"
            )?;
            writeln!(out, "directory (move its old data away). It joins automatically:")?;
            self.next.reserved.iter().try_for_each(|line| writeln!(out, "  {line}"))?;
            if let Some(flags) = &self.target.etcd_flags {
                let token = quoted(&flags.token);
                writeln!(out, "A server joins only if its --initial-cluster-token is {token}.")?;
            }
            let majority = members / 2 + 1;
            writeln!(
                out,
                "The cluster serves clients once {majority} of its {members} members have joined."
            )
        } else if self.target.etcd_flags.is_some() {
            writeln!(
                out,
                "\nRestore on this one server only. To add a server, run `etcdctl member add`,"
            )?;
            writeln!(
                out,
                "and start it with an empty directory and --initial-cluster-state=existing."
            )
        } else {
            writeln!(
                out,
                "\nRestore on this one server only. Start each other server with an empty"
            )?;
            writeln!(out, "directory (move its old one away), then add it:")?;
            self.next.join.iter().flatten().try_for_each(|line| writeln!(out, "  {line}"))
        }
    }
}

impl Answer for RestoreReport {
    fn text(&self, out: &mut dyn Write) -> io::Result<()> {
        let RestoreTarget { data, first, others, etcd_flags, .. } = &self.target;
        let RestoreOptions { cluster, id, address, .. } = first;
        let (Restored { cluster_id, gap, .. }, saved) = (self.restored, self.saved.revision);
        writeln!(out, "restored  {} into {}", self.file.display(), data.display())?;
        writeln!(out, "keys      {}", self.saved.keys)?;
        match gap {
            0 => writeln!(out, "revision  {saved}, as saved; later revisions will be used again")?,
            _ => writeln!(out, "revision  {}, raised from the saved {saved}", saved + gap)?,
        }
        writeln!(out, "cluster   {cluster}, with the new id {cluster_id}")?;
        let place = if others.is_empty() { "only" } else { "first" };
        writeln!(out, "server    {id} at {address}, its {place} member")?;
        for other in others {
            writeln!(out, "reserved  {} at {}", other.name, other.url.address)?;
        }
        writeln!(out, "\nStart it:\n  {}", self.next.start)?;
        self.write_other_members(out)?;
        if etcd_flags.is_some() {
            writeln!(out, "Keep the client URLs, TLS files and other flags that each server had.")?;
        } else if !self.next.serves_http {
            writeln!(out, "{HTTP_NOTE}")?;
        }
        if self.next.start.ends_with("--insecure") {
            writeln!(
                out,
                "--insecure allows any host that can reach a server to read and write data."
            )?;
        }
        let clients = match self.saved.source {
            "etcd" if self.restored.gap == 0 => "Leases restart with their full TTL.",
            "etcd" => {
                "Earlier revisions read as compacted, and leases restart with their full TTL."
            }
            _ => "Restart client applications: clients of the old cluster reject the new one.",
        };
        writeln!(out, "\n{clients}")
    }

    fn json(&self) -> Value {
        let RestoreTarget { data, first, others, .. } = &self.target;
        let join = self.next.join.iter().map(|[start, add]| json!({ "start": start, "add": add }));
        let reserved = others.iter().zip(&self.next.reserved).map(|(member, start)| {
            json!({ "name": member.name, "address": member.url.address, "start": start })
        });
        json!({
            "file": self.file.display().to_string(),
            "directory": data.display().to_string(),
            "server": first.id.to_string(),
            "address": first.address,
            "cluster": first.cluster,
            "new_cluster_id": self.restored.cluster_id.to_string(),
            "keys": self.saved.keys,
            "saved_index": self.saved.index,
            "saved_revision": self.saved.revision,
            "gap": self.restored.gap,
            "index": self.saved.base_index + self.restored.index_gap,
            "revision": self.saved.revision + self.restored.gap,
            "start": self.next.start,
            "join": join.collect::<Vec<_>>(),
            "reserved": reserved.collect::<Vec<_>>(),
            "source": self.saved.source,
            "warnings": self.saved.warnings,
        })
    }
}
