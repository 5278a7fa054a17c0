//! A cluster with a crowd of clients, on which something is tried.
//!
//! Invariants: clients know the address of the service and nothing else, unless a trial gives them pods; a trial passes only if
//! clients saw nothing wrong and no pod had a fault: a SIGKILL, a bad end, a restart that nobody asked for.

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

/// How long pods may take to be as they should, and the nodes to be one cluster after that.
pub(crate) const PATIENCE: Duration = Duration::from_secs(180);
/// What an operator shows a pod, as docs/how-to/kubernetes.md says.
const KEY: [&str; 2] = ["--key-file", "/etc/starling-key/admin.key"];
/// How long a pod may take to say how it is.
const ANSWER_PATIENCE: Duration = Duration::from_secs(10);
/// How often something that is waited for is looked at.
const LOOK: Duration = Duration::from_millis(100);
/// Seconds over which connections are moved to new pods.
const REBALANCE: &str = "5";
/// Clients in a room, unless that makes fewer or more rooms than these.
const CLIENTS_PER_ROOM: usize = 15;
const ROOMS_MIN: usize = 10;
/// With more of them a room would be silent for seconds without any fault.
const ROOMS_MAX: usize = 50;

/// Who is there while something is tried.
#[derive(Clone, Copy, Debug, Args)]
pub(crate) struct Crowd {
    /// Clients in rooms.
    #[arg(long, default_value_t = 1_500)]
    pub(crate) clients: usize,
    /// Messages a second, over all rooms.
    #[arg(long, default_value_t = 200)]
    pub(crate) rate: u64,
    /// Ways in that they are spread over: the service is one.
    #[arg(skip = 1_usize)]
    pub(crate) ways: usize,
    /// The longest pause of a room, but for one in a hundred, in milliseconds.
    #[arg(long, default_value_t = 3_000)]
    pub(crate) pause_max: u64,
}

/// See the module.
pub(crate) struct Arena {
    pub(crate) cluster: Rc<Cluster>,
    pub(crate) rounds: Rounds,
    /// Whom clients that come from now on trust, where pods speak TLS.
    trust: Option<Trust>,
}

impl Arena {
    /// Begins to bring up what was rendered as `overlay`, with empty volumes.
    pub(crate) async fn open(dir: &Path, overlay: &str, crowd: Crowd) -> Result<Arena> {
        let own = dir.join("trial");
        if own.exists() {
            fs::remove_dir_all(&own)?;
        }
        fs::create_dir_all(&own)?;
        fs::copy(dir.join("images.json"), own.join("images.json")).context("there are no images")?;
        let rendered = dir.join("overlays").join(format!("{overlay}.json"));
        let text = fs::read_to_string(&rendered).with_context(|| format!("there is no {}", rendered.display()))?;
        let rooms = (crowd.clients / CLIENTS_PER_ROOM).clamp(ROOMS_MIN, ROOMS_MAX);
        let load = Load {
            rooms,
            rate: crowd.rate,
            publishers: 4,
            crowd: (crowd.clients / rooms / crowd.ways).max(1),
            rooms_per_subscriber: 1,
            official: 2,
            python: 1,
        };
        let rounds = Rounds::new(load, Manner::Official, crowd.pause_max, &own.join("record.jsonl"))?;
        Ok(Arena { cluster: Cluster::start(&own, Objects::read(&text)?, None).await?, rounds, trust: None })
    }

    /// From now on clients that come trust the certificate in this folder and no other.
    pub(crate) fn trust(&mut self, folder: &Path) -> Result<()> {
        self.trust = Some(Trust::read(&folder.join("tls.crt"), secrets::NAME)?);
        Ok(())
    }

    /// The way in for clients.
    pub(crate) fn service(&self) -> Result<Door> {
        let address = front(&self.cluster.objects()).context("no service leads to the pods")?;
        Ok(Door { name: "service".to_owned(), address: address.into(), trust: self.trust.clone() })
    }

    /// Pods that are ready, as ways in.
    pub(crate) fn pods(&self) -> Vec<Door> {
        let objects = self.cluster.objects();
        let port = objects.revision.container().ports.iter().find(|port| port.name.as_deref() == Some("http"));
        let port = port.map_or(3000, |port| port.container_port);
        let ready = self.cluster.endpoints().into_iter().filter(|pod| pod.ready && !pod.ending);
        let door = |Endpoint { name, address, .. }| {
            let address = (address, port).into();
            Door { name, address, trust: self.trust.clone() }
        };
        ready.map(door).collect()
    }

    /// Clients come in, through the service.
    pub(crate) async fn begin(&mut self) -> Result<Round> {
        let door = self.service()?;
        self.rounds.begin(vec![door], |_, _| true).await
    }

    /// Clients come in and write to each other, and nothing happens to them.
    pub(crate) async fn visit(&mut self, what: &str) -> Result<()> {
        let (round, fault) = (self.begin().await?, Fault::now(&self.rounds.rooms()));
        self.end(round, Fault { what: what.to_owned(), ..fault }).await?;
        Ok(())
    }

