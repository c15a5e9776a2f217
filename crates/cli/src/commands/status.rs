//! `status`: what every member of the cluster says of itself, side by side.

use std::collections::{BTreeMap, BTreeSet};
use std::io::{self, IsTerminal, Write};
use std::path::Path;

use kvstore::client::{ClusterStatus, Endpoint};
use kvstore::config::Outdated;
use kvstore::wire::details::DetailReport;
use kvstore::wire::query::FeatureReport;
use kvstore::wire::response::{Member, MemberKind, Receiving, StatusReport};
use serde_json::{Map, Value, json};

use super::certificates::Certificates;
use super::details::{Difference, ServerDetails, differences, findings};
use super::features::Features;
use super::json_fields::key_json;
use super::member::progress_json;
use super::status_table;
use crate::context::CommandContext;
use crate::failure::Failure;
use crate::invocation::Invocation;
use crate::output::{self, Answer};
use crate::requests::check_access;

pub(super) struct StatusAnswer<'a> {
    status: &'a ClusterStatus,
    pub(super) servers: Vec<ServerDetails>,
    features: Features,
    certificates: Certificates,
    invocation: &'a Invocation,
}

impl<'a> StatusAnswer<'a> {
    /// Requests the details of the servers that have responded.
    pub(super) async fn request(context: &'a CommandContext, status: &'a ClusterStatus) -> Self {
        let client = context.client();
        let (servers, features, certificates) = tokio::join!(
            ServerDetails::request(client, status),
            Features::ask(client, status),
            Certificates::request(client, status),
        );
        let features = Features::new(status, features, &servers);
        StatusAnswer { status, servers, features, certificates, invocation: context.invocation() }
    }
}

impl Answer for StatusAnswer<'_> {
    fn text(&self, out: &mut dyn Write) -> io::Result<()> {
        let leader = self.status.leader_id().unwrap_or("none");
        let head = format!(
            "cluster {}   leader {leader}   term {}   revision {}",
            self.status.cluster().unwrap_or("unknown"),
            self.status.term(),
            self.status.revision().0
        );
        writeln!(out, "{}", output::fitted(&head))?;
        if io::stdout().is_terminal() {
            writeln!(out, "{}", status_table::overview(&self.servers, self.status.leader()))?;
            for server in &self.servers {
                if let Err(why) = &server.status.report {
                    let line = format!("{} is unreachable: {why}", server.name());
                    writeln!(out, "{}", output::fitted(&line))?;
                }
            }
        } else {
            writeln!(out, "{}", status_table::complete(&self.servers, self.status.leader()))?;
        }
        for finding in findings(&self.servers) {
            writeln!(out, "{}", output::fitted(&finding.message))?;
        }
        for server in &self.servers {
            if let Some(name) = server.full_name() {
                let line =
                    format!("{} is named {}", server.name(), output::visible(name.as_bytes()));
                writeln!(out, "{}", output::fitted(&line))?;
            }
            if let Some(path) = server.details().and_then(|it| it.etcd_files.as_ref()) {
                let (name, path) = (server.name(), output::visible(path.as_bytes()));
                let line = format!("{name} keeps etcd's old files in {path}");
                writeln!(out, "{}", output::fitted(&line))?;
            }
            for text in server.damage_text().into_iter().chain(server.purge_text()) {
                writeln!(out, "{}", output::fitted(&format!("{} {text}", server.name())))?;
            }
        }
        for line in commit_lines(&self.servers) {
            writeln!(out, "{}", output::fitted(&line))?;
        }
        for difference in differences(&self.servers) {
            writeln!(out, "{}", output::fitted(&difference_text(&difference)))?;
        }
        for line in self.features.lines() {
            writeln!(out, "{}", output::fitted(&self.invocation.typed(&line)))?;
        }
        for line in self.certificates.lines(self.status) {
            writeln!(out, "{}", output::fitted(&line))?;
        }
        Ok(())
    }

    fn table(&self, out: &mut dyn Write) -> io::Result<()> {
        writeln!(out, "{}", status_table::indexes(&self.servers, self.status.leader()))
    }

    fn json(&self) -> Value {
        let differing = differences(&self.servers).into_iter().map(|it| it.key);
        json!({
            "cluster": self.status.cluster(),
            "leader": self.status.leader_id(),
            "term": self.status.term(),
            "revision": self.status.revision().0,
            "feature_level": self.features.level(),
            "held_back_by": self.features.held_back_by(),
            "history": self.features.history_json(),
            "members": self.json_lines(),
            "differing_settings": differing.collect::<Vec<_>>(),
            "feature_level_held_by": self.features.held_by(),
            "slow": Value::from_iter(findings(&self.servers).iter().map(kvhttp::json::finding)),
        })
    }

    fn json_lines(&self) -> Vec<Value> {
        let servers = self.servers.iter().zip(&self.features.servers);
        let servers =
            servers.map(|(it, features)| server_json(it, *features, self.status.leader()));
        let add_certificates = |(position, mut server): (usize, Value)| {
            if let Some((fields, files)) =
                server.as_object_mut().zip(self.certificates.json(position))
            {
                fields.insert("certificates".to_owned(), files);
            }
            server
        };
        servers.enumerate().map(add_certificates).collect()
    }
}

