//! Moves connections from this node to less loaded nodes, on a coordinator's command.
//!
//! Invariants:
//! - One command runs at a time. It is paced, has a deadline, and never disconnects more clients than its limit.
//! - No client is disconnected while this node is at or below the target. The command ends once clients have had time
//!   to reconnect.
//! - The command ends immediately if this node shuts down or the membership changes, because its plan is then out of
//!   date.

use std::{sync::Arc, time::Duration};

use mesh::{
    NodeId,
    wire::request::{Balance, RebalanceProgress},
};
use parking_lot::Mutex;
use protocol::engine::session::CloseReason;
use serde::{Deserialize, Serialize};
use tokio::{
    sync::Notify,
    time::{Instant, sleep},
};

use super::{decision::LoadReport, tally::Tally, watch::Watch};
use crate::{
    cluster::shedder::Shedder,
    runtime::{clock, pace::Pace},
    shard::context::Context,
    state::{motive::Motive, shutdown::Urgency},
};

/// Why a node refuses a second rebalance.
pub(super) const ALREADY_MOVING: &str = "it moves connections already";
const STEP: Duration = Duration::from_millis(50);
const LOG_PAUSE: Duration = Duration::from_secs(1);
/// Time allowed for disconnected clients to reconnect, possibly to this node.
pub(super) const RECONNECT_TIME: Duration = Duration::from_secs(3);
/// How long a rebalance may run beyond its requested duration.
pub(super) const OVERRUN_MAX: Duration = Duration::from_secs(60);

/// The command for one node in one round of a rebalance. It has the fields of [`Balance::Begin`], and the reason if the
/// rebalance is automatic.
#[derive(Clone, Copy, Debug, Serialize, Deserialize)]
pub(super) struct RebalanceCommand {
    pub(super) target: u64,
    pub(super) limit: u64,
    pub(super) over_ms: u32,
    pub(super) motive: Option<Motive>,
}

#[derive(Debug, Default)]
struct State {
    command: Option<RebalanceCommand>,
    stop: bool,
    progress: RebalanceProgress,
}

/// The pending command and the progress of this node's rebalance.
pub(crate) struct Rebalancer {
    context: Arc<Context>,
    state: Mutex<State>,
    tally: Mutex<Tally>,
    watch: Mutex<Watch>,
    wake: Notify,
}

impl Rebalancer {
    pub(crate) fn new(context: Arc<Context>) -> Rebalancer {
        Rebalancer {
            context,
            state: Mutex::default(),
            tally: Mutex::default(),
            watch: Mutex::default(),
            wake: Notify::new(),
        }
    }

    fn with<T>(&self, access: impl FnOnce(&mut State) -> T) -> T {
        access(&mut self.state.lock())
    }

    /// Accesses the state of the rounds that this node coordinates.
    pub(super) fn rounds<T>(&self, access: impl FnOnce(&mut Tally) -> T) -> T {
        access(&mut self.tally.lock())
    }

    pub(super) fn watch<T>(&self, access: impl FnOnce(&mut Watch) -> T) -> T {
        access(&mut self.watch.lock())
    }

    pub(super) fn report(&self) -> LoadReport {
        let (settings, connections) = (self.context.settings(), self.context.open_connections() as u64);
        let report = self.watch(|watch| watch.report(settings.config.cluster.balance, settings.session.ping_timeout));
        LoadReport { connections, ..report }
    }

    /// Handles a peer's request. While this node coordinates rounds, it reports that the rebalance goes on.
    pub(crate) fn handle_peer(&self, balance: Balance) -> RebalanceProgress {
        if let Balance::Begin { target, limit, over_ms } = balance {
            return self.begin_for_peer(RebalanceCommand { target, limit, over_ms, motive: None });
        }
        let (coordinates, progress) = (self.rounds(|rounds| rounds.is_running()), self.handle(balance));
        RebalanceProgress { goes_on: progress.goes_on || coordinates, ..progress }
    }

    pub(super) fn begin_for_peer(&self, command: RebalanceCommand) -> RebalanceProgress {
        let coordinates = self.rounds(|rounds| rounds.is_running());
        if !coordinates {
            self.rounds(|rounds| *rounds = Tally::default());
        }
        let progress = self.begin(command);
        RebalanceProgress { goes_on: progress.goes_on || coordinates, ..progress }
    }

