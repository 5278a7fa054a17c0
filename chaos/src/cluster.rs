//! A cluster of node processes that can be started, queried, killed, suspended and resumed.
//!
//! Invariants: dropping the cluster kills every process; a node keeps its name, addresses and data directory across
//! restarts; a node's output goes to a log file beside its data directory.

use std::fs::File;
use std::io::Read as _;
use std::net::SocketAddr;
use std::path::{Path, PathBuf};
use std::process::{ExitStatus, Stdio};
use std::time::Duration;

use anyhow::{Context as _, Result, bail, ensure};
use rustix::process::{Pid, Signal, kill_process};
use serde::Deserialize;
use tokio::process::{Child, Command};
use tokio::time::{Instant, sleep, timeout};

use crate::balancer::Backend;
use crate::http;
use crate::network::Network;
use crate::ports::free_port;
use crate::round_state::Endpoint;
use crate::status::{Report, Status};

/// How long a node may take to exit after SIGTERM.
const STOP_TIMEOUT: Duration = Duration::from_secs(30);
/// How often the nodes' status is polled.
const POLL_INTERVAL: Duration = Duration::from_millis(200);

/// The configuration of every node: anonymous access to everything, no rate limits, and history for a whole run.
const CONFIG: &str = r#"
[socketio]
ping_interval = "2s"
ping_timeout = "6s"
[store]
history = { size = 20000, ttl = "2h" }
[auth]
anonymous = true
[limits]
per_ip = 0
per_ip_rate = 0
messages_per_second = 0
bytes_per_second = "0B"
joins_per_second = 0
[[namespace]]
name = "/"
allow_join = "anonymous"
allow_publish = "anonymous"
allow_history = "anonymous"
allow_presence = "anonymous"
recovery = true
"#;
/// The default `[drain]` table.
const DRAIN: &str = "window = \"1s\"";

/// The node processes of one cluster.
pub(crate) struct Cluster {
    binary: PathBuf,
    dir: PathBuf,
    network: Option<Network>,
    nodes: Vec<Node>,
}

struct Node {
    name: String,
    client: SocketAddr,
    admin: SocketAddr,
    mesh: SocketAddr,
    child: Option<Child>,
}

/// The indices of the nodes that are a room's owner, replica and witness.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct ReplicaSet {
    pub(crate) owner: Option<usize>,
    pub(crate) replica: Option<usize>,
    pub(crate) witness: Option<usize>,
}

#[derive(Deserialize)]
struct Placement {
    owner: Option<String>,
    replica: Option<String>,
    witness: Option<String>,
}

impl Cluster {
    /// Prepares a cluster of at most `size` nodes without starting any. With a `network`, each node has its own network
    /// namespace. `drain` is the content of the `[drain]` table.
    pub(crate) fn new(
        binary: &Path,
        dir: &Path,
        size: usize,
        network: Option<Network>,
        drain: &str,
    ) -> Result<Cluster> {
        let drain = if drain.is_empty() { DRAIN } else { drain };
        if dir.exists() {
            std::fs::remove_dir_all(dir).with_context(|| format!("cannot empty {}", dir.display()))?;
        }
        std::fs::create_dir_all(dir).with_context(|| format!("cannot create {}", dir.display()))?;
        std::fs::write(dir.join("starling.toml"), format!("{CONFIG}[drain]\n{drain}\n"))?;
        let key = dir.join("cluster.key");
        let mut secret = [0; 32];
        File::open("/dev/urandom")?.read_exact(&mut secret)?;
        std::fs::write(&key, secret.map(|byte| format!("{byte:02x}")).concat())?;
        rustix::fs::chmod(&key, rustix::fs::Mode::RUSR | rustix::fs::Mode::WUSR)?;
        let ports = (0..size).map(|_| Ok((free_port()?, free_port()?, free_port()?))).collect::<Result<Vec<_>>>()?;
        let node = |(index, (client, admin, mesh)): (usize, (u16, u16, u16))| {
            let ip = network.as_ref().map_or(std::net::Ipv4Addr::LOCALHOST, |_| Network::address(index));
            Node {
                name: format!("gw-{index}"),
                client: (ip, client).into(),
                admin: (std::net::Ipv4Addr::LOCALHOST, admin).into(),
                mesh: (ip, mesh).into(),
                child: None,
            }
        };
        let nodes = ports.into_iter().enumerate().map(node).collect();
        let binary = binary.canonicalize().with_context(|| format!("cannot find {}", binary.display()))?;
        Ok(Cluster { binary, dir: dir.to_owned(), network, nodes })
    }

    /// Replaces the configuration file of the nodes that start from now on.
    pub(crate) fn configure(&self, toml: &str) -> Result<()> {
        std::fs::write(self.dir.join("starling.toml"), toml).context("cannot write the configuration")
    }