/// One line for each Git commit from which a server was built.
fn commit_lines(servers: &[ServerDetails]) -> Vec<String> {
    let mut by_commit = BTreeMap::<&str, Vec<&str>>::new();
    for server in servers {
        if let Some(commit) = server.details().and_then(|it| it.build_commit.as_deref()) {
            by_commit.entry(commit).or_default().push(server.name());
        }
    }
    let line = |(commit, names): (&str, Vec<&str>)| {
        format!("built from commit {}: {}", output::visible(commit.as_bytes()), names.join(" "))
    };
    by_commit.into_iter().map(line).collect()
}

fn difference_text(difference: &Difference<'_>) -> String {
    let values = difference.values.iter().map(|(it, names)| format!("{it} on {}", names.join(" ")));
    format!("{} differs: {}", difference.key, values.collect::<Vec<_>>().join(", "))
}

fn server_json(
    server: &ServerDetails,
    features: Option<FeatureReport>,
    leader: Option<&StatusReport>,
) -> Value {
    let (endpoint, report, details) = (&server.status.endpoint, server.report(), server.details());
    let error = server.status.report.as_ref().err();
    let settings = server.settings().into_iter().map(|(key, value)| (key, Value::from(value)));
    let mut object = json!({
        "id": endpoint.id,
        "role": report.map(|report| report.role.to_string()),
        "address": endpoint.address,
        "term": report.map(|report| report.term),
        "commit": report.map(|report| report.commit),
        "applied": report.map(|report| report.applied),
        "durable": report.map(|report| report.durable),
        "last": report.map(|report| report.last),
        "snapshot": report.map(|report| report.snapshot),
        "reachable": report.is_some(),
        "feature_level_max": features.map(|features| features.supported.0),
        "version": details.map(|details| &details.version),
        "http": details.and_then(|details| details.http_url.as_ref()),
        "uptime_ms": report.map(|report| report.uptime_ms),
        "lag": status_table::lag(server, leader),
        "disk_free_bytes": details.and_then(|details| details.disk_free_bytes),
        "writes_refused": server.write_refusal().map(|refusal| refusal.name().to_owned()),
        "error": error.map(|why| json!({ "kind": why.cause(), "message": why.to_string() })),
        "settings": report.map(|_| settings.collect::<Map<_, _>>()),
        "name": report.map(|report| server.full_name().unwrap_or(&report.node)),
        "build_commit": details.and_then(|details| details.build_commit.as_ref()),
        "feature_level_hold": details.and_then(|details| details.level_hold).map(|level| level.0),
        "latency": server.latency().map(kvhttp::json::latency),
    });
    // Only while there is something to tell.
    if let Some(receiving) = report.and_then(|report| report.receiving.as_ref())
        && let Some(fields) = object.as_object_mut()
    {
        fields.insert("receiving".to_owned(), receiving_json(receiving));
    }
    if let Some(path) = details.and_then(|details| details.etcd_files.as_deref())
        && let Some(fields) = object.as_object_mut()
    {
        fields.insert("etcd_files".to_owned(), path.into());
    }
    if let Some((details, fields)) = details.zip(object.as_object_mut()) {
        fields.extend(maintenance_fields(details));
    }
    object
}

