//! The gateway's wire protocols, without I/O: Engine.IO (v3 and v4), Socket.IO on top of it, and session and socket
//! ids.
//!
//! Invariants:
//! - This crate does not read a clock, open a socket, spawn a task or generate randomness, so the node, the load
//!   generator and the tests all run the same code.
//! - No input causes a panic or an allocation of more than a small multiple of its own size.
//! - Text payloads are slices of the received bytes, not copies.

pub mod engine;
pub mod sid;
pub mod socket_id;
pub mod socketio;

pub use sid::{Sid, SidError, SidKey};
