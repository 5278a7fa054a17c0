//! Builds the Tokio runtime of a thread. Every thread has its own, so tasks never move between threads.

use std::io;

use tokio::runtime::{Builder, Runtime};

/// A runtime that runs on the calling thread, with I/O and timers.
pub(crate) fn single_threaded() -> io::Result<Runtime> {
    Builder::new_current_thread().enable_all().build()
}
