//! The servers that the benchmarks compare, and how each is built and started.
//!
//! Invariants: each is a release build or a released package with default settings; the other Socket.IO servers handle
//! the two events `join` and `publish`.

use super::wire::{Wire, create_certificate};
use crate::ports::free_port;
use crate::server::Server;
use crate::{install, run};
use anyhow::{Context, Result, bail};
use std::ffi::{OsStr, OsString};
use std::path::{Path, PathBuf};
use std::process::Command;

const SERVER_CORE: &str = "0";
const APPLICATION: &str = "bench/workers/server.mjs";
const PYTHON_APPLICATION: &str = "bench/workers/server.py";
/// The variable that gives the Node.js applications the folder of the worker packages.
pub(super) const WORKER_PACKAGES: &str = "BENCH_WORKERS";
/// The shared library that the uWebSockets package needs.
const UWEBSOCKETS_NEEDS: &str = "libuv1";

/// The `loadtest` options for Socket.IO servers other than Starling, which use the events `join` and `publish`.
pub(super) const EMIT: &[&str] = &["--dialect", "emit:join,publish"];

/// The program of a benchmarked server.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Program {
    /// Starling.
    Starling,
    /// A binary of the workspace `bench/peers`.
    Rust(&'static str),
    /// The Socket.IO server for Node.js.
    SocketIo,
    /// The application `server.mjs` as a stock Socket.IO server. With recovery, a cluster uses Redis Streams.
    Application { recover: bool },
    /// A Starling node with that application as its worker.
    Worker(Level),
    /// The application `server.py` as a stock python-socketio server.
    Python,
    /// A Starling node with that application as its worker, with `recover`.
    PythonWorker,
    /// Instances of an application, which only a script starts.
    Service(Instances),
    /// uWebSockets, as a Python extension.
    UWebSockets,
    /// Debian's nats-server.
    Nats,
    /// The same, with a replicated stream that stores each message and then republishes it.
    JetStream,
}

/// How the instances of a service run.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Instances {
    Stock,
    /// Under `starling start`, with the application's adapter.
    Start,
    /// Three stock servers with Redis, behind a balancer with sticky sessions.
    StickyStock,
    /// A cluster of three, behind a balancer with sticky sessions.
    StickyCluster,
    /// A cluster of three, behind a round-robin balancer.
    Cluster,
}

/// What a worker's clients keep in a deploy.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Level {
    Default,
    Recover,
    Resume,
}

/// A server in the comparison: a program and its configuration.
pub(super) struct Peer {
    pub(super) name: &'static str,
    pub(super) program: Program,
    /// The generator options for this server.
    pub(super) generator_options: &'static [&'static str],
    /// The folder of an earlier build of Starling, which runs instead of the present one.
    pub(super) earlier_build: Option<&'static Path>,
}

impl Peer {
    /// A program with default settings.
    pub(super) const fn new(name: &'static str, program: Program, generator_options: &'static [&'static str]) -> Peer {
        Peer { name, program, generator_options, earlier_build: None }
    }

    /// The folder with the worker packages of this peer's build.
    pub(super) fn worker_packages(&self) -> PathBuf {
        self.earlier_build.map_or_else(run::root, Path::to_path_buf).join("worker")
    }
}

/// The running processes of one benchmarked server or cluster.
pub(super) struct Deployment {
    /// The servers to which clients connect.
    pub(super) servers: Vec<Server>,
    /// The servers' broker or workers, if they need any.
    pub(super) backends: Vec<Server>,
}

impl Deployment {
    /// The ids of all processes whose CPU time and memory are measured.
    pub(super) fn pids(&self) -> impl Iterator<Item = String> {
        self.servers.iter().chain(&self.backends).map(Server::pid)
    }
}

impl Program {
    /// Adds the options for TLS or compression to the server's command. A certificate is created in `folder`.
    fn configure_wire(self, wire: Wire, command: &mut Command, folder: &Path) -> Result<()> {
        match (wire, self) {
            (Wire::Plain, _) => command,
            (Wire::Compressed, Program::Starling) => command.env("STARLING_COMPRESSION__ENABLED", "true"),
            (Wire::Compressed, Program::SocketIo) => command.arg("--compression"),
            (Wire::Tls, Program::Starling) => {
                let (certificate, key) = create_certificate(folder)?;
                command.env("STARLING_SERVER__TLS__CERT", certificate).env("STARLING_SERVER__TLS__KEY", key)
            }
            (Wire::Tls, Program::SocketIo | Program::UWebSockets) => {
                let (certificate, key) = create_certificate(folder)?;
                command.arg("--cert").arg(certificate).arg("--key").arg(key)
            }
            (Wire::Compressed | Wire::Tls, _) => bail!("this peer has no option for the scenario's TLS or compression"),
        };
        Ok(())
    }

