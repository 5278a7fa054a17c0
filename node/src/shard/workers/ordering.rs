//! The operations and joins that wait, and what they wait for.
//!
//! | Module | State |
//! |---|---|
//! | `order` | The operations that wait, for all links |
//! | `operation` | A command that is scheduled, and what it touches |
//! | `scheduler` | Defers only those operations of one link that must wait |
//! | `sequencer` | Merges the order of a history room with that of each worker |
//! | `join_waits` | The joins that wait for old events or retained values, and the live events that wait behind them |
//! | `newcomers` | The members of rooms whose subscription is not complete |
//! | `value_writes` | The writes of retained values that are not committed |
//! | `storage`, `subscription` | The requests to the owners of rooms |

pub(crate) mod join_waits;
pub(super) mod newcomers;
pub(super) mod operation;
pub(super) mod order;
mod scheduler;
pub(super) mod sequencer;
pub(crate) mod storage;
pub(crate) mod subscription;
pub(crate) mod value_writes;
