//! The part of `status` about the servers' certificates.

use kvstore::Client;
use kvstore::client::ClusterStatus;
use kvstore::clock::utc_time;
use kvstore::wire::tls::CertificateExpiry;
use serde_json::{Value, json};

use super::each_server::ask_each;

/// The certificates of each server of a status, in its order.
pub(super) struct Certificates(Vec<Option<Vec<CertificateExpiry>>>);

impl Certificates {
    pub(super) async fn request(client: &Client, status: &ClusterStatus) -> Certificates {
        let request =
            |client: Client, it| async move { client.cluster().certificates_of(&it).await };
        let servers = ask_each(client, status, request).await;
        Certificates(servers.into_iter().map(Option::flatten).collect())
    }

    /// The lines below the table: for each server, when its own certificates and its CAs expire.
    pub(super) fn lines(&self, status: &ClusterStatus) -> Vec<String> {
        let lines = status.servers.iter().zip(&self.0).filter_map(|(server, files)| {
            let first = |is_ca| {
                let files = files.iter().flatten().filter(|it| it.used_as.is_ca() == is_ca);
                files.map(|it| it.not_after).min().map(utc_time)
            };
            let (id, own, ca) = (&server.report.as_ref().ok()?.node, first(false)?, first(true)?);
            Some(format!("{id} certificate expires {own}   CA expires {ca}"))
        });
        lines.collect()
    }

    /// The certificates of the server at this position, if it has reported them.
    pub(super) fn json(&self, server: usize) -> Option<Value> {
        let file = |it: &CertificateExpiry| {
            json!({
                "use": it.used_as.name(),
                "file": it.file,
                "expires": utc_time(it.not_after),
                "expires_unix": it.not_after,
            })
        };
        Some(self.0.get(server)?.as_ref()?.iter().map(file).collect())
    }
}
