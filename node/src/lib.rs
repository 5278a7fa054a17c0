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
pub mod assets;
pub mod cli;
pub mod config;
#[cfg(fuzzing)]
pub mod fuzzing;
pub mod handler;
pub mod metrics;
pub mod policy;

mod addresses;
mod admin_ui;
mod admission;
mod archive;
mod auth;
mod backend;
mod balance;
mod bridge;
mod builtin;
mod certificate;
mod clock;
mod cluster;
mod cluster_key;
mod conduct;
mod connection;
mod context;
#[cfg(test)]
mod counted;
mod departure;
mod envelope;
mod facts;
mod forgotten;
mod forward;
mod gateway;
mod hooks;
mod http_client;
mod http_syntax;
mod introduction;
mod key;
mod key_file;
mod log_limit;
mod mailbox;
mod memory;
mod message;
mod names;
mod orders;
mod outbox;
mod pace;
mod peers;
mod preflight;
mod pressure;
mod rate;
mod rebalance;
mod recovery;
mod reload;
mod room;
mod run;
mod server;
mod settings;
mod shard;
mod shedder;
mod sid_keys;
mod tally;
mod terminal;
mod tls;
mod transport;
mod wire;
