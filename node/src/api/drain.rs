//! The request and response types of `/api/drain`, and the trait that implements it.
//!
//! Invariants: repeating a request changes nothing, and `GET` has no side effects.

use crate::state::shutdown::DrainReport;
use schemars::JsonSchema;
use serde::Deserialize;

/// Controls the graceful shutdown of this node.
pub(crate) trait Stop: Send + Sync {
    /// Starts a drain, or continues the current one. With `now`, the remaining connections are closed immediately.
    fn drain(&self, now: bool) -> DrainReport;

    /// Reports the progress of the drain.
    fn draining(&self) -> DrainReport;
}

/// The body of `POST /api/drain`.
#[derive(Debug, Default, Deserialize, JsonSchema)]
#[serde(default, deny_unknown_fields)]
pub(super) struct DrainOrder {
    /// Close the remaining connections immediately.
    pub(super) now: bool,
}
