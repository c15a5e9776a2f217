//! What `recover` keeps and loses, before and after it is carried out.

use std::io::{self, Write};
use std::path::PathBuf;

use kvstore::server::Salvaged;
use raft::node::Position;
use raft::storage::RecoveryReport;
use serde_json::{Value, json};

use super::json_fields::key_json;
use crate::new_cluster::HTTP_NOTE;
use crate::output::{self, Answer};

/// What a recovery comes to, in words.
pub(super) fn lines(report: &RecoveryReport, salvaged: &Salvaged) -> Vec<String> {
    let had_others = report.members.members().any(|member| member.id != report.server.id);
    let is_alone = !had_others && report.members.members().next().is_some();
    let RecoveryReport { server, address, cluster, kept, .. } = report;
    let members: Vec<String> =
        report.members.addresses().map(|(member, at)| format!("{} {at}", member.id)).collect();
    let mut lines = vec![
        format!(
            "server     {} of cluster {cluster}, data directory {}",
            server.id, report.old_path
        ),
        match members.is_empty() {
            true => "members    unknown".to_owned(),
            false => format!("members    {}", members.join(", ")),
        },
        format!("kept       all entries up to {}, term {}", kept.index, kept.term),
        format!("revision   {} is the last intact revision", salvaged.revision),
    ];
    lines.push(match (report.snapshot, report.log) {
        (Some(snapshot), _) => {
            format!("committed  entries up to {} are known to be committed", snapshot.index)
        }
        (None, _) => {
            "committed  this directory does not record which entries were committed".to_owned()
        }
    });
    let first = report.snapshot.map_or(1, |snapshot| snapshot.index.0 + 1);
    if first <= kept.index.0 {
        lines.push(format!(
            "uncertain  entries {first} to {} are kept even if they were not committed, so a write \
             with an unknown outcome may take effect",
            kept.index
        ));
    }
    if !is_alone {
        lines.push(format!(
            "lost       any writes that the other servers acknowledged after entry {} or after \
             term {}; their number cannot be determined from this directory",
            kept.index, report.term
        ));
    }
    lines.extend(damage_lines(report, salvaged));
    lines.push(format!(
        "result     a cluster with {} as its only member, at {address}, with the id {}",
        server.id, report.new_cluster
    ));
    lines.push(format!("skips      {} log indexes and revisions", report.gap));
    if !is_alone {
        lines.push(format!(
            "warning    never restart the other servers with their old data directories: a \
             majority of them would form the old cluster {cluster} again and serve its data"
        ));
    }
    lines
}

fn damage_lines(report: &RecoveryReport, salvaged: &Salvaged) -> Vec<String> {
    let mut lines = Vec::from_iter(report.losses.iter().map(|loss| format!("damaged    {loss}")));
    let keys = salvaged.lost_keys.iter();
    lines.extend(keys.map(|key| format!("lost key   {}", output::visible(key))));
    if !lines.is_empty() {
        lines.push(format!(
            "warning    clients will see lost keys as deleted, and any write after revision {} as \
             undone; a backup may have more",
            salvaged.revision
        ));
    }
    lines
}

fn position(position: Position) -> Value {
    json!({ "index": position.index.0, "term": position.term.0 })
}

/// What was done.
pub(super) struct RecoveryResult {
    pub(super) report: RecoveryReport,
    pub(super) salvaged: Salvaged,
    pub(super) data: PathBuf,
}

impl Answer for RecoveryResult {
    fn text(&self, out: &mut dyn Write) -> io::Result<()> {
        let RecoveryReport { server, address, .. } = &self.report;
        lines(&self.report, &self.salvaged).iter().try_for_each(|line| writeln!(out, "{line}"))?;
        let RecoveryReport { old_path, new_path, .. } = &self.report;
        writeln!(out, "backup     the previous data is kept in log and snapshots of {old_path}")?;
        writeln!(out, "new data   {new_path}")?;
        writeln!(
            out,
            "\n{} is now a single-member cluster. Start it as usual, then add the other servers:",
            server.id
        )?;
        writeln!(
            out,
            "  kvctl serve --id ID --join {address} --addr HOST:PORT   with an empty directory"
        )?;
        writeln!(out, "  kvctl -e {address} member add ID HOST:PORT")?;
        writeln!(out, "If the configuration file lists them, `kvctl member sync` adds them all.")?;
        writeln!(out, "{HTTP_NOTE}")?;
        writeln!(
            out,
            "Also restart client applications: clients of the old cluster reject the new one."
        )
    }

    fn json(&self) -> Value {
        let report = &self.report;
        let members = report.members.addresses().map(|(member, address)| {
            json!({
                "id": member.id.to_string(),
                "incarnation": member.incarnation.to_string(),
                "address": address,
            })
        });
        json!({
            "recovered": true,
            "server": report.server.id.to_string(),
            "directory": self.data.display().to_string(),
            "address": report.address,
            "cluster": report.cluster,
            "old_cluster_id": report.old_cluster.map(|id| id.to_string()),
            "new_cluster_id": report.new_cluster.to_string(),
            "old_incarnation": report.before.map(|member| member.incarnation.to_string()),
            "new_incarnation": report.server.incarnation.to_string(),
            "members": members.collect::<Vec<_>>(),
            "snapshot": report.snapshot.map(position),
            "log_start": report.log.map(|(start, _)| position(start)),
            "log_last": report.log.map(|(_, last)| position(last)),
            "term": report.term.0,
            "kept": position(report.kept),
            "gap": report.gap,
            "losses": report.losses,
            "backup": report.old_path,
            "new": report.new_path,
            "last_intact_revision": self.salvaged.revision.0,
            "lost_keys": Vec::from_iter(self.salvaged.lost_keys.iter().map(|key| key_json(key))),
        })
    }
}
