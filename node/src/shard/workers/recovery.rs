//! Gives a client that has reconnected its session, and the events that it has missed.
//!
//! | Module | Job |
//! |---|---|
//! | `restorer` | The steps of a recovery. `shard::recovery_task` runs them |
//! | `announcer` | Keeps a session from being recovered as it was before a change |
//! | `reporting` | The requests between nodes about the workers' reports on sessions |
//! | `journals` | The requests between nodes about the workers' journals |

pub(super) mod announcer;
pub(crate) mod journals;
pub(crate) mod reporting;
pub(crate) mod restorer;
