//! The node processes of a run: starts and stops them, waits until they are ready or safe, and measures them.
//!
//! Invariants: a node receives requests from the time it listens until it exits; a node that exits unexpectedly, or
//! with an error after SIGTERM, fails the run.

use std::path::Path;
use std::rc::Rc;
use std::time::Duration;

use anyhow::{Context as _, Result, bail, ensure};
use rustix::process::{Resource, Rlimit, Signal, getrlimit, prlimit};
use tokio::time::{Instant, sleep, timeout};
use tokio_util::task::TaskTracker;

use super::api::Api;
use super::disk::{Disk, SCRUB_TIME};
use super::throttle::Throttle;
use super::usage::Usage;
use crate::cluster::Cluster;
use crate::http;
use crate::status::Report;

/// How often a starting or stopping process is polled.
const PROCESS_POLL: Duration = Duration::from_millis(25);
/// How long the first request to a starting node stays open.
const EARLY_TIMEOUT: Duration = Duration::from_secs(20);
/// How often a node's report is requested.
const REPORT_POLL: Duration = Duration::from_millis(200);
/// How long the nodes must keep reporting that the cluster can safely lose a node. It exceeds two seconds, the maximum
/// age of the values in a report.
const SAFE_FOR: Duration = Duration::from_millis(2_500);

/// A point in time, with the CPU time that all nodes had used until then.
#[derive(Clone, Copy)]
pub(super) struct Moment {
    pub(super) time: Instant,
    pub(super) cpu: Duration,
}

/// A cluster under test. Dropping it kills the nodes.
pub(super) struct Nodes {
    /// Declared before `cluster`, so that its thread ends before the processes are killed.
    throttle: Throttle,
    cluster: Cluster,
    api: Rc<Api>,
    timeout: Duration,
    /// The CPU time of the processes that have exited.
    past_cpu: Duration,
}

impl Nodes {
    /// Wraps a cluster. `timeout` limits each wait for a node to stop or become ready, and for the cluster to tolerate
    /// the loss of a node.
    pub(super) fn new(cluster: Cluster, timeout: Duration) -> Nodes {
        Nodes { throttle: Throttle::default(), cluster, api: Rc::default(), timeout, past_cpu: Duration::ZERO }
    }

    /// The client that reaches the nodes.
    pub(super) fn api(&self) -> Rc<Api> {
        self.api.clone()
    }

    pub(super) fn running(&self) -> Vec<usize> {
        self.cluster.running()
    }

    /// Limits every node, including those that start later, to this share of a core.
    pub(super) fn limit_cpu(&mut self, share: f64) {
        self.throttle.limit(share);
    }

    /// Sets the binary of the nodes that start from now on.
    pub(super) fn set_binary(&mut self, binary: &Path) -> Result<()> {
        self.cluster.set_binary(binary)
    }

    /// Starts nodes without waiting for them.
    pub(super) fn start(&mut self, nodes: &[usize]) -> Result<()> {
        for &node in nodes {
            self.cluster.start(node)?;
            self.throttle.add(self.cluster.pid(node)?);
        }
        Ok(())
    }

    /// Sends SIGKILL or SIGTERM to the nodes at once, and waits until they have exited.
    pub(super) async fn stop(&mut self, nodes: &[usize], kill: bool) -> Result<()> {
        let began = Instant::now();
        let mut stopping = nodes.to_vec();
        nodes.iter().try_for_each(|node| self.cluster.signal(*node, if kill { Signal::KILL } else { Signal::TERM }))?;
        while let Some(first) = stopping.first() {
            ensure!(began.elapsed() < self.timeout, "gw-{first} did not exit in {:?}", self.timeout);
            sleep(PROCESS_POLL).await;
            for node in std::mem::take(&mut stopping) {
                let usage = self.usage(node)?;
                if !usage.exited {
                    stopping.push(node);
                    continue;
                }
                self.past_cpu += usage.cpu;
                self.api.remove(self.cluster.admin(node));
                self.throttle.remove(self.cluster.pid(node)?);
                let status = self.cluster.wait(node).await?;
                if !kill && !status.success() {
                    bail!("gw-{node} ended with {status} after SIGTERM\n{}", self.cluster.log_tail(node));
                }
            }
        }
        Ok(())
    }

    /// Makes a node's writes fail or succeed again. Unlike a small volume, a file size limit needs no privileges.
    pub(super) fn set_full(&self, node: usize, is_full: bool) -> Result<()> {
        let inherited = getrlimit(Resource::Fsize);
        let limit = if is_full { Rlimit { current: Some(0), ..inherited } } else { inherited };
        prlimit(Some(self.cluster.pid(node)?), Resource::Fsize, limit)?;
        Ok(())
    }

