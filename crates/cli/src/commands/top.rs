//! `top`: what the clients of the cluster do.

use std::io::{self, IsTerminal, Write};
use std::time::Duration;

use kvhttp::activity::{Span, summary};
use serde_json::Value;

use crate::args::TopArgs;
use crate::context::CommandContext;
use crate::failure::Failure;
use crate::output::{self, Answer, Format, size};

const INTERVAL: Duration = Duration::from_secs(2);
const ROWS_DEFAULT: usize = 10;

/// The most lease IDs in a row.
const IDS_MAX: usize = 3;

/// Moves the cursor to the top, and clears the terminal.
const CLEAR: &str = "\x1b[H\x1b[2J";

/// A heading, and how its cell is made of a row.
type Column = (&'static str, fn(&Value) -> String);

const USER: Column = ("user", |row| text(row, "user"));
const ADDRESS: Column = ("address", address);
const PREFIX: Column = ("prefix", |row| text(row, "prefix"));
const OPERATION: Column = ("operation", |row| text(row, "operation"));
const SERVER: Column = ("server", |row| text(row, "server"));

/// These columns have numbers, which come first and are aligned to the right.
const LOAD: &[Column] = &[
    ("req/s", rate),
    ("bytes/s", |row| size(number(row, "bytes_per_second"))),
    ("mean", |row| latency(row, "mean_us")),
    ("max", |row| latency(row, "max_us")),
    ("failed", |row| number(row, "failures").to_string()),
];
/// The table with the most texts has fewer numbers, so that it fits in 80 columns.
const RATES: &[Column] = LOAD.split_at(2).0;
const SLOW: &[Column] =
    &[("slow", |row| latency(row, "took_us")), ("bytes", |row| size(number(row, "bytes")))];
const WATCHES: &[Column] = &[("watches", |row| number(row, "count").to_string())];
const LEASES: &[Column] = &[("leases", |row| number(row, "count").to_string())];

/// The lists of the summary, each with its columns of numbers and of texts.
const SECTIONS: [(&str, &[Column], &[Column]); 7] = [
    ("users", LOAD, &[USER]),
    ("addresses", LOAD, &[ADDRESS]),
    ("prefixes", LOAD, &[PREFIX]),
    ("requests", RATES, &[USER, ADDRESS, OPERATION, PREFIX]),
    (
        "slow",
        SLOW,
        &[
            ("time (UTC)", |row| text(row, "time").chars().take(19).collect()),
            ("result", |row| text(row, "result")),
            USER,
            ADDRESS,
            OPERATION,
            ("keys", |row| text(row, "keys")),
        ],
    ),
    ("watches", WATCHES, &[USER, ADDRESS, SERVER]),
    ("leases", LEASES, &[USER, ADDRESS, SERVER, ("lease IDs", lease_ids)]),
];

/// `kvctl top`.
pub(super) async fn run(context: &CommandContext, args: TopArgs) -> Result<(), Failure> {
    let span = if args.long { Span::Long } else { Span::Recent };
    let rows_max = args.limit.map_or(ROWS_DEFAULT, usize::from);
    let fetch = async || {
        let summary = summary(&context.client().activity().await?, span);
        Ok::<_, Failure>(Top { summary, rows_max })
    };
    let first = fetch().await?;
    if args.once || context.format() != Format::Text || !io::stdout().is_terminal() {
        return context.answer(&first);
    }
    let mut screen = first.screen(args.limit.is_none());
    loop {
        output::print_text(&format!("{CLEAR}{screen}"))?;
        tokio::time::sleep(INTERVAL).await;
        // An overloaded cluster is the reason to watch, so an error does not end the command.
        screen = match fetch().await {
            Ok(top) => top.screen(args.limit.is_none()),
            Err(failure) => format!("{failure}\n"),
        };
    }
}

struct Top {
    summary: Value,
    rows_max: usize,
}

fn list<'a>(object: &'a Value, name: &str) -> &'a [Value] {
    object.get(name).and_then(Value::as_array).map_or(&[], Vec::as_slice)
}

fn number(row: &Value, name: &str) -> u64 {
    row.get(name).and_then(Value::as_u64).unwrap_or(0)
}

/// The server has escaped the text already. One that has not must not control the terminal.
fn text(row: &Value, name: &str) -> String {
    row.get(name)
        .and_then(Value::as_str)
        .unwrap_or("-")
        .replace(kvstore::escape::is_unprintable, "?")
}

