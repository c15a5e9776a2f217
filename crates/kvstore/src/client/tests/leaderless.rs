//! Servers that have no leader, while others may have one.

use super::*;
use crate::wire::admin::{Changed, MemberChange};
use crate::wire::response::{Member, MemberKind};
use std::cell::{Cell, RefCell};

fn no_leader() -> Response {
    Response::Error(ErrorReply::no_leader(candidate(), None))
}

/// A voter, as another server lists it.
fn voter(server: &Fake, kind: MemberKind) -> Member {
    Member {
        id: server.id.to_owned(),
        address: server.address.clone(),
        incarnation: 1,
        kind,
        matched: None,
        heard_ms_ago: None,
        feed: None,
        sending: None,
    }
}

/// Answers questions about the server itself, and returns the next other one.
async fn next_asked(peer: &mut Peer, server: &Fake, role: ServerRole, term: u64) -> (u64, Request) {
    loop {
        match peer.request().await {
            (id, Request::Status(_)) => peer.answer(id, server.status(role, term)).await,
            other => return other,
        }
    }
}

fn command_of(request: &Request) -> &Bytes {
    let Request::Write(write) = request else { panic!("not a write but {request:?}") };
    &write.command
}

#[tokio::test]
async fn all_others_are_asked_for_the_same_write_before_one_is_asked_again() {
    let servers = [Fake::start("s1").await, Fake::start("s2").await, Fake::start("s3").await];
    let client = client(&[&servers[0], &servers[1], &servers[2]], PATIENCE);
    let script = async {
        let mut first = servers[0].accept().await;
        let (id, asked) = first.write().await;
        first.answer(id, no_leader()).await;
        let mut peers = vec![first];
        for server in &servers[1..] {
            let mut peer = server.accept().await;
            let (id, again) = peer.write().await;
            assert_eq!(again.command, asked.command);
            peer.answer(id, no_leader()).await;
            peers.push(peer);
        }
        let (id, again) = peers[0].write().await;
        assert_eq!(again.command, asked.command);
        peers[0].answer(id, done()).await;
    };
    let (written, ()) = tokio::join!(client.set("a", "1"), script);
    assert_eq!(written, Ok(done()));
}

#[tokio::test]
async fn what_was_refused_shortly_before_the_end_is_not_put_in_doubt_by_another_attempt() {
    let (s1, s2) = (Fake::start("s1").await, Fake::start("s2").await);
    let client = client(&[&s1, &s2], SHORT);
    let script = async {
        let refuses = async {
            let mut peer = s1.accept().await;
            let (id, _) = peer.write().await;
            tokio::time::sleep(SHORT * 5 / 6).await;
            peer.answer(id, no_leader()).await;
            peer.answer_all(|_| s1.status(ServerRole::Candidate, 9)).await;
        };
        let keeps = async {
            let mut peer = s2.accept().await;
            next_asked(&mut peer, &s2, ServerRole::Candidate, 9).await;
            std::future::pending::<()>().await;
        };
        tokio::join!(refuses, keeps)
    };
    tokio::select! {
        written = client.set("a", "1") => {
            let error = written.unwrap_err();
            assert!(matches!(error, ClientError::NoLeader { .. }), "{error:?}");
        }
        _ = script => panic!("the client has left"),
    }
}

#[tokio::test]
async fn a_request_that_a_server_keeps_is_repeated_where_another_one_leads() {
    for ask_for in ["a write", "a read"] {
        let (s1, s2) = (Fake::start("s1").await, Fake::start("s2").await);
        let client = client(&[&s1, &s2], PATIENCE);
        let script = async {
            let mut kept = s1.accept().await;
            let (_, first) = kept.request().await;
            let cut_off = kept.answer_all(|_| s1.status(ServerRole::Candidate, 9));
            let leading = async {
                let mut leader = s2.accept().await;
                let (id, again) = next_asked(&mut leader, &s2, ServerRole::Leader, 7).await;
                match ask_for {
                    "a write" => {
                        assert_eq!(command_of(&again), command_of(&first), "it is the same write");
                        leader.answer(id, done()).await;
                    }
                    _ => leader.answer(id, value("4")).await,
                }
                std::future::pending::<()>().await;
            };
            tokio::join!(cut_off, leading)
        };
        let story = async {
            match ask_for {
                "a write" => assert_eq!(client.set("a", "1").await, Ok(done())),
                _ => assert_eq!(client.get("a").await, Ok(value("4"))),
            }
        };
        tokio::select! {
            () = story => {}
            _ = script => panic!("the client has left"),
        }
    }
}

