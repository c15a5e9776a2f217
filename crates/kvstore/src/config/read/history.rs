//! Reads the `[history]` table, and `[limits] quota`, whose default depends on it.

use std::ops::RangeInclusive;

use super::{HISTORY_KEYS, LIMITS_KEYS, Table};
use crate::config::history::CLIENTS_QUOTA_BYTES;
use crate::config::units::{self, GIBIBYTE, KIBIBYTE};
use crate::config::{Compaction, ConfigError, HistoryConfig};

/// The range of `size` and of `quota`. Pages and the results of transactions are read from the
/// history, so it cannot be switched off.
const SIZE_BYTES: RangeInclusive<u64> = 64 * KIBIBYTE..=1024 * GIBIBYTE;

pub(super) fn read(root: &Table<'_>) -> Result<HistoryConfig, ConfigError> {
    let mut config = history_table(&root.table("history", &HISTORY_KEYS)?)?;
    let quota = root.table("limits", &LIMITS_KEYS)?.size("quota", SIZE_BYTES)?;
    config.quota_bytes = quota.or(config.quota_bytes);
    Ok(config)
}

fn history_table(history: &Table<'_>) -> Result<HistoryConfig, ConfigError> {
    match history.text("compaction")? {
        None | Some("auto") => automatic(history),
        Some("clients") => by_clients(history),
        Some(other) => {
            let problem = format!("compaction cannot be \"{other}\"");
            let remedy = "use \"auto\", or \"clients\" if a client such as Kubernetes compacts";
            Err(history.error("compaction", problem, remedy))
        }
    }
}

fn automatic(history: &Table<'_>) -> Result<HistoryConfig, ConfigError> {
    let defaults = HistoryConfig::default();
    let age = |text: &str| units::age(text).filter(|age| age.as_secs() >= 1);
    let remedy = "use an integer with the unit s, m, h or d, such as \"7d\"; the minimum is \"1s\"";
    let grace_remedy = "use an integer with the unit ms, s, m or h, such as \"30s\"";
    Ok(HistoryConfig {
        grace: history.quantity("grace", units::age, grace_remedy)?.unwrap_or(defaults.grace),
        age_max: history.quantity("age", age, remedy)?.unwrap_or(defaults.age_max),
        bytes_max: history.size("size", SIZE_BYTES)?.unwrap_or(defaults.bytes_max),
        revisions_max: history.number("revisions", 1..=u64::MAX)?,
        revisions_delay: history
            .quantity("revisions_delay", units::age, grace_remedy)?
            .unwrap_or_default(),
        ..defaults
    })
}

fn by_clients(history: &Table<'_>) -> Result<HistoryConfig, ConfigError> {
    if let Some(key) = history.entries.keys().find(|key| **key != "compaction") {
        let problem = format!("\"{key}\" has no effect with compaction = \"clients\"");
        let remedy = "set compaction = \"auto\", or remove the key; `quota` in [limits] also \
                      bounds the history";
        return Err(history.error(key, problem, remedy));
    }
    Ok(HistoryConfig {
        compaction: Compaction::Clients,
        quota_bytes: Some(CLIENTS_QUOTA_BYTES),
        ..HistoryConfig::default()
    })
}