    /// Whether the program is a Starling node with a command of its own.
    pub(super) fn is_node(self) -> bool {
        self == Program::Starling || self.has_workers()
    }

    pub(super) fn has_workers(self) -> bool {
        matches!(self, Program::Worker(_) | Program::PythonWorker)
    }

    pub(super) fn is_nats(self) -> bool {
        matches!(self, Program::Nats | Program::JetStream)
    }

    /// The program's name and version; `None` for programs whose code is all in this tree.
    pub(super) fn version(self) -> Result<Option<String>> {
        let version_of = |program: &OsStr| {
            Ok::<_, anyhow::Error>(run::output(run::command(program).arg("--version"))?.trim().to_owned())
        };
        Ok(match self {
            Program::Starling | Program::Worker(_) | Program::PythonWorker | Program::Rust("floor") => None,
            Program::Rust(_) => {
                let version =
                    pinned(&run::root().join("bench/peers/Cargo.lock"), "name = \"socketioxide\"\nversion = \"")?;
                Some(format!("socketioxide {version}"))
            }
            Program::SocketIo | Program::Application { .. } => {
                let folder = if self == Program::SocketIo { install::tests() } else { run::root().join("worker/js") };
                let installed = folder.join("node_modules/socket.io/package.json");
                let version = pinned(&installed, "\"version\": \"")?;
                Some(format!("socket.io {version} on Node.js {}", version_of("node".as_ref())?))
            }
            Program::Service(_) => Some(format!("Node.js {}", version_of("node".as_ref())?)),
            Program::Python => {
                let version = pinned(&run::root().join("worker/python/requirements-dev.txt"), "python-socketio==")?;
                Some(format!("python-socketio {version} on {}", version_of(install::worker_python()?.as_ref())?))
            }
            Program::UWebSockets => {
                Some(format!("socketify {}", pinned(&uwebsockets_folder().join("requirements.txt"), "socketify==")?))
            }
            Program::Nats | Program::JetStream => Some(version_of(install::nats()?.as_ref())?.replace(':', "")),
        })
    }

