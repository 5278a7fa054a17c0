//! Handlers of the operator endpoints: `cluster`, `drain` and `rebalance`.

use schemars::JsonSchema;
use serde::Deserialize;

use super::{
    ClusterReport, DrainOrder, DrainReport, RebalanceOrder, RebalanceReport, access::Caller, refusal::Refusal,
};

/// No parameters.
#[derive(Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub(super) struct Nothing {}

/// `GET /api/cluster`
pub(super) async fn cluster(caller: Caller, _: Nothing) -> Result<ClusterReport, Refusal> {
    Ok(caller.state.cluster.cluster().await)
}

/// `GET /api/drain`
pub(super) async fn draining(caller: Caller, _: Nothing) -> Result<DrainReport, Refusal> {
    Ok(caller.state.stop.draining())
}

/// `POST /api/drain`
pub(super) async fn drain(caller: Caller, order: DrainOrder) -> Result<DrainReport, Refusal> {
    Ok(caller.state.stop.drain(order.now))
}

/// `GET /api/rebalance`
pub(super) async fn rebalancing(caller: Caller, _: Nothing) -> Result<RebalanceReport, Refusal> {
    Ok(caller.state.rebalance.rebalancing().await)
}

/// `POST /api/rebalance`
pub(super) async fn rebalance(caller: Caller, order: RebalanceOrder) -> Result<RebalanceReport, Refusal> {
    if order.limit == Some(0) {
        return Err(Refusal::bad_request("a limit of 0 moves nothing; omit it, or use dry_run"));
    }
    caller.state.rebalance.rebalance(order).await.map_err(Refusal::conflict)
}
