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

use super::WATCH;
use crate::arena::{Arena, Crowd, until};
use crate::command;
use crate::network::HUB;

/// The duration of the partition, which is long enough for the other nodes to declare the pod down.
const CUT: Duration = Duration::from_secs(10);
/// The time for the other nodes to detect an exit.
const NOTICE: Duration = Duration::from_secs(1);
/// How long Redis is down.
const AWAY: Duration = Duration::from_secs(3);
/// The `oom_score_adj` that makes the kernel kill a process first, regardless of memory use.
const FIRST_TO_GO: &str = "1000";

/// Kills two pods' processes in turn, and checks that each is restarted once.
pub(crate) async fn kill(dir: &Path, crowd: Crowd) -> Result<bool> {
    let mut arena = Arena::open(dir, "crowd", crowd).await?;
    arena.whole().await?;
    for pod in [1, 0] {
        let round = arena.begin().await?;
        arena.whole().await?;
        let (fault, pod) = (Fault::now(&arena.rounds.rooms()), arena.cluster.pod(pod)?);
        pod.strike();
        sleep(NOTICE).await;
        let what = format!("kill -9 of {}, which the kubelet starts again", pod.name);
        arena.end(round, Fault { what, ..fault }).await?;
        arena.rounds.demand(&format!("{} was restarted once", pod.name), pod.restarts.get() == 1);
    }
    arena.finish().await
}

/// Fills a pod's memory until the kernel kills its process, and checks that it is restarted once.
pub(crate) async fn memory(dir: &Path, crowd: Crowd) -> Result<bool> {
    let mut arena = Arena::open(dir, "crowd", crowd).await?;
    arena.whole().await?;
    let round = arena.begin().await?;
    arena.whole().await?;
    let (fault, pod) = (Fault::now(&arena.rounds.rooms()), arena.cluster.pod(1)?);
    let group = pod.group.as_ref().context("the pod has no memory limit")?;
    let before = group.kills()?;
    pod.expect_end();
    std::fs::write(pod.folder()?.join("oom_score_adj"), FIRST_TO_GO)?;
    // The filler goes on to take the memory that the node freed, and is killed next.
    timeout(WATCH, group.filler().kill_on_drop(true).status())
        .await
        .context("the memory limit was not reached in time")??;
    sleep(NOTICE).await;
    let (killed, restarts) = (group.kills()? - before, pod.restarts.get());
    let what = format!("the kernel killed {killed} processes at the memory limit; restarts of the pod: {restarts}");
    arena.rounds.demand(&what, killed >= 2 && restarts == 1);
    arena.end(round, Fault { what: format!("the memory of {} was full", pod.name), ..fault }).await?;
    arena.finish().await
}

/// Partitions one of three pods from the others, then restores the network.
pub(crate) async fn cut(dir: &Path, crowd: Crowd) -> Result<bool> {
    let mut arena = Arena::open(dir, "crowd", Crowd { ways: 3, ..crowd }).await?;
    arena.whole().await?;
    // Clients connect directly to pods, so that their side of the partition is known. Both sides write to half of the
    // rooms.
    let (mut doors, alone) = (arena.pods(), 2);
    doors.sort_by(|one, other| one.name.cmp(&other.name));
    let apart = doors.get(alone).map(|door| door.name.clone());
    let rooms = arena.rounds.rooms();
    let split: BTreeSet<String> = rooms.iter().step_by(2).cloned().collect();
    let round = arena.rounds.begin(doors, |pod, room| pod != alone || split.contains(room)).await?;
    arena.whole().await?;
    let fault = Fault::now(&rooms);
    command::partition(&arena.cluster, &["0,1", "2"].map(str::to_owned))?;
    sleep(CUT).await;
    command::heal(&arena.cluster)?;
    let what = format!("one of three pods partitioned for {} s", CUT.as_secs());
    arena.end(round, Fault { what, split, apart, ..fault }).await?;
    arena.finish().await
}

/// Restarts Redis, and checks that the bridge reconnects while the pods stay ready.
pub(crate) async fn redis(dir: &Path, crowd: Crowd) -> Result<bool> {
    let mut arena = Arena::open(dir, "redis", crowd).await?;
    let mut redis = serve_redis()?;
    arena.whole().await?;
    let (round, fault) = (arena.begin().await?, Fault::now(&arena.rounds.rooms()));
    let ready = || arena.cluster.pods().iter().map(|pod| pod.ready_since.get()).collect::<Vec<_>>();
    let (before, connected) = (ready(), bridged(&arena, 1.0).await);
    redis.kill().await?;
    let noticed = bridged(&arena, 0.0).await;
    sleep(AWAY).await;
    let first = told(&arena).await.context("a pod does not report its messages to Redis")?;
    redis = serve_redis()?;
    let again = bridged(&arena, 1.0).await;
    let goes_on = until(WATCH, async || told(&arena).await.is_some_and(|told| told > first)).await.is_some();
    let (in_service, last) = (before == ready(), told(&arena).await.unwrap_or(first));
    let rounds = &mut arena.rounds;
    rounds.demand("every pod is connected to Redis", connected);
    rounds.demand("every pod notices that Redis is gone", noticed);
    rounds.demand("every pod reconnects to Redis", again);
    rounds.demand(&format!("publishes reach Redis again: {first} messages before, {last} now"), goes_on);
    rounds.demand("all pods stayed ready", in_service);
    arena.end(round, Fault { what: format!("Redis was down for {} s", AWAY.as_secs()), ..fault }).await?;
    let passed = arena.finish().await?;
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
async fn bridged(arena: &Arena, up: f64) -> bool {
    arena.until("starling_bridge_up", |figure| (figure - up).abs() < 0.5, WATCH).await.is_some()
}

/// The number of messages that all pods have sent to Redis; `None` if a pod does not reply.
async fn told(arena: &Arena) -> Option<f64> {
    let told = arena.figures("starling_bridge_messages_total{direction=\"sent\"}").await?;
    Some(told.into_values().sum())
}
