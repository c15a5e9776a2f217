//! Transactions that only read are retried like reads.

use super::*;
use crate::wire::frame::{FRAME_BYTES_MAX, Kind};

fn application_client(server: &Fake, timeout: Duration) -> crate::Client {
    crate::Client::builder().endpoints([server.endpoint()]).timeout(timeout).build().unwrap()
}

#[tokio::test]
async fn silence_is_a_timeout_and_never_an_unknown_outcome() {
    let s1 = Fake::start("s1").await;
    let client = application_client(&s1, Duration::from_secs(1));
    let script = async {
        let mut peer = s1.accept().await;
        while peer.frame(FRAME_BYTES_MAX).await.unwrap().kind != Kind::READ_TXN {}
        peer
    };
    let (done, _peer) = tokio::join!(client.txn().into_future(), script);
    assert_eq!(done.unwrap_err().kind(), crate::ErrorKind::TimedOut);
}
