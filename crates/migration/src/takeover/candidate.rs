//! One attempt of this member to get a plan decided.

use std::fs::File;
use std::io;
use std::os::fd::OwnedFd;
use std::sync::Arc;
use std::time::Duration;

use futures_util::StreamExt;
use futures_util::future::join_all;
use futures_util::stream::FuturesUnordered;
use kvstore::server::Staging;
use kvstore::store::Store;
use raft::takeover::{Ballot, Campaign};
use tokio::sync::OnceCell;
use tokio::task::spawn_blocking;
use tokio::time::{sleep, timeout};

use super::error::Error;
use super::messages::{CHECKPOINT, Peer, Plan, Request, Vote};
use super::peers::Peers;
use super::states::States;
use super::voter::Voter;

/// An upload is abandoned after this time, plus a second for each MiB.
const UPLOAD_TIMEOUT: Duration = Duration::from_secs(30);
/// A member that misses the announcement learns the result from its next probe.
const ANNOUNCE_TIMEOUT: Duration = Duration::from_millis(200);
const PRESENCE_INTERVAL: Duration = Duration::from_millis(200);

pub(super) struct Candidate<'a> {
    pub(super) voter: &'a Voter,
    pub(super) peers: &'a Peers,
    /// The members whose votes it requests.
    pub(super) partners: Vec<Peer>,
    pub(super) campaign: Campaign,
}

impl Candidate<'_> {
    /// Runs the ballot. The inner error says why nothing was decided.
    pub(super) async fn run(mut self, own: Option<Plan>) -> Result<Result<(), String>, Error> {
        let Candidate { voter, peers, .. } = self;
        let (ballot, me, origin) =
            (self.campaign.ballot, voter.record().me(), voter.record().origin);
        let partners = std::mem::take(&mut self.partners);
        let prepare = Request::Prepare(ballot, self.campaign.rank, voter.record().accepted_end());
        let ask = async |peer| (peer, peers.call(peer, origin, prepare.clone()).await);
        let mut votes: FuturesUnordered<_> = partners.iter().map(ask).collect();
        let mut promised = Vec::new();
        while !self.campaign.may_propose() {
            let Some((peer, vote)) = votes.next().await else {
                return Ok(Err("too few members have agreed".to_owned()));
            };
            if let Some(vote) = vote.filter(|vote| vote.is_granted) {
                self.campaign.on_promise(peer.id);
                promised.push((peer, vote));
            }
        }
        let has_earlier_release = promised.iter().any(|(_, vote)| vote.values_through.is_none());
        let Some(plan) = self.accept_own(own, has_earlier_release).await? else {
            return Ok(Err("another member has begun a later attempt".to_owned()));
        };
        self.campaign.on_accept(me);
        // A member whose promise comes late gets the state too, and can stand in for another.
        let late =
            votes.filter_map(async |(peer, vote)| Some((peer, vote.filter(|it| it.is_granted)?)));
        let promised = futures_util::stream::iter(promised).chain(late);
        let store = OnceCell::new();
        let proposals = promised.map(async |(peer, vote)| {
            (peer, propose((voter, peers), (peer, vote), ballot, (&plan, &store)).await)
        });
        let mut results = std::pin::pin!(proposals.buffer_unordered(partners.len().max(1)));
        let mut problems = Vec::new();
        while !self.campaign.is_decided() {
            match results.next().await {
                Some((peer, Ok(()))) => self.campaign.on_accept(peer.id),
                Some((peer, Err(why))) => {
                    problems.push(format!("{} has not stored the data: {why}", peer.name))
                }
                None => return Ok(Err(problems.join("; "))),
            }
        }
        voter.learn(&plan)?;
        let announce = |peer| peers.call(peer, origin, Request::Decided(plan.clone()));
        let _ = timeout(ANNOUNCE_TIMEOUT, join_all(partners.iter().map(announce))).await;
        Ok(Ok(()))
    }

    /// Accepts the plan that this member must propose, unless it has promised a later ballot.
    async fn accept_own(
        &self,
        own: Option<Plan>,
        has_earlier_release: bool,
    ) -> Result<Option<Plan>, Error> {
        let accepted = self.voter.record().acceptor.accepted().cloned();
        let (states, ballot) = (Arc::clone(&self.voter.states), self.campaign.ballot);
        let plan = match (accepted, own) {
            (Some(plan), _) => plan,
            // That release would ignore the reservations.
            (None, Some(own)) if has_earlier_release && own.reserved.is_empty() => {
                off_thread(move || states.save_self_contained(&own)).await?
            }
            (None, Some(own)) => off_thread(move || states.save(&own).map(|()| own)).await?,
            (None, None) => return Ok(None),
        };
        self.voter.update(|record| record.acceptor.accept(ballot, plan.clone()).then_some(plan))
    }
}

/// Gives the plan and its state to a member that has promised. All uploads share `store`, because
/// the memory may suffice for only one copy.
async fn propose(
    (voter, peers): (&Voter, &Peers),
    (peer, vote): (&Peer, Vote),
    ballot: Ballot,
    (plan, store): (&Plan, &OnceCell<Store>),
) -> Result<(), String> {
    if vote.accepted != Some(plan.id) {
        let (target, state, bytes) = open_state(voter, (plan, store), vote).await?;
        let limit = Duration::from_secs(bytes >> 20);
        let has_left = async {
            while peers.waiting().iter().any(|(other, _)| other.id == peer.id) {
                sleep(PRESENCE_INTERVAL).await;
            }
        };
        let uploaded = tokio::select! {
            uploaded = peers.upload(peer, &target, state) => Some(uploaded),
            _ = timeout(UPLOAD_TIMEOUT + limit, has_left) => None,
        };
        uploaded.ok_or("it has stopped responding")?.map_err(|error| error.to_string())?;
    }
    match peers.call(peer, plan.origin, Request::Accept(ballot, plan.clone())).await {
        Some(vote) if vote.is_granted => Ok(()),
        Some(_) => Err("it has refused this attempt".to_owned()),
        None => Err("it does not respond".to_owned()),
    }
}

/// The last part of the path to which a state is uploaded, that state, and its largest size.
async fn open_state(
    voter: &Voter,
    (plan, store): (&Plan, &OnceCell<Store>),
    vote: Vote,
) -> Result<(String, File, u64), String> {
    if !plan.has_checkpoints() {
        let file = File::open(voter.directory.state(plan.id)).map_err(|it| it.to_string())?;
        return Ok((format!("{:x}", plan.id), file, plan.state.bytes));
    }
    let through = vote.values_through.ok_or("it needs the same release of kvctl as this member")?;
    let load = || {
        let (states, plan) = (Arc::clone(&voter.states), plan.clone());
        off_thread(move || states.load(&plan))
    };
    let store = store.get_or_try_init(load).await.map_err(|error| error.to_string())?;
    let (plan, store) = (plan.clone(), store.clone());
    let (reader, mut writer) = io::pipe().map_err(|error| error.to_string())?;
    let bytes = Staging::sent_bytes_max(&store);
    // After an error the stream is incomplete, which the other member reports.
    spawn_blocking(move || States::send((&plan, &store), through, &mut writer));
    Ok((CHECKPOINT.to_owned(), OwnedFd::from(reader).into(), bytes))
}

/// Runs blocking work so that the ports are served meanwhile.
pub(super) async fn off_thread<T: Send + 'static>(
    work: impl FnOnce() -> Result<T, Error> + Send + 'static,
) -> Result<T, Error> {
    spawn_blocking(work).await.map_err(Error::system)?
}
