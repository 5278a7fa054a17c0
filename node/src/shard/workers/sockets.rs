//! A socket from its admission to its end: its user, its rooms, and the stored events that it receives at a join.
//!
//! Each module uses only those that follow it in this table.
//!
//! | Module | Job |
//! |---|---|
//! | `admission` | Creates the sockets that a worker admits |
//! | `identity` | Names the user of a socket |
//! | `changes` | Keeps the rooms of a socket equal to those in its worker's tables |
//! | `membership` | Joins and leaves, with and without history |
//! | `catch_up` | Sends a new member what was published before its subscription |
//! | `late_removals` | Closes a connection if a bulk join, leave or disconnect would reach it out of order |
//! | `continuity` | Closes the connections that may have missed events |
//! | `closing` | Ends a connection |
//! | `cancellation` | Ends a socket's recovery |
//! | `replay_queue` | Keeps broadcasts from overtaking the events that wait for a replay |
//! | `replayer` | Sends a new member the old events of `replay.events` |
//! | `retainer` | Sends a new member the newest events of `replay.retain` |
//! | `pages` | Records the rooms that a page has had, for the replays after its next connect |
//! | `tracker` | Keeps the session of a connected socket up to date |

pub(super) mod admission;
pub(super) mod cancellation;
mod catch_up;
pub(crate) mod changes;
pub(crate) mod closing;
pub(crate) mod continuity;
pub(super) mod identity;
pub(super) mod late_removals;
pub(crate) mod membership;
pub(crate) mod pages;
pub(super) mod replay_queue;
pub(super) mod replayer;
pub(crate) mod retainer;
pub(crate) mod tracker;
