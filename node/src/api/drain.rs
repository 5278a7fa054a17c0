//! The endpoints of `/api/drain`.
//!
//! Invariants: repeating a request changes nothing, and `GET` has no side effects.

use schemars::JsonSchema;
use serde::Deserialize;

use super::{DrainReport, DrainState, access::Caller, operations::Nothing, refusal::ApiError};
use crate::state::shutdown::Urgency;

/// The body of `POST /api/drain`.
#[derive(Debug, Default, Deserialize, JsonSchema)]
#[serde(default, deny_unknown_fields)]
pub(super) struct DrainOrder {
    /// Close the remaining connections immediately.
    now: bool,
}

/// `GET /api/drain`
pub(super) async fn draining(caller: Caller, _: Nothing) -> Result<DrainReport, ApiError> {
    let shutdown = &caller.state.context.shutdown;
    let report = shutdown.report();
    // The drain may have been requested so recently that the report does not show it yet.
    let begun = report.state == DrainState::Serving && shutdown.urgency() > Urgency::None;
    Ok(if begun { DrainReport { state: DrainState::Announced, ..report } } else { report })
}

/// `POST /api/drain`
pub(super) async fn drain(caller: Caller, request: DrainOrder) -> Result<DrainReport, ApiError> {
    let urgency = if request.now { Urgency::AtOnce } else { Urgency::Paced };
    caller.state.context.shutdown.request(urgency, "the admin port");
    draining(caller, Nothing {}).await
}
