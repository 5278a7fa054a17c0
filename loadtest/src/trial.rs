//! Trials: black-box checks of server guarantees that a steady load does not exercise.
//!
//! `joins` joins a busy room, `stalled` has most members stop reading, `waiting` leaves thousands of sessions awaiting
//! recovery, and `overload` publishes at ten times the server's capacity. Each prints its result as one JSON object on
//! stdout and a summary on stderr.
//!
//! A trial runs in one process, so all its timestamps come from the same clock.

mod joins;
mod overload;
mod peer;
mod publisher;
mod stalled;
mod waiting;

use std::net::SocketAddr;
use std::time::Duration;

pub(crate) use joins::JoinsArgs;
pub(crate) use overload::OverloadArgs;
pub(crate) use stalled::StalledArgs;
pub(crate) use waiting::WaitingArgs;

/// The name of the published event. Its arguments are a sequence number and the intended send time.
const EVENT: &str = "m";
/// The room that trials use.
const ROOM: &str = "trial";
/// How long a client waits for data from the server.
const READ_TIMEOUT: Duration = Duration::from_secs(20);

/// An error that prevented a trial from completing.
#[derive(Debug, thiserror::Error)]
pub(crate) enum TrialError {
    /// A socket error.
    #[error("connection: {0}")]
    Io(#[from] std::io::Error),
    /// The server sent an invalid WebSocket frame.
    #[error("invalid WebSocket frame: {0}")]
    Frame(#[from] protocol::engine::frame::FrameError),
    /// The server sent an unexpected packet.
    #[error("expected {wanted}, got {seen}")]
    Unexpected {
        /// A description of the expected packet.
        wanted: &'static str,
        /// The start of the received packet.
        seen: String,
    },
    /// No data arrived within [`READ_TIMEOUT`].
    #[error("the server sent nothing for {} s", READ_TIMEOUT.as_secs())]
    Timeout,
    /// The server's resource usage cannot be read.
    #[error(transparent)]
    Server(#[from] crate::server::ServerError),
}

/// Runs a trial; whether the promise held.
///
/// # Errors
/// It came to no result.
pub(crate) fn joins(args: &JoinsArgs) -> anyhow::Result<bool> {
    let report = run(joins::run(args))?;
    eprintln!("{report}");
    println!("{}", serde_json::to_string(&report)?);
    Ok(report.passes())
}

/// Runs a trial; whether the promise held.
///
/// # Errors
/// It came to no result.
pub(crate) fn stalled(args: &StalledArgs) -> anyhow::Result<bool> {
    rlimit::increase_nofile_limit(u64::MAX)?;
    let report = run(stalled::run(args))?;
    eprintln!("{report}");
    println!("{}", serde_json::to_string(&report)?);
    Ok(report.passes())
}

/// Runs a trial; whether the promise held.
///
/// # Errors
/// It came to no result.
pub(crate) fn waiting(args: &WaitingArgs) -> anyhow::Result<bool> {
    let report = run(waiting::run(args))?;
    eprintln!("{report}");
    println!("{}", serde_json::to_string(&report)?);
    Ok(report.passes())
}

/// Runs a trial; whether the promise held.
///
/// # Errors
/// It came to no result.
pub(crate) fn overload(args: &OverloadArgs) -> anyhow::Result<bool> {
    rlimit::increase_nofile_limit(u64::MAX)?;
    let report = run(overload::run(args))?;
    eprintln!("{report}");
    println!("{}", serde_json::to_string(&report)?);
    Ok(report.passes())
}

fn run<T>(trial: impl Future<Output = Result<T, TrialError>>) -> anyhow::Result<T> {
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build()?;
    Ok(tokio::task::LocalSet::new().block_on(&runtime, trial)?)
}

/// The server under test.
#[derive(Clone, Debug, clap::Args)]
pub(crate) struct Target {
    /// Client port of the server.
    #[arg(long, value_name = "ADDRESS")]
    pub(crate) target: SocketAddr,
}
