//! A Starling node: the gateway that Socket.IO clients connect to, and that forms a cluster with other nodes.
//!
//! To embed a node, implement [`handler::Handler`] and pass it to [`app::serve_with`].
//!
//! # Layers
//!
//! Each folder is a layer. It may import only the layers above it in this table, which `cargo xtask tidy` checks.
//!
//! | Layer | Contents |
//! |---|---|
//! | `platform` | Calls that differ between Linux and macOS |
//! | [`metrics`] | Prometheus metrics |
//! | `util` | Building blocks that hold no node state |
//! | [`config`] | Parsing and validation of the configuration |
//! | [`policy`] | Authorization and retention rules |
//! | `worker` | The protocol of the link to a worker, and the state of each link |
//! | `state` | State that all threads share: settings, authentication, connection limits, shutdown |
//! | `shard` | One thread's connections, rooms and fan-out, and the [`handler`] API |
//! | `server` | The client port: HTTP, WebSocket, TLS, forwarding to other nodes |
//! | [`api`] | The admin port |
//! | `cluster` | Status and operations that span nodes |
//! | `extensions` | Built-in events, backend hooks and webhooks, the Redis bridge, the Admin UI |
//! | [`app`] | Threads, wiring, startup and shutdown |
//! | [`cli`] | The commands of the `starling` binary |
//!
//! To follow a message, read `server` (a client connects), `shard::gateway` (it joins and publishes), `shard::room`
//! (members receive) and `app::mesh_events` (other nodes take part).
//!
//! # Invariants
//!
//! - Threads share only `NodeState` and the shards' `Context`. They send everything else through mailboxes.
//! - One shard owns a connection, its memberships, and the slots with `slot % shards == shard`. None of this state
//!   needs a lock.
//! - The `protocol`, `mesh` and `persistence` crates do not depend on each other. This crate composes them.

pub mod api;
pub mod app;
pub mod cli;
pub mod config;
#[cfg(fuzzing)]
pub mod fuzzing;
pub mod metrics;
pub mod policy;

#[cfg(test)]
mod benches;
mod cluster;
mod extensions;
mod platform;
mod server;
mod shard;
mod state;
mod util;
mod worker;

pub use crate::server::assets;
pub use crate::shard::handler;
