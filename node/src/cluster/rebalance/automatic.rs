//! Begins a rebalance without an operator's command, as `cluster.balance` allows.
//!
//! Invariants:
//! - A node requests the other nodes' load reports only while it is overloaded, soon after it has disconnected clients
//!   because of an overload, or as the member with the lowest ordinal after a node has joined.
//! - Nothing moves unless every member replies.

use std::{future::pending, time::Duration};

use futures_util::future::join_all;
use mesh::NodeId;
use serde::{Deserialize, Serialize};

use super::{
    Coordinator, STATUS_TIMEOUT,
    decision::{self, Decision, LoadReport, Move},
    follow_up::{CLUSTER_CHANGED, FollowUp, STOPPED},
    plan::{self, MemberLoad},
    run::{RebalanceCommand, Rebalancer, members},
    tally::Tally,
    watch::{Sample, Watch},
};
use crate::{
    api::MemberState,
    metrics::{Label as _, Transport},
    runtime::{
        clock,
        time::{IDLE_TICK, next_tick},
    },
    shard::context::Context,
    state::{motive::Motive, peer_call::json, view::running_peers},
    trace::{Kind, Note},
};

/// The name of the requests that nodes exchange for automatic rebalances.
pub(crate) const KIND: &str = "balance";
/// The target rate of disconnects per second for the whole cluster. The first round's length is computed from it, then
/// clamped to the limits in `ROUND`.
const RATE: u64 = 100;
const ROUND: (Duration, Duration) = (Duration::from_secs(1), Duration::from_secs(20));

/// A request from one node to another during an automatic rebalance.
#[derive(Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub(super) enum Call {
    /// Requests the node's load report. The reply is a [`LoadReport`].
    Report,
    /// Makes the node begin to disconnect clients. The reply is an encoded `RebalanceProgress`.
    Begin(RebalanceCommand),
}

/// Handles a peer's encoded `Call`, and returns the reply. `None` if the request is malformed.
pub(crate) fn reply(local: &Rebalancer, request: &[u8]) -> Option<Vec<u8>> {
    Some(match serde_json::from_slice(request).ok()? {
        Call::Report => json(&local.report()),
        Call::Begin(command) => local.begin_for_peer(command).encode().into(),
    })
}

/// Samples this node's load, and runs an automatic rebalance when one is needed and this node is its coordinator. Never
/// returns.
pub(crate) async fn run(coordinator: Coordinator) {
    let Coordinator { context, local, .. } = &coordinator;
    if context.mesh.is_none() {
        return pending().await;
    }
    let sample = async {
        loop {
            next_tick(IDLE_TICK).await;
            let sample = sample(context);
            if local.watch(|watch| watch.sample(sample)) {
                context.health.set_unbalanced(None);
            }
        }
    };
    let decide = async {
        loop {
            next_tick(IDLE_TICK).await;
            consider(&coordinator).await;
        }
    };
    tokio::join!(sample, decide);
}

fn sample(context: &Context) -> Sample {
    let (now, links) = (clock::now(), context.workers.links());
    // Only workers that this node supervises count. All nodes share any other workers, so moving clients to another
    // node would not relieve them.
    let has_application = context.settings().config.has_application();
    let own = links.iter().filter(|link| has_application && link.hello().is_own);
    let wait = own.map(|link| (link.wait().duration(now), link.wait().is_blocked(now))).max().unwrap_or_default();
    let is_deploying = context.reloads.report(None).is_some_and(|reload| reload.running);
    let open = Transport::ALL.iter().map(|transport| context.metrics.connections.of(*transport).get());
    let sessions = u64::try_from(open.sum::<i64>()).unwrap_or(0);
    Sample { members: members(context), is_ready: context.health.ready().ok && !is_deploying, sessions, wait }
}

