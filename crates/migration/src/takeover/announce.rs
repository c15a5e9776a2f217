//! Tells the result of the takeover to the members that are replaced later. Most of them request
//! it first, but one that cannot dial the others depends on this.

use std::time::Duration;

use futures_util::future::join_all;
use tokio::time::sleep;

use super::directory::Directory;
use super::error::Error;
use super::launch::{Flags, Identity, Options};
use super::messages::{Peer, Record, Request};
use super::peers::{Peers, Seen};

const INTERVAL: Duration = Duration::from_secs(1);

/// A finished takeover in which some members may not have taken part.
pub struct Announcement {
    directory: Directory,
    record: Record,
    peers: Peers,
}

impl Announcement {
    /// Returns `None` if there was no takeover, or all members have run a server since.
    pub fn new(options: &Options, flags: &dyn Flags) -> Result<Option<Announcement>, Error> {
        let directory = options.directory();
        let record = directory.read_record()?.filter(|_| !directory.has_final_fence());
        let Some(record) = record.filter(|it| it.members.len() > 1) else { return Ok(None) };
        let peers = Peers::new(&flags.load_tls(&Identity::of(&record), &options.data)?);
        Ok(Some(Announcement { directory, record, peers }))
    }

    /// Returns once all members know the result.
    pub async fn run(self) {
        let Announcement { directory, record, peers } = &self;
        let Some(plan) = &record.decided else { return };
        let tell = async |peer: &Peer| {
            while !directory.has_final_fence() {
                match peers.probe(peer, record).await {
                    Seen::Decided(_) => return,
                    Seen::Waiting(_) => {
                        peers.call(peer, plan.origin, Request::Decided(plan.clone())).await;
                    }
                    Seen::Absent(_) | Seen::Etcd | Seen::Conflict(_) => {}
                }
                sleep(INTERVAL).await;
            }
        };
        join_all(plan.members.iter().filter(|peer| peer.id != record.me()).map(tell)).await;
    }
}
