//! Trials: black-box checks of server guarantees that a steady load does not exercise.
//!
//! `joins` joins a busy room, `stalled` has most members stop reading, `waiting` leaves thousands of sessions awaiting
//! recovery, and `overload` publishes at ten times the server's capacity. Each prints its result as one JSON object on
//! stdout and a summary on stderr.
//!
//! A trial runs in one process, so all its timestamps come from the same clock.

pub(crate) mod joins;
mod member;
mod memory;
pub(crate) mod overload;
mod peer;
mod publisher;
pub(crate) mod stalled;
pub(crate) mod waiting;

use std::fmt::Display;
use std::net::SocketAddr;
use std::time::Duration;

use serde::Serialize;

/// The name of the published event. Its arguments are a sequence number and the intended send time.
const EVENT: &str = "m";
/// The room that trials use.
const ROOM: &str = "trial";
/// How long a client waits for data from the server.
const READ_TIMEOUT: Duration = Duration::from_secs(20);

/// An error that prevented a trial from completing.
#[derive(Debug, thiserror::Error)]
pub(crate) enum TrialError {
    #[error("connection: {0}")]
    Io(#[from] std::io::Error),
    #[error("invalid WebSocket frame: {0}")]
    Frame(#[from] protocol::engine::frame::FrameError),
    #[error("expected {wanted}, got {seen}")]
    Unexpected { wanted: &'static str, seen: String },
    #[error("the server closed the connection")]
    Closed,
    #[error("the server sent nothing for {} s", READ_TIMEOUT.as_secs())]
    Timeout,
    /// The server's resource usage cannot be read.
    #[error(transparent)]
    Server(#[from] crate::monitor::server::ServerError),
}

/// The result of a trial: a summary through `Display`, and JSON through `Serialize`.
pub(crate) trait Outcome: Display + Serialize {
    /// Whether the server met the guarantee that the trial checks.
    fn passes(&self) -> bool;
}

/// Runs a trial and prints its result. Returns whether the server passed.
pub(crate) fn run<T: Outcome>(trial: impl Future<Output = Result<T, TrialError>>) -> anyhow::Result<bool> {
    rlimit::increase_nofile_limit(u64::MAX)?;
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build()?;
    let outcome = tokio::task::LocalSet::new().block_on(&runtime, trial)?;
    eprintln!("{outcome}");
    println!("{}", serde_json::to_string(&outcome)?);
    Ok(outcome.passes())
}

/// The server under test.
#[derive(Clone, Debug, clap::Args)]
pub(crate) struct Target {
    /// Client port of the server.
    #[arg(long, value_name = "ADDRESS")]
    pub(crate) target: SocketAddr,
}
