//! The harness of a trial: a cluster with client load.
//!
//! Invariants: clients know only the service's address, unless a trial gives them pod addresses; a trial passes only if
//! clients saw no anomaly and no pod had a fault, such as a needed SIGKILL, a failed exit or an unexpected restart.

use std::collections::BTreeMap;
use std::fs;
use std::path::Path;
use std::process::Output;
use std::rc::Rc;
use std::time::Duration;

use anyhow::{Context as _, Result, bail};
use chaos::{Door, Evidence, Fault, Load, Manner, Round, Rounds, Trust};
use clap::Args;
use serde_json::Value;
use tokio::time::{Instant, sleep, timeout};

use crate::cluster::Cluster;
use crate::objects::Objects;
use crate::pod::Pod;
use crate::services::{Endpoint, front};
use crate::{scaler, secrets};

/// How long the pods may take to reach the desired state, and the nodes to form a cluster.
pub(crate) const SETTLE_TIMEOUT: Duration = Duration::from_secs(180);
/// The arguments that pass the admin key to a command in a pod.
const KEY: [&str; 2] = ["--key-file", "/etc/starling-key/admin.key"];
/// The timeout of a status command in a pod.
const STATUS_TIMEOUT: Duration = Duration::from_secs(10);
/// How often a condition is polled.
const POLL_INTERVAL: Duration = Duration::from_millis(100);
/// Seconds over which connections are moved to new pods.
const REBALANCE: &str = "5";
/// The target number of clients per room. The number of rooms is clamped to `ROOMS_MIN..=ROOMS_MAX`.
const CLIENTS_PER_ROOM: usize = 15;
const ROOMS_MIN: usize = 10;
/// The maximum number of rooms. With more, a room would get no message for seconds even without a fault.
const ROOMS_MAX: usize = 50;

/// The client load of a trial.
#[derive(Clone, Copy, Debug, Args)]
pub(crate) struct ClientLoad {
    /// Number of subscribers.
    #[arg(long, default_value_t = 1_500)]
    pub(crate) clients: usize,
    /// Messages a second, over all rooms.
    #[arg(long, default_value_t = 200)]
    pub(crate) rate: u64,
    /// The number of endpoints over which the clients are spread. The service counts as one.
    #[arg(skip = 1_usize)]
    pub(crate) ways: usize,
    /// Maximum p99 delivery pause of a room, in milliseconds.
    #[arg(long, default_value_t = 3_000)]
    pub(crate) pause_max: u64,
}

/// A running cluster, and the rounds of client load on it.
pub(crate) struct Harness {
    pub(crate) cluster: Rc<Cluster>,
    pub(crate) rounds: Rounds,
    /// The certificate that new clients trust, if the pods use TLS.
    trust: Option<Trust>,
}

impl Harness {
    /// Starts the rendered `overlay` with empty volumes. Does not wait for the pods.
    pub(crate) async fn open(dir: &Path, overlay: &str, client_load: ClientLoad) -> Result<Harness> {
        let own = dir.join("trial");
        if own.exists() {
            fs::remove_dir_all(&own)?;
        }
        fs::create_dir_all(&own)?;
        fs::copy(dir.join("images.json"), own.join("images.json")).context("there are no images")?;
        let rendered = dir.join("overlays").join(format!("{overlay}.json"));
        let text = fs::read_to_string(&rendered).with_context(|| format!("cannot read {}", rendered.display()))?;
        let rooms = (client_load.clients / CLIENTS_PER_ROOM).clamp(ROOMS_MIN, ROOMS_MAX);
        let load = Load {
            rooms,
            rate: client_load.rate,
            publishers: 4,
            crowd: (client_load.clients / rooms / client_load.ways).max(1),
            rooms_per_subscriber: 1,
            official: 2,
            python: 1,
        };
        let rounds = Rounds::new(load, Manner::Official, client_load.pause_max, &own.join("record.jsonl"))?;
        Ok(Harness { cluster: Cluster::start(&own, Objects::read(&text)?, None).await?, rounds, trust: None })
    }

    /// Makes new clients trust only the certificate in this folder.
    pub(crate) fn trust(&mut self, folder: &Path) -> Result<()> {
        self.trust = Some(Trust::read(&folder.join("tls.crt"), secrets::NAME)?);
        Ok(())
    }

    /// The client endpoint of the service.
    pub(crate) fn service(&self) -> Result<Door> {
        let address = front(&self.cluster.objects()).context("no service leads to the pods")?;
        Ok(Door { name: "service".to_owned(), address: address.into(), trust: self.trust.clone() })
    }

    /// The client endpoints of the ready pods.
    pub(crate) fn pods(&self) -> Vec<Door> {
        let objects = self.cluster.objects();
        let port = objects.revision.container().ports.iter().find(|port| port.name.as_deref() == Some("http"));
        let port = port.map_or(3000, |port| port.container_port);
        let ready = self.cluster.endpoints().into_iter().filter(|pod| pod.ready && !pod.terminating);
        let endpoint = |Endpoint { name, address, .. }| {
            let address = (address, port).into();
            Door { name, address, trust: self.trust.clone() }
        };
        ready.map(endpoint).collect()
    }

    /// Starts a round in which clients connect through the service.
    pub(crate) async fn begin(&mut self) -> Result<Round> {
        let endpoint = self.service()?;
        self.rounds.begin(vec![endpoint], |_, _| true).await
    }

    /// Runs a round without a fault.
    pub(crate) async fn run_without_fault(&mut self, what: &str) -> Result<()> {
        let (round, fault) = (self.begin().await?, Fault::now(&self.rounds.rooms()));
        self.end(round, Fault { what: what.to_owned(), ..fault }).await?;
        Ok(())
    }

