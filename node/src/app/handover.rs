//! The last step of a drain: waits until other nodes hold every slot, and decides whether the node exits with an error.
//!
//! Invariant: a node that had other nodes to hand over to never exits successfully with the only copy of some history,
//! unless those nodes are shutting down too.

use std::time::Duration;

use mesh::{
    MemberState, NodeId,
    slot::{Handover, HandoverWatch},
};
use tokio::{
    sync::oneshot,
    time::{Instant, sleep},
};

use crate::{
    config::{Drain, StoreKind},
    runtime::clock,
    shard::{
        context::Context,
        message::{AdminMessage, Message},
    },
    state::shutdown::Urgency,
};

/// How often the shards are polled.
const POLL: Duration = Duration::from_millis(50);
/// The final part of `drain.grace`, which is reserved for leaving the cluster and closing the store.
const RESERVE: Duration = Duration::from_secs(10);
/// How long after the drain window an instance without a persistent volume still waits to hand over its slots. It
/// applies to the slots that are also replicated on other nodes.
const QUICK_WAIT: Duration = Duration::from_secs(2);

/// Why the wait ended before all slots were handed over.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Unfinished {
    Stalled,
    GraceOver,
    QuickStop,
    Abandoned,
    SuccessorsFailed,
}

impl Unfinished {
    fn as_str(self) -> &'static str {
        match self {
            Unfinished::Stalled => "the handover made no progress for drain.handover",
            Unfinished::GraceOver => "drain.grace is running out",
            Unfinished::QuickStop => "an instance without store.dir stops quickly, and other nodes have a copy",
            Unfinished::Abandoned => "an immediate stop was requested",
            Unfinished::SuccessorsFailed => "the nodes that were to take the slots have failed",
        }
    }
}

/// Waits for the slot handover of a drain.
pub(super) struct HandoverWait {
    /// The other cluster members at the start of the drain.
    successors: Vec<NodeId>,
    /// The deadline derived from `drain.grace`, if that is set.
    deadline: Option<Instant>,
    /// From then on, the node waits only while it has the only copy of some history.
    quick_end: Option<Instant>,
}

impl HandoverWait {
    /// Records the other cluster members and computes the deadline. Call this when the drain begins.
    pub(super) fn begin(context: &Context) -> HandoverWait {
        let settings = context.settings();
        let Drain { delay, window, grace, .. } = settings.config.drain;
        let quick_end = settings.config.stops_quickly().then(|| Instant::now() + delay + window + QUICK_WAIT);
        let deadline = (!grace.is_zero()).then(|| Instant::now() + grace.saturating_sub(RESERVE));
        HandoverWait { successors: successors(context), deadline, quick_end }
    }

    /// Waits for as long as the handover makes progress, and returns whether it finished.
    ///
    /// # Errors
    /// The handover did not finish, and history is at risk or `drain.grace` has run out.
    pub(super) async fn until_handed_over(&self, context: &Context) -> anyhow::Result<bool> {
        let begun = Instant::now();
        let mut watch = HandoverWatch::new(context.settings().config.drain.handover, clock::now());
        loop {
            let mut handover = state(context).await;
            let unfinished = if !has_successors(context) {
                if !self.successors_have_failed(context) || handover.held == 0 {
                    // No node remains to take over, because the whole cluster is stopping. Each node keeps its history
                    // on its own disk.
                    return Ok(false);
                }
                // The replicas have failed, so every slot is at risk regardless of their last reports.
                handover.at_risk = handover.held;
                Unfinished::SuccessorsFailed
            } else if handover.held == 0 {
                tracing::info!(waited = ?begun.elapsed(), "all slots are with other nodes");
                return Ok(true);
            } else if context.shutdown.urgency() >= Urgency::Abandoned {
                Unfinished::Abandoned
            } else if self.deadline.is_some_and(|deadline| deadline <= Instant::now()) {
                Unfinished::GraceOver
            } else if handover.at_risk == 0 && self.quick_end.is_some_and(|end| end <= Instant::now()) {
                Unfinished::QuickStop
            } else if watch.has_stalled(handover, clock::now()) {
                Unfinished::Stalled
            } else {
                sleep(POLL).await;
                continue;
            };
            return give_up(unfinished, handover, context.settings().config.store.kind).map(|()| false);
        }
    }

    /// Whether a node in `successors` went down without draining.
    fn successors_have_failed(&self, context: &Context) -> bool {
        let Some(view) = context.mesh.as_ref().map(|mesh| mesh.view()) else { return false };
        let has_failed = |node: &NodeId| {
            view.outside.iter().any(|member| member.node == *node && member.state == MemberState::Down && !member.left)
        };
        self.successors.iter().any(has_failed)
    }
}

fn give_up(unfinished: Unfinished, Handover { held, at_risk, .. }: Handover, store: StoreKind) -> anyhow::Result<()> {
    let reason = unfinished.as_str();
    tracing::error!(left = held, single_copy = at_risk, reason, "not all slots were handed over in time");
    let outcome = if store == StoreKind::Memory {
        "it has no disk, so any stored events that the other nodes lack end with it"
    } else {
        "keep its data directory and start it again"
    };
    anyhow::ensure!(
        at_risk == 0,
        "{reason}, and this node has the only complete copy of the history of {at_risk} slots: {outcome}"
    );
    anyhow::ensure!(
        unfinished != Unfinished::GraceOver,
        "{reason} with {held} slots not handed over: each has only one copy on the other nodes until they have replicated it"
    );
    Ok(())
}

/// Whether another node exists that could take over clients and slots.
pub(super) fn has_successors(context: &Context) -> bool {
    !successors(context).is_empty()
}

fn successors(context: &Context) -> Vec<NodeId> {
    let Some(mesh) = &context.mesh else { return Vec::new() };
    mesh.view().members.iter().map(|member| member.node).filter(|node| *node != context.node).collect()
}

/// Sums the handover progress of all shards. A shard that has stopped counts as holding no slots.
pub(super) async fn state(context: &Context) -> Handover {
    let mut replies = Vec::with_capacity(context.shards.len());
    for shard in &context.shards {
        let (reply, replied) = oneshot::channel();
        shard.send(Message::Admin(AdminMessage::Handover { reply }));
        replies.push(replied);
    }
    let mut sum = Handover::default();
    for replied in replies {
        sum = sum + replied.await.unwrap_or_default();
    }
    sum
}