    /// Replaces the binary of the nodes that start from now on.
    pub(crate) fn set_binary(&mut self, binary: &Path) -> Result<()> {
        self.binary = binary.canonicalize().with_context(|| format!("cannot find {}", binary.display()))?;
        Ok(())
    }

    /// A command that runs the binary in the network namespace of node `index`.
    fn command(&self, index: usize) -> Command {
        let mut command = match &self.network {
            Some(_) => {
                let mut inside = Command::new("ip");
                inside.args(["netns", "exec", &Network::namespace(index)]).arg(&self.binary);
                inside
            }
            None => Command::new(&self.binary),
        };
        for (name, _) in std::env::vars_os().filter(|(name, _)| name.to_string_lossy().starts_with("STARLING_")) {
            command.env_remove(name);
        }
        command.current_dir(&self.dir).stdin(Stdio::null()).kill_on_drop(true);
        command
    }

    /// Starts a node; does not wait until it serves.
    pub(crate) fn start(&mut self, index: usize) -> Result<()> {
        self.start_expecting(index, None)
    }

    /// Like [`Cluster::start`], with a value for `cluster.expected_nodes`.
    pub(crate) fn start_expecting(&mut self, index: usize, nodes: Option<usize>) -> Result<()> {
        let log = File::options().create(true).append(true).open(self.dir.join(format!("gw-{index}.log")))?;
        let mut command = self.command(index);
        let node = &self.nodes[index];
        command.args(["serve", "--config", "starling.toml", "--cluster-key-file", "cluster.key", "--node", &node.name]);
        command.args(["--data-dir", &format!("data-{index}")]);
        command.args(["--listen", &node.client.to_string(), "--admin-listen", &node.admin.to_string()]);
        command.args(["--mesh-listen", &node.mesh.to_string()]);
        for other in self.nodes.iter().filter(|other| other.name != node.name) {
            command.args(["--seed", &other.mesh.to_string()]);
        }
        command.envs(nodes.map(|nodes| ("STARLING_CLUSTER__EXPECTED_NODES", nodes.to_string())));
        command.stdout(log.try_clone()?).stderr(log);
        self.nodes[index].child = Some(command.spawn().context("cannot start a node")?);
        Ok(())
    }

    /// The indices of the nodes that were started and have not been stopped.
    pub(crate) fn running(&self) -> Vec<usize> {
        (0..self.nodes.len()).filter(|index| self.nodes[*index].child.is_some()).collect()
    }

    /// The client endpoints of the running nodes.
    pub(crate) fn endpoints(&self) -> Vec<Endpoint> {
        self.running().into_iter().map(|index| self.endpoint(index)).collect()
    }

    pub(crate) fn endpoint(&self, index: usize) -> Endpoint {
        Endpoint { name: self.name(index).to_owned(), address: self.nodes[index].client, trust: None }
    }

    /// The virtual network, if the nodes run in one.
    pub(crate) fn network(&self) -> Option<&Network> {
        self.network.as_ref()
    }

    pub(crate) fn name(&self, index: usize) -> &str {
        &self.nodes[index].name
    }

    /// The address of the node's admin port.
    pub(crate) fn admin(&self, index: usize) -> SocketAddr {
        self.nodes[index].admin
    }

    pub(crate) fn data_dir(&self, index: usize) -> PathBuf {
        self.dir.join(format!("data-{index}"))
    }

    /// The node's process id. It stays valid after the process has exited, until this type waits for the process.
    pub(crate) fn pid(&self, index: usize) -> Result<Pid> {
        let pid = self.nodes[index].child.as_ref().and_then(Child::id).and_then(|pid| i32::try_from(pid).ok());
        pid.and_then(Pid::from_raw).with_context(|| format!("{} does not run", self.name(index)))
    }

    pub(crate) fn signal(&self, index: usize, signal: Signal) -> Result<()> {
        Ok(kill_process(self.pid(index)?, signal)?)
    }

    fn take_child(&mut self, index: usize) -> Result<Child> {
        self.nodes[index].child.take().with_context(|| format!("gw-{index} does not run"))
    }

    /// Waits until the node's process has exited.
    pub(crate) async fn wait(&mut self, index: usize) -> Result<ExitStatus> {
        Ok(self.take_child(index)?.wait().await?)
    }

    /// Kills the node with SIGKILL.
    pub(crate) async fn kill(&mut self, index: usize) -> Result<()> {
        Ok(self.take_child(index)?.kill().await?)
    }

    /// Sends SIGTERM and waits until the node has exited, which it must do with code 0.
    pub(crate) async fn stop(&mut self, index: usize) -> Result<()> {
        self.signal(index, Signal::TERM)?;
        let ended = timeout(STOP_TIMEOUT, self.wait(index)).await;
        let status = ended.with_context(|| format!("gw-{index} did not exit after SIGTERM"))??;
        ensure!(status.success(), "gw-{index} ended with {status} on SIGTERM");
        Ok(())
    }

