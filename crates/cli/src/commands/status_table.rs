//! The tables of `status`: an overview that fits 80 columns, one with the Raft indexes, and both
//! together.

use std::time::Duration;

use kvstore::config::format_short_size;
use kvstore::diagnosis::format_time;
use kvstore::wire::response::StatusReport;

use super::details::{ServerDetails, refusal_text};
use crate::output::Table;

const NAME_COLUMNS: &[&str] = &["id", "role", "address"];
const OVERVIEW_COLUMNS: &[&str] = &["version", "uptime", "lag", "free", "writes", "sync", "rtt"];
const INDEX_COLUMNS: &[&str] =
    &["term", "commit", "applied", "durable", "last", "snapshot", "reachable"];

/// The table on a terminal.
pub(super) fn overview(servers: &[ServerDetails], leader: Option<&StatusReport>) -> Table {
    let mut table = Table::new(&[NAME_COLUMNS, OVERVIEW_COLUMNS].concat())
        .first_to_go(&["address", "version", "uptime", "free"]);
    servers.iter().for_each(|it| table.row(row(it, leader, overview_cells(it, leader, servers))));
    table
}

/// The table of `-o table`.
pub(super) fn indexes(servers: &[ServerDetails], leader: Option<&StatusReport>) -> Table {
    let mut table = Table::new(&[NAME_COLUMNS, INDEX_COLUMNS].concat())
        .first_to_go(&["snapshot", "durable", "last", "term", "applied", "commit"]);
    servers.iter().for_each(|it| table.row(row(it, leader, index_cells(it))));
    table
}

/// The table in a pipe. The columns of earlier releases keep their positions, for scripts.
pub(super) fn complete(servers: &[ServerDetails], leader: Option<&StatusReport>) -> Table {
    let mut table = Table::new(&[NAME_COLUMNS, INDEX_COLUMNS, OVERVIEW_COLUMNS].concat());
    for server in servers {
        let overview = overview_cells(server, leader, servers);
        table.row(row(server, leader, index_cells(server).chain(overview)));
    }
    table
}

fn overview_cells(
    server: &ServerDetails,
    leader: Option<&StatusReport>,
    servers: &[ServerDetails],
) -> [Option<String>; 7] {
    let leading = leader.and_then(|leader| servers.iter().find(|it| it.name() == leader.node));
    let round_trip = leading.and_then(|it| it.latency()?.round_trip_to(server.name()));
    let details = server.details();
    let accepts_writes = details.is_some() && leader.is_some() && server.is_member();
    let refusal = server.write_refusal().map(|refusal| refusal_text(&refusal));
    [
        details.map(|it| it.version.clone()),
        server.uptime().map(short_time),
        lag(server, leader).map(|entries| entries.to_string()),
        details.and_then(|it| it.disk_free_bytes).map(format_short_size),
        refusal.or(accepts_writes.then(|| "ok".to_owned())),
        server.latency().and_then(|it| match it.hang() {
            Some(hang) => Some(format!(">{}", short_latency(hang))),
            None => Some(short_latency(it.sync?.recent())),
        }),
        round_trip.map(|it| short_latency(it.recent())),
    ]
}

/// A cell has no space, so that a script can split a row at spaces.
fn short_latency(time: Duration) -> String {
    format_time(time).replace(' ', "")
}

fn index_cells(server: &ServerDetails) -> impl Iterator<Item = Option<String>> {
    let numbers = server.report().map_or([None; 6], |it| {
        [it.term, it.commit, it.applied, it.durable, it.last, it.snapshot].map(Some)
    });
    let failure = server.status.report.as_ref().err().map(ToString::to_string);
    let numbers = numbers.into_iter().map(|number| Some(number?.to_string()));
    numbers.chain([failure.or(Some("yes".to_owned()))])
}

fn row(
    server: &ServerDetails,
    leader: Option<&StatusReport>,
    rest: impl IntoIterator<Item = Option<String>>,
) -> Vec<String> {
    let endpoint = &server.status.endpoint;
    let role = server.report().map(|report| match leader {
        Some(leader) if leader.node == report.node => "LEADER".to_owned(),
        _ => report.role.to_string(),
    });
    let first =
        [endpoint.id.clone().or(Some("?".to_owned())), role, Some(endpoint.address.clone())];
    first.into_iter().chain(rest).map(|cell| cell.unwrap_or_else(|| "-".to_owned())).collect()
}

/// The number of entries that the leader has committed and this member has not applied.
pub(super) fn lag(server: &ServerDetails, leader: Option<&StatusReport>) -> Option<u64> {
    let (report, leader) = server.report().zip(leader)?;
    let is_comparable = server.is_member() && report.cluster_id == leader.cluster_id;
    is_comparable.then(|| leader.commit.saturating_sub(report.applied))
}

/// At most six characters for up to 99,999 days: `45s`, `12m`, `3h20m`, `2d5h`, `120d`.
fn short_time(time: Duration) -> String {
    let seconds = time.as_secs();
    let (minutes, hours, days) = (seconds / 60, seconds / 3600, seconds / 86_400);
    match (days, hours, minutes) {
        (0, 0, 0) => format!("{seconds}s"),
        (0, 0, _) => format!("{minutes}m"),
        (0, ..) => format!("{hours}h{}m", minutes % 60),
        (..100, ..) => format!("{days}d{}h", hours % 24),
        _ => format!("{days}d"),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn times_are_short() {
        let times = [0, 59, 60, 3600, 86_399, 86_400 * 99 + 7200, 86_400 * 100];
        let times = times.map(|seconds| short_time(Duration::from_secs(seconds)));
        assert_eq!(times, ["0s", "59s", "1m", "1h0m", "23h59m", "99d2h", "100d"]);
    }
}
