//! Writes that have a name before they are sent, against a server with a store.

use super::*;
use crate::inline::InlineStore;
use crate::store::{SessionLimits, Store, StoreLimits};
use std::cell::{Cell, RefCell};

struct Machine {
    store: RefCell<Store>,
    index: Cell<u64>,
    /// Writes that are refused before they are proposed.
    refuse: Cell<u32>,
}

impl Machine {
    fn new(limits: StoreLimits) -> Machine {
        Machine {
            store: RefCell::new(Store::new(limits)),
            index: Cell::new(100),
            refuse: Cell::new(0),
        }
    }

    async fn serve(&self, s1: &Fake) {
        s1.accept().await.answer_all(|request| self.answer(s1, request)).await;
    }

    fn answer(&self, s1: &Fake, request: Request) -> Response {
        let Request::Write(write) = request else { return s1.status(ServerRole::Leader, 1) };
        if self.refuse.get() > 0 {
            self.refuse.set(self.refuse.get() - 1);
            let full = ErrorReply::nothing_happened(ErrorCode::Overloaded, "too much to do");
            return Response::Error(full);
        }
        self.index.set(self.index.get() + 1);
        self.store
            .borrow_mut()
            .apply(self.index.get(), &write.command)
            .unwrap()
            .reply()
            .unwrap()
            .into()
    }
}

fn named(id: RequestId) -> WriteOptions {
    WriteOptions { request: Some(id), timeout: None }
}

const A: Operation<'static> = Operation::Set { key: b"a", value: b"1", condition: Condition::None };

#[tokio::test]
async fn a_client_may_name_every_write() {
    let s1 = Fake::start("s1").await;
    let client = client(&[&s1], PATIENCE);
    let machine = Machine::new(StoreLimits::default());
    let story = async {
        for n in 1..=5000 {
            let id = client.reserve_request().await.unwrap();
            if let Err(error) = client.write(A, named(id)).await {
                panic!("write {n}: definite={} {error}", error.is_definite());
            }
        }
    };
    tokio::select! { () = story => {} () = machine.serve(&s1) => panic!("left") }
}

#[tokio::test]
async fn a_name_that_is_used_twice_at_a_time_does_not_hide_a_write() {
    let s1 = Fake::start("s1").await;
    let client = client(&[&s1], PATIENCE);
    let machine = Machine::new(StoreLimits::default());
    let story = async {
        let id = client.reserve_request().await.unwrap();
        machine.refuse.set(1);
        let other = async {
            tokio::time::sleep(Duration::from_millis(5)).await;
            client.write(A, named(id)).await.unwrap();
            client.set("b", "1").await.unwrap();
        };
        let (first, ()) = tokio::join!(client.write(A, named(id)), other);
        first
    };
    let first = tokio::select! { it = story => it, () = machine.serve(&s1) => panic!("left") };
    assert!(first.is_ok() || !first.unwrap_err().is_definite(), "it was applied");
}

#[tokio::test]
async fn a_name_that_another_process_used_first_does_not_hide_its_write() {
    let s1 = Fake::start("s1").await;
    let owner = client(&[&s1], PATIENCE);
    let worker = client(&[&s1], PATIENCE);
    let mut limits = StoreLimits::default();
    limits.sessions.sessions_max = 1;
    let machine = Machine::new(limits);
    let story = async {
        let id = owner.reserve_request().await.unwrap();
        worker.write(A, named(id)).await.unwrap();
        worker.set("b", "1").await.unwrap();
        owner.write(A, named(id)).await
    };
    let served = async { tokio::join!(machine.serve(&s1), machine.serve(&s1)) };
    let owned = tokio::select! { it = story => it, _ = served => panic!("left") };
    assert!(owned.is_ok() || !owned.unwrap_err().is_definite(), "it was applied");
}

#[tokio::test]
async fn a_name_outlives_a_refusal() {
    let s1 = Fake::start("s1").await;
    let client = client(&[&s1], SHORT);
    let machine = Machine::new(StoreLimits::default());
    let story = async {
        let id = client.reserve_request().await.unwrap();
        machine.refuse.set(1000);
        let refused = client.write(A, named(id)).await.unwrap_err();
        assert!(refused.is_definite(), "{refused:?}");
        machine.refuse.set(0);
        client.set("b", "1").await.unwrap();
        client.set("b", "2").await.unwrap();
        client.write(A, named(id)).await
    };
    let again = tokio::select! { it = story => it, () = machine.serve(&s1) => panic!("left") };
    again.unwrap();
}

/// Runs a story of one client against a store with the default limits.
async fn with_store(story: impl AsyncFnOnce(&Client, &Machine)) {
    let s1 = Fake::start("s1").await;
    let (client, machine) = (client(&[&s1], PATIENCE), Machine::new(StoreLimits::default()));
    tokio::select! { () = story(&client, &machine) => {} () = machine.serve(&s1) => panic!("left") }
}

fn window() -> u64 {
    SessionLimits::default().session_window_max
}

#[tokio::test]
async fn a_completed_write_keeps_its_reply_for_exactly_one_window() {
    with_store(async |client, machine| {
        let session_bytes = || machine.store.borrow().size().session_bytes;
        client.set("b", "1").await.unwrap();
        let plain_bytes = session_bytes();
        let id = client.reserve_request().await.unwrap();
        let original = client.write(A, named(id)).await.unwrap();
        for _ in 1..window() {
            client.set("b", "1").await.unwrap();
        }
        // A retry that completes does not end the guarantee either.
        for _ in 0..2 {
            assert_eq!(client.write(A, named(id)).await.unwrap(), original);
        }
        assert_eq!(client.unknown_writes(), []);
        assert_eq!(session_bytes() / 1024, 384, "the size that docs/reference/LIMITS.md states");

        client.set("b", "1").await.unwrap();
        assert_eq!(session_bytes(), plain_bytes, "the store has discarded the replies");
        let late = client.write(A, named(id)).await.unwrap_err();
        assert!(!late.is_definite() && late.to_string().contains("ID has expired"), "{late}");
        assert_eq!(machine.store.borrow().get(b"a").unwrap().state.version, 1);
    })
    .await;
}

#[tokio::test]
async fn a_retry_is_accepted_although_the_store_has_not_seen_the_window_move() {
    with_store(async |client, _| {
        client.set("b", "1").await.unwrap();
        let mut ids = Vec::new();
        for _ in 0..2 * window() {
            ids.push(client.reserve_request().await.unwrap());
        }
        // The tag is that of another process, which knows only the ID.
        let (oldest, newest) = (ids[ids.len() / 2], ids[ids.len() - 1]);
        for id in [newest, oldest] {
            drop(client.inner.sessions.take_reserved(&id).expect("it is still valid"));
            client.write(A, named(id)).await.unwrap();
        }
    })
    .await;
}

#[tokio::test]
async fn a_mistyped_sequence_does_not_stop_the_writes_of_its_session() {
    with_store(async |client, machine| {
        let id = client.reserve_request().await.unwrap();
        let mistyped = RequestId { sequence: u64::MAX, ..id };
        client.write(A, named(mistyped)).await.unwrap();
        client.set("b", "1").await.unwrap();
        assert_eq!(machine.store.borrow().get(b"b").unwrap().state.version, 1);
    })
    .await;
}
