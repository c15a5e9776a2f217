//! Follow-up requests to the servers of a status.

use kvstore::client::ClusterStatus;
use kvstore::{Client, Endpoint};

/// Sends a request to every server at once, and returns the results in the order of the status. A
/// server that has not responded to the status is skipped, so that it causes only one timeout.
pub(super) async fn ask_each<T: Send + 'static, F: Future<Output = T> + Send + 'static>(
    client: &Client,
    status: &ClusterStatus,
    request: impl Fn(Client, Endpoint) -> F,
) -> Vec<Option<T>> {
    let tasks = status.servers.iter().map(|server| {
        let spawn = || tokio::spawn(request(client.clone(), server.endpoint.clone()));
        server.report.is_ok().then(spawn)
    });
    let mut results = Vec::new();
    for task in tasks.collect::<Vec<_>>() {
        results.push(match task {
            Some(task) => task.await.ok(),
            None => None,
        });
    }
    results
}
