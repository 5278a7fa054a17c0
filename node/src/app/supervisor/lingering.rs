//! Lets processes *linger*: keep serving their connected clients before they stop. This applies to the old processes of
//! a reload, and to all processes at SIGTERM.
//!
//! Invariants:
//! - Lingering only postpones a stop. The process then stops as it would have without it.
//! - A process that a reload has replaced is never started again.

use std::{
    collections::BTreeMap,
    sync::{Arc, Weak},
    time::Duration,
};

use parking_lot::Mutex;
use tokio::{
    sync::mpsc,
    time::{Instant, sleep},
};

use super::{
    control::Control,
    execution::{Execution, Occasion},
    members::Linger,
    pool::pool,
    workers::{Workers, until},
};
use crate::{
    shard::context::Context,
    state::{
        application::lingering::{Load, Period},
        health::Condition,
        shutdown::Urgency,
    },
    worker::link::Link,
};

/// How many replaced versions of one application process may keep serving their clients at once. A further reload stops
/// the oldest.
const GENERATIONS_MAX: usize = 3;
/// How long a process that is due to stop keeps running without any client, so that its last client can reconnect.
const EMPTY_TIME: Duration = Duration::from_secs(10);
/// After SIGTERM, how long an instance keeps postponing its shutdown while no other instance is ready, as during the
/// restart of a crashed process.
const ALONE_TIME: Duration = Duration::from_secs(10);
const CHECK_INTERVAL: Duration = Duration::from_millis(100);

/// A process that a reload has replaced.
struct Predecessor<'a> {
    node: &'a Context,
    control: &'a Control,
    execution: Execution<'a>,
    period: Arc<Period>,
}

pub(super) struct Predecessors<'a> {
    node: &'a Context,
    control: &'a Control,
    queue: mpsc::UnboundedSender<Predecessor<'a>>,
    /// For each replaced process that still serves clients, oldest first: its index among the application's processes,
    /// and its deadline. The `Weak` can no longer be upgraded once the process has ended.
    periods: Mutex<Vec<(u16, Weak<Period>)>>,
}

impl<'a> Predecessors<'a> {
    /// Creates an empty set of replaced processes, and the future that supervises them until they stop.
    pub(super) fn new(node: &'a Context, control: &'a Control) -> (Predecessors<'a>, impl Future<Output = !>) {
        let (queue, run) = pool(Predecessor::run);
        (Predecessors { node, control, queue, periods: Mutex::default() }, run)
    }

    /// Takes over a process that a reload has replaced, and lets it serve its remaining clients for at most `limit`.
    pub(super) fn add(&self, runner: u16, execution: Execution<'a>, limit: Duration) {
        let (Predecessors { node, control, .. }, period) = (self, self.node.application.lingering().begin(limit));
        for excess in self.periods_of(runner).iter().rev().filter(|it| !it.left().is_zero()).skip(GENERATIONS_MAX - 1) {
            tracing::warn!("stopping the oldest lingering process, because at most {GENERATIONS_MAX} versions linger");
            excess.shorten(Duration::ZERO);
        }
        period.set_loads(loads(&execution.workers()));
        let mut periods = self.periods.lock();
        periods.retain(|(_, period)| period.strong_count() > 0);
        periods.push((runner, Arc::downgrade(&period)));
        control.review_isolation();
        tracing::info!(pid = execution.pid(), limit = %humantime::format_duration(limit), "the old process lingers");
        // If the supervisor has ended, the send fails and drops the `Execution`, which kills the process.
        let _ = self.queue.send(Predecessor { node, control, execution, period });
    }

    /// Lowers to `limit` the time for which the replaced versions of process number `runner` may keep serving their
    /// clients. If `limit` is zero, also waits until they have ended.
    pub(super) async fn shorten(&self, runner: u16, limit: Duration) {
        self.periods_of(runner).iter().for_each(|period| period.shorten(limit));
        until(|| !limit.is_zero() || self.periods_of(runner).is_empty()).await;
    }

    fn periods_of(&self, runner: u16) -> Vec<Arc<Period>> {
        self.periods.lock().iter().filter(|(of, _)| *of == runner).filter_map(|(_, period)| period.upgrade()).collect()
    }
}

impl Predecessor<'_> {
    async fn run(self) {
        let Predecessor { node, control, mut execution, period } = self;
        let (workers, pid) = (execution.workers(), execution.pid());
        let remaining = || {
            let loads = loads(&workers);
            period.set_loads(loads.clone());
            loads.into_values().fold(Load::default(), sum)
        };
        tokio::select! {
            ending = execution.exited() => {
                tracing::error!(pid, reason = %ending, "a lingering process has ended, and is not started again");
                execution.kill().await;
            }
            reason = until_over(&period, remaining) => {
                tracing::info!(pid, reason, "stopping a lingering process");
                period.shorten(Duration::ZERO);
                execution.stop(occasion(node)).await;
            }
        }
        workers.members().isolate(false);
        control.review_isolation();
        // Close the ports that only the ended process used. If no running process has requested a port, leave them
        // open, so that clients' requests wait for the next process.
        if control.ports().has_requests() {
            control.ports().close_unused().await;
        }
    }
}

