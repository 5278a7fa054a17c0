//! The drain of a graceful shutdown: moves connections, then slots, to other nodes.
//!
//! The steps are:
//! 1. Fail readiness and announce the drain to the cluster.
//! 2. Wait for `drain.delay`, then refuse new sessions.
//! 3. Under `starling start`, let an application that stops itself do that. Then close the remaining connections, spread
//!    over `drain.window`, or over less time if they are few.
//! 4. Finish the requests that are being forwarded to the upstream or to other nodes.
//! 5. Wait for the slot handover.
//!
//! Invariants:
//! - Every step but the handover has a fixed time limit, and a more urgent shutdown request shortens the current step.
//! - Slots start moving as soon as the other nodes see the drain, so most are gone when the last connection closes.
//! - Progress is logged once per second.

use std::{cell::Cell, sync::Arc, time::Duration};

use protocol::engine::session::CloseReason;
use tokio::time::{Instant, MissedTickBehavior, interval_at, sleep, sleep_until, timeout};
use tokio_util::sync::CancellationToken;

use super::{
    handover::{self, HandoverWait, has_successors},
    last_pages, last_statuses,
    supervisor::Supervisor,
};
use crate::{
    api::DrainState,
    cluster::shedder::Shedder,
    config::NodeConfig,
    metrics::Transport,
    runtime::{clock, pace::Pace},
    shard::context::Context,
    state::{health::Condition, shutdown::Urgency},
};

/// The longest pause between two disconnects, so that a few connections do not take the whole `drain.window`.
const DISCONNECT_PAUSE_MAX: Duration = Duration::from_millis(100);
/// The extra time after the drain window for the last connections to close.
const DRAIN_GRACE: Duration = Duration::from_secs(3);
/// The time added to `DRAIN_GRACE` on a node with workers, where a closing connection still reads its client's input.
const LAST_INPUT_MAX: Duration = Duration::from_secs(3);
/// How long the last connections get to close after the drain window, on an instance without a persistent volume. It
/// replaces `DRAIN_GRACE` and `LAST_INPUT_MAX`, because such an instance may be killed within seconds.
const INSTANCE_GRACE: Duration = Duration::from_secs(1);
/// Under `starling start`, how long a drain waits for polling clients to fetch their last packets, after the workers'
/// last connection has closed.
const LAST_POLL_MAX: Duration = Duration::from_secs(1);
/// Under `starling start`, how long a draining cluster member waits for its HTTP keep-alive connections to end after a
/// response. Closing an idle one could fail a request that the load balancer is just sending.
const LAST_REUSE_MAX: Duration = Duration::from_secs(1);
/// How long the node stays up after handing over its last slot, to reply to the new owners' presence queries, which
/// arrive within a second.
const PRESENCE_SETTLE: Duration = Duration::from_millis(1_500);
/// How long forwarded requests have to finish after all connections have closed.
const REQUESTS_MAX: Duration = Duration::from_secs(2);
/// How long a shutdown waits for requests to `server.upstream` to finish. An event stream always takes this long.
const UPSTREAM_REQUESTS_MAX: Duration = Duration::from_secs(5);
/// The minimum time that requests forwarded to the application get to finish after the application has stopped, under
/// `starling start`.
const LAST_PAGES_MIN: Duration = Duration::from_millis(500);
/// How long to wait for the store's queue to empty before closing the store. Closing has a timeout of its own.
const STORE_MAX: Duration = Duration::from_secs(5);
/// The polling interval of the drain steps. `LOG_PAUSE` is the interval of the progress log.
const STEP: Duration = Duration::from_millis(50);
const LOG_PAUSE: Duration = Duration::from_secs(1);

/// Drains connections and slots, and logs the progress.
///
/// # Errors
/// The node stopped waiting while it had the only copy of some history, or `drain.grace` ran out.
pub(super) async fn leave(context: &Arc<Context>, application: &Supervisor) -> anyhow::Result<()> {
    let (gone, wait) = (Cell::new(None), HandoverWait::begin(context));
    with_progress_log(context, &gone, async {
        announce(context).await;
        if context.settings().config.has_application() {
            close_with_application(context, application).await;
        } else {
            close_connections(context).await;
            tokio::join!(end_requests(context), end_upstream_requests(context, UPSTREAM_REQUESTS_MAX));
        }
        context.shutdown.update_report(|report| report.state = DrainState::HandingOver);
        if wait.until_handed_over(context).await? {
            record_slots_gone(&gone, Some(0));
            wait_for_presence_queries(context, &gone).await;
        }
        Ok(())
    })
    .await
}

