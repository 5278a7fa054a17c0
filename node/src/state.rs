//! State that all threads of a node share. [`NodeState`] holds one of each part, and none of them knows about shards.
//!
//! - Configuration in force: `settings`, `client_limits`.
//! - Admission of clients: `admission` and `ip_limits` (connection limits), `http_connections` (shedding),
//!   `move_policy` (sessions that follow their WebSocket).
//! - Condition of the process: `health`, `threads`, `memory`, `shutdown`, `forwarding`, `reloads`.
//! - The servers and ports of `starling start`: `application`.
//! - Other nodes: `view`, `peers`, `peer_call`, `absences`, `exits`, `heartbeats`, `distance`.
//! - Damaged or stale history: `repair`, `repair_queue`, `withheld`.
//! - Stores that no node uses: `offline_store`, `idle_store`.
//! - Sets that every node has a copy of: `replicated_set` and `anti_entropy`, used for `tombstones` and revoked tokens.

pub(crate) mod absences;
pub(crate) mod admission;
pub(crate) mod anti_entropy;
pub(crate) mod application;
pub(crate) mod client_limits;
pub(crate) mod departures;
pub(crate) mod distance;
pub(crate) mod epoch_marks;
pub(crate) mod exits;
pub(crate) mod forwarding;
pub(crate) mod health;
pub(crate) mod heartbeats;
pub(crate) mod http_connections;
pub(crate) mod idle_store;
pub(crate) mod ip_limits;
pub(crate) mod memory;
pub(crate) mod motive;
pub(crate) mod move_policy;
pub(crate) mod node;
pub(crate) mod offline_store;
pub(crate) mod peer_call;
pub(crate) mod peers;
pub(crate) mod reloads;
pub(crate) mod repair;
pub(crate) mod repair_queue;
pub(crate) mod replicated_set;
pub(crate) mod settings;
pub(crate) mod shutdown;
#[cfg(test)]
mod simulated_exits;
#[cfg(test)]
pub(crate) mod simulated_mesh;
#[cfg(test)]
mod simulated_store;
#[cfg(test)]
pub(crate) mod simulated_stream;
pub(crate) mod threads;
pub(crate) mod tombstones;
pub(crate) mod view;
pub(crate) mod withheld;

#[cfg(not(test))]
use exits::Exits;
#[cfg(not(test))]
pub(crate) use mesh::{Mesh, Stream as MeshStream};
pub(crate) use node::NodeState;
#[cfg(not(test))]
pub(crate) use persistence::Store;
#[cfg(test)]
use simulated_exits::Exits;
#[cfg(test)]
pub(crate) use simulated_mesh::Mesh;
#[cfg(test)]
pub(crate) use simulated_store::Store;
#[cfg(test)]
pub(crate) use simulated_stream::Stream as MeshStream;
