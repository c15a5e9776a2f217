//! `support-bundle` and `config show --running`, which request the diagnostics of running servers.

use std::io::{self, Write};
use std::path::Path;

use futures_util::future::join_all;
use kvstore::client::{ClientError, ServerCondition, ServerReport};
use kvstore::clock;
use kvstore::wire::diagnostics::DiagnosticReport;
use serde_json::{Map, Value, json};

use super::details::ServerDetails;
use super::status::StatusAnswer;
use crate::context::CommandContext;
use crate::exit::Exit;
use crate::failure::Failure;
use crate::output::{self, Answer, Table};
use crate::staged_file::StagedFile;

/// A server, and its report or the reason why there is none.
type Diagnostics<'a> = (&'a ServerDetails, Result<DiagnosticReport, String>);

/// Requests the reports at the same time. It fails only if the caller lacks access.
async fn request<'a>(
    context: &CommandContext,
    servers: impl Iterator<Item = &'a ServerDetails>,
) -> Result<Vec<Diagnostics<'a>>, Failure> {
    let cluster = context.client().cluster();
    let request = async |server: &'a ServerDetails| {
        let endpoint = &server.status.endpoint;
        let report = match (&server.status.report, server.details()) {
            (Err(why), _) => Err(why.clone()),
            (_, Some(details)) if details.latency.is_none() => {
                let version = output::visible(details.version.as_bytes());
                return Ok((server, Err(format!("version {version} is too old for this request"))));
            }
            _ => cluster.diagnostics_of(endpoint).await,
        };
        match report {
            Err(condition) if condition.access_error().is_some() => {
                let report = ServerReport { endpoint: endpoint.clone(), condition };
                Err(ClientError::without_server(vec![report]).into())
            }
            report => Ok((server, report.map_err(|why: ServerCondition| why.to_string()))),
        }
    };
    join_all(servers.map(request)).await.into_iter().collect()
}

/// `kvctl support-bundle`.
pub(super) async fn bundle(context: &CommandContext, file: &Path) -> Result<(), Failure> {
    let cluster = context.client().cluster().status().await;
    if cluster.reports().next().is_none() {
        return Err(cluster.without_answer().into());
    }
    let mut status = StatusAnswer::request(context, &cluster).await;
    for details in status.servers.iter_mut().filter_map(|it| it.details.as_mut().ok()?.as_mut()) {
        details.damaged_keys.clear();
    }
    let reports = request(context, status.servers.iter()).await?;
    let bundle = json!({
        "time": clock::utc_time(clock::unix_time().as_secs().cast_signed()),
        "kvctl_version": env!("CARGO_PKG_VERSION"),
        "status": status.json(),
        "members": Value::from_iter(reports.iter().map(member_json)),
    });
    for (server, report) in &reports {
        if let Err(why) = report {
            context.warn(&format!("no settings, metrics or events of {}: {why}", server.name()));
        }
    }
    let text = format!("{bundle:#}\n");
    if file == "-" {
        return context.print(&text);
    }
    let staged = StagedFile::new(file, text.as_bytes(), 0o600);
    let written = match context.assumes_yes() {
        true => staged.and_then(StagedFile::replace),
        false => staged.and_then(StagedFile::create),
    };
    written.map_err(|error| match error.kind() {
        io::ErrorKind::AlreadyExists => Failure::usage(format!("{} exists", file.display()))
            .hint("choose another name, or add --yes to replace the file"),
        _ => Failure::file("write", file, &error),
    })?;
    let complete = reports.iter().filter(|(_, report)| report.is_ok()).count();
    context.confirm(&Written { file, complete, servers: reports.len() })
}

fn member_json((server, report): &Diagnostics<'_>) -> Value {
    let (error, report) = (report.as_ref().err(), report.as_ref().ok());
    let event = |line: &String| serde_json::from_str::<Value>(line).ok();
    json!({
        "id": server.name(),
        "error": error,
        "warnings": server.report().map(|status| &status.warnings),
        "settings": report.map(settings_json),
        "events": report.map(|it| Value::from_iter(it.events.iter().filter_map(event))),
        "metrics": report.map(|it| Value::from_iter(it.metrics.lines())),
    })
}

fn settings_json(report: &DiagnosticReport) -> Map<String, Value> {
    report.settings.iter().map(|(name, value)| (name.clone(), json!(value))).collect()
}

struct Written<'a> {
    file: &'a Path,
    complete: usize,
    servers: usize,
}

impl Answer for Written<'_> {
    fn text(&self, out: &mut dyn Write) -> io::Result<()> {
        let Written { file, complete, servers } = self;
        writeln!(
            out,
            "wrote {} with the reports of {complete} of {servers} servers",
            file.display()
        )
    }

    fn json(&self) -> Value {
        let file = self.file.to_string_lossy();
        json!({ "file": file, "servers": self.servers, "complete": self.complete })
    }
}

/// `kvctl config show --running`.
pub(super) async fn settings(context: &CommandContext, id: Option<&str>) -> Result<(), Failure> {
    let status = context.client().cluster().status().await;
    if status.reports().next().is_none() {
        return Err(status.without_answer().into());
    }
    let servers = ServerDetails::request(context.client(), &status).await;
    let chosen = servers.iter().filter(|server| id.is_none_or(|id| id == server.name()));
    let reports = request(context, chosen).await?;
    if let Some(id) = id.filter(|_| reports.is_empty()) {
        let ids = Vec::from_iter(servers.iter().map(ServerDetails::name)).join(" ");
        return Err(
            Failure::usage(format!("unknown server `{id}`")).hint(format!("use one of: {ids}"))
        );
    }
    let mut running = Vec::new();
    for (server, report) in reports {
        match report {
            Ok(report) => running.push((server.name(), report)),
            Err(why) => context.warn(&format!("no settings of {}: {why}", server.name())),
        }
    }
    if running.is_empty() {
        return Err(Failure::new(Exit::Unreachable, "no server has reported its settings")
            .hint("check the servers and their versions: kvctl status"));
    }
    context.answer(&Running(running))
}

struct Running<'a>(Vec<(&'a str, DiagnosticReport)>);

impl Answer for Running<'_> {
    /// Servers with the same value share a row, so that differences stand out.
    fn text(&self, out: &mut dyn Write) -> io::Result<()> {
        let mut rows: Vec<(_, Vec<&str>)> = Vec::new();
        for (id, report) in &self.0 {
            for setting in &report.settings {
                match rows.iter_mut().find(|(other, _)| *other == setting) {
                    Some((_, ids)) => ids.push(id),
                    None => rows.push((setting, vec![id])),
                }
            }
        }
        rows.sort_by_key(|((name, _), _)| name);
        let mut table = Table::new(&["setting", "value", "servers"]).data(&["value"]);
        for ((name, value), ids) in rows {
            let cells = [name, value.as_deref().unwrap_or("-"), &ids.join(" ")];
            table.row(cells.map(|cell| output::visible(cell.as_bytes()).to_string()).to_vec());
        }
        writeln!(out, "{table}")
    }

    fn json(&self) -> Value {
        json!({ "servers": self.json_lines() })
    }

    fn json_lines(&self) -> Vec<Value> {
        self.0.iter().map(|(id, it)| json!({ "id": id, "settings": settings_json(it) })).collect()
    }
}