    /// The command that serves clients at this port.
    pub(super) fn command(self, core: Option<&str>, binaries: &Path, port: u16) -> Result<Command> {
        let mut command = match self {
            Program::Starling | Program::Worker(_) | Program::PythonWorker => on_core(core, binaries.join("starling")),
            Program::Rust(binary) if binaries.join(binary).is_file() => on_core(core, binaries.join(binary)),
            Program::Rust(binary) => on_core(core, target().join("release").join(binary)),
            Program::SocketIo | Program::Application { .. } => on_core(core, "node"),
            Program::Python => on_core(core, install::worker_python()?),
            Program::UWebSockets => on_core(core, uwebsockets()?),
            Program::Nats | Program::JetStream => on_core(core, install::nats()?),
            Program::Service(_) => bail!("a service has no single command"),
        };
        match self {
            Program::Starling | Program::Rust(_) | Program::Service(_) => {}
            Program::SocketIo => drop(command.arg(run::root().join("bench/peers/socketio_peer.mjs"))),
            Program::Application { recover } => drop(command.arg(APPLICATION).args(recover.then_some("--recover"))),
            Program::Python => drop(command.args(["-B", PYTHON_APPLICATION])),
            Program::Worker(_) | Program::PythonWorker => drop(command.env("STARLING_WORKERS__ENABLED", "true")),
            Program::UWebSockets => drop(command.arg(uwebsockets_folder().join("server.py"))),
            Program::Nats | Program::JetStream => {
                command.args(["--addr", "127.0.0.1", "--port", &port.to_string()]);
                return Ok(command);
            }
        }
        command.args(["--listen", &format!("127.0.0.1:{port}")]);
        Ok(command)
    }
}

/// Builds or installs what these servers need. Returns the folder with `starling` and `loadtest`.
pub(super) fn prepare(peers: &[&'static Peer], given: Option<&Path>) -> Result<PathBuf> {
    let binaries = match given {
        Some(folder) => folder.canonicalize()?,
        None => run::build_dist()?,
    };
    let takes_part = |wanted: fn(Program) -> bool| peers.iter().any(|peer| wanted(peer.program));
    if peers.iter().any(|peer| matches!(peer.program, Program::Rust(name) if !binaries.join(name).is_file())) {
        let mut build = run::cargo(&["build", "--release", "--locked", "--manifest-path", "bench/peers/Cargo.toml"]);
        run::check(build.arg("--target-dir").arg(target()))?;
    }
    if takes_part(|program| matches!(program, Program::SocketIo | Program::Application { .. })) {
        install::npm()?;
    }
    if takes_part(|program| matches!(program, Program::Application { .. } | Program::Worker(_) | Program::Service(_))) {
        install::worker_js()?;
    }
    if takes_part(|program| program == Program::UWebSockets) {
        install::library(UWEBSOCKETS_NEEDS)?;
        uwebsockets()?;
    }
    if takes_part(Program::is_nats) {
        install::nats()?;
    }
    Ok(binaries)
}

/// Starts one server and its worker, if any, pinned to one core. Starling stores its history in `folder`.
pub(super) fn start(peer: &Peer, wire: Wire, binaries: &Path, folder: &Path) -> Result<Deployment> {
    let (port, admin) = (free_port()?, free_port()?);
    let mut command = peer.program.command(Some(SERVER_CORE), binaries, port)?;
    if peer.program.is_node() {
        for (flag, port) in [("--admin-listen", admin), ("--mesh-listen", free_port()?)] {
            command.args([flag, &format!("127.0.0.1:{port}")]);
        }
        command.args(["--node", "bench-0", "--data-dir"]).arg(folder).env("STARLING_LOG__FILTER", "warn");
    }
    peer.program.configure_wire(wire, &mut command, folder)?;
    let server = Server::start(&mut command, port)?;
    let worker = peer.program.has_workers().then(|| start_worker(peer, Some(SERVER_CORE), binaries, admin));
    let backends = worker.into_iter().collect::<Result<_>>()?;
    Ok(Deployment { servers: vec![server], backends })
}

/// Starts the application behind the node with this admin port. It listens only after it has linked.
pub(super) fn start_worker(peer: &Peer, core: Option<&str>, binaries: &Path, admin: u16) -> Result<Server> {
    let port = free_port()?;
    let recover = peer.program == Program::Worker(Level::Recover);
    let application =
        if peer.program == Program::PythonWorker { Program::Python } else { Program::Application { recover } };
    let mut command = application.command(core, binaries, port)?;
    command.env(WORKER_PACKAGES, peer.worker_packages()).env("PYTHONPATH", peer.worker_packages().join("python/src"));
    Server::start(command.args(["--starling", &format!("http://127.0.0.1:{admin}")]), port)
}

/// A command that runs the program, pinned to `core` if one is given. A pinned node still gets the shards that it would
/// choose without the pinning: one for each core.
pub(super) fn on_core(core: Option<&str>, program: impl AsRef<OsStr>) -> Command {
    let Some(core) = core else { return run::command(program) };
    let mut command = run::command("taskset");
    command.args(["-c", core]).arg(program);
    if core == SERVER_CORE {
        command.envs(std::thread::available_parallelism().map(|cores| ("STARLING_SERVER__SHARDS", cores.to_string())));
    }
    command
}

/// The version that follows `words` in a file.
fn pinned(file: &Path, words: &str) -> Result<String> {
    let text = std::fs::read_to_string(file)?;
    let (_, rest) = text.split_once(words).with_context(|| format!("{} lacks {words:?}", file.display()))?;
    Ok(rest.chars().take_while(|letter| !matches!(letter, '"' | '\n')).collect())
}

/// The Python interpreter that has the uWebSockets extension.
fn uwebsockets() -> Result<OsString> {
    Ok(install::environment("uwebsockets", &uwebsockets_folder().join("requirements.txt"))?.into())
}

fn uwebsockets_folder() -> PathBuf {
    run::root().join("bench/peers/uwebsockets")
}

/// The target directory of the workspace `bench/peers`, which holds the other Rust servers.
fn target() -> PathBuf {
    run::target().join("peers")
}
