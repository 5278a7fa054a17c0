//! `/api/reload` and `/api/lingering`: replace the processes of the application of `starling start`, and stop old ones.

use std::{collections::BTreeMap, time::Duration};

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use super::{access::Caller, operations::Nothing, refusal::ApiError};
use crate::{
    config::{Drain, route_by},
    state::{
        application::lingering::LingeringReport,
        reloads::{ReloadOptions, ReloadReport, Strategy},
        shutdown::Urgency,
    },
};

/// The body of `POST /api/reload`.
#[derive(Default, Deserialize, JsonSchema)]
#[serde(default, deny_unknown_fields)]
pub(super) struct ReloadRequest {
    /// Stop each old process before its successor starts.
    stop_first: bool,
    /// Stop all old processes before any new one starts.
    restart: bool,
    /// Go on even if the new version refuses the returning users, the old one has a second port or a lock, or
    /// memory is short.
    force: bool,
    /// Used by the commands, to apply the environment or the directory that they have passed through a Unix socket.
    ticket: Option<u64>,
    /// How long a new process may take to serve, from 1 to 3,600 seconds. Default: twice its last start, and at least 30.
    timeout_s: Option<u16>,
    /// How long the old processes may keep their clients, at most a week. Default: `drain.linger`, or 0 if they stop first.
    /// Any other value than 0 needs `workers.route_by`.
    linger_s: Option<u64>,
}

/// The parameters of `GET /api/reload`.
#[derive(Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub(super) struct ReloadQuery {
    /// The number of the reload. Default: the latest.
    id: Option<u64>,
}

/// The processes of this instance that linger.
#[derive(Default, Serialize, Deserialize, JsonSchema)]
pub(crate) struct LingeringWorkers {
    /// By worker id. A worker is listed until its process has ended.
    pub(crate) workers: BTreeMap<String, LingeringReport>,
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
    if node.shutdown.urgency() > Urgency::None || node.application.lingering().before_stop().is_cancelled() {
        return Err(ApiError::conflict("this node is shutting down"));
    }
    let ReloadRequest { stop_first, restart, force, ticket, timeout_s, linger_s } = request;
    if ticket.is_some_and(|ticket| !node.reloads.has_offer(ticket)) {
        return Err(ApiError::conflict("the ticket is unknown, or has been used"));
    }
    let strategy = match (restart, stop_first) {
        (true, _) => Strategy::Restart,
        (false, true) => Strategy::StopFirst,
        (false, false) => Strategy::StartFirst,
    };
    let timeout = timeout_s.map(|seconds| Duration::from_secs(seconds.into()));
    let starts_first = strategy == Strategy::StartFirst;
    let default = if starts_first { node.settings().config.drain.linger } else { Duration::ZERO };
    let linger = linger_s.map_or(default, Duration::from_secs);
    if linger > Drain::LINGER_MAX || !(starts_first || linger.is_zero()) {
        return Err(ApiError::bad_request("linger_s must be at most a week, and 0 with restart or stop_first"));
    }
    if !linger.is_zero() && node.settings().config.workers.route_by.is_none() {
        return Err(ApiError::conflict(format!("{}: {}", route_by::NEEDED_TO_LINGER, route_by::HOW_TO_LINGER)));
    }
    let options = ReloadOptions { strategy, force, ticket, timeout, linger };
    node.reloads.request(options, processes).ok_or_else(|| ApiError::conflict("another reload is running"))
}

/// `GET /api/reload`
pub(super) async fn reloading(caller: Caller, query: ReloadQuery) -> Result<ReloadReport, ApiError> {
    caller.state.context.reloads.report(query.id).ok_or_else(|| ApiError::not_found("there is no such reload"))
}

/// `GET /api/lingering`
pub(super) async fn lingering(caller: Caller, _: Nothing) -> Result<LingeringWorkers, ApiError> {
    Ok(LingeringWorkers { workers: caller.state.context.application.lingering().report() })
}

/// `POST /api/lingering/finish`
pub(super) async fn finish(caller: Caller, _: Nothing) -> Result<LingeringWorkers, ApiError> {
    let lingering = caller.state.context.application.lingering();
    lingering.shorten(Duration::ZERO);
    Ok(LingeringWorkers { workers: lingering.report() })
}
