//! The memory limits of watch streams. The tests use the watch hub directly, which reaches them
//! without sending hundreds of megabytes through a socket.

use std::future::poll_fn;

use kvstore::frontend::Handle;
use kvstore::frontend::stream::{Command, EventFormat, Notice, Refused, WatchOptions, WatchStream};
use kvstore::service::Caller;
use kvstore::service::ServiceError;
use kvstore::store::Keys;
use kvstore::store::watch::WatchFilter;
use kvstore::testing::Cluster;

use crate::http_cluster::LIMIT;

/// Every event takes 4 MiB.
const LARGE_EVENTS: EventFormat =
    EventFormat { name: "large", append: |_, out| out.append(&mut vec![0; 4 << 20]) };

async fn server() -> (Cluster, Handle) {
    let cluster = Cluster::start(1).unwrap();
    cluster.client().set("ready", "").await.unwrap();
    let handle = cluster.handle("s1").unwrap();
    (cluster, handle)
}

async fn next(stream: &WatchStream) -> Result<Notice, ServiceError> {
    let notice = tokio::time::timeout(LIMIT, poll_fn(|context| stream.poll_front(context))).await;
    notice.unwrap().inspect(|_| stream.pop())
}

async fn create(stream: &WatchStream, keys: Keys) -> Notice {
    let filter = WatchFilter { keys, puts: true, deletes: true, previous: false };
    let (id, start) = (None, None);
    let options = WatchOptions { id, filter, start, wants_ticks: false, accepts_fragments: false };
    stream.send(Command::Create(options));
    next(stream).await.unwrap()
}

#[tokio::test]
async fn streams_with_too_many_watches_leave_room_for_small_ones() {
    let (_cluster, handle) = server().await;
    let limit = (64 << 20) * kvstore::memory_limit::scale() as usize;
    let large = Keys::Key(vec![b'k'; limit / 8 - 512].into());
    let streams = [(); 4].map(|()| WatchStream::open(&handle, Caller::Anonymous, &LARGE_EVENTS));
    for (stream, expected) in streams.iter().zip([8, 8, 8, 0]) {
        for _ in 0..expected {
            assert!(matches!(create(stream, large.clone()).await, Notice::Created(..)));
        }
        let refused = create(stream, large.clone()).await;
        assert!(matches!(refused, Notice::Refused(Refused::TooManyWatches, _)), "{refused:?}");
    }
    assert!(matches!(create(&streams[3], "small".into()).await, Notice::Created(..)));
    let [first, .., last] = &streams;
    first.send(Command::Cancel(0));
    first.send(Command::Cancel(1));
    for _ in 0..2 {
        assert!(matches!(next(first).await, Ok(Notice::Canceled(..))));
    }
    assert!(matches!(create(last, large).await, Notice::Created(..)));
}

#[tokio::test]
async fn unread_streams_end_at_the_memory_limit_unless_they_share_their_events() {
    let (cluster, handle) = server().await;
    let open = || WatchStream::open(&handle, Caller::Anonymous, &LARGE_EVENTS);
    let (client, reading) = (cluster.client(), open());
    create(&reading, "later".into()).await;
    let (sharing, separate) = ([(); 40].map(|()| open()), [(); 40].map(|()| open()));
    for (number, (sharing, separate)) in sharing.iter().zip(&separate).enumerate() {
        create(sharing, "shared".into()).await;
        create(separate, Keys::Range("separate".into(), Some(format!("sf{number}").into()))).await;
    }

    client.set("shared", "").await.unwrap();
    client.set("later", "").await.unwrap();
    assert!(matches!(next(&reading).await, Ok(Notice::Events(_))));
    for stream in &sharing {
        assert!(matches!(next(stream).await, Ok(Notice::Events(_))));
    }

    client.set("separate", "").await.unwrap();
    // After this command, the next write falls into a later round than the unread events.
    create(&reading, "other".into()).await;
    client.set("later", "").await.unwrap();
    assert!(matches!(next(&reading).await, Ok(Notice::Events(_))));
    let error = next(&separate[0]).await.unwrap_err();
    assert!(error.to_string().contains("does not read"), "{error}");
}
