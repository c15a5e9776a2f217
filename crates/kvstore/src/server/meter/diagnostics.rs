//! A server's part of a support bundle. The event loop only provides a [`DiagnosticSource`], and
//! the worker that serves the request builds the report.

use std::sync::Arc;

use crate::metrics::{DiagnosticSource, FromMetrics};
use crate::server::settings::Settings;
use crate::server::state::Server;
use crate::wire::diagnostics::DiagnosticReport;

impl Server {
    /// Returns `None` while the store may still allow what the cluster forbids, as after a restart.
    pub(super) fn diagnostic_source(&mut self) -> Option<DiagnosticSource> {
        if self.local.replica().is_some() {
            self.local.check_auth_is_caught_up().ok()?;
        }
        let source = self.meter.diagnostics.get_or_insert_with(|| {
            let (settings, logger) =
                (running_settings(&self.settings), self.events.logger().clone());
            let render = self.settings.render_metrics.clone();
            FromMetrics(Arc::new(move |metrics, watches| DiagnosticReport {
                settings: settings.clone(),
                metrics: render.as_ref().and_then(|it| it.0(metrics, watches)).unwrap_or_default(),
                events: logger.redacted_events(),
            }))
        });
        Some(source.clone())
    }
}

/// The settings of the configuration, with what the command line and the defaults have replaced.
fn running_settings(settings: &Settings) -> Vec<(String, Option<String>)> {
    let id = settings.id.as_str();
    let configured = settings.config.settings(Some(id)).into_iter();
    let mut all = Vec::from_iter(configured.map(|it| (it.name, it.value)));
    let actual = [
        ("cluster".to_owned(), settings.initial_cluster.clone()),
        (format!("server.{id}.addr"), settings.initial_address.clone()),
        (format!("server.{id}.listen"), settings.listen.join(", ")),
        (format!("server.{id}.http"), settings.client_urls.join(", ")),
        ("node.data".to_owned(), settings.data_path().display().to_string()),
        ("node.io_threads".to_owned(), settings.io_threads().to_string()),
    ];
    for (name, value) in actual {
        let value = Some(value).filter(|value| !value.is_empty());
        match all.iter_mut().find(|(other, _)| *other == name) {
            Some((_, configured)) => *configured = value,
            None => all.push((name, value)),
        }
    }
    for (name, value) in &mut all {
        if let Some(value) = value.as_mut().filter(|value| is_private(name, value)) {
            "(omitted)".clone_into(value);
        }
    }
    all
}

/// Prefixes are parts of keys, and common names are users. Secrets are set as paths of files, but a
/// URL may have one.
fn is_private(name: &str, value: &str) -> bool {
    let has_login = value.contains("://") && value.contains('@');
    name.ends_with("prefixes") || name.ends_with("allowed_cns") || has_login
}

#[cfg(test)]
mod tests {
    use super::is_private;

    #[test]
    fn settings_with_user_names_are_private() {
        assert!(is_private("tls.allowed_cns", "root, ana"));
        assert!(is_private("tls.peer.allowed_cns", "ana"));
        assert!(!is_private("tls.allowed_hosts", "kv1.internal"));
    }
}