/// Under `starling start`, closes the connections and finishes the forwarded requests. The client port closes as soon
/// as neither a polling session nor the application needs it. The application's HTTP responses continue while it stops.
async fn close_with_application(context: &Arc<Context>, application: &Supervisor) {
    let sessions_ended = CancellationToken::new();
    #[expect(clippy::disallowed_methods, reason = "it outlasts the drain, and ends with the application's server")]
    tokio::spawn(last_pages::close_port(context.clone(), sessions_ended.clone()));
    let last_poll = async {
        while has_successors(context) || context.metrics.connections.of(Transport::Polling).get() > 0 {
            sleep(STEP).await;
        }
        sessions_ended.cancel();
    };
    // A polling session whose client never fetches its end must not delay the application's signal.
    let only_leftovers = async {
        while has_successors(context) || context.workers.links().iter().any(|link| link.connections() > 0) {
            sleep(STEP).await;
        }
        sleep(LAST_POLL_MAX).await;
    };
    tokio::join!(sessions_ended.run_until_cancelled(last_poll), async {
        let reuse_ends = Instant::now() + LAST_REUSE_MAX;
        let last_reuse = async || {
            while has_successors(context) && context.open_http_connections() > 0 && Instant::now() < reuse_ends {
                sleep(STEP).await;
            }
        };
        // The application must outlive its clients if it is to get their `offline` events.
        if application.is_plain(context) || (application.stops_itself(context) && !last_statuses::are_due(context)) {
            last_reuse().await;
            if has_successors(context) {
                context.shutdown.reuse_ended().cancel();
            }
            tokio::select! {
                biased;
                () = application.begin_stop(context) => {}
                () = context.shutdown.reaches(Urgency::AtOnce) => {}
            }
        }
        tokio::select! {
            () = close_connections(context) => {}
            () = only_leftovers => {}
        }
        last_reuse().await;
        end_requests(context).await;
        sessions_ended.cancel();
    });
}

/// Under `starling start`, waits until the HTTP responses of the stopped application have been relayed to their
/// clients, or a timeout has passed.
pub(super) async fn finish_pages(context: &Context, stop_began: Instant) {
    if context.settings().config.has_application() {
        let left = UPSTREAM_REQUESTS_MAX.saturating_sub(stop_began.elapsed());
        end_upstream_requests(context, left.max(LAST_PAGES_MIN)).await;
    }
}

/// Waits up to `STORE_MAX` for the store's write queue to empty.
pub(super) async fn flush_store(context: &Context) {
    context.shutdown.update_report(|report| report.state = DrainState::Storing);
    let written = async {
        while context.store.stats().queue_bytes > 0 {
            sleep(STEP).await;
        }
    };
    with_progress_log(context, &Cell::new(None), async {
        if timeout(STORE_MAX, written).await.is_err() {
            tracing::error!(
                bytes = context.store.stats().queue_bytes,
                "the store is slow; closing it with unwritten data"
            );
        }
    })
    .await;
}

/// Runs `work` while logging the drain's progress every second.
async fn with_progress_log<T>(context: &Context, gone: &Cell<Option<Instant>>, work: impl Future<Output = T>) -> T {
    tokio::select! {
        biased;
        outcome = work => outcome,
        never = log_progress(context, gone) => match never {},
    }
}

