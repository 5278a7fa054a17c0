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

pub(super) struct Count<'a> {
    node: &'a NodeState,
    clients: u64,
    without_socket: u64,
    totals: [u64; 5],
}

impl<'a> Count<'a> {
    pub(super) fn begin(node: &'a NodeState) -> Count<'a> {
        Count { node, clients: clients(node), without_socket: without_socket(node), totals: totals(node) }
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
        }
    }
}

fn clients(node: &NodeState) -> u64 {
    node.metrics.sockets.get().try_into().unwrap_or_default()
}

fn without_socket(node: &NodeState) -> u64 {
    (node.open_connections() as u64).saturating_sub(clients(node))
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
