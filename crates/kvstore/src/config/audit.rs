//! The settings of the audit log.

use super::PathTemplate;
use super::units::MEBIBYTE;

/// `[audit]`.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct AuditConfig {
    /// The file. Without one, there is no audit log.
    pub file: Option<PathTemplate>,
    /// The size of that file and its predecessor together.
    pub bytes_max: u64,
    /// Reads are logged if they cover a key with one of these prefixes.
    pub read_prefixes: Vec<String>,
}

impl Default for AuditConfig {
    fn default() -> AuditConfig {
        AuditConfig { file: None, bytes_max: 256 * MEBIBYTE, read_prefixes: Vec::new() }
    }
}