    /// Handles a rebalance request, and returns the progress of this node's round.
    pub(super) fn handle(&self, balance: Balance) -> RebalanceProgress {
        match balance {
            Balance::Look => {}
            Balance::Stop => {
                self.with(|state| state.stop = true);
                self.rounds(Tally::stop);
            }
            Balance::Begin { target, limit, over_ms } => {
                return self.begin(RebalanceCommand { target, limit, over_ms, motive: None });
            }
        }
        self.with(|state| state.progress.clone())
    }

    pub(super) fn begin(&self, command: RebalanceCommand) -> RebalanceProgress {
        let refusal = |why: &str| RebalanceProgress { why: why.to_owned(), ..RebalanceProgress::default() };
        if self.context.shutdown.urgency() > Urgency::None {
            return refusal("it is stopping");
        }
        let moving = RebalanceProgress { goes_on: true, limit: command.limit, ..RebalanceProgress::default() };
        let begun = self.with(|state| {
            if state.progress.goes_on {
                return false;
            }
            *state = State { command: Some(command), stop: false, progress: moving.clone() };
            true
        });
        if !begun {
            return refusal(ALREADY_MOVING);
        }
        if let Some(motive) = command.motive.filter(|motive| motive.is_overload()) {
            self.watch(|watch| watch.note_relief(motive));
        }
        self.wake.notify_one();
        moving
    }

    /// Runs rebalance commands one at a time. Never returns.
    pub(crate) async fn run(&self) {
        let context = &*self.context;
        loop {
            self.wake.notified().await;
            let Some(order) = self.with(|state| state.command.take()) else { continue };
            let connections = context.open_connections();
            let over = Duration::from_millis(order.over_ms.into());
            tracing::info!(connections, target = order.target, limit = order.limit, ?over, "rebalancing begins");
            context.metrics.rebalancing.set(1);
            let why = self.execute(order).await;
            context.metrics.rebalancing.set(0);
            let told = self.with(|state| {
                (state.progress.goes_on, state.progress.why) = (false, why.to_owned());
                state.progress.told
            });
            tracing::info!(why, told, connections = context.open_connections(), "rebalancing ended");
        }
    }

    /// Disconnects clients at the planned pace. Returns the reason why it stopped.
    async fn execute(&self, RebalanceCommand { target, limit, over_ms, motive }: RebalanceCommand) -> &'static str {
        let (context, over) = (&*self.context, Duration::from_millis(over_ms.into()));
        let (begun, members) = (Instant::now(), members(context));
        let mut shedder = Shedder::new(context, CloseReason::Rebalanced, motive).await;
        let mut pace = Pace::new(usize::try_from(limit).unwrap_or(usize::MAX), over, clock::now());
        let (mut told, mut last_log, mut balanced_since) = (0, Instant::now(), None);
        loop {
            let (now, open) = (Instant::now(), context.open_connections() as u64);
            let above = open.saturating_sub(target);
            balanced_since = if above == 0 { balanced_since.or(Some(now)) } else { None };
            let stopped = self.with(|state| {
                state.progress.told = told;
                state.stop
            });
            if context.shutdown.urgency() > Urgency::None {
                return "this node stops";
            } else if stopped {
                return "it was stopped";
            } else if self::members(context) != members {
                return "the cluster changed";
            } else if told >= limit {
                return "as many as were asked for were told to leave";
            } else if shedder.is_spent() {
                return "no further connection may move";
            } else if balanced_since.is_some_and(|since| now >= since + RECONNECT_TIME) {
                return "it has not too many any more";
            } else if now >= begun + over + OVERRUN_MAX {
                return "it took too long";
            }
            if now >= last_log + LOG_PAUSE {
                last_log = now;
                tracing::info!(told, limit, connections = open, target, rate = pace.rate(), "rebalancing");
            }
            let due = pace.due(clock::now());
            let most = usize::try_from(above.min(limit - told)).unwrap_or(usize::MAX);
            let disconnected = shedder.shed(context, due.min(most)).await;
            pace.give_back(due.saturating_sub(disconnected));
            told += disconnected as u64;
            context.metrics.rebalance_told.inc_by(disconnected as u64);
            sleep(STEP).await;
        }
    }
}

/// The members that own slots, each with its generation, so that a restart counts as a membership change.
pub(super) fn members(context: &Context) -> Vec<(NodeId, u64)> {
    let view = context.mesh.as_ref().map(|mesh| mesh.view());
    view.iter().flat_map(|view| &view.members).map(|member| (member.node, member.generation)).collect()
}
