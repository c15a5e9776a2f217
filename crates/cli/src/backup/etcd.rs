//! Recognizes etcd, which never responds to the handshake of kvctl's protocol.

use std::time::Duration;

use futures_util::future::join_all;
use kvstore::client::TlsProblem;
use kvstore::{Error, ErrorKind};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpStream;
use tokio::time::timeout;

use crate::context::CommandContext;
use crate::exit::Exit;
use crate::failure::Failure;

const PROBE_TIMEOUT: Duration = Duration::from_secs(2);
const RESPONSE_BYTES_MAX: u64 = 4096;
const ADVICE: &str = "back up etcd with `etcdctl snapshot save`, or replace it with kvctl first";

async fn reports_version_of_etcd(address: &str) -> std::io::Result<bool> {
    let address = address.trim_start_matches("http://");
    let (mut stream, mut response) = (TcpStream::connect(address).await?, Vec::new());
    stream.write_all(b"GET /version HTTP/1.0\r\n\r\n").await?;
    stream.take(RESPONSE_BYTES_MAX).read_to_end(&mut response).await?;
    Ok(String::from_utf8_lossy(&response).contains("\"etcdserver\""))
}

/// Explains the failure of the first request, if the servers are or may be etcd.
pub(super) async fn explain(error: Error, context: &CommandContext) -> Failure {
    let conditions = || error.servers().iter().map(|server| &server.condition);
    let mut tls_failures = conditions().filter_map(|condition| condition.tls_failure());
    let failure = match error.kind() {
        // Service units may treat the exit code of a refusal as final.
        ErrorKind::Refused => Failure::from(error.clone()).with_exit(Exit::Unreachable),
        _ => error.clone().into(),
    };
    // With TLS, etcd and kvctl's own HTTP address refuse the protocol in the same way.
    if tls_failures.any(|(problem, _)| problem == TlsProblem::OtherProtocol) {
        return failure.hint(format!("if this is etcd, it has no continuous backup; {ADVICE}"));
    } else if !conditions().any(|condition| condition.is_timeout()) {
        return failure;
    }
    let probes = context.servers().iter().map(async |server| {
        let probed = timeout(PROBE_TIMEOUT, reports_version_of_etcd(&server.address)).await;
        matches!(probed, Ok(Ok(true))).then_some(&server.address)
    });
    let Some(address) = join_all(probes).await.into_iter().flatten().next() else { return failure };
    Failure::new(
        Exit::Unreachable,
        format!("{address} is etcd, or a takeover is still waiting there"),
    )
    .detail("a continuous backup reads the Raft log, which only kvctl serves")
    .hint(ADVICE)
}
