//! Gives a client that has reconnected its session, and the events that it has missed.
//!
//! | Module | Job |
//! |---|---|
//! | `restorer` | The steps of a recovery. `shard::recovery_task` runs them |
//! | `announcer` | Notifies other nodes that a session has changed, so that its older state is not recovered |
//! | `reporting` | The requests between nodes about the workers' reports on sessions |
//! | `journals` | The requests between nodes about the workers' journals |

pub(super) mod announcer;
pub(crate) mod journals;
pub(crate) mod reporting;
pub(crate) mod restorer;
