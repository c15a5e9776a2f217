//! The expiry of the server's certificates, in the text format of Prometheus.

use std::time::Duration;

use kvstore::frontend::Handle;
use kvstore::service::{Admin, Caller, Inspection, Operation, Report, ResponseBody};

const NAME: &str = "kvctl_certificate_expiry_timestamp_seconds";
const TIMEOUT: Duration = Duration::from_secs(2);

/// One sample for each file of certificates; nothing without TLS. It needs no login, so it omits
/// the paths.
pub(crate) async fn render(handle: &Handle) -> String {
    let inspect = Operation::Admin(Box::new(Admin::Inspect(Inspection::Certificates)));
    let response = handle.call(Caller::Server, inspect, TIMEOUT).await;
    let Ok(ResponseBody::Report(report)) = response.map(|response| response.body) else {
        return String::new();
    };
    match *report {
        Report::Certificates(files) if !files.0.is_empty() => {
            let samples = files.0.iter().map(|file| {
                format!("{NAME}{{use=\"{}\"}} {}\n", file.used_as.name(), file.not_after)
            });
            let samples: String = samples.collect();
            format!("# HELP {NAME} When a certificate expires.\n# TYPE {NAME} gauge\n{samples}")
        }
        _ => String::new(),
    }
}
