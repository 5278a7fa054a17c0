//! Delays workers' operations and sockets' joins where that is needed to deliver events in order.
//!
//! | Module | State |
//! |---|---|
//! | `order` | The operations that wait, for all links |
//! | `operation` | A worker's scheduled command, and the connections and rooms that it affects |
//! | `scheduler` | Defers only those operations of one link that must wait |
//! | `sequencer` | Merges the order of a history room with that of each worker |
//! | `join_waits` | The joins that wait for a replay or for retained events, and the live events withheld meanwhile |
//! | `newcomers` | The members of rooms whose subscription is not complete |
//! | `value_writes` | The uncommitted writes of retained events |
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