#[tokio::test]
async fn what_was_left_at_a_server_may_still_happen_though_all_others_refuse() {
    let (s1, s2) = (Fake::start("s1").await, Fake::start("s2").await);
    let client = client(&[&s1, &s2], Duration::from_secs(3));
    let script = async {
        let mut kept = s1.accept().await;
        kept.request().await;
        let keeps = async {
            while let (id, Request::Status(_)) = kept.request().await {
                kept.answer(id, s1.status(ServerRole::Follower, 6)).await;
            }
            std::future::pending::<()>().await;
        };
        let full = ErrorReply::nothing_happened(ErrorCode::NoSpace, "no space");
        let refuses = async {
            let mut leader = s2.accept().await;
            let (id, _) = next_asked(&mut leader, &s2, ServerRole::Leader, 7).await;
            leader.answer(id, Response::Error(full)).await;
            std::future::pending::<()>().await;
        };
        tokio::join!(keeps, refuses)
    };
    tokio::select! {
        written = client.set("a", "1") => {
            let error = written.unwrap_err();
            let ClientError::Unknown { sent_to, why, .. } = &error else { panic!("{error:?}") };
            assert_eq!((&sent_to[..], why.as_str()), (&["s1".to_owned()][..], "no space"));
        }
        _ = script => panic!("the client has left"),
    }
}

#[tokio::test]
async fn a_change_of_members_that_a_server_keeps_is_asked_of_nobody_else() {
    let (s1, s2) = (Fake::start("s1").await, Fake::start("s2").await);
    let client = client(&[&s1, &s2], PATIENCE);
    let script = async {
        let mut peer = s1.accept().await;
        let (id, asked) = peer.request().await;
        assert!(matches!(asked, Request::Change(_)), "{asked:?}");
        // By the third sign of life a write would have been repeated elsewhere.
        for _ in 0..3 {
            let (question, asked) = peer.request().await;
            assert!(matches!(asked, Request::Status(_)), "{asked:?}");
            peer.answer(question, s1.status(ServerRole::Leader, 6)).await;
        }
        peer.answer(id, Response::Changed(Changed { commit: 41 })).await;
        assert!(s2.is_left_alone().await);
    };
    let change = client.change_members(MemberChange::Remove { id: "s3".to_owned() });
    let (changed, ()) = tokio::join!(change, script);
    assert_eq!(changed, Ok(Changed { commit: 41 }));
}

#[tokio::test]
async fn a_follower_that_names_a_leader_which_is_none_is_not_flooded() {
    let (s1, s2) = (Fake::start("s1").await, Fake::start("s2").await);
    let client = client(&[&s1, &s2], SHORT);
    let asked = Cell::new(0);
    let count = |answer: Response| {
        asked.set(asked.get() + 1);
        answer
    };
    let script = async {
        let former = async { s1.accept().await.answer_all(|_| count(no_leader())).await };
        let follower =
            async { s2.accept().await.answer_all(|_| count(not_leader(Some(&s1)))).await };
        tokio::join!(former, follower)
    };
    tokio::select! {
        written = client.set("a", "1") => assert!(written.unwrap_err().is_definite()),
        _ = script => panic!("the client has left"),
    }
    assert!(asked.get() < 40, "asked {} times in {SHORT:?}", asked.get());
}

#[tokio::test]
async fn the_members_are_counted_and_not_the_servers_that_were_given() {
    let (s1, s2) = (Fake::start("s1").await, Fake::start("s2").await);
    let (s3, removed) = (Fake::start("s3").await, Fake::start("s4").await);
    let client = client(&[&s1, &s2, &removed], SHORT);
    let asked = RefCell::new(Vec::new());
    let answer = |server: &Fake, request: Request| {
        if !matches!(request, Request::Status(_)) {
            return no_leader();
        }
        asked.borrow_mut().push(server.id);
        let Response::Status(mut report) = server.status(ServerRole::Follower, 6) else { panic!() };
        report.members = [&s1, &s2, &s3].map(|it| voter(it, MemberKind::Voter)).into();
        report.warnings.push("its disk is slow".to_owned());
        if server.id == removed.id {
            (report.role, report.commit) = (ServerRole::Removed, 0);
            report.members.push(voter(&removed, MemberKind::Voter));
        }
        Response::Status(report)
    };
    let serve = async |server: &Fake| {
        let peer = server.accept().await;
        peer.answer_all(|request| answer(server, request)).await;
    };
    let script = async { tokio::join!(serve(&s1), serve(&s2), serve(&removed)) };
    let error = tokio::select! {
        written = client.set("a", "1") => written.unwrap_err(),
        _ = script => panic!("the client has left"),
    };
    let text = error.to_string();
    let head = "no leader: 2 of 3 servers reachable, but none was elected\n";
    assert!(text.starts_with(head), "{text}");
    assert!(!text.contains("s4"), "{text}");
    assert_eq!(client.why_no_leader(), ["s1: its disk is slow", "s2: its disk is slow"]);
}
