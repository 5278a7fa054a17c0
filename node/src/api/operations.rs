//! Handlers of the operator endpoints: `cluster`, `bootstrap` and `rebalance`.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use super::{
    ClusterReport, Condition, RebalanceReport, RebalanceRequest, State, access::Caller, refusal::ApiError,
    relays::RelayReport, zones::Survey,
};

/// No parameters.
#[derive(Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub(super) struct Nothing {}

/// `GET /api/cluster`
pub(super) async fn cluster(caller: Caller, _: Nothing) -> Result<ClusterReport, ApiError> {
    Ok(cluster_report(&caller.state).await)
}

pub(super) async fn cluster_report(state: &State) -> ClusterReport {
    let node = &state.context;
    let (report, survey, relays) =
        tokio::join!(state.cluster.cluster(), Survey::take(node), RelayReport::of_cluster(node));
    ClusterReport { zones: survey.report(&report), relays, ..report }
}

/// The response of `POST /api/cluster/bootstrap`.
#[derive(Serialize, Deserialize, JsonSchema)]
pub(crate) struct BootstrapReport {
    /// False if the node had already joined a cluster.
    pub(crate) was_waiting: bool,
    /// Whether the node was hiding its old stored events from clients, because absent nodes might have erased them. It
    /// no longer hides them.
    #[serde(default)]
    pub(crate) was_withholding: bool,
}

/// `POST /api/cluster/bootstrap`
pub(super) async fn bootstrap(caller: Caller, _: Nothing) -> Result<BootstrapReport, ApiError> {
    let health = &caller.state.health;
    let was_waiting = !health.is(Condition::Joined);
    if was_waiting {
        tracing::warn!("bootstrapped by an operator: serving without waiting for the other nodes");
        health.set(Condition::Joined, true);
    }
    let withheld = &caller.state.context.withheld;
    withheld.dismiss_doubt();
    let was_withholding = withheld.lift();
    if was_withholding {
        tracing::warn!("bootstrapped by an operator: showing old events that absent instances may have erased");
    }
    Ok(BootstrapReport { was_waiting, was_withholding })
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
