//! Refuses to start a server that would ignore a variable such as `KVCTL_TLS_CLIENT_CA`. The
//! operator would believe that the server is protected.

use kvstore::config::plain_tables;

use crate::failure::Failure;

/// The tables of the configuration that restrict or record access.
const TABLES: [&str; 4] = ["audit", "auth", "http", "tls"];

/// Fails for the first of these ignored variables that names such a table, or any existing key.
pub(crate) fn refuse(
    ignored: impl IntoIterator<Item = impl AsRef<str>>,
    remedy: impl Fn(&str) -> String,
) -> Result<(), Failure> {
    for name in ignored {
        let name = name.as_ref();
        let Some(rest) = name.strip_prefix("KVCTL_").map(str::to_ascii_lowercase) else { continue };
        let (table, key) = rest.split_once('_').unwrap_or((&rest, ""));
        let is_key = plain_tables().any(|(name, keys)| name == table && keys.contains(&key));
        if is_key || TABLES.contains(&table) && !is_service_link(name) {
            let problem = format!("{name} is set, but this server would ignore it");
            return Err(Failure::usage(problem).hint(format!("remove it, and {}", remedy(table))));
        }
    }
    Ok(())
}

/// Whether Kubernetes may have set the variable for a Service with a name such as `kvctl-http`.
fn is_service_link(name: &str) -> bool {
    name.ends_with("_SERVICE_HOST") || name.ends_with("_PORT") || name.contains("_PORT_")
}
