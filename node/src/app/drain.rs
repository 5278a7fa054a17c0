//! Giving up what a node has while others can still take it: connections, then slots.
//!
//! Order: readiness off and the leave announced, the delay, no new sessions, connections told to leave at a pace, requests
//! for sessions of other nodes brought to their end, slots waited for.
//!
//! Invariants: every step but the handover of slots (`handover`) has a fixed time limit, and a more urgent order shortens the running
//! step; slots move from the moment the other nodes see the drain, so most are gone when the last connection is; the log gets one
//! line of progress per second.

use std::{cell::Cell, convert::Infallible, time::Duration};

use protocol::engine::session::CloseReason;
use tokio::time::{Instant, MissedTickBehavior, interval_at, sleep, sleep_until, timeout};

use super::handover::{self, Wait, has_heirs};
use crate::{
    api::DrainState,
    cluster::shedder::Shedder,
    shard::context::Context,
    state::{health::Fact, shutdown::Urgency},
    util::{clock, pace::Pace},
};

/// Time beyond the drain window for the last connections to go.
const DRAIN_GRACE: Duration = Duration::from_secs(3);
/// How long after its last slot has gone a node is there to be asked who is present: owners ask within a second.
const PRESENCE_SETTLE: Duration = Duration::from_millis(1_500);
/// How long requests of other nodes' sessions may take to end when all else has.
const REQUESTS_MAX: Duration = Duration::from_secs(2);
/// How long the store may take to catch up before it is closed, which takes its time once more.
const STORE_MAX: Duration = Duration::from_secs(5);
/// How often something is done, and how often that is logged.
const STEP: Duration = Duration::from_millis(50);
const LOG_PAUSE: Duration = Duration::from_secs(1);

/// Gives up connections and slots, and logs the progress.
///
/// # Errors
/// The node stops waiting while it has the only copy of some history, or `drain.grace` runs out.
pub(super) async fn leave(context: &Context) -> anyhow::Result<()> {
    let (gone, wait) = (Cell::new(None), Wait::begin(context));
    telling(context, &gone, async {
        announce(context).await;
        close_connections(context).await;
        end_requests(context).await;
        context.departure.note(|report| report.state = DrainState::HandingOver);
        if wait.until_handed_over(context).await? {
            note_gone(&gone, Some(0));
            settle(context, &gone).await;
        }
        Ok(())
    })
    .await
}

/// Waits until what was acknowledged is on its way to the disk, as long as that may take.
pub(super) async fn write_out(context: &Context) {
    context.departure.note(|report| report.state = DrainState::Storing);
    let written = async {
        while context.store.stats().queue_bytes > 0 {
            sleep(STEP).await;
        }
    };
    telling(context, &Cell::new(None), async {
        if timeout(STORE_MAX, written).await.is_err() {
            tracing::error!(
                bytes = context.store.stats().queue_bytes,
                "the store is slow; it is closed with this unwritten"
            );
        }
    })
    .await;
}

/// Does it, with a line of the log every second.
async fn telling<T>(context: &Context, gone: &Cell<Option<Instant>>, work: impl Future<Output = T>) -> T {
    tokio::select! {
        biased;
        outcome = work => outcome,
        never = say(context, gone) => match never {},
    }
}

async fn say(context: &Context, gone: &Cell<Option<Instant>>) -> Infallible {
    let mut second = interval_at(Instant::now() + LOG_PAUSE, LOG_PAUSE);
    second.set_missed_tick_behavior(MissedTickBehavior::Delay);
    let mut told = context.departure.told();
    loop {
        second.tick().await;
        let before = std::mem::replace(&mut told, context.departure.told());
        let remaining = remaining(context);
        let slots = timeout(LOG_PAUSE / 2, handover::state(context)).await.ok().map(|handover| handover.held);
        note_gone(gone, slots);
        context.departure.note(|report| {
            (report.remaining, report.rate, report.slots) = (remaining as u64, (told - before) as u64, slots);
        });
        let report = context.departure.report();
        let requests = context.departure.carried().requests();
        let bytes = context.store.stats().queue_bytes;
        tracing::info!(
            state = report.state.as_str(),
            remaining,
            rate = report.rate,
            eta = %format_args!("{}s", report.eta_ms.div_ceil(1_000)),
            slots,
            requests,
            store_bytes = bytes,
            "draining"
        );
    }
}

