//! Starts the worker processes, sends them commands and receives their events.
//!
//! Workers run in their own process group, so that Ctrl-C reaches only the coordinator, which lets them finish. They
//! exit when their stdin closes, so none outlives the coordinator.

use std::os::unix::process::CommandExt as _;
use std::process::Stdio;
use std::time::Duration;

use tokio::io::{AsyncBufReadExt as _, AsyncRead, AsyncWrite, AsyncWriteExt as _, BufReader};
use tokio::net::TcpStream;
use tokio::process::{Child, Command};
use tokio::sync::mpsc;
use tokio::time::timeout;
use tokio_util::task::TaskTracker;

use crate::worker::messages::{Spec, WorkerCommand, WorkerEvent};
use crate::worker::remote::Remote;

/// Capacity of the event channel. When it is full, backpressure reaches the workers.
const EVENTS_MAX: usize = 256;
/// How long a worker may take to close its connections.
const EXIT_TIMEOUT: Duration = Duration::from_secs(5);

/// All workers of a run.
pub(super) struct Fleet {
    workers: Vec<Worker>,
    events: mpsc::Receiver<(usize, WorkerEvent)>,
}

struct Worker {
    /// The local process, killed on drop. `None` for a remote worker, which exits when its connection closes.
    child: Option<Child>,
    commands: Box<dyn AsyncWrite + Send + Unpin>,
}

/// A worker failed; the run cannot go on.
#[derive(Debug, thiserror::Error)]
pub(crate) enum FleetError {
    #[error("cannot start a worker: {0}")]
    Start(std::io::Error),
    #[error("cannot reach worker {worker}: {error}")]
    Send { worker: usize, error: std::io::Error },
    #[error("worker {worker} failed: {reason}")]
    Exited { worker: usize, reason: String },
}

impl Fleet {
    /// Starts one worker per spec, using the `remotes` first and then local processes.
    ///
    /// # Errors
    /// A worker cannot be started; those already started are stopped.
    pub(super) async fn start(
        specs: Vec<Spec>,
        remotes: Vec<Remote>,
        tasks: &TaskTracker,
    ) -> Result<Fleet, FleetError> {
        let program = std::env::current_exe().map_err(FleetError::Start)?;
        let (sender, events) = mpsc::channel(EVENTS_MAX);
        let mut fleet = Fleet { workers: Vec::new(), events };
        let mut remotes = remotes.into_iter();
        for (index, mut spec) in specs.into_iter().enumerate() {
            if let Some(remote) = remotes.next() {
                remote.stream.set_nonblocking(true).map_err(FleetError::Start)?;
                let (events, commands) = TcpStream::from_std(remote.stream).map_err(FleetError::Start)?.into_split();
                tasks.spawn(listen(index, events, sender.clone()));
                fleet.workers.push(Worker { child: None, commands: Box::new(commands) });
                spec.clock_offset_ns = remote.clock_offset_ns;
                fleet.send_to(index, &WorkerCommand::Setup(Box::new(spec))).await?;
                continue;
            }
            let mut command = std::process::Command::new(&program);
            command.arg("worker").stdin(Stdio::piped()).stdout(Stdio::piped()).process_group(0);
            let mut child = Command::from(command).kill_on_drop(true).spawn().map_err(FleetError::Start)?;
            let (Some(stdin), Some(stdout)) = (child.stdin.take(), child.stdout.take()) else {
                return Err(FleetError::Start(std::io::ErrorKind::BrokenPipe.into()));
            };
            tasks.spawn(listen(index, stdout, sender.clone()));
            fleet.workers.push(Worker { child: Some(child), commands: Box::new(stdin) });
            fleet.send_to(index, &WorkerCommand::Setup(Box::new(spec))).await?;
        }
        Ok(fleet)
    }

    /// The number of workers.
    pub(super) fn size(&self) -> usize {
        self.workers.len()
    }

    /// Sends a command to every worker.
    pub(super) async fn send_all(&mut self, command: &WorkerCommand) -> Result<(), FleetError> {
        for worker in 0..self.workers.len() {
            self.send_to(worker, command).await?;
        }
        Ok(())
    }

    /// Receives the next event from any worker. Cancel-safe.
    pub(super) async fn next(&mut self) -> Result<(usize, WorkerEvent), FleetError> {
        match self.events.recv().await {
            Some((worker, WorkerEvent::Fatal(reason))) => Err(FleetError::Exited { worker, reason }),
            Some(received) => Ok(received),
            None => Err(FleetError::Exited { worker: 0, reason: "all workers have exited".to_owned() }),
        }
    }

    /// Closes the workers' stdin and waits for them to exit, so that their resource usage counts towards this process.
    pub(super) async fn end(self) {
        let Fleet { workers, events: _heard_until_the_end } = self;
        let children: Vec<Option<Child>> = workers.into_iter().map(|worker| worker.child).collect();
        for mut child in children.into_iter().flatten() {
            // A worker that hangs is killed on drop.
            let _ = timeout(EXIT_TIMEOUT, child.wait()).await;
        }
    }

    async fn send_to(&mut self, worker: usize, command: &WorkerCommand) -> Result<(), FleetError> {
        let failed = |error| FleetError::Send { worker, error };
        let mut line = serde_json::to_vec(command).map_err(|error| failed(error.into()))?;
        line.push(b'\n');
        self.workers[worker].commands.write_all(&line).await.map_err(failed)
    }
}

/// Forwards a worker's events until it fails or the fleet is dropped. The end of its output and an invalid line
/// become [`WorkerEvent::Fatal`].
async fn listen(worker: usize, output: impl AsyncRead + Unpin, sender: mpsc::Sender<(usize, WorkerEvent)>) {
    let mut lines = BufReader::new(output).lines();
    loop {
        let next = match lines.next_line().await {
            Ok(Some(line)) => serde_json::from_str(&line).unwrap_or_else(|error| WorkerEvent::Fatal(error.to_string())),
            Ok(None) => WorkerEvent::Fatal("it exited".to_owned()),
            Err(error) => WorkerEvent::Fatal(error.to_string()),
        };
        let last = matches!(next, WorkerEvent::Fatal(_));
        if sender.send((worker, next)).await.is_err() || last {
            return;
        }
    }
}
