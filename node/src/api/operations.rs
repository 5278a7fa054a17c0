//! Handlers of the operator endpoints: `cluster`, `bootstrap`, `drain` and `rebalance`.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use super::{
    ClusterReport, Condition, DrainOrder, DrainReport, RebalanceReport, RebalanceRequest,
    access::Caller,
    refusal::ApiError,
    relays::RelayReport,
    zones::{Survey, ZoneReport},
};

/// No parameters.
#[derive(Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub(super) struct Nothing {}

/// The cluster as one node sees it.
#[derive(Serialize, Deserialize, JsonSchema)]
#[schemars(rename = "ClusterReport")]
pub(crate) struct ClusterStatus {
    #[serde(flatten)]
    pub(crate) report: ClusterReport,
    #[serde(flatten)]
    pub(crate) zones: ZoneReport,
    #[serde(default)]
    pub(crate) relays: RelayReport,
}

/// `GET /api/cluster`
pub(super) async fn cluster(caller: Caller, _: Nothing) -> Result<ClusterStatus, ApiError> {
    let node = &caller.state.context;
    let (report, survey, relays) =
        tokio::join!(caller.state.cluster.cluster(), Survey::take(node), RelayReport::of_cluster(node));
    Ok(ClusterStatus { zones: survey.report(&report), report, relays })
}

/// The response of `POST /api/cluster/bootstrap`.
#[derive(Serialize, Deserialize, JsonSchema)]
pub(crate) struct BootstrapReport {
    /// False if the node had already joined a cluster, so that the request changed nothing.
    pub(crate) was_waiting: bool,
}

/// `POST /api/cluster/bootstrap`
pub(super) async fn bootstrap(caller: Caller, _: Nothing) -> Result<BootstrapReport, ApiError> {
    let health = &caller.state.health;
    let was_waiting = !health.is(Condition::Joined);
    if was_waiting {
        tracing::warn!("bootstrapped by an operator: serving without waiting for the other nodes");
        health.set(Condition::Joined, true);
    }
    Ok(BootstrapReport { was_waiting })
}

/// `GET /api/drain`
pub(super) async fn draining(caller: Caller, _: Nothing) -> Result<DrainReport, ApiError> {
    Ok(caller.state.stop.draining())
}

/// `POST /api/drain`
pub(super) async fn drain(caller: Caller, request: DrainOrder) -> Result<DrainReport, ApiError> {
    Ok(caller.state.stop.drain(request.now))
}

/// `GET /api/rebalance`
pub(super) async fn rebalancing(caller: Caller, _: Nothing) -> Result<RebalanceReport, ApiError> {
    Ok(caller.state.rebalance.rebalancing().await)
}

/// `POST /api/rebalance`
pub(super) async fn rebalance(caller: Caller, request: RebalanceRequest) -> Result<RebalanceReport, ApiError> {
    if request.limit == Some(0) {
        return Err(ApiError::bad_request("a limit of 0 moves nothing; omit it, or use dry_run"));
    }
    caller.state.rebalance.rebalance(request).await.map_err(ApiError::conflict)
}
