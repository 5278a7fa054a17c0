//! Starts a cluster of servers. Starling and NATS servers connect to each other; the others share one Redis.
//!
//! Invariant: a Starling or NATS cluster is measured only after each server sees all others.

use super::peers::{self, Deployment, Peer, Program};
use super::wire::Wire;
use crate::ports::free_port;
use crate::server::{self, Server};
use crate::{clock, install, run};
use anyhow::{Context, Result, bail};
use serde_json::Value;
use std::io::{BufRead, BufReader, Write};
use std::net::TcpStream;
use std::path::Path;
use std::process::Command;
use std::time::Duration;

/// The number of servers in a cluster, and of its workers.
const SERVERS: usize = 3;
/// A stream on three servers. It republishes a message to the members once it has replicated and stored it.
const STREAM: &str = r#"{"name":"rooms","subjects":["in.>"],"storage":"file","num_replicas":3,"republish":{"src":"in.>","dest":"out.>"}}"#;
const KEY: &str = "cluster.key";
/// How long the servers may take to form a cluster.
const FORM_LIMIT: Duration = Duration::from_secs(60);

/// The ports of one server: for clients, for monitoring, and for the other servers.
struct Ports {
    client: u16,
    admin: u16,
    mesh: u16,
}

/// The addresses and files of a cluster, with which each of its servers can be started.
pub(super) struct Layout<'a> {
    program: Program,
    binaries: &'a Path,
    folder: &'a Path,
    ports: Vec<Ports>,
}

impl<'a> Layout<'a> {
    /// Chooses free ports, and creates a cluster key in `folder`.
    pub(super) fn new(program: Program, servers: usize, binaries: &'a Path, folder: &'a Path) -> Result<Layout<'a>> {
        let free = |_| Ok(Ports { client: free_port()?, admin: free_port()?, mesh: free_port()? });
        let ports = (0..servers).map(free).collect::<Result<_>>()?;
        let create_key = ["-c", "umask 077; head -c 32 /dev/urandom | base64 > \"$0\""];
        run::check(run::command("sh").args(create_key).arg(folder.join(KEY)))?;
        Ok(Layout { program, binaries, folder, ports })
    }

    /// Starts one server, with `options` as further arguments.
    pub(super) fn start(&self, number: usize, options: &[&str]) -> Result<Server> {
        let ports = &self.ports[number];
        let mut command = self.program.command(None, self.binaries, ports.client)?;
        let others: Vec<u16> = self.ports.iter().map(|other| other.mesh).filter(|mesh| *mesh != ports.mesh).collect();
        let name = format!("bench-{number}");
        if self.program == Program::JetStream {
            command.args(["--jetstream", "--name", &name, "--store_dir"]).arg(self.folder.join(&name));
        }
        if self.program.is_nats() {
            add_nats_options(&mut command, ports, &others);
        } else if self.program.is_node() {
            command.args(["--node", &name, "--cluster-key-file"]).arg(self.folder.join(KEY));
            add_mesh_options(command.arg("--data-dir").arg(self.folder.join(&name)), ports, &others);
        }
        Server::start(command.args(options), ports.client)
    }

    /// Waits until the Starling or NATS servers form a cluster.
    pub(super) fn wait_until_formed(&self) -> Result<()> {
        let begin = clock::now();
        let has_stream = || self.program != Program::JetStream || create_stream(self.ports[0].client).unwrap_or(false);
        while !(self.admin_ports().all(|admin| self.sees_all(admin)) && has_stream()) {
            if begin.elapsed() > FORM_LIMIT {
                bail!("the servers did not form a healthy cluster in {} s", FORM_LIMIT.as_secs());
            }
            std::thread::sleep(Duration::from_millis(200));
        }
        Ok(())
    }

    /// Whether the server with this admin port sees all others. A node without workers must also be healthy.
    fn sees_all(&self, admin: u16) -> bool {
        if self.program.is_nats() {
            return routes(admin).is_ok_and(|routes| routes >= self.ports.len() - 1);
        }
        let mut status = run::command(self.binaries.join("starling"));
        let Ok(output) = status.args(["status", "--json", "--admin", &format!("http://{}", local(admin))]).output()
        else {
            return false;
        };
        let report: Value = serde_json::from_slice(&output.stdout).unwrap_or_default();
        let members = report["cluster"]["members"].as_array().map_or(0, Vec::len);
        members == self.ports.len() && (output.status.success() || self.program != Program::Starling)
    }

    /// The admin port of each server.
    pub(super) fn admin_ports(&self) -> impl Iterator<Item = u16> {
        self.ports.iter().map(|ports| ports.admin)
    }
}

