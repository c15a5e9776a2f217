//! How a client follows servers that are moved, added, replaced or removed.

use super::*;
use crate::client::server_pool::refresh_members;
use crate::wire::response::{Member, MemberKind, StatusReport};
use std::sync::{Arc, Mutex};
use tokio::task::{JoinHandle, JoinSet};

/// A fake server that responds to status requests with a report that the test can change, and to
/// reads with its own address.
struct Running {
    fake: Arc<Fake>,
    report: Arc<Mutex<StatusReport>>,
    status_requests: tokio::sync::watch::Receiver<u32>,
    task: JoinHandle<()>,
}

impl Running {
    async fn start(id: &'static str) -> Running {
        Running::serve(Fake::start(id).await)
    }

    fn serve(fake: Fake) -> Running {
        let Response::Status(report) = fake.status(ServerRole::Leader, 7) else { panic!() };
        let (fake, report) = (Arc::new(fake), Arc::new(Mutex::new(*report)));
        let (count, status_requests) = tokio::sync::watch::channel(0);
        let (server, status) = (Arc::clone(&fake), Arc::clone(&report));
        let address = Bytes::from(fake.address.clone());
        let respond = move |request| match request {
            Request::Status(_) => {
                count.send_modify(|count| *count += 1);
                Response::Status(Box::new(status.lock().unwrap().clone()))
            }
            _ => {
                let mut read = value("");
                read.found.as_mut().unwrap().value = address.clone();
                read.into()
            }
        };
        let task = tokio::spawn(async move {
            let mut connections = JoinSet::new();
            loop {
                connections.spawn(server.accept().await.answer_all(respond.clone()));
            }
        });
        Running { fake, report, status_requests, task }
    }

    fn endpoint(&self) -> Endpoint {
        self.fake.endpoint()
    }

    /// From now on, the server reports these members at this commit index.
    fn lists(&self, commit: u64, members: &[Endpoint]) {
        let member = |endpoint: &Endpoint| Member {
            id: endpoint.id.clone().unwrap(),
            address: endpoint.address.clone(),
            incarnation: 1,
            kind: MemberKind::Voter,
            matched: None,
            heard_ms_ago: None,
            feed: None,
            sending: None,
        };
        let mut report = self.report.lock().unwrap();
        (report.commit, report.last) = (commit, commit);
        report.members = members.iter().map(member).collect();
    }

    fn change(&self, change: impl FnOnce(&mut StatusReport)) {
        change(&mut self.report.lock().unwrap());
    }

    fn status_requests(&self) -> u32 {
        *self.status_requests.borrow()
    }

    async fn stop(mut self) {
        self.task.abort();
        let _ = (&mut self.task).await;
    }
}

fn transport(endpoints: &[Endpoint], redirect: Redirect) -> Transport {
    let endpoints = endpoints.to_vec();
    Transport::new(Settings { endpoints, redirect, timeout: PATIENCE, ..Settings::default() })
        .unwrap()
}

async fn refresh(client: &Transport) {
    refresh_members(&Arc::downgrade(&client.inner.pool)).await;
}

/// The address of the server that serves a read.
async fn served_by(client: &Transport) -> String {
    let read = client.read("a".into(), Consistency::Linearizable, None).await.unwrap();
    let (value, _) = found_by_get(read).unwrap();
    String::from_utf8(value.found.unwrap().value.to_vec()).unwrap()
}

/// An endpoint that the test never connects to.
fn unused(number: u64) -> Endpoint {
    Endpoint { id: Some(format!("n{number}")), address: "127.0.0.1:0".to_owned() }
}

#[tokio::test]
async fn an_idle_client_learns_the_members_unless_it_is_pinned() {
    let (s1, s2, pinned_to) =
        (Running::start("s1").await, Running::start("s2").await, Running::start("s3").await);
    s1.lists(50, &[s1.endpoint(), s2.endpoint()]);
    let pinned = transport(&[pinned_to.endpoint()], Redirect::Never);
    let client = transport(&[s1.endpoint()], Redirect::Follow);
    served_by(&pinned).await;
    served_by(&client).await;
    let learned = async {
        while client.endpoints().len() < 2 {
            tokio::time::sleep(Duration::from_millis(10)).await;
        }
    };
    tokio::time::timeout(PATIENCE, learned).await.expect("the client must learn of s2");
    assert_eq!(pinned_to.status_requests(), 0);
    assert_eq!(s2.status_requests(), 0, "one up-to-date server is enough");
    s1.stop().await;
    assert_eq!(served_by(&client).await, s2.fake.address);
}

#[tokio::test]
async fn a_moved_server_is_used_at_its_new_address_and_its_configured_one_is_kept() {
    let (old, new) = (Running::start("s1").await, Running::start("s1").await);
    let client = transport(&[old.endpoint()], Redirect::Follow);
    old.lists(50, &[old.endpoint(), new.endpoint()]);
    refresh(&client).await;
    assert_eq!(served_by(&client).await, old.fake.address);
    old.lists(51, &[new.endpoint()]);
    refresh(&client).await;
    assert_eq!(client.endpoints(), [new.endpoint()]);
    assert_eq!(served_by(&client).await, new.fake.address);
    new.stop().await;
    assert_eq!(served_by(&client).await, old.fake.address);
}

