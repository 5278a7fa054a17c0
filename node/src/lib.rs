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
//! | `metrics` | Prometheus metrics |
//! | `runtime` | Clocks, rates, queues between threads, and memory pressure |
//! | `logging` | The log queue, rate-limited warnings, and escaping of client text |
//! | `trace` | The record of what has happened to connections, and its live viewers |
//! | `formats` | Names, ids, event payloads and recovery tokens |
//! | `files` | Reading and watching key and certificate files |
//! | `net` | Listeners, URLs, HTTP syntax and the HTTP client |
//! | [`config`] | Parsing and validation of the configuration |
//! | `policy` | Authorization and retention rules, and the error codes of refusals |
//! | `worker` | The protocol of the link to a worker, and the state of each link |
//! | `auth` | Authentication: tokens, identities and revocations |
//! | `state` | State that all threads share: settings, connection limits, shutdown |
//! | `shard` | One thread's connections, rooms and fan-out, and the [`handler`] API |
//! | `server` | The client port: HTTP, WebSocket, TLS, forwarding to other nodes |
//! | `links` | The links of workers, over TCP, TLS or the mesh, and the feeds of emitters |
//! | `api` | The admin port |
//! | `cluster` | Status and operations that span nodes |
//! | `room_api` | The built-in `room:*` events |
//! | `extensions` | Backend hooks and webhooks, the Redis bridge, the Admin UI |
//! | [`app`] | Threads, wiring, startup and shutdown |
//! | [`cli`] | The commands of the `starling` binary |
//!
//! To follow an application's broadcast, read `broadcaster.ts` in the Node.js package, `links::carrier` and `links::quic`
//! (it crosses to the other nodes), `links::dispatch` and `shard::workers` (each node delivers it).
//! To follow a message of a built-in room, read `server` (a client connects), `shard::gateway` (it joins and publishes), `shard::room`
//! (members receive) and `app::mesh_events` (other nodes take part).
//!
//! # Invariants
//!
//! - Threads share only `NodeState` and the shards' `Context`. They send everything else through mailboxes.
//! - One shard owns a connection, its memberships, and the slots with `slot % shards == shard`. None of this state
//!   needs a lock.
//! - The `protocol`, `mesh` and `persistence` crates do not depend on each other. This crate composes them.

pub mod app;
pub mod cli;
pub mod config;
#[cfg(fuzzing)]
pub mod fuzzing;

mod api;
mod auth;
#[cfg(test)]
mod benches;
mod cluster;
mod extensions;
mod files;
mod formats;
mod links;
mod logging;
mod metrics;
mod net;
mod platform;
mod policy;
mod room_api;
mod runtime;
mod server;
mod shard;
mod state;
mod trace;
mod worker;

pub use crate::shard::handler;
