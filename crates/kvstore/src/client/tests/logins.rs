//! When a client logs in, and what it concludes from a denial.

use super::*;
use crate::store::auth::{AuthError, Privilege};
use crate::wire::auth::{AuthFailure, AuthResponse, Login};
use crate::wire::frame::{FRAME_BYTES_MAX, Kind, Message};
use crate::{Error, ErrorKind};

const DENIED: AuthError = AuthError::PermissionDenied(Privilege::Write);

async fn set_as_ana(server: &Fake) -> Result<(), Error> {
    let builder = crate::Client::builder().endpoints([server.endpoint()]).timeout(PATIENCE);
    builder.login("ana", "secret").build()?.set("a", "1").await.map(drop)
}

/// Accepts a connection, and returns it with the ID of its login.
async fn accept_login(server: &Fake) -> (Peer, u64) {
    let mut peer = server.accept().await;
    let frame = peer.frame(FRAME_BYTES_MAX).await.unwrap();
    assert_eq!(frame.kind, Kind::LOGIN, "the login is the first request");
    assert_eq!(Login::decode_body(&frame.body).unwrap().user, "ana");
    (peer, frame.request_id)
}

/// Accepts a connection and its login, and returns its first write.
async fn accept_write(server: &Fake) -> (Peer, u64, Write) {
    let (mut peer, id) = accept_login(server).await;
    peer.send(&AuthResponse::Done, id).await;
    let (id, write) = peer.write().await;
    (peer, id, write)
}

fn failure(error: AuthError) -> AuthFailure {
    AuthFailure { error, outcome: RequestOutcome::NothingHappened }
}

#[tokio::test]
async fn a_wrong_password_is_tried_once() {
    let s1 = Fake::start("s1").await;
    let script = async {
        let (mut peer, id) = accept_login(&s1).await;
        peer.send(&failure(AuthError::WrongPassword), id).await;
    };
    let (result, ()) = tokio::join!(set_as_ana(&s1), script);
    assert_eq!(result.unwrap_err().kind(), ErrorKind::Unauthenticated);
    assert!(s1.is_left_alone().await);
}

#[tokio::test]
async fn an_unauthenticated_write_is_retried_after_one_new_login() {
    let s1 = Fake::start("s1").await;
    let script = async {
        let (mut first, id, write) = accept_write(&s1).await;
        first.send(&failure(AuthError::InvalidLogin), id).await;
        let (mut second, id, retry) = accept_write(&s1).await;
        assert_eq!(write.command, retry.command);
        second.send(&failure(AuthError::InvalidLogin), id).await;
        (first, second)
    };
    let (result, _peers) = tokio::join!(set_as_ana(&s1), script);
    assert_eq!(result.unwrap_err().auth_error(), Some(AuthError::InvalidLogin));
    assert!(s1.is_left_alone().await);
}

#[tokio::test]
async fn a_denied_write_is_not_applied_unless_an_earlier_attempt_may_have_been() {
    for (lost_attempts, kind) in [(0, ErrorKind::PermissionDenied), (1, ErrorKind::Unknown)] {
        let s1 = Fake::start("s1").await;
        let script = async {
            for _ in 0..lost_attempts {
                drop(accept_write(&s1).await);
            }
            let (mut peer, id, _) = accept_write(&s1).await;
            peer.send(&failure(DENIED), id).await;
            peer
        };
        let (result, _peer) = tokio::join!(set_as_ana(&s1), script);
        let error = result.unwrap_err();
        assert_eq!((error.kind(), error.is_retryable()), (kind, false), "{error}");
    }
}

#[tokio::test]
async fn a_lost_write_stays_unknown_if_the_next_login_fails() {
    let s1 = Fake::start("s1").await;
    let script = async {
        drop(accept_write(&s1).await);
        let (mut peer, id) = accept_login(&s1).await;
        peer.send(&failure(AuthError::WrongPassword), id).await;
    };
    let (result, ()) = tokio::join!(set_as_ana(&s1), script);
    assert_eq!(result.unwrap_err().kind(), ErrorKind::Unknown);
}

#[tokio::test]
async fn a_follower_is_not_flooded_while_the_leader_checks_the_password() {
    let (s1, s2) = (Fake::start("s1").await, Fake::start("s2").await);
    let mut writes = 0;
    let script = async {
        let (mut follower, mut id, _) = accept_write(&s1).await;
        loop {
            writes += 1;
            follower.answer(id, not_leader(Some(&s2))).await;
            id = follower.write().await.0;
        }
    };
    let leader = async {
        let _login = accept_login(&s2).await;
        tokio::time::sleep(Duration::from_millis(300)).await;
    };
    tokio::select! {
        result = set_as_ana(&s1) => panic!("the write has ended: {result:?}"),
        never = script => never,
        () = leader => {}
    }
    assert!(writes < 100, "the follower got {writes} writes");
}

#[test]
fn the_kind_of_an_error_does_not_depend_on_its_text() {
    let kind = |code, text: &str| {
        let (text, server) = (text.to_owned(), "s1".to_owned());
        Error::from(ClientError::Refused { code, text, server, leader: None }).kind()
    };
    let error = AuthError::LoginRequired;
    assert_eq!(kind(ErrorCode::Auth(error), "other words"), ErrorKind::Unauthenticated);
    assert_eq!(kind(ErrorCode::Invalid, &error.to_string()), ErrorKind::Refused);
}