/// The fields that a server has only while values are damaged, or while it purges.
fn maintenance_fields(details: &DetailReport) -> impl Iterator<Item = (String, Value)> {
    let keys = Vec::from_iter(details.damaged_keys.iter().map(|key| key_json(key)));
    let damage = (details.damaged_values > 0)
        .then(|| ("damaged_values", json!({ "count": details.damaged_values, "keys": keys })));
    let purge = details.purge_step.as_ref().map(|step| {
        ("purge", json!({ "step": step, "value_file_bytes_left": details.purge_bytes_left }))
    });
    damage.into_iter().chain(purge).map(|(name, value)| (name.to_owned(), value))
}

fn receiving_json(receiving: &Receiving) -> Value {
    json!({ "from": receiving.from, "progress": progress_json(receiving.progress) })
}

/// `kvctl status`.
pub(crate) async fn run(context: &CommandContext) -> Result<(), Failure> {
    let status = context.client().cluster().status().await;
    let access = check_access(&status);
    // A table without a leader would look like an outage. JSON names the cause for each server.
    if access.is_ok() || context.format().is_json() {
        context.answer(&StatusAnswer::request(context, &status).await)?;
    }
    access?;
    for warning in warnings(&status) {
        context.note(&warning);
    }
    if let Some(text) = context.file().and_then(|file| outdated(file, context.servers(), &status)) {
        context.note(&text);
    }
    let clusters: BTreeSet<_> =
        status.reports().filter_map(|report| report.cluster_id.as_ref()).collect();
    if clusters.len() > 1 {
        context.note(
            "these servers belong to different clusters; use -e to query each cluster separately",
        );
    }
    match status.reports().next() {
        Some(_) => Ok(()),
        None => Err(status.without_answer().into()),
    }
}

/// What the servers report that a person should look at. Equal reports share a line.
fn warnings(status: &ClusterStatus) -> Vec<String> {
    let mut told: Vec<(String, Vec<&str>)> = Vec::new();
    for report in status.reports() {
        let receiving = report.receiving.as_ref();
        let receiving = receiving.map(|it| format!("receiving {} from {}", it.progress, it.from));
        for text in receiving.into_iter().chain(report.warnings.iter().cloned()) {
            match told.iter_mut().find(|(other, _)| *other == text) {
                Some((_, servers)) => servers.push(&report.node),
                None => told.push((text, vec![&report.node])),
            }
        }
    }
    told.into_iter().map(|(text, servers)| format!("{}: {text}", servers.join(" "))).collect()
}

/// Says how the file that lists these servers differs from the cluster, and what to do about it.
fn outdated(file: &Path, listed: &[Endpoint], status: &ClusterStatus) -> Option<String> {
    // Only a leader knows for certain, and while members change there is nothing to write down.
    let leader = status.leader().filter(|leader| !leader.joint && leader.members_committed)?;
    let members = leader.members.iter().filter(|member| member.kind != MemberKind::Joining);
    let listed = listed.iter().filter_map(|it| Some((it.id.as_deref()?, it.address.as_str())));
    // A server that has moved is where the file says, and the cluster will list it there.
    let has_moved = |(id, address): (&str, &str)| {
        let mut moved = status.reports().filter(|it| it.node == id && it.address == address);
        moved.next().is_some() && !members.clone().any(|it| it.id == id && it.address == address)
    };
    if listed.clone().any(has_moved) {
        return None;
    }
    // After a restore or a recovery, it is the cluster that is incomplete.
    let is_waiting = |(id, _): (&str, &str)| {
        leader.members.iter().any(|it| it.id == id && it.kind == MemberKind::Joining)
            && !members.clone().any(|it| it.id == id)
    };
    if listed.clone().any(is_waiting) {
        return Some(format!(
            "{} lists servers that wait to join. To add them, run `kvctl member sync`.",
            file.display()
        ));
    }
    let outdated =
        Outdated::between(listed, members.clone().map(|it| (it.id.as_str(), it.address.as_str())))?;
    let answers = |member: &Member| status.reports().any(|report| report.node == member.id);
    let is_fine = members.clone().all(answers);
    let fine = if is_fine { " Every member responds." } else { "" };
    let advice = outdated.advice();
    Some(format!("{} is out of date: {outdated}.{fine} Update the file {advice}.", file.display()))
}
