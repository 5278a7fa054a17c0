//! Counts what a deploy has done to this node's clients.

use std::time::Duration;

use tokio::time::{Instant, sleep};

use super::workers::POLL_INTERVAL;
use crate::{
    metrics::{Label as _, RecoveryResult, Sent, WorkerHandshake, WorkerMove},
    state::{NodeState, reloads::DeploySummary},
};

/// A stock client reconnects within 1.5 s, so the count ends when none has returned for this long.
const QUIET_TIME: Duration = Duration::from_secs(2);
const WAIT_MAX: Duration = Duration::from_secs(15);
/// So many refusals by the application, and one in twenty clients, may come from overload.
const MANY_REFUSALS: u64 = 10;

pub(super) struct Count<'a> {
    node: &'a NodeState,
    clients: u64,
    without_socket: u64,
    totals: [u64; 5],
    refusals: u64,
    was_stock: bool,
}

impl<'a> Count<'a> {
    pub(super) fn begin(node: &'a NodeState) -> Count<'a> {
        Count {
            node,
            clients: clients(node),
            without_socket: without_socket(node),
            totals: totals(node),
            refusals: application_refusals(node),
            was_stock: node.application.sharing().is_stock(),
        }
    }

    /// Completes when the clients have returned, or no more do.
    pub(super) async fn settled(&self) {
        let (start, mut most) = (Instant::now(), 0);
        let mut last_return = start;
        while most < self.clients && last_return.elapsed() < QUIET_TIME && start.elapsed() < WAIT_MAX {
            sleep(POLL_INTERVAL).await;
            let DeploySummary { clients_after, refused, .. } = self.summary(false);
            // A refused client can keep its connection. The others wait for a busy process.
            let some_wait = without_socket(self.node) > self.without_socket + refused;
            if clients_after > most || some_wait {
                (most, last_return) = (most.max(clients_after), Instant::now());
            }
        }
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
        let [resumed, recovered, not_recovered, refused, failed_requests] =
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
            stock: self.was_stock || self.node.application.sharing().is_stock(),
        }
    }
}

fn clients(node: &NodeState) -> u64 {
    node.metrics.sockets.get().try_into().unwrap_or_default()
}

fn without_socket(node: &NodeState) -> u64 {
    (node.open_connections() as u64).saturating_sub(clients(node))
}

fn application_refusals(NodeState { metrics, .. }: &NodeState) -> u64 {
    metrics.worker_handshakes.of(WorkerHandshake::Refused).get() + metrics.packets_sent.of(Sent::ConnectError).get()
}

fn totals(NodeState { metrics, reloads, .. }: &NodeState) -> [u64; 5] {
    let failures = RecoveryResult::ALL.iter().filter(|result| **result != RecoveryResult::Recovered);
    let refusals = WorkerHandshake::ALL.iter().filter(|result| **result != WorkerHandshake::Accepted);
    [
        metrics.worker_moves.of(WorkerMove::Resumed).get(),
        metrics.recoveries.of(RecoveryResult::Recovered).get(),
        failures.map(|result| metrics.recoveries.of(*result).get()).sum(),
        refusals.map(|result| metrics.worker_handshakes.of(*result).get()).sum::<u64>()
            + metrics.packets_sent.of(Sent::ConnectError).get(),
        reloads.failed_requests(),
    ]
}
