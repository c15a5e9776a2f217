//! Counts the results of health checks.

use std::collections::BTreeMap;
use std::fmt;
use std::sync::Mutex;

use super::calls::lock;
use super::family::Sample::{self, Counter};
use super::family::{Families, Labels, NO_SUFFIX};

/// The name of a probe, such as `readyz`, and the name of one of its checks.
type CheckName = (&'static str, &'static str);

#[derive(Debug, Default)]
pub(crate) struct HealthCounts {
    health: Mutex<Results>,
    checks: Mutex<BTreeMap<CheckName, Results>>,
}

#[derive(Clone, Copy, Debug, Default)]
struct Results {
    passed: u64,
    failed: u64,
    has_last_passed: bool,
}

impl Results {
    fn add<E>(&mut self, result: &Result<(), E>) {
        self.passed += u64::from(result.is_ok());
        self.failed += u64::from(result.is_err());
        self.has_last_passed = result.is_ok();
    }
}

impl HealthCounts {
    /// Counts a request for `/health`.
    pub(crate) fn count_health<E>(&self, result: &Result<(), E>) {
        lock(&self.health).add(result);
    }

    pub(crate) fn count_check<E>(&self, name: CheckName, result: &Result<(), E>) {
        lock(&self.checks).entry(name).or_default().add(result);
    }

    pub(super) fn encode(&self, out: &mut Families<'_>) -> fmt::Result {
        let health = *lock(&self.health);
        for (name, result, count) in
            [("success", "passed", health.passed), ("failures", "failed", health.failed)]
        {
            let help = format!("Requests for /health that {result}.");
            let name = format!("etcd_server_health_{name}{NO_SUFFIX}");
            out.one(&name, &help, Counter(count))?;
        }
        let checks = lock(&self.checks).clone();
        let last =
            checks.iter().map(|(name, it)| (labels(*name, None), Sample::flag(it.has_last_passed)));
        out.many("etcd_server_healthcheck", "Whether a check passed when it last ran.", last)?;
        let counts = checks.iter().flat_map(|(name, it)| {
            [("success", it.passed), ("error", it.failed)]
                .map(|(status, count)| (labels(*name, Some(status)), Counter(count)))
        });
        out.many("etcd_server_healthchecks", "The results of livez and readyz checks.", counts)
    }
}

fn labels((probe, check): CheckName, status: Option<&str>) -> Labels {
    let labels = [("name", Some(check)), ("status", status), ("type", Some(probe))];
    labels.into_iter().filter_map(|(name, value)| Some((name, value?.to_owned()))).collect()
}