#[tokio::test]
async fn a_configured_alias_is_used_until_its_server_is_replaced() {
    let (alias, listed) = (Running::start("s1").await, Running::start("s1").await);
    let client = transport(&[alias.endpoint()], Redirect::Follow);
    alias.lists(50, &[listed.endpoint()]);
    refresh(&client).await;
    assert_eq!(served_by(&client).await, alias.fake.address);
    alias.change(|report| report.members[0].incarnation = 2);
    refresh(&client).await;
    assert_eq!(served_by(&client).await, listed.fake.address);
}

#[tokio::test]
async fn a_redirect_leads_to_the_new_address_of_a_configured_server() {
    let (s1, old, new) =
        (Fake::start("s1").await, Fake::start("s2").await, Fake::start("s2").await);
    // The old address accepts connections but never responds.
    let client = client(&[&s1, &old], PATIENCE);
    let follower = async { s1.accept().await.answer_all(|_| not_leader(Some(&new))).await };
    let leader = async { new.accept().await.answer_all(|_| done().into()).await };
    tokio::select! {
        written = client.set("a", "1") => assert_eq!(written, Ok(done())),
        _ = async { tokio::join!(follower, leader) } => panic!("the client has disconnected"),
    }
}

#[tokio::test]
async fn an_outdated_member_list_displaces_nothing() {
    let (s1, s2) = (Running::start("s1").await, Running::start("s2").await);
    let client = transport(&[s1.endpoint()], Redirect::Follow);
    s1.lists(50, &[s1.endpoint(), s2.endpoint()]);
    refresh(&client).await;
    let former = Endpoint { address: unused(0).address, ..s2.endpoint() };
    s1.lists(49, &[s1.endpoint(), former, unused(1)]);
    refresh(&client).await;
    assert_eq!(client.endpoints(), [s1.endpoint(), s2.endpoint()]);
}

#[tokio::test]
async fn a_server_without_a_leader_is_not_the_only_source() {
    for role in [ServerRole::Removed, ServerRole::PreCandidate, ServerRole::Learner] {
        let (s1, s2) = (Running::start("s1").await, Running::start("s2").await);
        let client = transport(&[s1.endpoint()], Redirect::Follow);
        s1.lists(50, &[s1.endpoint(), s2.endpoint()]);
        refresh(&client).await;
        s1.change(|report| report.role = role);
        s2.lists(60, &[s2.endpoint(), unused(1)]);
        refresh(&client).await;
        assert_eq!(client.endpoints(), [s1.endpoint(), s2.endpoint(), unused(1)], "{role}");
        let before = s1.status_requests();
        refresh(&client).await;
        assert_eq!(s1.status_requests(), before, "s2 is the source from now on");
    }
}

#[tokio::test]
async fn addresses_of_another_cluster_or_of_a_joining_server_are_not_adopted() {
    let s1 = Running::start("s1").await;
    let client = transport(&[s1.endpoint()], Redirect::Follow);
    s1.lists(50, &[s1.endpoint(), unused(1)]);
    s1.change(|report| report.members[1].kind = MemberKind::Joining);
    refresh(&client).await;
    for cluster_id in [None, Some([8; 16])] {
        s1.lists(60, &[s1.endpoint(), unused(2)]);
        s1.change(|report| report.cluster_id = cluster_id);
        refresh(&client).await;
    }
    client.cluster_status().await;
    assert_eq!(client.endpoints(), [s1.endpoint()]);
}

#[tokio::test]
async fn removed_members_are_forgotten_and_the_list_is_bounded() {
    let s1 = Running::start("s1").await;
    let client = transport(&[s1.endpoint()], Redirect::Follow);
    for number in 100..200 {
        s1.lists(number, &[s1.endpoint(), unused(number)]);
        refresh(&client).await;
        assert_eq!(client.endpoints(), [s1.endpoint(), unused(number)]);
    }
    s1.lists(200, &(0..100).map(unused).collect::<Vec<_>>());
    refresh(&client).await;
    assert_eq!((client.endpoints().len(), &client.endpoints()[0]), (65, &s1.endpoint()));
}

#[tokio::test]
async fn a_server_that_is_known_under_two_addresses_has_one_status() {
    let (s1, alias, listed) =
        (Running::start("s1").await, Running::start("s2").await, Running::start("s2").await);
    let client = transport(&[s1.endpoint(), alias.fake.address.clone().into()], Redirect::Follow);
    s1.lists(50, &[s1.endpoint(), listed.endpoint()]);
    refresh(&client).await;
    let servers = client.cluster_status().await.servers;
    let endpoints: Vec<Endpoint> = servers.into_iter().map(|server| server.endpoint).collect();
    assert_eq!(endpoints, [s1.endpoint(), alias.endpoint()]);
}
