//! Trials that inject a fault.
//!
//! Invariant: the guarantees cover the loss of one pod from a healthy cluster, so a fault is injected only after the
//! cluster is healthy under load.

use std::collections::BTreeSet;
use std::path::Path;
use std::process::Stdio;
use std::time::Duration;

use anyhow::{Context as _, Result};
use chaos::Fault;
use tokio::process::{Child, Command};
use tokio::time::{sleep, timeout};

use super::EVENT_TIMEOUT;
use crate::command;
use crate::harness::{ClientLoad, Harness, until};
use crate::network::HUB;

/// The duration of the partition, which is long enough for the other nodes to declare the pod down.
const PARTITION: Duration = Duration::from_secs(10);
/// The time for the other nodes to detect an exit.
const NOTICE: Duration = Duration::from_secs(1);
/// How long Redis is down.
const REDIS_DOWNTIME: Duration = Duration::from_secs(3);
/// The `oom_score_adj` that makes the kernel kill a process first, regardless of memory use.
const OOM_SCORE_MAX: &str = "1000";

/// Kills two pods' processes in turn, and checks that each is restarted once.
pub(crate) async fn kill(dir: &Path, load: ClientLoad) -> Result<bool> {
    let mut harness = Harness::open(dir, "crowd", load).await?;
    harness.wait_healthy().await?;
    for pod in [1, 0] {
        let round = harness.begin().await?;
        harness.wait_healthy().await?;
        let (fault, pod) = (Fault::now(&harness.rounds.rooms()), harness.cluster.pod(pod)?);
        pod.kill();
        sleep(NOTICE).await;
        let what = format!("kill -9 of {}, which the kubelet starts again", pod.name);
        harness.end(round, Fault { what, ..fault }).await?;
        harness.rounds.demand(&format!("{} was restarted once", pod.name), pod.restarts.get() == 1);
    }
    harness.finish().await
}

/// Fills a pod's memory until the kernel kills its process, and checks that it is restarted once.
pub(crate) async fn memory(dir: &Path, load: ClientLoad) -> Result<bool> {
    let mut harness = Harness::open(dir, "crowd", load).await?;
    harness.wait_healthy().await?;
    let round = harness.begin().await?;
    harness.wait_healthy().await?;
    let (fault, pod) = (Fault::now(&harness.rounds.rooms()), harness.cluster.pod(1)?);
    let group = pod.group.as_ref().context("the pod has no memory limit")?;
    let before = group.kills()?;
    pod.expect_exit();
    std::fs::write(pod.folder()?.join("oom_score_adj"), OOM_SCORE_MAX)?;
    // The kernel kills the node first. The memory-filling process then takes the freed memory and is killed too, which
    // ends this wait.
    timeout(EVENT_TIMEOUT, group.filler().kill_on_drop(true).status())
        .await
        .context("the memory limit was not reached in time")??;
    sleep(NOTICE).await;
    let (killed, restarts) = (group.kills()? - before, pod.restarts.get());
    let what = format!("the kernel killed {killed} processes at the memory limit; restarts of the pod: {restarts}");
    harness.rounds.demand(&what, killed >= 2 && restarts == 1);
    harness.end(round, Fault { what: format!("the memory of {} was full", pod.name), ..fault }).await?;
    harness.finish().await
}

/// Partitions one of three pods from the others, then restores the network.
pub(crate) async fn partition(dir: &Path, load: ClientLoad) -> Result<bool> {
    let mut harness = Harness::open(dir, "crowd", ClientLoad { ways: 3, ..load }).await?;
    harness.wait_healthy().await?;
    // Clients connect directly to pods, so that their side of the partition is known. Both sides write to half of the
    // rooms.
    let (mut endpoints, isolated) = (harness.pods(), 2);
    endpoints.sort_by(|one, other| one.name.cmp(&other.name));
    let apart = endpoints.get(isolated).map(|endpoint| endpoint.name.clone());
    let rooms = harness.rounds.rooms();
    let split: BTreeSet<String> = rooms.iter().step_by(2).cloned().collect();
    let round = harness.rounds.begin(endpoints, |pod, room| pod != isolated || split.contains(room)).await?;
    harness.wait_healthy().await?;
    let fault = Fault::now(&rooms);
    command::partition(&harness.cluster, &["0,1", "2"].map(str::to_owned))?;
    sleep(PARTITION).await;
    command::heal(&harness.cluster)?;
    let what = format!("one of three pods partitioned for {} s", PARTITION.as_secs());
    harness.end(round, Fault { what, split, apart, ..fault }).await?;
    harness.finish().await
}

/// Restarts Redis, and checks that the bridge reconnects while the pods stay ready.
pub(crate) async fn redis(dir: &Path, load: ClientLoad) -> Result<bool> {
    let mut harness = Harness::open(dir, "redis", load).await?;
    let mut redis = serve_redis()?;
    harness.wait_healthy().await?;
    let (round, fault) = (harness.begin().await?, Fault::now(&harness.rounds.rooms()));
    let ready = || harness.cluster.pods().iter().map(|pod| pod.ready_since.get()).collect::<Vec<_>>();
    let (before, connected) = (ready(), wait_for_bridge(&harness, 1.0).await);
    redis.kill().await?;
    let noticed = wait_for_bridge(&harness, 0.0).await;
    sleep(REDIS_DOWNTIME).await;
    let first = sent_to_redis(&harness).await.context("a pod does not report its messages to Redis")?;
    redis = serve_redis()?;
    let again = wait_for_bridge(&harness, 1.0).await;
    let goes_on =
        until(EVENT_TIMEOUT, async || sent_to_redis(&harness).await.is_some_and(|sent| sent > first)).await.is_some();
    let (in_service, last) = (before == ready(), sent_to_redis(&harness).await.unwrap_or(first));
    let rounds = &mut harness.rounds;
    rounds.demand("every pod is connected to Redis", connected);
    rounds.demand("every pod notices that Redis is gone", noticed);
    rounds.demand("every pod reconnects to Redis", again);
    rounds.demand(&format!("publishes reach Redis again: {first} messages before, {last} now"), goes_on);
    rounds.demand("all pods stayed ready", in_service);
    harness.end(round, Fault { what: format!("Redis was down for {} s", REDIS_DOWNTIME.as_secs()), ..fault }).await?;
    let passed = harness.finish().await?;
    redis.kill().await?;
    Ok(passed)
}

/// Starts a Redis at the address that the overlay configures.
fn serve_redis() -> Result<Child> {
    let mut server = Command::new("redis-server");
    server.args(["--bind", &HUB.to_string(), "--port", "6379", "--protected-mode", "no"]);
    server.args(["--save", "", "--appendonly", "no"]).stdin(Stdio::null()).stdout(Stdio::null()).kill_on_drop(true);
    server.spawn().context("cannot start redis-server")
}

/// Waits until `starling_bridge_up` equals `up` on every pod. Returns false on timeout.
async fn wait_for_bridge(harness: &Harness, up: f64) -> bool {
    harness.until("starling_bridge_up", |value| (value - up).abs() < 0.5, EVENT_TIMEOUT).await.is_some()
}

/// The number of messages that all pods have sent to Redis; `None` if a pod does not reply.
async fn sent_to_redis(harness: &Harness) -> Option<f64> {
    let sent = harness.metric("starling_bridge_messages_total{direction=\"sent\"}").await?;
    Some(sent.into_values().sum())
}
