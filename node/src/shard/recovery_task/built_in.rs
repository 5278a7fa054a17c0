//! The steps of a recovery for a socket of the built-in rooms.
//!
//! The socket exists from the start, but its client has no reply yet. It rejoins each room from the client's position
//! there, and buffers the live messages until the recovery is concluded.
//!
//! Invariant: the socket rejoins only the rooms that its client may join now.

use futures_util::future::try_join_all;
use mesh::NodeId;

use super::records::{Claim, Result, Target};
use crate::{
    metrics::RecoveryResult,
    runtime::clock,
    shard::{
        Shard,
        gateway::Rejoiner,
        recovery::{self, CANCELLED, Claimant, Record, RejoinPlan},
    },
};

/// One attempt.
pub(super) struct BuiltIn<'a> {
    shard: &'a Shard,
    claimant: &'a Claimant,
}

impl<'a> BuiltIn<'a> {
    pub(super) fn new(shard: &'a Shard, claimant: &'a Claimant) -> BuiltIn<'a> {
        BuiltIn { shard, claimant }
    }

    /// Runs a step, unless the attempt has been cancelled.
    fn with<T>(&self, step: impl FnOnce(Rejoiner<'_>) -> T) -> Result<T> {
        self.shard
            .with(|gateway| Rejoiner::find(gateway, &self.claimant.socket, clock::now()).map(step))
            .ok_or(CANCELLED)
    }

    async fn rejoin(&self, plan: &RejoinPlan) -> Result<()> {
        // Only the rooms that the client joined itself are authorized again.
        if plan.options.asked
            && let Err(why) = self.with(|it| it.authorize(&plan.room))?.await.map_err(|_| CANCELLED)?
        {
            return self.with(|it| it.remove_room(&plan.room, why));
        }
        let history = self.with(|it| it.rejoin(plan))?.await.map_err(|_| RecoveryResult::Unreachable)?;
        recovery::check_complete(plan.lineage, &history)?;
        self.with(|it| it.add_missed(&plan.room, history.frames))?
    }
}

impl Target for BuiltIn<'_> {
    fn check(&self) -> Result<()> {
        self.with(|_| ())
    }

    fn has_ended(&self, record: &Record) -> bool {
        let (context, node) = (self.shard.context(), NodeId(record.node));
        node != context.node && !context.live_peers().contains(&node)
    }

    async fn take_over(&self, claim: &Claim<'_>) -> Result<Record> {
        let (record, token) = (claim.read(self).await?, self.claimant.token.as_deref());
        let plans = self.with(|it| it.take_over(claim.id(), claim.offset(), &record, token))??;
        try_join_all(plans.iter().map(|plan| self.rejoin(plan))).await?;
        self.with(|it| it.record())?.ok_or(CANCELLED)
    }

    fn conclude(&self, result: Result<()>) {
        // A cancelled attempt has no client to reply to.
        let _ = self.with(|it| it.conclude(result));
    }
}
