//! A Starling node: the gateway that Socket.IO clients connect to, and that forms a cluster with its like.
//!
//! How to read it, in one sitting: `gateway` (what a shard does: join, leave, publish, read history) → `gateway/fanout`
//! (the hot path) → `room` and `outbox` (a room's turn, and who lags) → `shard` and `run` (the loop around it) → `server` and
//! `transport` (how clients get in) → `handler` and `builtin` (what is done with events) → `peers` (what other nodes say) → `forward`
//! (clients whose session is elsewhere) → `bridge` (programs and old servers behind Redis) → `api` and `admin_ui` (those
//! who operate it) → `app` (start and stop).
//!
//! Invariants:
//! - threads share nothing but `Context`; they exchange messages (`message`, `mailbox`);
//! - one shard owns a connection, its memberships and the slots `slot % shards == shard`; nothing of it is locked;
//! - protocol, mesh and persistence do not know each other: this crate composes them.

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
mod server;
mod shard;
mod state;
mod util;

pub use crate::server::assets;
pub use crate::shard::handler;
