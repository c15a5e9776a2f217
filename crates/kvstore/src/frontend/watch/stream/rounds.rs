//! The task that serves the watch streams of one worker. It works in rounds, each on one view.

use std::time::{Duration, Instant};

use tokio::task::yield_now;
use tokio::time::sleep;

use super::hub::StreamHub;
use super::page::PageReader;
use super::registry::{EARLIER_VIEW_AGE_MAX, Need, Registry};
use crate::frontend::handle::Handle;
use crate::frontend::views::release;
use crate::store::View;

/// The hub yields to the other tasks of its thread after this time. It also limits a stream's turn.
const SLICE_MAX: Duration = Duration::from_millis(2);

/// After a round in which watches got more pages than this, revisions share their responses. A
/// response costs the server and the client several times as much as one more event in it.
const UNCROWDED_WATCHES_MAX: u32 = 32;

/// The pause after a round: for each stream or watch that was served, and at most. With many
/// watches, each response then carries more events, and writes to the store keep their rate.
const PAUSE_PER_TURN: Duration = Duration::from_micros(60);
const PAUSE_MAX: Duration = Duration::from_millis(20);

/// Timers have a resolution of one millisecond. Shorter pauses add up until they reach it.
const PAUSE_MIN: Duration = Duration::from_millis(1);

/// A wait for a write is renewed after this time, which fails on a server that was removed.
const WAIT_MAX: Duration = Duration::from_secs(1);

/// Serves streams forever.
pub(in crate::frontend) async fn run(handle: Handle) {
    let hub = handle.stream_hub();
    let (mut next_round, mut served) = (Instant::now(), 0);
    loop {
        let has_work = hub.has_work.notified();
        if hub.update(|registry| registry.remove_ended(Instant::now() + SLICE_MAX)) {
            yield_now().await;
        }
        for view in hub.update(Registry::take_unused_views) {
            release(view, EARLIER_VIEW_AGE_MAX);
        }
        let view = match hub.update(|registry| (registry.next_need(), registry.has_work())) {
            (Need::Nothing, false) => {
                has_work.await;
                continue;
            }
            (Need::Revision(revision), false) => tokio::select! {
                biased;
                view = handle.view_at_least(revision, WAIT_MAX) => view,
                () = has_work => continue,
            },
            _ => handle.current_view().await,
        };
        let began = Instant::now();
        let pause = match view {
            Ok(view) => {
                let pause = round(hub, &view, &mut served).await;
                release(view, began.elapsed());
                pause
            }
            Err(error) => {
                hub.update(|registry| registry.end_all(&error));
                Duration::ZERO
            }
        };
        let now = Instant::now();
        next_round = next_round.max(now) + pause;
        if next_round >= now + PAUSE_MIN {
            sleep(next_round - now).await;
        }
    }
}

/// Gives a turn to each stream that has work, and returns the pause to follow. `served` is the
/// number of pages that watches got in the latest round.
async fn round(hub: &StreamHub, view: &View, served: &mut u32) -> Duration {
    let mut slice_end = Instant::now() + SLICE_MAX;
    let (turns, earlier, memory) = hub.update(|registry| registry.begin_round(view));
    let mut reader = PageReader::new(view, &earlier, memory);
    reader.is_crowded = *served > UNCROWDED_WATCHES_MAX;
    for _ in 0..turns {
        if Instant::now() >= slice_end {
            yield_now().await;
            slice_end = Instant::now() + SLICE_MAX;
        }
        hub.update(|registry| registry.take_turn(&mut reader, Instant::now() + SLICE_MAX));
    }
    *served = reader.served;
    let work = reader.served.max(turns.try_into().unwrap_or(u32::MAX));
    match reader.can_read() {
        true => PAUSE_PER_TURN.saturating_mul(work).min(PAUSE_MAX),
        false => PAUSE_MAX,
    }
}