/// Readiness off and the leave announced; new sessions until the delay is over.
async fn announce(context: &Context) {
    context.health.set(Fact::Draining, true);
    context.metrics.draining.set(1);
    let drain = context.settings().config.drain.clone();
    let total = remaining(context);
    tracing::info!(connections = total, window = ?drain.window, delay = ?drain.delay, "draining begins");
    context.departure.note(|report| {
        (report.state, report.total, report.remaining) = (DrainState::Announced, total as u64, total as u64);
    });
    if let Some(mesh) = &context.mesh {
        mesh.drain().await;
    }
    tokio::select! {
        () = sleep(drain.delay) => {}
        () = context.departure.reaches(Urgency::AtOnce) => {}
    }
    context.departure.stop_accepting();
}

/// Tells every connection to leave, at a pace that spreads them over the drain window, and waits until they are gone.
async fn close_connections(context: &Context) {
    let window = context.settings().config.drain.window;
    let total = remaining(context);
    context.departure.note(|report| (report.state, report.total) = (DrainState::Closing, total as u64));
    let mut shedder = Shedder::new(context, CloseReason::Draining).await;
    let mut pace = Pace::new(total, window, clock::now());
    let (mut ends, mut hurried) = (Instant::now() + window, false);
    while remaining(context) > 0 {
        let left = ends.saturating_duration_since(Instant::now());
        context.departure.note(|report| report.eta_ms = u64::try_from(left.as_millis()).unwrap_or(u64::MAX));
        let now = Instant::now();
        if now >= ends + DRAIN_GRACE {
            tracing::warn!(remaining = remaining(context), "some connections did not close in time and are dropped");
            return;
        }
        if !hurried && let Some(why) = hurry(context) {
            tracing::warn!(why, remaining = remaining(context), "connections are closed at once");
            (ends, hurried) = (now, true);
        }
        let due = if now >= ends + DRAIN_GRACE / 3 || hurried { usize::MAX } else { pace.due(clock::now()) };
        let told = shedder.shed(context, due).await;
        context.departure.note_told(told);
        if due < usize::MAX {
            pace.give_back(due.saturating_sub(told));
        }
        tokio::select! {
            () = sleep(STEP) => {}
            () = context.departure.reaches(Urgency::AtOnce), if !hurried => {}
        }
    }
    context.departure.note(|report| report.eta_ms = 0);
}

/// Why the pace serves nobody.
fn hurry(context: &Context) -> Option<&'static str> {
    if context.departure.urgency() >= Urgency::AtOnce {
        return Some("it was asked for");
    }
    (!has_heirs(context))
        .then_some("no other node is there to take them, and they can come back only after the next start")
}

/// Polls of other nodes' sessions that wait here are handed back, and what else is carried comes to its end.
async fn end_requests(context: &Context) {
    context.departure.last_call().cancel();
    let ended = async {
        while context.departure.carried().requests() > 0 {
            sleep(STEP).await;
        }
    };
    if timeout(REQUESTS_MAX, ended).await.is_err() {
        tracing::warn!(
            requests = context.departure.carried().requests(),
            "requests for sessions of other nodes are cut off"
        );
    }
}

/// Connections of clients to this node.
fn remaining(context: &Context) -> usize {
    let remaining = context.open_connections() + context.departure.carried().websockets();
    context.metrics.drain_remaining_connections.set(i64::try_from(remaining).unwrap_or(i64::MAX));
    remaining
}

/// Notes since when no slot is left.
fn note_gone(gone: &Cell<Option<Instant>>, held: Option<u32>) {
    match held {
        Some(0) => gone.set(gone.get().or_else(|| Some(Instant::now()))),
        Some(_) => gone.set(None),
        None => {}
    }
}

/// A new owner asks the nodes who is present, and must hear of us that nobody is: else members that left would be ghosts.
async fn settle(context: &Context, gone: &Cell<Option<Instant>>) {
    if context.departure.told() > 0
        && let Some(gone) = gone.get()
    {
        tokio::select! {
            () = sleep_until(gone + PRESENCE_SETTLE) => {}
            () = context.departure.reaches(Urgency::Abandoned) => {}
        }
    }
}