/// Starts the servers of the peer from `binaries`, with their data in `folder`.
pub(super) fn start(peer: &Peer, wire: Wire, binaries: &Path, folder: &Path) -> Result<Deployment> {
    if wire != Wire::Plain {
        bail!("clusters are measured without TLS and compression");
    }
    let broker = if peer.program.is_node() || peer.program.is_nats() { None } else { Some(redis()?) };
    let layout = Layout::new(peer.program, SERVERS, binaries, folder)?;
    let url = broker.as_ref().map(|redis| format!("redis://{}", redis.address()));
    let options: Vec<&str> = url.iter().flat_map(|url| ["--redis", url]).collect();
    let servers = (0..SERVERS).map(|number| layout.start(number, &options)).collect::<Result<_>>()?;
    if broker.is_none() {
        layout.wait_until_formed()?;
    }
    let workers = layout.admin_ports().take(if peer.program.has_workers() { SERVERS } else { 0 });
    let workers = workers.map(|admin| peers::start_worker(peer, None, binaries, admin));
    let backends = broker.into_iter().map(Ok).chain(workers).collect::<Result<_>>()?;
    Ok(Deployment { servers, backends })
}

fn add_mesh_options(command: &mut Command, ports: &Ports, others: &[u16]) {
    command.args(["--admin-listen", &local(ports.admin), "--mesh-listen", &local(ports.mesh)]);
    for other in others {
        command.args(["--seed", &local(*other)]);
    }
    command.env("STARLING_LOG__FILTER", "warn");
}

fn add_nats_options(command: &mut Command, ports: &Ports, others: &[u16]) {
    let url = |port: u16| format!("nats://{}", local(port));
    let routes: Vec<String> = others.iter().copied().map(url).collect();
    command.args(["--cluster_name", "bench", "--cluster", &url(ports.mesh), "--routes", &routes.join(",")]);
    command.args(["--http_port", &ports.admin.to_string(), "--log"]).arg("/dev/null");
}

/// Starts a Redis without persistence.
fn redis() -> Result<Server> {
    install::redis()?;
    let port = free_port()?;
    let mut command = run::command("redis-server");
    command.args(["--bind", "127.0.0.1", "--port", &port.to_string(), "--save", "", "--appendonly", "no"]);
    Server::start(&mut command, port)
}

/// Creates the stream through the NATS server at this port. Returns false while the cluster cannot serve it.
fn create_stream(port: u16) -> Result<bool> {
    let mut server = TcpStream::connect(local(port))?;
    server.set_read_timeout(Some(Duration::from_secs(2)))?;
    let create = format!("PUB $JS.API.STREAM.CREATE.rooms reply {}\r\n{STREAM}", STREAM.len());
    server.write_all(format!("CONNECT {{\"verbose\":false}}\r\nSUB reply 1\r\n{create}\r\n").as_bytes())?;
    let reply = BufReader::new(server).lines().map_while(Result::ok).find(|line| line.starts_with('{'));
    let reply: Value = serde_json::from_str(&reply.context("no reply")?)?;
    Ok(reply["config"]["num_replicas"] == 3 && reply["cluster"]["leader"].is_string())
}

/// The number of other servers to which a NATS server is connected.
fn routes(admin: u16) -> Result<usize> {
    let response = server::get(admin, "/routez")?;
    let (_, body) = response.split_once("\r\n\r\n").context("the response has no body")?;
    Ok(serde_json::from_str::<Value>(body)?["routes"].as_array().map_or(0, Vec::len))
}

fn local(port: u16) -> String {
    format!("127.0.0.1:{port}")
}