fn occasion(node: &Context) -> Occasion {
    if node.shutdown.urgency() > Urgency::None {
        Occasion::Shutdown
    } else if node.reloads.is_restarting() {
        Occasion::Restart
    } else {
        Occasion::Reload
    }
}

/// After SIGTERM, lets the instance keep serving its clients for up to `drain.linger`, and then begins its shutdown.
/// Never returns.
pub(super) async fn before_stop(node: &Context, control: &Control) -> ! {
    node.application.lingering().before_stop().cancelled().await;
    node.health.set(Condition::Lingering, true);
    let reason = if !has_ready_peer(node) {
        "no other instance of its cluster is ready"
    } else {
        linger_as_instance(node, control).await
    };
    tracing::info!(reason, "the instance stops without lingering further");
    node.shutdown.request(Urgency::Paced, "SIGTERM");
    std::future::pending().await
}

async fn linger_as_instance(node: &Context, control: &Control) -> &'static str {
    let (lingering, limit) = (node.application.lingering(), node.settings().config.drain.linger);
    tracing::info!(limit = %humantime::format_duration(limit), "the instance lingers; a second signal ends that");
    lingering.shorten(limit);
    let period = lingering.begin(limit);
    let remaining = || {
        let executions = Vec::from_iter(control.running().into_iter().map(|members| Workers::new(node, members)));
        let (replaced, current): (Vec<_>, Vec<_>) = executions.iter().partition(|it| it.members().is_replaced());
        // Tell the workers to keep serving until the instance stops. Repeat that at each check, so that it also reaches
        // a process that was restarted after a crash.
        current.iter().for_each(|workers| workers.linger(Linger::Stopping));
        let own: BTreeMap<String, Load> = current.into_iter().flat_map(loads).collect();
        period.set_loads(own.clone());
        // Count all clients of this node, because with `workers.route_by` their workers may be on other instances.
        let clients = (node.open_connections() + node.shutdown.carried().websockets()) as u64;
        own.into_iter().chain(replaced.into_iter().flat_map(loads)).map(|it| it.1).fold(Load { clients, keys: 0 }, sum)
    };
    tokio::select! {
        reason = until_over(&period, remaining) => reason,
        () = node.shutdown.reaches(Urgency::Paced) => "a stop was requested",
        () = holds_for(ALONE_TIME, || !has_ready_peer(node)) => "no other instance of its cluster is ready",
    }
}

/// Whether a worker of another instance in the cluster is ready to take new clients.
fn has_ready_peer(node: &Context) -> bool {
    let serves = |link: &Link| link.profile().is_some_and(|profile| node.workers.facts().serves(&profile, false));
    let is_ready = |link: &Link| link.is_open() && !link.is_starting() && !link.is_silent() && !link.lingers();
    node.workers.links().iter().any(|link| link.is_foreign() && is_ready(link) && serves(link))
}

/// Waits until a lingering process or instance should stop, and returns the reason. That is when `period` ends, or when
/// `load` has reported no client and no open routing key (`workers.route_by`) for `EMPTY_TIME`.
async fn until_over(period: &Period, mut load: impl FnMut() -> Load) -> &'static str {
    let mut used_at = Instant::now();
    while !period.left().is_zero() {
        let Load { clients, keys } = load();
        if clients > 0 || keys > 0 {
            used_at = Instant::now();
        } else if used_at.elapsed() >= EMPTY_TIME {
            return "it has no clients";
        }
        sleep(CHECK_INTERVAL).await;
    }
    "its time is over"
}

async fn holds_for(time: Duration, condition: impl Fn() -> bool) {
    let mut since = Instant::now();
    while since.elapsed() < time {
        sleep(CHECK_INTERVAL).await;
        if !condition() {
            since = Instant::now();
        }
    }
}

/// The clients and `workers.route_by` keys that each worker still has, by worker id. A worker that is not connected to
/// the node counts as empty, because it has lost its clients and may be unable to report that.
fn loads(workers: &Workers<'_>) -> BTreeMap<String, Load> {
    let (links, members) = (workers.links(), workers.members());
    let is_linked = |id: &str| links.iter().any(|link| link.hello().id == id);
    let load_of = |id: &str, load: Option<Load>| load.filter(|_| is_linked(id)).unwrap_or_default();
    members.all().into_iter().map(|(id, member)| (id.clone(), load_of(&id, member.load))).collect()
}

fn sum(first: Load, second: Load) -> Load {
    Load { clients: first.clients.saturating_add(second.clients), keys: first.keys.saturating_add(second.keys) }
}
