//! Sums up the activity of all members. The REST API and `kvctl top` show the same object.

use std::cmp::Reverse;
use std::collections::BTreeMap;
use std::time::Duration;

use kvstore::clock::utc_time_with_ms;
use kvstore::wire::activity::{Activity, ClusterActivity, Holder, Load, Row, STEP_SECONDS};
use serde_json::{Map, Value, json};

/// The most items in a list.
const ITEMS_MAX: usize = 256;

/// The period that a summary covers.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Span {
    /// About the last ten seconds.
    Recent,
    /// About the last five minutes.
    Long,
}

/// A field of a row, by which rows can be summed up.
type Column = (&'static str, fn(&Row) -> &str);

const USER: Column = ("user", |row| &row.user);
const ADDRESS: Column = ("address", |row| &row.address);
const OPERATION: Column = ("operation", |row| &row.operation);
const PREFIX: Column = ("prefix", |row| &row.prefix);

/// Members measure periods of different lengths, so their rates are added, and not their counts.
#[derive(Default)]
struct Sum {
    load: Load,
    requests_per_second: f64,
    bytes_per_second: f64,
    /// The port of the heaviest row, and the weight of that row.
    port: (u64, u16),
}

/// The object that `docs/operating/ZONES_AND_TENANTS.md` describes.
#[must_use]
pub fn summary(cluster: &ClusterActivity, span: Span) -> Value {
    let reports =
        cluster.0.iter().filter_map(|(id, report)| Some((id.as_str(), report.as_deref()?)));
    let reports = Vec::from_iter(reports);
    let periods =
        reports.iter().map(|(_, it)| if span == Span::Long { &it.long } else { &it.recent });
    let rows =
        periods.clone().flat_map(|it| it.rows.iter().map(|row| (row, it.length_ms.max(1000))));
    let rows = Vec::from_iter(rows);
    let members = cluster.0.iter().map(|(id, report)| {
        let queued = report.as_ref().map(|it| it.queued_writes);
        json!({ "id": id, "responds": report.is_some(), "queued_writes": queued })
    });
    json!({
        "period_ms": periods.map(|period| period.length_ms).max(),
        "members": Value::from_iter(members),
        "total": sums(&rows, &[]).pop().unwrap_or_else(|| sum_json(&Sum::default()).into()),
        "users": sums(&rows, &[USER]),
        "addresses": sums(&rows, &[ADDRESS]),
        "prefixes": sums(&rows, &[PREFIX]),
        "requests": sums(&rows, &[USER, ADDRESS, OPERATION, PREFIX]),
        "slow": slow(&reports),
        "watches": holders(&reports, |report| &report.watches),
        "leases": holders(&reports, |report| &report.leases),
        "history": history(&reports),
    })
}

fn text_or_null(text: &str) -> Value {
    if text.is_empty() { Value::Null } else { text.into() }
}

/// Each row comes with the length of its period in milliseconds. The heaviest sum is the first.
fn sums(rows: &[(&Row, u64)], columns: &[Column]) -> Vec<Value> {
    let mut sums = BTreeMap::<Vec<&str>, Sum>::new();
    for (row, length_ms) in rows {
        let sum = sums.entry(columns.iter().map(|(_, field)| field(row)).collect()).or_default();
        let per_second = |count: u64| count as f64 * 1000.0 / *length_ms as f64;
        sum.load.add(row.load);
        sum.requests_per_second += per_second(row.load.requests);
        sum.bytes_per_second += per_second(row.load.bytes);
        sum.port = sum.port.max((row.load.weight(), row.port));
    }
    let mut sums = Vec::from_iter(sums);
    sums.sort_by_key(|(_, sum)| Reverse(sum.load.weight()));
    let object = |(texts, sum): (Vec<&str>, Sum)| {
        let mut object = Map::new();
        for ((name, _), text) in columns.iter().zip(texts) {
            object.insert((*name).to_owned(), text_or_null(text));
        }
        if object.contains_key(ADDRESS.0) {
            object.insert("port".to_owned(), json!(Some(sum.port.1).filter(|port| *port > 0)));
        }
        object.extend(sum_json(&sum));
        Value::Object(object)
    };
    sums.into_iter().take(ITEMS_MAX).map(object).collect()
}

fn sum_json(Sum { load, requests_per_second, bytes_per_second, .. }: &Sum) -> Map<String, Value> {
    let fields = [
        ("requests", json!(load.requests)),
        ("failures", json!(load.failures)),
        ("bytes", json!(load.bytes)),
        ("requests_per_second", json!((requests_per_second * 100.0).round() / 100.0)),
        ("bytes_per_second", json!(bytes_per_second.round() as u64)),
        ("mean_us", json!(load.total_us / load.requests.max(1))),
        ("max_us", json!(load.max_us)),
    ];
    fields.into_iter().map(|(name, value)| (name.to_owned(), value)).collect()
}

/// The newest comes first.
fn slow(reports: &[(&str, &Activity)]) -> Vec<Value> {
    let all = reports.iter().flat_map(|(id, report)| report.slow.iter().map(move |it| (id, it)));
    let mut all = Vec::from_iter(all);
    all.sort_by_key(|(_, request)| Reverse(request.time_ms));
    let objects = all.into_iter().take(ITEMS_MAX).map(|(id, request)| {
        json!({
            "time": utc_time_with_ms(Duration::from_millis(request.time_ms)),
            "server": id,
            "user": text_or_null(&request.user),
            "address": text_or_null(&request.address),
            "operation": request.operation,
            "keys": text_or_null(&request.keys),
            "bytes": request.bytes,
            "took_us": request.took_us,
            "result": request.result,
        })
    });
    objects.collect()
}

fn holders(reports: &[(&str, &Activity)], list: fn(&Activity) -> &[Holder]) -> Vec<Value> {
    let all = reports.iter().flat_map(|(id, report)| list(report).iter().map(move |it| (id, it)));
    let mut all = Vec::from_iter(all);
    all.sort_by_key(|(_, holder)| Reverse(holder.count));
    let objects =
        all.into_iter().take(ITEMS_MAX).map(|(id, Holder { user, address, count, leases })| {
            let mut object = json!({
                "server": id,
                "user": text_or_null(user),
                "address": text_or_null(address),
                "count": count,
            });
            if let Some(object) = object.as_object_mut().filter(|_| !leases.is_empty()) {
                object.insert("ids".to_owned(), leases.iter().map(ToString::to_string).collect());
            }
            object
        });
    objects.collect()
}

/// The steps of all members are aligned at their end.
fn history(reports: &[(&str, &Activity)]) -> Value {
    let count = reports.iter().map(|(_, report)| report.history.len()).max().unwrap_or(0);
    let mut steps = vec![Load::default(); count];
    for (_, report) in reports {
        steps.iter_mut().rev().zip(report.history.iter().rev()).for_each(|(sum, it)| sum.add(*it));
    }
    let series = |value: fn(&Load) -> u64| Value::from_iter(steps.iter().map(value));
    json!({
        "step_ms": STEP_SECONDS * 1000,
        "requests": series(|load| load.requests),
        "bytes": series(|load| load.bytes),
        "max_us": series(|load| load.max_us),
    })
}
