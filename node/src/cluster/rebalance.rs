//! Coordinates a rebalance of connections that was requested on the admin port, or that `automatic` has decided on.
//!
//! Invariants:
//! - The node that receives the request plans for all nodes, from current connection counts.
//! - Without a limit, further rounds follow until the connections are even (`follow_up`, `rounds`).
//! - The request is refused if any count is missing.
//! - A node that does not reply to its command is listed in `silent`.

pub(crate) mod automatic;
mod decision;
mod follow_up;
mod gauge;
mod plan;
mod rounds;
mod run;
mod tally;
mod watch;

use std::sync::Arc;

use mesh::{
    NodeId,
    wire::request::{Balance, RebalanceProgress, Request},
};
use tokio::sync::oneshot;

pub(crate) use self::run::Rebalancer;
use self::{
    automatic::Call,
    follow_up::FollowUp,
    plan::{MemberLoad, Plan},
    run::{ALREADY_MOVING, RebalanceCommand},
    tally::Tally,
};
use super::{Cluster, STATUS_TIMEOUT};
use crate::{
    api::{BoxFuture, ClusterInfo as _, MemberState, NodeMoves, Rebalance, RebalanceReport, RebalanceRequest},
    shard::context::Context,
    state::{motive::Motive, peer_call::json, shutdown::Urgency},
};

/// Plans a rebalance for the whole cluster, and sends each node its part.
#[derive(Clone)]
pub(crate) struct Coordinator {
    context: Arc<Context>,
    local: Arc<Rebalancer>,
    /// Why the cluster began this rebalance by itself. `None` if an operator requested it.
    motive: Option<Motive>,
}

impl Rebalance for Coordinator {
    fn rebalance(&self, request: RebalanceRequest) -> BoxFuture<'_, Result<RebalanceReport, String>> {
        Box::pin(self.start_rebalance(request))
    }

    fn rebalancing(&self) -> BoxFuture<'_, RebalanceReport> {
        Box::pin(async {
            let all = self.members().await;
            self.progress(all, Balance::Look).await
        })
    }
}

impl Coordinator {
    /// Creates a coordinator. `local` carries out this node's part of a rebalance.
    pub(crate) fn new(context: Arc<Context>, local: Arc<Rebalancer>) -> Coordinator {
        Coordinator { context, local, motive: None }
    }

    async fn start_rebalance(&self, request: RebalanceRequest) -> Result<RebalanceReport, String> {
        let RebalanceRequest { limit, over_ms, dry_run, stop } = request;
        let members = self.members().await;
        if stop {
            return Ok(self.progress(members, Balance::Stop).await);
        }
        if self.context.shutdown.urgency() > Urgency::None {
            return Err("this node stops soon (it is draining): send the request to another node".to_owned());
        }
        let has: Vec<MemberLoad> = members.iter().map(|(_, has)| has.clone()).collect();
        let plan = plan::plan(&has, limit)?;
        let window = u32::try_from(self.context.settings().config.drain.window.as_millis()).unwrap_or(u32::MAX);
        let over_ms = over_ms.unwrap_or(window);
        if dry_run || plan.limits.iter().all(|limit| *limit == 0) {
            return Ok(self.command_all(members, Some(&plan), |_| None).await);
        }
        let tally = if limit.is_none() { Tally::running() } else { Tally::default() };
        if let Err(mut running) = self.claim(members.clone(), tally).await {
            running.nodes.iter_mut().filter(|node| node.moving).for_each(|node| node.why = ALREADY_MOVING.to_owned());
            return Ok(RebalanceReport { mean: plan.mean, target: plan.target, ..running });
        }
        // A task of its own, because the caller may disconnect, which drops this future.
        let (coordinator, (reply, begun)) = (self.clone(), oneshot::channel());
        #[expect(clippy::disallowed_methods, reason = "the rounds end by themselves when the node shuts down")]
        tokio::spawn(async move {
            let report = coordinator.begin_round(members, &plan, over_ms).await;
            // The caller may have disconnected.
            let _ = reply.send(report.clone());
            if limit.is_none() {
                // The result can be ignored, because `run` also records it for the progress reports.
                let _ = FollowUp::new(coordinator, &has, &plan, over_ms).run(report).await;
            }
        });
        begun.await.map_err(|_| "this node is stopping".to_owned())
    }

