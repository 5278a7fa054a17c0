//! What must hold during a run, and soon after its faults have ended. The ledger checks each event as it arrives.

use std::collections::{BTreeMap, BTreeSet};

use super::{
    client::Client,
    ledger::Ledger,
    network::Network,
    plan::{CLIENTS, Ms, NODES, Plan, Scenario},
    worker::Worker,
};
use crate::metrics::{Label as _, Metrics, WorkerGap, WorkerMove, WorkerWait};

/// Without a fault no event or connect takes this long, which is the timeout of a marker.
const WAIT_MAX: Ms = 3_000;

pub(super) fn each_key_has_one_worker(workers: &[Worker]) -> Result<(), String> {
    let mut holders = BTreeMap::new();
    for (key, worker) in workers.iter().flat_map(|worker| worker.open_keys().map(|key| (key, worker.number))) {
        if let Some(other) = holders.insert(key, worker) {
            return Err(format!("the workers {other} and {worker} both have the key {key}"));
        }
    }
    Ok(())
}

pub(super) fn no_claim_is_left(workers: &[Worker]) -> Result<(), String> {
    let worker = workers.iter().find(|worker| worker.has_stray_claim());
    worker.map_or(Ok(()), |worker| Err(format!("worker {} has a claim without a connection", worker.number)))
}

/// Every client is connected and has all its events and acks, and the application knows who is online.
pub(super) fn clients_are_served(plan: &Plan, clients: &[Client], ledger: &Ledger) -> Result<(), String> {
    let present = clients.iter().filter(|client| !client.has_left());
    let session = |client: &Client| client.session().ok_or_else(|| format!("{} is not connected", client.user()));
    let sessions: Vec<usize> = present.clone().map(session).collect::<Result<_, _>>()?;
    let users: BTreeSet<String> = present.map(|client| client.user().to_owned()).collect();
    if plan.features.presence && !plan.may_lose_records && users != ledger.online {
        return Err(format!("the application has {:?} online instead of {users:?}", ledger.online));
    }
    if let Some(number) = (0..CLIENTS).find(|number| clients[*number].awaits_ack() && !ledger.faults.concern(*number)) {
        return Err(format!("client {number} lacks an ack"));
    }
    ledger.check_complete(&sessions)
}

/// A deploy waits for no timeout and ends no recoverable session, and a reset or a drain closes no client for a gap.
pub(super) fn nothing_was_needless(plan: &Plan, network: &Network, ledger: &Ledger) -> Result<(), String> {
    let sum = |count: fn(&Metrics) -> u64| -> u64 {
        (0..NODES).filter_map(|node| network.node(node)).map(|node| count(&node.context.metrics)).sum()
    };
    let mut counts: Vec<(&str, u64)> = Vec::new();
    if matches!(plan.scenario, Scenario::Deploys | Scenario::Resets | Scenario::Drains) {
        counts.extend([
            ("closes for a gap", sum(|it| WorkerGap::ALL.iter().map(|gap| it.worker_gap_closes.of(*gap).get()).sum())),
            ("forced handovers", sum(|it| it.worker_handovers_forced.get())),
        ]);
    }
    if plan.scenario == Scenario::Games {
        counts.push(("forced handovers", sum(|it| it.worker_handovers_forced.get())));
    }
    if plan.features.causal {
        counts.push(("waits for a cause that timed out", sum(|it| it.worker_cause_timeouts.get())));
    }
    if plan.scenario == Scenario::Deploys {
        let lost_sessions = if plan.features.recover { ledger.lost_sessions() } else { 0 };
        counts.extend([
            ("moves that timed out", sum(|it| it.worker_moves.of(WorkerMove::Timeout).get())),
            ("markers that timed out", sum(|it| it.worker_order_skipped.of(WorkerWait::Marker).get())),
            ("ms of waiting", if ledger.longest_wait < WAIT_MAX { 0 } else { ledger.longest_wait }),
            ("lost acks", ledger.lost_acks),
            ("sessions that were not recovered", lost_sessions as u64),
        ]);
    }
    counts.into_iter().find(|(_, count)| *count > 0).map_or(Ok(()), |(what, count)| Err(format!("{count} {what}")))
}
