//! Reads `[audit]`.

use super::{Table, tls};
use crate::config::units::{GIBIBYTE, MEBIBYTE};
use crate::config::{AuditConfig, ConfigError};

pub(super) fn read(audit: &Table<'_>) -> Result<AuditConfig, ConfigError> {
    let file = tls::path(audit, "file")?;
    if let Some(key) = audit.entries.keys().next().filter(|_| file.is_none()) {
        let problem = format!("\"{key}\" in audit requires \"file\"");
        return Err(audit.error(key, problem, "name the file of the audit log"));
    }
    let bytes_max = audit.size("size", MEBIBYTE..=1024 * GIBIBYTE)?;
    Ok(AuditConfig {
        file,
        bytes_max: bytes_max.unwrap_or(AuditConfig::default().bytes_max),
        read_prefixes: audit.list("read_prefixes")?.into_iter().map(String::from).collect(),
    })
}
