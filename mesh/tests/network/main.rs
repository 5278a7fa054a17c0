//! Tests of real meshes on loopback. They are one program, so that the runtime and the helpers are compiled once.

#![allow(
    clippy::unwrap_used,
    clippy::disallowed_methods,
    reason = "test helpers panic to fail the test, and tests measure real time"
)]

mod common;
mod faults;
mod flow;
mod hostile;
mod pipes;
mod rotation;
mod streams;
mod three_nodes;
mod throughput;
