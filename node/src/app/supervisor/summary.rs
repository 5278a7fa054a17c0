//! Counts what a deploy has done to this node's clients, and warns about lost rooms and broken events.
//!
//! Invariant: a problem found here is only a warning. It never fails the deploy, because the new processes have taken
//! over by then.

use std::{sync::Arc, time::Duration};

use tokio::time::{Instant, sleep, sleep_until};

use super::{
    faults::Faults,
    lost_rooms::{self, Loss},
    readmission,
    workers::POLL_INTERVAL,
};
use crate::{
    config::AdapterMode,
    metrics::{CauseClass, Label as _, RecoveryResult, Sent, WorkerHandshake, WorkerMove},
    shard::context::Context,
    state::{NodeState, reloads::DeploySummary},
    worker::{link::Link, memberships::Memberships},
};

/// A stock client reconnects within 1.5 s, so the count ends when none has returned for this long.
const QUIET_TIME: Duration = Duration::from_secs(2);
const WAIT_MAX: Duration = Duration::from_secs(15);
/// So many refusals by the application, and one in twenty clients, may come from overload.
const MANY_REFUSALS: u64 = 10;
/// The fraction of room memberships that may be missing after a deploy without a warning, because users come and go.
const TOLERATED_LOSS: f64 = 0.1;
/// The time between two counts of the room memberships. Each count visits every socket.
const RECOUNT_INTERVAL: Duration = Duration::from_millis(500);
/// How long to watch for failing events after the clients have reconnected.
const FAULT_TIME: Duration = Duration::from_secs(3);
/// An event is reported as broken by a deploy only after this many failures, because fewer may be chance.
const FAULTS_MIN: u64 = 3;

pub(super) struct Count<'a> {
    node: &'a Context,
    /// Whether the deploy is part of `starling check`, which knows all its clients, tolerates no lost room membership,
    /// and watches for failing events itself.
    is_check: bool,
    clients: u64,
    without_socket: u64,
    totals: [u64; 6],
    refusals: u64,
    departures: u64,
    was_stock: bool,
    is_replaced: bool,
    /// Whether the old processes keep their clients, so that none has to return to its rooms.
    lingers: bool,
    /// Whether the old processes were admitting new clients, and refusing none.
    was_admitting: bool,
    before: Memberships,
    after: Memberships,
    faults: Faults<'a>,
}

impl<'a> Count<'a> {
    pub(super) async fn begin(node: &'a Context) -> Count<'a> {
        let before = lost_rooms::count(node).await.unwrap_or_default();
        Count {
            node,
            is_check: node.settings().config.check_run().is_some(),
            clients: clients(node),
            without_socket: without_socket(node),
            totals: totals(node),
            refusals: application_refusals(node),
            departures: departures(node),
            was_stock: node.application.sharing().is_stock(),
            is_replaced: false,
            lingers: false,
            was_admitting: readmission::admits_all(&serving_links(node)),
            before,
            after: Memberships::default(),
            faults: Faults::begin(node),
        }
    }

    /// Records that all processes have been replaced. Without this call, as after a failed deploy, no lost rooms or
    /// broken events are reported.
    pub(super) fn note_replaced(&mut self, lingers: bool) {
        self.is_replaced = true;
        self.lingers = lingers;
        self.faults.note_replaced();
    }

    /// After a deploy, waits for the clients to reconnect, rejoin their rooms and send their first events. Logs and
    /// returns the problems found.
    pub(super) async fn settle(&mut self) -> Vec<String> {
        let deadline = Instant::now() + WAIT_MAX;
        self.count_rooms().await;
        self.wait_for_clients(deadline).await;
        let events_end = Instant::now() + FAULT_TIME;
        self.count_rooms().await;
        if !self.is_replaced {
            return Vec::new();
        }
        while self.loss().is_some() && Instant::now() < deadline.max(events_end) {
            sleep(RECOUNT_INTERVAL).await;
            self.count_rooms().await;
        }
        let mut findings = Vec::new();
        // Without lingering, the reload has already checked that the new processes admit the returning clients.
        let checks_admission = self.lingers && self.was_admitting;
        if !self.is_check && (self.faults.are_possible() || checks_admission) {
            sleep_until(events_end).await;
            findings = self.faults.findings(FAULTS_MIN);
            findings.extend(readmission::refusals(&serving_links(self.node)).filter(|_| checks_admission));
            findings.iter().for_each(|finding| tracing::warn!("after the deploy, {finding}"));
        }
        let lost = self.loss().map(|loss| format!("the clients did not return to {}: {}", loss.rooms(), self.remedy()));
        if lost.is_some() && !self.is_check {
            // Log no room names, because a room's name can be a user's secret session id.
            tracing::warn!("after the deploy, the clients did not return to their rooms: {}", self.remedy());
        }
        lost.into_iter().chain(findings).collect()
    }

    /// Completes when the clients have returned, or no more do.
    async fn wait_for_clients(&self, deadline: Instant) {
        let quiet_time = if self.is_check && self.is_replaced { WAIT_MAX } else { QUIET_TIME };
        let (mut last_return, mut most) = (Instant::now(), 0);
        while most < self.clients && last_return.elapsed() < quiet_time && Instant::now() < deadline {
            sleep(POLL_INTERVAL).await;
            let DeploySummary { clients_after, refused, .. } = self.summary(false);
            // A refused client can keep its connection. The others wait for a busy process.
            let some_wait = without_socket(self.node) > self.without_socket + refused;
            if clients_after > most || some_wait {
                (most, last_return) = (most.max(clients_after), Instant::now());
            }
        }
    }

    async fn count_rooms(&mut self) {
        self.after = lost_rooms::count(self.node).await.unwrap_or_default();
    }

    fn loss(&self) -> Option<Loss<'_>> {
        let left = departures(self.node) - self.departures;
        let (tolerated, left) = if self.is_check { (0.0, 0) } else { (TOLERATED_LOSS, left) };
        Loss::between(&self.before, &self.after, tolerated, left).filter(|_| !self.lingers)
    }

