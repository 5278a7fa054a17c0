//! Runs the further rounds of a rebalance, on the node that received the request.
//!
//! Invariants: every round has the pace of the first. The rounds end when they are stopped, when this node shuts down,
//! or when the membership changes. A rebalance for an overload has only one round, because the queueing delay
//! afterwards decides whether another rebalance is needed.

use std::time::Duration;

use mesh::{NodeId, wire::request::Balance};
use tokio::time::{Instant, sleep};

use super::{
    Coordinator,
    plan::{MemberLoad, Plan},
    rounds::{Next, Rounds, judge},
    run::{OVERRUN_MAX, RECONNECT_TIME, members},
};
use crate::{
    api::RebalanceReport,
    state::{motive::Motive, shutdown::Urgency},
};

pub(super) const CLUSTER_CHANGED: &str = "the cluster changed";
pub(super) const STOPPED: &str = "it was stopped";
const POLL_INTERVAL: Duration = Duration::from_millis(200);
/// The longest wait for disconnected clients after a round.
const RECONNECT_TIME_MAX: Duration = Duration::from_secs(30);
/// The extra time that disconnected clients get to reach other nodes, before a round counts as having had no effect.
const EFFECT_TIME: Duration = Duration::from_secs(10);

pub(super) struct FollowUp {
    coordinator: Coordinator,
    /// The members at the start, each with its generation.
    members: Vec<(NodeId, u64)>,
    /// The connection count of each node when the rebalance began.
    counts: Vec<u64>,
    first: Plan,
    rounds: Rounds,
    /// The duration and the disconnects of the first round, which set the pace.
    pace: (u32, u64),
}

impl FollowUp {
    /// Follows the `first` round, which was planned for `loads` and lasts `over_ms`.
    pub(super) fn new(coordinator: Coordinator, loads: &[MemberLoad], first: &Plan, over_ms: u32) -> FollowUp {
        let counts: Vec<u64> = loads.iter().filter_map(|load| load.connections).collect();
        FollowUp {
            members: members(&coordinator.context),
            first: first.clone(),
            rounds: Rounds::new(first, &counts),
            pace: (over_ms, first.limits.iter().sum()),
            counts,
            coordinator,
        }
    }

    /// Runs rounds until the cluster is balanced or there is a reason to give up.
    pub(super) async fn run(mut self, first: RebalanceReport) -> Result<(), &'static str> {
        let result = self.run_rounds(first).await;
        match result {
            Ok(()) => tracing::info!("the connections are balanced"),
            Err(why) => tracing::warn!(why, "the rebalance ended before the connections were balanced"),
        }
        self.coordinator.local.rounds(|rounds| rounds.end(result.err()));
        result
    }

    async fn run_rounds(&mut self, mut report: RebalanceReport) -> Result<(), &'static str> {
        let mut over_ms = self.pace.0;
        loop {
            let ended = self.wait_for_round(&report, over_ms).await?;
            self.coordinator.local.rounds(|rounds| rounds.record(&ended));
            let counts = self.wait_for_clients().await?;
            let disconnected = ended.nodes.iter().map(|node| node.told).sum();
            if self.coordinator.motive.is_some_and(Motive::is_overload) {
                return self.wait_for_effect(disconnected, counts).await;
            }
            let plan = match self.rounds.next(disconnected, &counts) {
                Next::Round(plan) => plan,
                Next::Balanced => return Ok(()),
                Next::GiveUp(why) => return Err(why),
            };
            let (first_ms, first_limit) = self.pace;
            let paced_ms = u64::from(first_ms).saturating_mul(plan.limits.iter().sum()) / first_limit.max(1);
            over_ms = u32::try_from(paced_ms).unwrap_or(u32::MAX);
            let members = self.coordinator.members().await;
            self.check()?;
            let begins = members.iter().zip(&plan.limits).filter(|(_, limit)| **limit > 0);
            self.coordinator.local.rounds(|rounds| begins.for_each(|((_, load), _)| rounds.begin(&load.name)));
            report = self.coordinator.begin_round(members, &plan, over_ms).await;
        }
    }

    /// Checks that the first round has moved clients to other nodes. Waits up to `EFFECT_TIME` for clients that are
    /// slow to reconnect.
    async fn wait_for_effect(&self, disconnected: u64, mut counts: Vec<u64>) -> Result<(), &'static str> {
        let deadline = Instant::now() + EFFECT_TIME;
        loop {
            let result = judge(&self.first, disconnected, &self.counts, &counts);
            if result.is_ok() || disconnected == 0 || Instant::now() >= deadline {
                return result;
            }
            counts = self.wait_for_clients().await?;
        }
    }

    fn check(&self) -> Result<(), &'static str> {
        let Coordinator { context, local, .. } = &self.coordinator;
        if local.rounds(|rounds| rounds.is_stopped()) {
            Err(STOPPED)
        } else if context.shutdown.urgency() > Urgency::None {
            Err("this node stops")
        } else if members(context) != self.members {
            Err(CLUSTER_CHANGED)
        } else {
            Ok(())
        }
    }

    /// Waits until the nodes that `begun` lists as moving have finished, and returns their progress.
    async fn wait_for_round(&self, begun: &RebalanceReport, over_ms: u32) -> Result<RebalanceReport, &'static str> {
        // Without a deadline, two nodes that began a rebalance at the same time would wait for each other.
        let deadline = Instant::now() + Duration::from_millis(over_ms.into()) + OVERRUN_MAX + RECONNECT_TIME_MAX;
        // A node whose reply came too late has probably begun all the same.
        let moving = begun.nodes.iter().filter(|node| node.moving).map(|node| &node.node);
        let taking_part: Vec<&String> = moving.chain(&begun.silent).collect();
        loop {
            sleep(POLL_INTERVAL).await;
            self.check()?;
            let mut members = self.coordinator.members().await;
            members.retain(|(_, load)| taking_part.contains(&&load.name));
            let report = self.coordinator.command_all(members, None, |_| Some(Balance::Look)).await;
            if !report.moving && !report.partial {
                return Ok(report);
            } else if Instant::now() >= deadline {
                return Err("a round did not end");
            }
        }
    }

    /// Waits until all clients are back or no more return, and returns the connections of each member.
    async fn wait_for_clients(&self) -> Result<Vec<u64>, &'static str> {
        let begun = Instant::now();
        let (mut highest, mut rose_at) = (0, begun);
        loop {
            sleep(POLL_INTERVAL).await;
            self.check()?;
            let members = self.coordinator.members().await;
            let counts: Option<Vec<u64>> = members.iter().map(|(_, load)| load.connections).collect();
            let (now, total) = (Instant::now(), counts.iter().flatten().sum());
            if total > highest {
                (highest, rose_at) = (total, now);
            }
            let is_late = now >= begun + RECONNECT_TIME_MAX;
            match counts {
                Some(counts)
                    if total == self.counts.iter().sum::<u64>() || now >= rose_at + RECONNECT_TIME || is_late =>
                {
                    return Ok(counts);
                }
                None if is_late => return Err("a node did not report its connections"),
                Some(_) | None => {}
            }
        }
    }
}