    /// Waits for the scrub, and until no node has a damaged message. Returns the number of repairs.
    pub(super) async fn repaired(&self) -> Result<f64> {
        sleep(SCRUB_TIME).await;
        let began = Instant::now();
        while self.cluster.metric("starling_store_damaged_messages").await? > 0.0 {
            ensure!(began.elapsed() < self.timeout, "messages were not repaired in {:?}", self.timeout);
            sleep(REPORT_POLL).await;
        }
        self.cluster.metric("starling_store_repaired_messages_total").await
    }

    /// Waits until a started node is ready, and sends it requests from the moment that it listens. The first ones are
    /// `early_calls`, whose replies are ignored: the later checks show any harm that they did.
    pub(super) async fn ready(&self, node: usize, early_calls: &[String]) -> Result<()> {
        let (began, address) = (Instant::now(), self.cluster.admin(node));
        let listening = async { Ok(timeout(self.timeout, http::until_listening(address)).await?) };
        self.watching(listening).await.with_context(|| format!("gw-{node} does not listen"))?;
        self.api.add(address);
        let batch = format!("[{}]", early_calls.join(","));
        TaskTracker::new()
            .spawn_local(async move { http::request(address, "POST /api/batch", None, &batch, EARLY_TIMEOUT).await });
        while let Err(error) = http::get(address, "/readyz").await {
            self.ensure_running()?;
            ensure!(began.elapsed() < self.timeout, "gw-{node} was not ready in {:?}: {error:#}", self.timeout);
            sleep(PROCESS_POLL).await;
        }
        Ok(())
    }

    /// Waits until the nodes have reported for [`SAFE_FOR`] without interruption that the cluster can safely lose a
    /// node. Returns when that period began.
    pub(super) async fn safe(&self) -> Result<Moment> {
        let (began, running) = (Instant::now(), self.running());
        let mut since = None::<Moment>;
        for &node in running.iter().cycle() {
            self.ensure_running()?;
            if let Err(risk) = self.check_safe(node).await {
                ensure!(began.elapsed() < self.timeout, "not safe after {:?}: gw-{node}: {risk:#}", self.timeout);
                since = None;
            } else if let Some(since) = since.filter(|since| since.time.elapsed() >= SAFE_FOR) {
                return Ok(since);
            } else if since.is_none() {
                since = Some(self.now()?);
            }
            sleep(REPORT_POLL).await;
        }
        bail!("no node runs")
    }

    /// Returns at once if every node still reports that the cluster can safely lose a node. Otherwise waits as
    /// [`Nodes::safe`] does.
    pub(super) async fn still_safe(&self) -> Result<()> {
        for node in self.running() {
            if self.check_safe(node).await.is_err() {
                return self.safe().await.map(drop);
            }
        }
        Ok(())
    }

    async fn check_safe(&self, node: usize) -> Result<()> {
        let report: Report = serde_json::from_str(&http::get(self.cluster.admin(node), "/api/cluster").await?)?;
        ensure!(report.copies() >= 2, "it keeps {} copies of a message", report.copies());
        match report.problem(self.running().len()) {
            Some(risk) => bail!(risk),
            None => Ok(()),
        }
    }

    /// Runs `work`, but fails as soon as a node exits.
    pub(super) async fn watching<T>(&self, work: impl Future<Output = Result<T>>) -> Result<T> {
        let mut work = std::pin::pin!(work);
        loop {
            tokio::select! {
                outcome = &mut work => return self.ensure_running().and(outcome),
                () = sleep(REPORT_POLL) => self.ensure_running()?,
            }
        }
    }

    fn ensure_running(&self) -> Result<()> {
        for node in self.running() {
            ensure!(!self.usage(node)?.exited, "gw-{node} exited unexpectedly\n{}", self.cluster.log_tail(node));
        }
        Ok(())
    }

    pub(super) fn now(&self) -> Result<Moment> {
        let cpu = self.running().into_iter().map(|node| Ok(self.usage(node)?.cpu)).sum::<Result<Duration>>()?;
        Ok(Moment { time: Instant::now(), cpu: self.past_cpu + cpu })
    }

    pub(super) fn usage(&self, node: usize) -> Result<Usage> {
        Usage::of(self.cluster.pid(node)?)
    }

    pub(super) fn disk(&self, node: usize) -> Disk {
        Disk::new(self.cluster.data_dir(node))
    }
}
