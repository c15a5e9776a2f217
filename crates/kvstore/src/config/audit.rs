//! The settings of the audit log.

use super::PathTemplate;
use super::units::MEBIBYTE;

/// `[audit]`.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct AuditConfig {
    /// `audit.file`: The path of the audit log. Without it, no audit log is written.
    pub file: Option<PathTemplate>,
    /// `audit.size`: The maximum size of that file and its predecessor together.
    pub bytes_max: u64,
    /// `audit.read_prefixes`: Reads and watches of keys with these prefixes are also logged.
    pub read_prefixes: Vec<String>,
}

impl Default for AuditConfig {
    fn default() -> AuditConfig {
        AuditConfig { file: None, bytes_max: 256 * MEBIBYTE, read_prefixes: Vec::new() }
    }
}
