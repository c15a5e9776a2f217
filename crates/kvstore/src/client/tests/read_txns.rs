//! Transactions that only read: they are retried like reads, and use the log only where they must.

use super::*;
use crate::store::FeatureLevel;
use crate::store::txn::{Branch, ResultsPage, TxnOutcome};
use crate::wire::frame::{FRAME_BYTES_MAX, HANDSHAKE_FRAME_BYTES_MAX, Kind};
use crate::wire::query::StoreAnswer;
use crate::wire::{PROTOCOL_VERSION_LEVELS, Welcome};

fn application_client(server: &Fake, timeout: Duration) -> crate::Client {
    crate::Client::builder().endpoints([server.endpoint()]).timeout(timeout).build().unwrap()
}

fn evaluated() -> Response {
    let outcome = TxnOutcome { revision: Revision(7), branch: Branch::Then, wrote: false };
    Response::Store(Box::new(StoreAnswer::Txn(outcome, Ok(ResultsPage::default()))))
}

#[tokio::test]
async fn an_older_server_gets_the_transaction_as_a_write() {
    let s1 = Fake::start("s1").await;
    let client = application_client(&s1, PATIENCE);
    let script = async {
        let mut peer = s1.accept_silently().await;
        peer.frame(HANDSHAKE_FRAME_BYTES_MAX).await.unwrap();
        let (version, level) = (PROTOCOL_VERSION_LEVELS, FeatureLevel::LEASES);
        peer.send(&Welcome { version, level, ..s1.welcome() }, 0).await;
        let (id, _) = peer.write().await;
        peer.answer(id, evaluated()).await;
        peer
    };
    let (done, _peer) = tokio::join!(client.txn().into_future(), script);
    assert_eq!(done.unwrap().revision, Revision(7));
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