    /// Makes this node the coordinator of a new rebalance, whose progress `tally` records.
    ///
    /// # Errors
    /// Another rebalance is running. The error is its progress report.
    async fn claim(&self, members: Vec<(NodeId, MemberLoad)>, tally: Tally) -> Result<(), RebalanceReport> {
        let running = self.progress(members, Balance::Look).await;
        self.local.rounds(|rounds| {
            if running.moving || rounds.is_running() {
                return Err(running);
            }
            *rounds = tally;
            Ok(())
        })
    }

    async fn begin_round(&self, members: Vec<(NodeId, MemberLoad)>, plan: &Plan, over_ms: u32) -> RebalanceReport {
        let begin = |limit: u64| (limit > 0).then_some(Balance::Begin { target: plan.target, limit, over_ms });
        self.command_all(members, Some(plan), begin).await
    }

    /// Sends `balance` to all members, and reports the progress of all rounds.
    async fn progress(&self, members: Vec<(NodeId, MemberLoad)>, balance: Balance) -> RebalanceReport {
        let mut report = self.command_all(members, None, |_| Some(balance)).await;
        self.local.rounds(|rounds| rounds.complete(&mut report));
        report
    }

    /// The connection counts of all members that are not down, sorted by ordinal.
    async fn members(&self) -> Vec<(NodeId, MemberLoad)> {
        let report = Cluster::new(self.context.clone()).cluster().await;
        let here = report.members.into_iter().filter(|member| member.state != MemberState::Down);
        here.map(|member| {
            let has = MemberLoad { name: member.node, state: member.state, connections: member.connections };
            (NodeId(member.ordinal), has)
        })
        .collect()
    }

    /// Sends each member the command that `command_for` derives from its limit, if any, and collects the replies.
    async fn command_all(
        &self,
        members: Vec<(NodeId, MemberLoad)>,
        plan: Option<&Plan>,
        command_for: impl Fn(u64) -> Option<Balance>,
    ) -> RebalanceReport {
        let mut report = RebalanceReport::default();
        if let Some(Plan { mean, target, .. }) = plan {
            (report.mean, report.target) = (*mean, *target);
        }
        for (index, (node, has)) in members.into_iter().enumerate() {
            let limit = plan.and_then(|plan| plan.limits.get(index).copied()).unwrap_or(0);
            let mut moves =
                NodeMoves { node: has.name, connections: has.connections.unwrap_or(0), limit, ..NodeMoves::default() };
            if let Some(balance) = command_for(limit) {
                let Some(RebalanceProgress { goes_on, limit, told, why }) = self.send_command(node, balance).await
                else {
                    report.silent.push(moves.node);
                    continue;
                };
                moves = NodeMoves { moving: goes_on, limit, told, why, ..moves };
            }
            report.moving |= moves.moving;
            report.nodes.push(moves);
        }
        report.partial = !report.silent.is_empty();
        report
    }

    /// Sends a rebalance command to one node, which may be this one. Returns its progress, or `None` without a valid
    /// reply.
    async fn send_command(&self, node: NodeId, balance: Balance) -> Option<RebalanceProgress> {
        let context = &self.context;
        if let (Balance::Begin { target, limit, over_ms }, motive @ Some(_)) = (balance, self.motive) {
            let command = RebalanceCommand { target, limit, over_ms, motive };
            if node == context.node {
                return Some(self.local.begin(command));
            }
            let call = context.peer_call(automatic::KIND, &json(&Call::Begin(command)), STATUS_TIMEOUT);
            return RebalanceProgress::decode(&call.send(node).await.ok()?).ok();
        }
        if node == context.node {
            return Some(self.local.handle(balance));
        }
        let mesh = context.mesh.as_ref()?;
        let reply = mesh.request(node, Request::Balance(balance).encode(), STATUS_TIMEOUT).await.ok()?;
        RebalanceProgress::decode(&reply).ok()
    }
}
