//! `/api/reload`: replaces the processes of the application of `starling start`.

use std::time::Duration;

use schemars::JsonSchema;
use serde::Deserialize;

use super::{access::Caller, refusal::ApiError};
use crate::state::{
    reloads::{ReloadOptions, ReloadReport, Strategy},
    shutdown::Urgency,
};

/// The body of `POST /api/reload`.
#[derive(Default, Deserialize, JsonSchema)]
#[serde(default, deny_unknown_fields)]
pub(super) struct ReloadRequest {
    /// Stop each old process before its successor starts.
    stop_first: bool,
    /// Stop all old processes before any new one starts.
    restart: bool,
    /// Go on even if the new version refuses the returning users, or the old one has a second port or a lock.
    force: bool,
    /// Used by the commands, to apply the environment or the directory that they have passed through a Unix socket.
    ticket: Option<u64>,
    /// How long a new process may take to serve, from 1 to 3,600 seconds. Default: twice its last start, and at least 30.
    timeout_s: Option<u16>,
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
    if request.timeout_s.is_some_and(|seconds| !(1..=3_600).contains(&seconds)) {
        return Err(ApiError::bad_request("timeout_s must lie between 1 and 3600"));
    }
    let node = &caller.state.context;
    let processes = node.settings().config.launch.as_ref().map(|launch| launch.processes);
    let processes =
        processes.ok_or_else(|| ApiError::conflict("this node runs no application: start it with `starling start`"))?;
    if node.shutdown.urgency() > Urgency::None {
        return Err(ApiError::conflict("this node is shutting down"));
    }
    let ReloadRequest { stop_first, restart, force, ticket, timeout_s } = request;
    if ticket.is_some_and(|ticket| !node.reloads.has_offer(ticket)) {
        return Err(ApiError::conflict("the ticket is unknown, or has been used"));
    }
    let strategy = match (restart, stop_first) {
        (true, _) => Strategy::Restart,
        (false, true) => Strategy::StopFirst,
        (false, false) => Strategy::StartFirst,
    };
    let timeout = timeout_s.map(|seconds| Duration::from_secs(seconds.into()));
    let options = ReloadOptions { strategy, force, ticket, timeout };
    node.reloads.request(options, processes).ok_or_else(|| ApiError::conflict("another reload is running"))
}

/// `GET /api/reload`
pub(super) async fn reloading(caller: Caller, query: ReloadQuery) -> Result<ReloadReport, ApiError> {
    caller.state.context.reloads.report(query.id).ok_or_else(|| ApiError::not_found("there is no such reload"))
}
