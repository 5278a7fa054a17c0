//! The links between workers and this node, and the feeds of emitters.
//!
//! | Module | Job |
//! |---|---|
//! | `socket` | The connection of a link, and its TCP forms with or without TLS |
//! | `quic` | The QUIC stream of a link that the worker's own node forwards (*carries*) to another node |
//! | `carrier` | Carries the links of this node's own workers to the other nodes |
//! | `liveness` | Pings a worker, and records its silence |
//! | `session` | One link from `HELLO` to its end |
//! | `transport` | Reads and writes a link's frames, on the thread of a shard |
//! | `dispatch` | Handles each command, or routes it to the shards |
//! | `batches` | Collects the commands for each shard that they concern |
//! | `barrier` | Decides when a link waits for the shards to apply its bulk joins, leaves and disconnects |
//! | `removals` | Delays a link's operations until the bulk operations that precede them have been applied |
//! | `unapplied` | The batches that a shard has not applied yet, and their rooms |
//! | `budget` | Bounds what a link has in progress |
//! | `journaling` | Numbers a link's commands, and writes them to the journal |
//! | `edits`, `queries` | Run the requests that concern no single shard |
//! | `presence_use` | Remembers that the application handles `online` and `offline` |
//! | `vetting` | Decides which workers serve clients |
//! | `readiness` | Keeps clients away from a node that some workers have not reached |
//! | `reach` | Reports the instances that some workers cannot reach |
//! | `machines` | Ends the links of workers whose machine is gone |
//! | `absence` | Fetches from other nodes what a worker without a link has not sent to this one |
//! | `pauses` | Closes the clients if a worker vanished while this node was paused, and broadcasts may be lost |
//! | `stand_in` | Passes the shards the number of the last operation of a worker without a link |
//! | `directory` | The admin addresses and the workers of all nodes |
//! | `emitters` | The broadcasts of processes without clients |
//! | `repeated` | Warns about broadcasts that several workers each send |
//! | `replayed` | Decides which named events are stored for a replay |
//! | `retaining` | Stores the events of `replay.retain` |
//! | `outdated_values` | Replicates and saves the list of the retained events that a failed write has left outdated |
//! | `exporting` | Passes a link's commands to the Redis bridge |

pub(crate) mod absence;
mod barrier;
mod batches;
mod budget;
mod carrier;
pub(crate) mod directory;
mod dispatch;
mod edits;
pub(crate) mod emitters;
mod exporting;
mod faults;
mod journaling;
mod liveness;
pub(crate) mod machines;
pub(crate) mod outdated_values;
pub(crate) mod pauses;
pub(crate) mod presence_use;
mod queries;
pub(crate) mod quic;
pub(crate) mod reach;
pub(crate) mod readiness;
pub(crate) mod removals;
mod repeated;
mod replayed;
pub(crate) mod retaining;
pub(crate) mod session;
#[cfg(test)]
pub(crate) mod simulated;
pub(crate) mod socket;
mod stand_in;
mod transport;
mod unapplied;
pub(crate) mod vetting;
