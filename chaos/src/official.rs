//! Runs the official Socket.IO clients as child processes, which record their observations in the same format as the
//! built-in clients.
//!
//! Invariants: their timestamps come from the same clock; their pending operations count towards the round's total; a
//! process that exits early or prints an invalid line fails the round.

use std::cell::Cell;
use std::path::PathBuf;
use std::process::Stdio;
use std::rc::Rc;

use anyhow::{Context as _, Result};
use serde::Deserialize;
use tokio::io::{AsyncBufReadExt as _, BufReader};
use tokio::process::{Child, Command};

use crate::record::Entry;
use crate::round_state::{Backoff, Endpoint, RoundState};

/// A running client process. Dropping it kills the process.
pub(crate) struct OfficialClient {
    child: Child,
    /// The number of unfinished operations that the process last reported.
    pending: Rc<Cell<usize>>,
    failed: Rc<Cell<bool>>,
}

/// One line of a client process's output.
#[derive(Deserialize)]
#[serde(untagged)]
enum OutputLine {
    /// The current number of pending operations.
    Open { open: usize },
    /// An event that the client observed, to be added to the record.
    Entry(Entry),
}

/// The client implementation.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Language {
    /// socket.io-client.
    JavaScript,
    /// python-socketio, which always reconnects by itself.
    Python,
}

/// The path of a script in `tests/chaos`.
fn script(name: &str) -> Result<PathBuf> {
    let folder = std::env::var_os("STARLING_E2E")
        .context("set STARLING_E2E to the folder `tests`, as `cargo xtask chaos` does")?;
    Ok(PathBuf::from(folder).join("chaos").join(name))
}

fn javascript(name: &str) -> Result<Command> {
    let mut command = Command::new("node");
    command.arg(script(name)?);
    Ok(command)
}

fn python(name: &str) -> Result<Command> {
    let interpreter = std::env::var_os("STARLING_PYTHON").context("set STARLING_PYTHON, as `cargo xtask k8s` does")?;
    let mut command = Command::new(interpreter);
    command.arg(script(name)?);
    Ok(command)
}

/// Starts a client that joins these rooms.
pub(crate) fn start(
    state: &Rc<RoundState>,
    language: Language,
    number: usize,
    rooms: &[String],
) -> Result<OfficialClient> {
    let (name, command) = match language {
        Language::JavaScript => (format!("js{number}"), javascript("chaos_client.mjs")?),
        Language::Python => (format!("py{number}"), python("chaos_client.py")?),
    };
    let setup = serde_json::json!({
        "name": name, "nodes": state.endpoints_from(number), "rooms": rooms, "prefix": state.prefix,
        "official": state.backoff == Backoff::Official
    });
    run(state, command, &setup, rooms.len())
}

/// Starts a process with `clients` clients that connect to one endpoint, join two of these rooms each, and use
/// connection state recovery.
pub(crate) fn start_recovering(
    state: &Rc<RoundState>,
    number: usize,
    clients: usize,
    endpoint: &Endpoint,
    rooms: &[String],
) -> Result<OfficialClient> {
    let name = format!("back{number}");
    let setup = serde_json::json!({ "name": name, "url": endpoint.url(), "clients": clients, "rooms": rooms });
    run(state, javascript("chaos_returning.mjs")?, &setup, clients)
}

/// Runs a client script and records its output. `open` is its initial number of pending operations.
fn run(state: &Rc<RoundState>, mut command: Command, setup: &serde_json::Value, open: usize) -> Result<OfficialClient> {
    command.arg(setup.to_string()).stdin(Stdio::piped()).stdout(Stdio::piped()).kill_on_drop(true);
    if let Some(trust) = state.endpoint(0, 0).and_then(|endpoint| endpoint.trust) {
        command.envs(trust.variables());
    }
    let mut child = command.spawn().context("cannot start an official client")?;
    let out = child.stdout.take().context("no output")?;
    let (counter, failed, recorder) = (state.counter(), Rc::new(Cell::new(false)), state.recorder.clone());
    counter.set(open);
    let official = OfficialClient { child, pending: counter.clone(), failed: failed.clone() };
    let mut joining = Some(state.joining_guard());
    state.tasks.spawn_local(async move {
        let mut lines = BufReader::new(out).lines();
        while let Ok(Some(line)) = lines.next_line().await {
            match serde_json::from_str(&line) {
                Ok(OutputLine::Open { open }) => {
                    counter.set(open);
                    joining = joining.filter(|_| open > 0);
                }
                Ok(OutputLine::Entry(entry)) => recorder.push(entry),
                Err(_) => failed.set(true),
            }
        }
        counter.set(0);
    });
    Ok(official)
}

impl OfficialClient {
    /// The number of pending operations; 0 once the process has exited.
    pub(crate) fn pending(&self) -> usize {
        self.pending.get()
    }

    /// Stops the process. Fails if it had already exited or printed an invalid line.
    pub(crate) async fn end(mut self) -> Result<()> {
        let early = self.child.try_wait()?;
        // The script exits when its standard input closes.
        drop(self.child.stdin.take());
        self.child.wait().await?;
        match (early, self.failed.get()) {
            (None, false) => Ok(()),
            (Some(status), _) => anyhow::bail!("an official client exited early: {status}"),
            (None, true) => anyhow::bail!("an official client printed a line that is not a record entry"),
        }
    }
}