async fn consider(coordinator: &Coordinator) {
    let Coordinator { context, local, .. } = coordinator;
    let (own, first) = (local.report(), members(context).iter().map(|(node, _)| *node).min());
    let compares = own.evens && first == Some(context.node) && local.watch(|watch| watch.is_comparison_due());
    // Check the cluster for overload while this node is overloaded, and for a while after it has disconnected clients
    // for that reason, because they may overload the node that they reconnect to.
    let relieves = own.overload.is_some() || own.recent_relief_s().is_some();
    if !relieves && !compares {
        return;
    }
    let Some((loads, reports)) = gather(context, own.clone()).await else { return };
    let counts: Vec<MemberLoad> = loads.iter().map(|(_, load)| load.clone()).collect();
    let Ok(even) = plan::plan(&counts, None) else { return };
    let decide = if relieves { decision::for_overload } else { decision::for_new_nodes };
    let is_decided = match decide(&reports, &even) {
        Decision::Move(next) if loads[next.leader].0 == context.node => carry_out(coordinator, loads, next).await,
        Decision::Move(_) | Decision::Later => false,
        Decision::Stay => true,
    };
    // Record that the nodes' connection counts have been compared. Skip that if the membership has changed meanwhile,
    // so that they are compared again. Such a change makes `is_comparison_due` false until the membership is stable.
    if is_decided && !relieves && local.watch(|watch| watch.is_comparison_due()) {
        local.watch(Watch::note_compared);
    }
}

/// Collects the load reports of all nodes, sorted by ordinal. `None` unless every node is alive and replies.
async fn gather(context: &Context, own: LoadReport) -> Option<(Vec<(NodeId, MemberLoad)>, Vec<LoadReport>)> {
    let view = context.mesh.as_ref()?.view();
    let peers: Vec<_> = running_peers(&view, context.node).collect();
    if peers.iter().any(|peer| peer.state != mesh::MemberState::Alive) {
        return None;
    }
    let call = context.peer_call(KIND, &json(&Call::Report), STATUS_TIMEOUT);
    let mut all = vec![(context.node, context.settings().config.cluster.node.clone(), own)];
    for (peer, reply) in peers.iter().zip(join_all(peers.iter().map(|peer| call.query(peer.node))).await) {
        all.push((peer.node, peer.name.clone(), reply.ok()?));
    }
    all.sort_by_key(|(node, ..)| *node);
    let split = |(node, name, report): (NodeId, String, LoadReport)| {
        ((node, MemberLoad { name, state: MemberState::Alive, connections: Some(report.connections) }), report)
    };
    Some(all.into_iter().map(split).unzip())
}

/// Runs a rebalance to its end. Returns false if another one is running.
async fn carry_out(coordinator: &Coordinator, members: Vec<(NodeId, MemberLoad)>, next: Move) -> bool {
    let Move { motive, plan, .. } = next;
    let coordinator = Coordinator { motive: Some(motive), ..coordinator.clone() };
    let context = &*coordinator.context;
    if coordinator.claim(members.clone(), Tally::running()).await.is_err() {
        return false;
    }
    let shedding = members.iter().zip(&plan.limits).filter(|(_, limit)| **limit > 0);
    let names = shedding.map(|((_, load), _)| &*load.name).collect::<Vec<_>>().join(", ");
    let clients: u64 = plan.limits.iter().sum();
    note(context, &format!("moving up to {clients} clients from {names}: {}", motive.description()));
    context.health.set_unbalanced(None);
    let over_ms = u32::try_from(duration(context, motive, clients).as_millis()).unwrap_or(u32::MAX);
    let loads: Vec<MemberLoad> = members.iter().map(|(_, load)| load.clone()).collect();
    let follow_up = FollowUp::new(coordinator.clone(), &loads, &plan, over_ms);
    let result = follow_up.run(coordinator.begin_round(members, &plan, over_ms).await).await;
    if result == Err(CLUSTER_CHANGED) {
        return true;
    }
    let is_futile = coordinator.local.watch(|watch| watch.note_result(clients, result.is_ok()));
    if let Err(why) = result
        && (is_futile || why == STOPPED || !motive.is_overload())
    {
        coordinator.local.watch(Watch::note_give_up);
        let text = format!("gave up moving clients from {names}: {why}");
        note(context, &text);
        context.health.set_unbalanced(Some(text));
    }
    true
}

/// The duration of the first round of disconnects. Merely uneven connection counts are not urgent, so such a round
/// lasts at least `drain.window`.
fn duration(context: &Context, motive: Motive, clients: u64) -> Duration {
    let paced = Duration::from_millis(clients.saturating_mul(1_000) / RATE).clamp(ROUND.0, ROUND.1);
    if motive == Motive::Uneven { paced.max(context.settings().config.drain.window) } else { paced }
}

fn note(context: &Context, text: &str) {
    tracing::warn!("{text} (cluster.balance)");
    context.trace.add(Note::general(Kind::Notice, text));
}