    /// Advice for the operator on how to keep clients from losing their rooms in a deploy. It omits `--recover` if that
    /// flag is already on, or is unavailable because the application keeps its own adapter.
    fn remedy(&self) -> String {
        let adapter = self.node.application.sharing().report(Instant::now().into_std()).and_then(|it| it.adapter);
        let recovers = self.node.workers.links().iter().any(|link| !link.is_foreign() && link.hello().recover);
        let rejoin = match (recovers || adapter.is_some_and(|adapter| adapter.mode == AdapterMode::Keep), self.is_check)
        {
            (true, _) => "let the page join at each `connect`",
            (false, true) => "let the page join at each `connect`, or check again with --recover",
            (false, false) => "let the page join at each `connect`, or start with --recover",
        };
        format!(
            "{rejoin}. That does not keep a game or a document in the process's memory, which needs workers.route_by \
             and `starling reload --linger`"
        )
    }

    /// What the operator can do if the application has refused many of the returning clients.
    pub(super) fn advice(&self) -> Option<String> {
        let refused = application_refusals(self.node) - self.refusals;
        let verb = if self.node.settings().config.workers.connect_rate == 0 { "set" } else { "lower" };
        (refused >= MANY_REFUSALS.max(self.clients / 20)).then(|| {
            format!(
                "the application refused {refused} clients; if they returned faster than it can sign them in, {verb} \
                 workers.connect_rate (STARLING_WORKERS__CONNECT_RATE) to the number that it can take in a second"
            )
        })
    }

    pub(super) fn summary(&self, settled: bool) -> DeploySummary {
        let totals = totals(self.node);
        let [resumed, recovered, not_recovered, refused, failed_requests, abandoned_requests] =
            std::array::from_fn(|at| totals[at] - self.totals[at]);
        let (clients_before, clients_after) = (self.clients, clients(self.node));
        DeploySummary {
            settled,
            clients_before,
            clients_after,
            resumed,
            recovered,
            not_recovered,
            refused,
            failed_requests,
            abandoned_requests,
            memberships_before: self.before.total(),
            memberships_after: self.after.total(),
            stock: self.was_stock || self.node.application.sharing().is_stock(),
        }
    }
}

/// The links of this instance's processes that get its new clients.
fn serving_links(node: &NodeState) -> Vec<Arc<Link>> {
    let mut links = node.workers.links();
    links.retain(|link| link.takes_clients() && !link.is_foreign() && !link.lingers());
    links
}

fn clients(node: &NodeState) -> u64 {
    node.metrics.sockets.get().try_into().unwrap_or_default()
}

fn without_socket(node: &NodeState) -> u64 {
    (node.open_connections() as u64).saturating_sub(clients(node))
}

/// The number of connections that their clients have closed, or that have had a ping timeout.
fn departures(NodeState { metrics, .. }: &NodeState) -> u64 {
    [CauseClass::Client, CauseClass::PingTimeout].map(|cause| metrics.disconnects.of(cause).get()).iter().sum()
}

fn application_refusals(NodeState { metrics, .. }: &NodeState) -> u64 {
    metrics.worker_handshakes.of(WorkerHandshake::Refused).get() + metrics.packets_sent.of(Sent::ConnectError).get()
}

fn totals(NodeState { metrics, reloads, .. }: &NodeState) -> [u64; 6] {
    let failures = RecoveryResult::ALL.iter().filter(|result| **result != RecoveryResult::Recovered);
    let refusals = WorkerHandshake::ALL.iter().filter(|result| **result != WorkerHandshake::Accepted);
    [
        metrics.worker_moves.of(WorkerMove::Resumed).get(),
        metrics.recoveries.of(RecoveryResult::Recovered).get(),
        failures.map(|result| metrics.recoveries.of(*result).get()).sum(),
        refusals.map(|result| metrics.worker_handshakes.of(*result).get()).sum::<u64>()
            + metrics.packets_sent.of(Sent::ConnectError).get(),
        reloads.failed_requests(),
        reloads.abandoned_requests(),
    ]
}
