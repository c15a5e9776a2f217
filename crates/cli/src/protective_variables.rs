//! Refuses to start a server that would ignore a variable such as `KVCTL_TLS_CLIENT_CA`. The
//! operator would believe that the server is protected.

use crate::failure::Failure;

/// The tables of the configuration that restrict or record access.
const TABLES: [&str; 4] = ["AUDIT", "AUTH", "HTTP", "TLS"];

/// Fails for the first of these ignored variables that names a key of such a table.
pub(crate) fn refuse(
    ignored: impl IntoIterator<Item = impl AsRef<str>>,
    remedy: impl Fn(&str) -> String,
) -> Result<(), Failure> {
    for name in ignored {
        let name = name.as_ref();
        if let Some((table, _)) = name.strip_prefix("KVCTL_").and_then(|it| it.split_once('_'))
            && TABLES.contains(&table)
            && !is_service_link(name)
        {
            let problem = format!("{name} is set, but this server would ignore it");
            let remedy = remedy(&table.to_ascii_lowercase());
            return Err(Failure::usage(problem).hint(format!("remove it, and {remedy}")));
        }
    }
    Ok(())
}

/// Whether Kubernetes may have set the variable for a Service with a name such as `kvctl-http`.
fn is_service_link(name: &str) -> bool {
    name.ends_with("_SERVICE_HOST") || name.ends_with("_PORT") || name.contains("_PORT_")
}