async fn log_progress(context: &Context, gone: &Cell<Option<Instant>>) -> ! {
    let mut second = interval_at(Instant::now() + LOG_PAUSE, LOG_PAUSE);
    second.set_missed_tick_behavior(MissedTickBehavior::Delay);
    let mut closed = context.shutdown.disconnected();
    loop {
        second.tick().await;
        let before = std::mem::replace(&mut closed, context.shutdown.disconnected());
        let remaining = remaining(context);
        let slots = timeout(LOG_PAUSE / 2, handover::state(context)).await.ok().map(|handover| handover.held);
        record_slots_gone(gone, slots);
        context.shutdown.update_report(|report| {
            (report.remaining, report.rate, report.slots) = (remaining as u64, (closed - before) as u64, slots);
        });
        let report = context.shutdown.report();
        let requests = context.shutdown.carried().requests();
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

/// Fails readiness, announces the drain, and keeps accepting new sessions until `drain.delay` has passed.
async fn announce(context: &Context) {
    context.health.set(Condition::Draining, true);
    context.metrics.draining.set(1);
    let drain = context.settings().config.drain.clone();
    let total = remaining(context);
    tracing::info!(connections = total, window = ?drain.window, delay = ?drain.delay, "draining begins");
    context.shutdown.update_report(|report| {
        (report.state, report.total, report.remaining) = (DrainState::Announced, total as u64, total as u64);
    });
    if let Some(mesh) = &context.mesh {
        mesh.drain().await;
    }
    tokio::select! {
        () = sleep(drain.delay) => {}
        () = context.shutdown.reaches(Urgency::AtOnce) => {}
    }
    context.shutdown.stop_accepting();
}

/// Closes all connections at a rate that spreads them over the drain window, and waits until they are gone.
async fn close_connections(context: &Context) {
    let total = remaining(context);
    let slowest = DISCONNECT_PAUSE_MAX.saturating_mul(u32::try_from(total).unwrap_or(u32::MAX));
    let window = context.settings().config.drain.window.min(slowest);
    context.shutdown.update_report(|report| (report.state, report.total) = (DrainState::Closing, total as u64));
    let mut shedder = Shedder::new(context, CloseReason::Draining, None).await;
    let mut pace = Pace::new(total, window, clock::now());
    let (mut ends, mut hurried) = (Instant::now() + window, false);
    let grace = closing_grace(&context.settings().config);
    while remaining(context) > 0 {
        let left = ends.saturating_duration_since(Instant::now());
        context.shutdown.update_report(|report| report.eta_ms = u64::try_from(left.as_millis()).unwrap_or(u64::MAX));
        let now = Instant::now();
        if now >= ends + grace {
            tracing::warn!(remaining = remaining(context), "some connections did not close in time and are dropped");
            return;
        }
        if !hurried && let Some(why) = reason_to_hurry(context) {
            tracing::warn!(why, remaining = remaining(context), "connections are closed at once");
            (ends, hurried) = (now, true);
        }
        let due = if now >= ends + grace.min(DRAIN_GRACE) / 3 || hurried { usize::MAX } else { pace.due(clock::now()) };
        let closed = shedder.shed(context, due).await;
        context.shutdown.add_disconnected(closed);
        if due < usize::MAX {
            pace.give_back(due.saturating_sub(closed));
        }
        tokio::select! {
            () = sleep(STEP) => {}
            () = context.shutdown.reaches(Urgency::AtOnce), if !hurried => {}
        }
    }
    context.shutdown.update_report(|report| report.eta_ms = 0);
}

/// How long after the drain window the remaining connections are dropped.
fn closing_grace(config: &NodeConfig) -> Duration {
    if config.stops_quickly() {
        return INSTANCE_GRACE;
    }
    DRAIN_GRACE + if config.workers.enabled { LAST_INPUT_MAX } else { Duration::ZERO }
}

/// Returns the reason to close all connections immediately, if there is one.
fn reason_to_hurry(context: &Context) -> Option<&'static str> {
    if context.shutdown.urgency() >= Urgency::AtOnce {
        return Some("an immediate shutdown was requested");
    }
    (!has_successors(context))
        .then_some("no other node is there to take them; clients can reconnect only after a restart")
}

/// Releases the forwarded polls that wait on this node, and waits for the other forwarded requests to finish.
async fn end_requests(context: &Context) {
    context.shutdown.last_call().cancel();
    let ended = async {
        while context.shutdown.carried().requests() > 0 {
            sleep(STEP).await;
        }
    };
    if timeout(REQUESTS_MAX, ended).await.is_err() {
        tracing::warn!(
            requests = context.shutdown.carried().requests(),
            "unfinished requests forwarded to other nodes are cut off"
        );
    }
}

/// Waits for the responses of `server.upstream` to end.
async fn end_upstream_requests(context: &Context, limit: Duration) {
    let (open, deadline) = (&context.metrics.upstream_open_requests, Instant::now() + limit);
    while open.get() > 0 {
        if Instant::now() >= deadline || context.shutdown.urgency() >= Urgency::AtOnce {
            return tracing::warn!(requests = open.get(), "no longer waiting for requests to server.upstream");
        }
        sleep(STEP).await;
    }
}

/// Counts the client connections, including forwarded WebSockets, and updates the gauge.
fn remaining(context: &Context) -> usize {
    let remaining = context.open_connections() + context.shutdown.carried().websockets();
    context.metrics.drain_remaining_connections.set(i64::try_from(remaining).unwrap_or(i64::MAX));
    remaining
}

/// Sets `gone` to the time since which this node has held no slots. `held` is the current slot count, or `None` if it
/// is unknown.
fn record_slots_gone(gone: &Cell<Option<Instant>>, held: Option<u32>) {
    match held {
        Some(0) => gone.set(gone.get().or_else(|| Some(Instant::now()))),
        Some(_) => gone.set(None),
        None => {}
    }
}

/// Waits until the slots' new owners have queried presence and learned that this node has no room members. Otherwise,
/// disconnected clients would stay listed for the presence grace period.
async fn wait_for_presence_queries(context: &Context, gone: &Cell<Option<Instant>>) {
    if context.shutdown.disconnected() > 0
        && let Some(gone) = gone.get()
    {
        tokio::select! {
            () = sleep_until(gone + PRESENCE_SETTLE) => {}
            () = context.shutdown.reaches(Urgency::Abandoned) => {}
        }
    }
}