    /// Waits until the cluster is healthy, then ends and checks the round with [`Rounds::end`].
    pub(crate) async fn end(&mut self, round: Round, fault: Fault) -> Result<Evidence> {
        let healed = self.wait_healthy().await?;
        self.rounds.end(round, fault, &self.pods(), healed).await
    }

    /// Waits until every pod is ready and every node reports a healthy cluster. Returns the time taken.
    pub(crate) async fn wait_healthy(&self) -> Result<Duration> {
        let begun = Instant::now();
        loop {
            let problem = self.problem().await?;
            match problem {
                None => return Ok(begun.elapsed()),
                Some(why) if begun.elapsed() > SETTLE_TIMEOUT => {
                    bail!("not healthy after {} s: {why}", SETTLE_TIMEOUT.as_secs())
                }
                Some(_) => sleep(POLL_INTERVAL).await,
            }
        }
    }

    async fn problem(&self) -> Result<Option<String>> {
        let (wanted, pods) = (self.cluster.replicas() as usize, self.cluster.pods());
        let ready =
            pods.iter().filter(|pod| pod.ready_since.get().is_some() && !pod.terminating.is_cancelled()).count();
        if ready != wanted || pods.len() != wanted {
            return Ok(Some(format!("{ready} of {} pods are ready, {wanted} are wanted", pods.len())));
        }
        for pod in pods {
            let output = match run_cli(&pod, &["status", "--json"], STATUS_TIMEOUT).await {
                Ok(output) => output,
                // The process may have exited since the pod was ready.
                Err(error) => return Ok(Some(format!("cannot get the status of {}: {error:#}", pod.name))),
            };
            let text = String::from_utf8_lossy(&output.stdout);
            let report: Value = serde_json::from_str(&text).unwrap_or_default();
            let members = report["cluster"]["members"].as_array().map_or(&[][..], Vec::as_slice);
            let alive = members.iter().filter(|member| member["state"] == "alive").count();
            if !output.status.success() || alive != wanted {
                return Ok(Some(format!(
                    "{} reports {alive} live nodes: {} {}",
                    pod.name, output.status, report["complaints"]
                )));
            }
        }
        Ok(None)
    }

    /// A metric's value on every pod, by ordinal; `None` if a pod does not reply.
    pub(crate) async fn metric(&self, metric: &str) -> Option<BTreeMap<u32, f64>> {
        let values = scaler::read(&self.cluster, metric).await;
        (values.len() == self.cluster.replicas() as usize).then_some(values)
    }

    /// Waits until a metric satisfies `holds` on every pod. Returns the time taken, or `None` on timeout.
    pub(crate) async fn until(&self, metric: &str, holds: impl Fn(f64) -> bool, limit: Duration) -> Option<Duration> {
        let all = async || self.metric(metric).await.is_some_and(|values| values.into_values().all(&holds));
        until(limit, all).await
    }

    /// Runs `starling rebalance` in the first pod, as an operator does after scaling up. Returns its output.
    pub(crate) async fn rebalance(&self) -> Result<String> {
        let pod = self.cluster.pod(0)?;
        let output = run_cli(&pod, &["rebalance", "--over", REBALANCE, "--wait"], SETTLE_TIMEOUT).await?;
        let text = String::from_utf8_lossy(&output.stdout).into_owned();
        if output.status.success() { Ok(text) } else { bail!("connections cannot be moved: {}\n{text}", output.status) }
    }

    /// The output of `starling status` in the first pod.
    pub(crate) async fn members(&self) -> Result<String> {
        let output = run_cli(&*self.cluster.pod(0)?, &["status"], STATUS_TIMEOUT).await?;
        Ok(String::from_utf8_lossy(&output.stdout).into_owned())
    }

    /// Whether all volume claims of the pod with this ordinal contain data, whether or not the pod exists.
    pub(crate) fn has_volume(&self, ordinal: u32) -> bool {
        let set = &self.cluster.objects().set;
        let pod = format!("{}-{ordinal}", set.metadata.name);
        let mut claims = set.spec.volume_claim_templates.iter().map(|claim| &claim.metadata.name);
        claims.all(|claim| {
            fs::read_dir(self.cluster.store.claim(claim, &pod)).is_ok_and(|mut files| files.next().is_some())
        })
    }

    /// Stops the pods and prints the totals. Returns true if every check passed.
    pub(crate) async fn finish(mut self) -> Result<bool> {
        self.cluster.stop().await?;
        let faults = self.cluster.journal.faults();
        self.rounds.demand(&format!("no pod had a fault: {faults:?}"), faults.is_empty());
        Ok(self.rounds.finish())
    }
}

/// Polls until `holds` is true. Returns the time taken, or `None` on timeout.
pub(crate) async fn until(limit: Duration, mut holds: impl AsyncFnMut() -> bool) -> Option<Duration> {
    let begun = Instant::now();
    while !holds().await {
        if begun.elapsed() > limit {
            return None;
        }
        sleep(POLL_INTERVAL).await;
    }
    Some(begun.elapsed())
}

/// Runs a `starling` command in a pod, with the admin key.
async fn run_cli(pod: &Pod, words: &[&str], limit: Duration) -> Result<Output> {
    let words = ["/starling"].iter().chain(words).chain(&KEY).map(|word| (*word).to_owned()).collect::<Vec<_>>();
    timeout(limit, pod.exec(&words)).await.context("the command timed out")?
}
