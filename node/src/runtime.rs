//! What every thread runs on. Each has its own Tokio runtime, so tasks never move between threads.
//!
//! - Time and pacing: `clock`, `time`, `rate`, `pace`, `echo`.
//! - Queues and memory: `mailbox`, `memory_budget`, `pressure`.
//! - Random ids: `random`.

pub(crate) mod clock;
pub(crate) mod echo;
pub(crate) mod mailbox;
pub(crate) mod memory_budget;
pub(crate) mod pace;
pub(crate) mod pressure;
pub(crate) mod random;
pub(crate) mod rate;
#[cfg(test)]
pub(crate) mod simulated;
pub(crate) mod time;

use std::io;

use tokio::runtime::{Builder, Runtime};

/// A runtime that runs on the calling thread, with I/O and timers.
pub(crate) fn single_threaded() -> io::Result<Runtime> {
    Builder::new_current_thread().enable_all().build()
}