fn address(row: &Value) -> String {
    match (text(row, "address"), number(row, "port")) {
        (host, 0) => host,
        (host, port) if host.contains(':') => format!("[{host}]:{port}"),
        (host, port) => format!("{host}:{port}"),
    }
}

fn rate(row: &Value) -> String {
    let rate = row.get("requests_per_second").and_then(Value::as_f64).unwrap_or(0.0);
    format!("{rate:.*}", if rate < 10.0 { 2 } else { 0 })
}

fn latency(row: &Value, name: &str) -> String {
    let ms = number(row, name) as f64 / 1000.0;
    format!("{ms:.*} ms", usize::from(ms < 100.0))
}

fn lease_ids(row: &Value) -> String {
    let ids = list(row, "ids").iter().filter_map(Value::as_str).take(IDS_MAX);
    let more = (number(row, "count") > IDS_MAX as u64).then_some("...");
    Vec::from_iter(ids.chain(more)).join(" ")
}

impl Top {
    fn lines(&self, rows_max: usize) -> Vec<String> {
        let (summary, none) = (&self.summary, Value::Null);
        let total = summary.get("total").unwrap_or(&none);
        let queued: u64 =
            list(summary, "members").iter().map(|it| number(it, "queued_writes")).sum();
        let mut lines = vec![format!(
            "last {} s: {} requests/s, {}/s, {} failed; {queued} writes are waiting",
            number(summary, "period_ms") / 1000,
            rate(total),
            size(number(total, "bytes_per_second")),
            number(total, "failures"),
        )];
        let silent =
            list(summary, "members").iter().filter(|it| it.get("responds") != Some(&true.into()));
        lines.extend(silent.map(|it| {
            format!(
                "{} is not included: it does not respond, or runs an older kvctl",
                text(it, "id")
            )
        }));
        for (name, numbers, texts) in SECTIONS {
            let rows = list(summary, name);
            if !rows.is_empty() {
                lines.push(String::new());
                let mut table = table(rows.get(..rows_max).unwrap_or(rows), numbers, texts);
                if let Some(heading) = table.first_mut().filter(|_| rows.len() > rows_max) {
                    *heading += &format!(" ({rows_max} of {})", rows.len());
                }
                lines.extend(table);
            }
        }
        lines
    }

    /// The text for a terminal. Its lines are cut instead of wrapped.
    fn screen(&self, may_drop_rows: bool) -> String {
        let window = rustix::termios::tcgetwinsize(io::stdout()).ok().filter(|it| it.ws_row > 0);
        let (height, width) =
            window.map_or((usize::MAX, usize::MAX), |it| (it.ws_row.into(), it.ws_col.into()));
        let fewer = (1..self.rows_max).rev().filter(|_| may_drop_rows);
        let mut lines = self.lines(self.rows_max);
        for rows_max in fewer {
            if lines.len() >= height {
                lines = self.lines(rows_max);
            }
        }
        if lines.len() >= height {
            lines.retain(|line| !line.is_empty());
            lines.truncate(height.max(2) - 1);
        }
        lines.iter().map(|line| String::from_iter(line.chars().take(width)) + "\n").collect()
    }
}

fn table(rows: &[Value], numbers: &[Column], texts: &[Column]) -> Vec<String> {
    let mut lines = vec![String::new(); 1 + rows.len()];
    for (index, (heading, cell)) in numbers.iter().chain(texts).enumerate() {
        let cells =
            Vec::from_iter([(*heading).to_owned()].into_iter().chain(rows.iter().map(cell)));
        let width = cells.iter().map(|cell| cell.chars().count()).max().unwrap_or(0);
        for (line, cell) in lines.iter_mut().zip(cells) {
            *line += &match index < numbers.len() {
                true => format!("{cell:>0$}  ", width.max(8)),
                false => format!("{cell:width$}  "),
            };
        }
    }
    lines.iter().map(|line| line.trim_end().to_owned()).collect()
}

impl Answer for Top {
    fn text(&self, out: &mut dyn Write) -> io::Result<()> {
        self.lines(self.rows_max).iter().try_for_each(|line| writeln!(out, "{line}"))
    }

    fn json(&self) -> Value {
        self.summary.clone()
    }
}
