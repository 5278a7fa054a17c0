//! What `/api/drain` answers, and who does it.
//!
//! Invariants: asking twice changes nothing; `GET` has no effect.

use crate::state::shutdown::DrainReport;
use schemars::JsonSchema;
use serde::Deserialize;

/// Who can stop this node.
pub trait Stop: Send + Sync {
    /// Begins a drain, or goes on with the one that began; `now` closes what is left at once.
    fn drain(&self, now: bool) -> DrainReport;

    /// How far it is.
    fn draining(&self) -> DrainReport;
}

/// The body of `POST /api/drain`.
#[derive(Debug, Default, Deserialize, JsonSchema)]
#[serde(default, deny_unknown_fields)]
pub(super) struct DrainOrder {
    /// What is left is closed at once.
    pub(super) now: bool,
}
