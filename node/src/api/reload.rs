//! `/api/reload`: replaces the processes of the application that `starling run` has started.

use std::time::Duration;

use schemars::JsonSchema;
use serde::Deserialize;

use super::{access::Caller, refusal::ApiError};
use crate::state::{
    reloads::{ReloadOptions, ReloadReport},
    shutdown::Urgency,
};

/// The body of `POST /api/reload`.
#[derive(Deserialize, JsonSchema)]
#[serde(default, deny_unknown_fields)]
pub(super) struct ReloadRequest {
    /// Stop each old process before its successor starts.
    stop_first: bool,
    /// How long a new process may take to serve, from 1 to 3,600 seconds.
    timeout_s: u16,
}

impl Default for ReloadRequest {
    fn default() -> ReloadRequest {
        ReloadRequest { stop_first: false, timeout_s: 30 }
    }
}

/// The parameters of `GET /api/reload`.
#[derive(Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub(super) struct ReloadQuery {
    /// The number of the reload. Default: the latest.
    id: Option<u64>,
}

/// `POST /api/reload`
pub(super) async fn reload(caller: Caller, request: ReloadRequest) -> Result<ReloadReport, ApiError> {
    if !(1..=3_600).contains(&request.timeout_s) {
        return Err(ApiError::bad_request("timeout_s must lie between 1 and 3600"));
    }
    let node = caller.state.node.context();
    let processes = node.settings().config.launch.as_ref().map(|launch| launch.processes);
    let processes =
        processes.ok_or_else(|| ApiError::conflict("this node runs no application: start it with `starling run`"))?;
    if node.shutdown.urgency() > Urgency::None {
        return Err(ApiError::conflict("this node is shutting down"));
    }
    let options =
        ReloadOptions { stop_first: request.stop_first, timeout: Duration::from_secs(request.timeout_s.into()) };
    node.reloads.request(options, processes).ok_or_else(|| ApiError::conflict("another reload is running"))
}

/// `GET /api/reload`
pub(super) async fn reloading(caller: Caller, query: ReloadQuery) -> Result<ReloadReport, ApiError> {
    caller.state.node.context().reloads.report(query.id).ok_or_else(|| ApiError::not_found("there is no such reload"))
}