    /// Waits until the nodes are one cluster again, and judges; see [`Rounds::end`].
    pub(crate) async fn end(&mut self, round: Round, fault: Fault) -> Result<Evidence> {
        let healed = self.whole().await?;
        self.rounds.end(round, fault, &self.pods(), healed).await
    }

    /// Waits until every pod is ready and every node says that all are one healthy cluster; how long that took.
    pub(crate) async fn whole(&self) -> Result<Duration> {
        let begun = Instant::now();
        loop {
            let ill = self.ill().await?;
            match ill {
                None => return Ok(begun.elapsed()),
                Some(why) if begun.elapsed() > PATIENCE => bail!("not whole after {} s: {why}", PATIENCE.as_secs()),
                Some(_) => sleep(LOOK).await,
            }
        }
    }

    async fn ill(&self) -> Result<Option<String>> {
        let (wanted, pods) = (self.cluster.replicas() as usize, self.cluster.pods());
        let ready = pods.iter().filter(|pod| pod.ready_since.get().is_some() && !pod.ending.is_cancelled()).count();
        if ready != wanted || pods.len() != wanted {
            return Ok(Some(format!("{ready} of {} pods are ready, {wanted} are to be", pods.len())));
        }
        for pod in pods {
            let output = match ask(&pod, &["status", "--json"], ANSWER_PATIENCE).await {
                Ok(output) => output,
                // It may have ended since it was ready.
                Err(error) => return Ok(Some(format!("{} does not say how it is: {error:#}", pod.name))),
            };
            let text = String::from_utf8_lossy(&output.stdout);
            let report: Value = serde_json::from_str(&text).unwrap_or_default();
            let members = report["cluster"]["members"].as_array().map_or(&[][..], Vec::as_slice);
            let alive = members.iter().filter(|member| member["state"] == "alive").count();
            if !output.status.success() || alive != wanted {
                return Ok(Some(format!(
                    "{} knows {alive} nodes: {} {}",
                    pod.name, output.status, report["complaints"]
                )));
            }
        }
        Ok(None)
    }

    /// What every pod says of a metric, by their numbers; `None` while one of them says nothing.
    pub(crate) async fn figures(&self, metric: &str) -> Option<BTreeMap<u32, f64>> {
        let figures = scaler::read(&self.cluster, metric).await;
        (figures.len() == self.cluster.replicas() as usize).then_some(figures)
    }

    /// Waits until every pod says something of a metric that `holds`; how long that took, `None` if it took too long.
    pub(crate) async fn until(
        &self,
        metric: &str,
        holds: impl Fn(f64) -> bool,
        patience: Duration,
    ) -> Option<Duration> {
        let all = async || self.figures(metric).await.is_some_and(|figures| figures.into_values().all(&holds));
        until(patience, all).await
    }

    /// Moves connections to emptier pods, as an operator does after scaling up; what the first pod says of it.
    pub(crate) async fn rebalance(&self) -> Result<String> {
        let pod = self.cluster.pod(0)?;
        let output = ask(&pod, &["rebalance", "--over", REBALANCE, "--wait"], PATIENCE).await?;
        let text = String::from_utf8_lossy(&output.stdout).into_owned();
        if output.status.success() { Ok(text) } else { bail!("connections cannot be moved: {}\n{text}", output.status) }
    }

    /// What the first pod says of the cluster.
    pub(crate) async fn members(&self) -> Result<String> {
        let output = ask(&*self.cluster.pod(0)?, &["status"], ANSWER_PATIENCE).await?;
        Ok(String::from_utf8_lossy(&output.stdout).into_owned())
    }

    /// Whether the volumes of the pod with this number hold something, wherever the pod is.
    pub(crate) fn has_volume(&self, ordinal: u32) -> bool {
        let set = &self.cluster.objects().set;
        let pod = format!("{}-{ordinal}", set.metadata.name);
        let mut claims = set.spec.volume_claim_templates.iter().map(|claim| &claim.metadata.name);
        claims.all(|claim| {
            fs::read_dir(self.cluster.store.claim(claim, &pod)).is_ok_and(|mut files| files.next().is_some())
        })
    }

    /// Stops the pods and adds everything up; true if nothing was wrong.
    pub(crate) async fn finish(mut self) -> Result<bool> {
        self.cluster.stop().await?;
        let faults = self.cluster.journal.faults();
        self.rounds.demand(&format!("no pod had a fault: {faults:?}"), faults.is_empty());
        Ok(self.rounds.finish())
    }
}

/// Waits until this holds; how long that took, `None` if it took too long.
pub(crate) async fn until(patience: Duration, mut holds: impl AsyncFnMut() -> bool) -> Option<Duration> {
    let begun = Instant::now();
    while !holds().await {
        if begun.elapsed() > patience {
            return None;
        }
        sleep(LOOK).await;
    }
    Some(begun.elapsed())
}

/// Runs a command of the node in a pod, with the key of operators.
async fn ask(pod: &Pod, words: &[&str], patience: Duration) -> Result<Output> {
    let words = ["/starling"].iter().chain(words).chain(&KEY).map(|word| (*word).to_owned()).collect::<Vec<_>>();
    timeout(patience, pod.exec(&words)).await.context("it takes too long to answer")?
}
