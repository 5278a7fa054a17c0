//! Which worker has each client, and what the shard remembers about that client.
//!
//! | Module | State |
//! |---|---|
//! | `peers` | The workers' links, as this shard has seen them begin and end |
//! | `handshakes` | The handshakes that wait for a worker's decision |
//! | `connections` | Which worker owns each connection |
//! | `unseen` | The joins and leaves that a connection's worker has been sent, and has not confirmed yet |
//! | `recent_leaves` | The namespaces that clients have just left |
//! | `reconnects` | Which sockets belong to a client that has reconnected |
//! | `resume` | The connections that move between workers |
//! | `claims` | The connections that wait until no other worker has their key of `workers.route_by` |
//! | `key_role` | Where such a key comes from |
//! | `recent_takes` | The keys that workers have just made, or have failed to get |
//! | `sessions` | The sessions that the cluster holds for the workers' sockets |

pub(crate) mod claims;
pub(crate) mod connections;
pub(crate) mod handshakes;
pub(crate) mod key_role;
pub(super) mod peers;
pub(super) mod recent_leaves;
pub(super) mod recent_takes;
pub(super) mod reconnects;
pub(super) mod resume;
pub(crate) mod sessions;
pub(super) mod unseen;
