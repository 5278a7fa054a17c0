//! The background process that runs the cluster between commands, and the client that sends it commands.
//!
//! Invariants: the daemon has its own Linux namespaces, so nothing is left behind however it exits; commands arrive on
//! a Unix socket that only root can open, one line each way; clients on the host connect through a port that was opened
//! outside the namespaces.

use std::fs::{self, File};
use std::io::{BufRead as _, BufReader, Write as _};
use std::net::{Ipv4Addr, TcpListener};
use std::os::fd::{AsFd as _, OwnedFd};
use std::os::unix::net::UnixStream;
use std::os::unix::process::CommandExt as _;
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};
use std::rc::Rc;
use std::time::Duration;

use anyhow::{Context as _, Result, bail};
use tokio::io::{AsyncBufReadExt as _, AsyncWriteExt as _, copy_bidirectional};
use tokio::net::{TcpStream, UnixListener};
use tokio_util::task::TaskTracker;

use crate::cluster::Cluster;
use crate::command::Request;
use crate::objects::Objects;
use crate::services::front;

/// How long the daemon may take to listen for commands.
const START_TIMEOUT: Duration = Duration::from_secs(20);

/// A command that runs this program in new Linux namespaces, with the same directory and these arguments.
pub(crate) fn in_namespaces(dir: &Path, arguments: &[&str]) -> Result<Command> {
    let mut command = Command::new("unshare");
    command.args([
        "--net",
        "--mount",
        "--pid",
        "--ipc",
        "--uts",
        "--fork",
        "--mount-proc",
        "--kill-child=SIGKILL",
        "--",
    ]);
    command.arg(std::env::current_exe()?).arg("--dir").arg(dir).args(arguments);
    Ok(command)
}

fn socket(dir: &Path) -> PathBuf {
    dir.join("localset.sock")
}

/// Starts the daemon, which outlives this process and accepts clients on this host port.
pub(crate) fn start(dir: &Path, port: u16) -> Result<()> {
    let client_listener =
        TcpListener::bind((Ipv4Addr::LOCALHOST, port)).with_context(|| format!("cannot listen on port {port}"))?;
    // Remove the socket file that a killed daemon may have left.
    let _ = fs::remove_file(socket(dir));
    let log = File::create(dir.join("localset.log"))?;
    let mut serve = in_namespaces(dir, &["serve"])?;
    // A socket stays in the network namespace in which it was opened, so the daemon can accept host connections on it.
    serve.stdin(Stdio::from(OwnedFd::from(client_listener))).stdout(log.try_clone()?).stderr(log).process_group(0);
    let mut child = serve.spawn().context("cannot start `unshare`")?;
    for _ in 0..START_TIMEOUT.as_millis() / 50 {
        if UnixStream::connect(socket(dir)).is_ok() {
            return Ok(());
        }
        if let Some(status) = child.try_wait()? {
            bail!(
                "the cluster exited during startup ({status}): {}",
                fs::read_to_string(dir.join("localset.log"))?.trim()
            );
        }
        std::thread::sleep(Duration::from_millis(50));
    }
    bail!("the cluster does not respond; see {}", dir.join("localset.log").display())
}

/// Whether a cluster runs.
pub(crate) fn is_up(dir: &Path) -> bool {
    UnixStream::connect(socket(dir)).is_ok()
}

/// Sends a command to the running cluster and returns its output.
pub(crate) fn send(dir: &Path, request: &Request) -> Result<String> {
    let mut stream = UnixStream::connect(socket(dir)).context("no cluster runs here: start one with `up`")?;
    stream.write_all(&[serde_json::to_vec(request)?, b"\n".to_vec()].concat())?;
    let mut line = String::new();
    BufReader::new(stream).read_line(&mut line)?;
    let reply: Result<String, String> = serde_json::from_str(&line).context("the cluster exited without a reply")?;
    reply.map_err(anyhow::Error::msg)
}

/// Runs the cluster until it receives the `down` command.
pub(crate) async fn serve(dir: &Path) -> Result<()> {
    let objects = Objects::read(&fs::read_to_string(dir.join("objects.json"))?)?;
    let client_listener = std::io::stdin().as_fd().try_clone_to_owned()?;
    let cluster = Cluster::start(dir, objects, None).await?;
    let tasks = TaskTracker::new();
    tasks.spawn_local(forward(TcpListener::from(client_listener), cluster.clone()));
    let listener = UnixListener::bind(socket(dir))?;
    let (done, mut over) = tokio::sync::mpsc::channel(1);
    loop {
        tokio::select! {
            accepted = listener.accept() => {
                let (cluster, done) = (cluster.clone(), done.clone());
                tasks.spawn_local(async move {
                    let last = handle_command(accepted?.0, &cluster).await?;
                    if last {
                        done.send(()).await?;
                    }
                    anyhow::Ok(())
                });
            }
            _ = over.recv() => return Ok(fs::remove_file(socket(dir))?),
        }
    }
}

/// Handles one command. Returns true if it was `down`.
async fn handle_command(mut stream: tokio::net::UnixStream, cluster: &Rc<Cluster>) -> Result<bool> {
    let mut line = String::new();
    if tokio::io::BufReader::new(&mut stream).read_line(&mut line).await? == 0 {
        return Ok(false);
    }
    let request: Request = serde_json::from_str(&line)?;
    let last = matches!(request, Request::Down);
    let reply = request.execute(cluster).await.map_err(|error| format!("{error:#}"));
    stream.write_all(&[serde_json::to_vec(&reply)?, b"\n".to_vec()].concat()).await?;
    Ok(last)
}

/// Forwards connections from the host to the client service, like an external load balancer.
async fn forward(client_listener: TcpListener, cluster: Rc<Cluster>) -> Result<()> {
    client_listener.set_nonblocking(true)?;
    let (client_listener, tasks) = (tokio::net::TcpListener::from_std(client_listener)?, TaskTracker::new());
    loop {
        let (mut client, _) = client_listener.accept().await?;
        let Some(address) = front(&cluster.objects()) else { continue };
        tasks.spawn_local(async move {
            let mut pod = TcpStream::connect(address).await?;
            copy_bidirectional(&mut client, &mut pod).await
        });
    }
}