    /// Sends SIGTERM and waits at most `limit` for the exit. Returns `None` if the node had to be killed.
    pub(crate) async fn stop_within(&mut self, index: usize, limit: Duration) -> Result<Option<ExitStatus>> {
        self.signal(index, Signal::TERM)?;
        let mut child = self.take_child(index)?;
        let status = timeout(limit, child.wait()).await.ok().transpose()?;
        if status.is_none() {
            child.kill().await?;
        }
        Ok(status)
    }

    /// All nodes as load balancer backends.
    pub(crate) fn backends(&self) -> Vec<Backend> {
        self.nodes.iter().map(|node| Backend::new(node.client, node.admin)).collect()
    }

    /// The node's report on the cluster; `None` if the node does not reply.
    pub(crate) async fn report(&self, index: usize) -> Option<Report> {
        let text = self.run_cli(index, &["status"]).await?;
        Some(serde_json::from_str::<Status>(&text).ok()?.cluster)
    }

    /// A room's replica set, according to the first running node.
    pub(crate) async fn explain(&self, room: &str) -> Result<ReplicaSet> {
        let queried = *self.running().first().context("no node runs")?;
        let text = self.run_cli(queried, &["explain", room]).await.context("`starling explain` printed nothing")?;
        let placement: Placement =
            serde_json::from_str(&text).context("cannot parse the output of `starling explain`")?;
        let index = |name: Option<String>| self.nodes.iter().position(|node| Some(&node.name) == name.as_ref());
        Ok(ReplicaSet {
            owner: index(placement.owner),
            replica: index(placement.replica),
            witness: index(placement.witness),
        })
    }

    /// The sum of a metric over all running nodes. `name` includes the labels.
    pub(crate) async fn metric(&self, name: &str) -> Result<f64> {
        let mut sum = 0.0;
        for index in self.running() {
            let text = http::get(self.nodes[index].admin, "/metrics").await?;
            let value = text.lines().find_map(|line| line.strip_prefix(name)?.strip_prefix(' ')?.parse::<f64>().ok());
            sum += value.with_context(|| format!("{} has no {name}", self.name(index)))?;
        }
        Ok(sum)
    }

    async fn run_cli(&self, index: usize, arguments: &[&str]) -> Option<String> {
        let mut command = self.command(index);
        command.args(arguments).args(["--json", "--admin", &format!("http://{}", self.nodes[index].admin)]);
        let output = command.stderr(Stdio::null()).output().await.ok()?;
        String::from_utf8(output.stdout).ok().filter(|text| !text.is_empty())
    }

    /// Counts in the logs how often a live node found that its peers had declared it down. The count helps to explain
    /// failures on an overloaded machine, but does not affect the verdict.
    pub(crate) fn false_suspicions(&self) -> usize {
        let log =
            |node: &Node| std::fs::read_to_string(self.dir.join(format!("{}.log", node.name))).unwrap_or_default();
        self.nodes.iter().map(|node| log(node).matches("had declared this node down").count()).sum()
    }

    /// Waits until every running node reports that all nodes are alive and linked and, with replication, that the
    /// cluster can safely lose a node. Returns the time taken.
    pub(crate) async fn wait_healthy(&mut self, limit: Duration) -> Result<Duration> {
        let begin = Instant::now();
        loop {
            let mut problem = None;
            for index in self.running() {
                self.check_alive(index)?;
                let why = match self.report(index).await {
                    Some(report) => report.problem(self.running().len()),
                    None => Some("no reply".to_owned()),
                };
                problem = problem.or_else(|| why.map(|why| format!("{} reports: {why}", self.name(index))));
            }
            match problem {
                None => return Ok(begin.elapsed()),
                Some(why) if begin.elapsed() > limit => {
                    bail!("not healthy after {} s: {why}", limit.as_secs());
                }
                Some(_) => sleep(POLL_INTERVAL).await,
            }
        }
    }

    /// Fails with the end of the node's log if the node has exited unexpectedly.
    fn check_alive(&mut self, index: usize) -> Result<()> {
        let node = &mut self.nodes[index];
        if let Some(status) = node.child.as_mut().and_then(|child| child.try_wait().ok().flatten()) {
            bail!("{} exited unexpectedly: {status}\n{}", self.name(index), self.log_tail(index));
        }
        Ok(())
    }

    /// The last lines of the node's log.
    pub(crate) fn log_tail(&self, index: usize) -> String {
        let log = std::fs::read_to_string(self.dir.join(format!("gw-{index}.log"))).unwrap_or_default();
        let lines: Vec<&str> = log.lines().collect();
        lines[lines.len().saturating_sub(20)..].join("\n")
    }
}
