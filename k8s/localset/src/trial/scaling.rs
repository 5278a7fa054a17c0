//! Trials that change the number or the image of the pods.
//!
//! Invariant: clients are rebalanced onto new pods before those are removed, so that the removal has clients to drain.

use std::path::Path;
use std::time::Duration;

use anyhow::{Context as _, Result};
use chaos::{Evidence, Fault, now_ns};
use tokio::time::{Instant, sleep};

use crate::arena::{Arena, Crowd, PATIENCE, until};

/// The time limit for a cold start.
const COLD_MAX: Duration = Duration::from_secs(10);
/// The initial number of pods.
const BASE: u32 = 3;
/// The time within which a drained client reconnects.
const RETURN: Duration = Duration::from_secs(3);
/// How long the pods may take to agree on slot ownership.
const AGREE: Duration = Duration::from_secs(10);
/// The number of slots in a cluster.
const SLOTS: f64 = 4096.0;
/// The largest allowed deviation of a pod's slot count from the mean, as a fraction.
const SHARE: f64 = 0.25;
/// The clients in the autoscaler trial, half of which leave later. They need `GROWN` pods.
const GUESTS: usize = 100;
const GROWN: u32 = 5;

/// Adds one pod and removes it again, under load.
pub(crate) async fn short(dir: &Path, crowd: Crowd) -> Result<bool> {
    let mut arena = Arena::open(dir, "crowd", crowd).await?;
    println!("{BASE} pods are one cluster after {:.1} s", arena.whole().await?.as_secs_f64());
    let (round, fault) = (arena.begin().await?, Fault::now(&arena.rounds.rooms()));
    arena.cluster.scale(BASE + 1);
    arena.whole().await?;
    arena.cluster.scale(BASE);
    arena.end(round, Fault { what: "one pod more and one less".to_owned(), ..fault }).await?;
    arena.finish().await
}

/// Measures how long three and five pods with empty volumes take to form a cluster.
pub(crate) async fn cold(dir: &Path, crowd: Crowd) -> Result<bool> {
    // A higher pause limit indicates a slow build or machine, which also starts slowly.
    let most = COLD_MAX.max(Duration::from_millis(crowd.pause_max));
    let mut begun = Instant::now();
    let mut arena = Arena::open(dir, "crowd", crowd).await?;
    for pods in [BASE, BASE + 2] {
        if arena.cluster.replicas() != pods {
            arena.cluster.scale(0);
            arena.cluster.settled(PATIENCE).await?;
            arena.cluster.store.forget_claims()?;
            begun = Instant::now();
            arena.cluster.scale(pods);
        }
        arena.whole().await?;
        let took = begun.elapsed();
        let what = format!(
            "{pods} pods with empty volumes formed a cluster in {:.1} s, at most {}",
            took.as_secs_f64(),
            most.as_secs()
        );
        arena.rounds.demand(&what, took <= most);
    }
    // Clients run only now, because messages written to the first pods would have been deleted with their volumes.
    arena.visit("no fault, after a cold start").await?;
    arena.finish().await
}

/// Scales from three pods to five, to three and to five, and checks slot shares, volumes and the reconnect rate.
pub(crate) async fn scale(dir: &Path, crowd: Crowd) -> Result<bool> {
    let mut arena = Arena::open(dir, "crowd", crowd).await?;
    arena.whole().await?;
    slots(&mut arena).await;
    let (round, fault) = (arena.begin().await?, Fault::now(&arena.rounds.rooms()));
    grow(&mut arena, BASE + 2).await?;
    println!("{}", arena.rebalance().await?);
    // Let the rebalanced clients reconnect before the scale-down moves more.
    sleep(RETURN).await;
    let clients = arena.figures("starling_connections").await.context("a pod does not report its connections")?;
    let (leaving, from) = (clients.range(BASE..).map(|(_, count)| count).sum::<f64>(), now_ns());
    grow(&mut arena, BASE).await?;
    sleep(RETURN).await;
    let away = from..now_ns();
    let kept = arena.has_volume(BASE) && arena.has_volume(BASE + 1);
    arena.rounds.demand("the volumes of removed pods are kept", kept);
    grow(&mut arena, BASE + 2).await?;
    let seen = arena.end(round, Fault { what: "3 pods, 5, 3, 5 on the old volumes".to_owned(), ..fault }).await?;
    let (most, bound) = (seen.fullest_second(&away), fullest_second_max(leaving, window(&arena)?));
    let what =
        format!("{leaving} clients were on removed pods; at most {most} reconnected in one second, limit {bound:.0}");
    arena.rounds.demand(&what, leaving > 0.0 && most > 0 && count(most) <= bound);
    returns(&seen);
    arena.finish().await
}

/// Scales, and waits until the cluster is healthy and every pod has its share of the slots.
async fn grow(arena: &mut Arena, pods: u32) -> Result<()> {
    let begun = Instant::now();
    arena.cluster.scale(pods);
    arena.cluster.settled(PATIENCE).await?;
    arena.whole().await?;
    println!("{pods} pods after {:.1} s\n{}", begun.elapsed().as_secs_f64(), arena.members().await?);
    slots(arena).await;
    Ok(())
}

/// Checks that every slot has an owner and every pod has its share.
async fn slots(arena: &mut Arena) {
    let mean = SLOTS / f64::from(arena.cluster.replicas());
    let near = |owned: f64| (owned - mean).abs() <= mean * SHARE;
    let held = arena.until("starling_slots_owned", near, AGREE).await.is_some();
    let owned: Vec<f64> = arena.figures("starling_slots_owned").await.unwrap_or_default().into_values().collect();
    let all = (owned.iter().sum::<f64>() - SLOTS).abs() < 0.5;
    arena.rounds.demand(&format!("each pod has its share of {SLOTS} slots: {owned:?}"), held && all);
}

/// Updates all pods to another image under load, and checks the reconnect rate.
pub(crate) async fn roll(dir: &Path, crowd: Crowd) -> Result<bool> {
    let mut arena = Arena::open(dir, "crowd", crowd).await?;
    arena.cluster.settled(PATIENCE).await?;
    arena.whole().await?;
    let (round, fault) = (arena.begin().await?, Fault::now(&arena.rounds.rooms()));
    let objects = arena.cluster.objects();
    let next = format!("{}-next", objects.revision.container().image);
    let clients = arena.figures("starling_connections").await.context("a pod does not report its connections")?;
    let begun = Instant::now();
    arena.cluster.apply(objects.rolled(Some(&next), 0)?)?;
    arena.cluster.settled(PATIENCE).await?;
    let took = begun.elapsed();
    let seen = arena.end(round, Fault { what: format!("all pods run {next}"), ..fault }).await?;
    let (spec, window) = (&objects.set.spec, window(&arena)?);
    // The total number of clients is an upper bound for the clients of one pod.
    let (most, bound) = (seen.returns().fullest_second, fullest_second_max(clients.into_values().sum(), window));
    let what = format!("at most {most} clients reconnected in one second, limit {bound:.0}");
    arena.rounds.demand(&what, most > 0 && count(most) <= bound);
    returns(&seen);
    let pre_stop = objects.revision.container().lifecycle.pre_stop.as_ref().map_or(0, |stop| stop.sleep.seconds);
    println!(
        "the roll took {:.1} s; {BASE} pods x ({pre_stop} preStop + {window} drain + start + {} ready) = {} s and {BASE} starts",
        took.as_secs_f64(),
        spec.min_ready_seconds,
        u64::from(BASE) * (pre_stop + u64::from(window) + spec.min_ready_seconds)
    );
    arena.finish().await
}

/// Checks that the autoscaler adds pods for the clients, and removes them when half of the clients leave.
pub(crate) async fn hpa(dir: &Path, crowd: Crowd) -> Result<bool> {
    let mut arena = Arena::open(dir, "hpa", Crowd { clients: GUESTS, ..crowd }).await?;
    arena.whole().await?;
    let (round, fault) = (arena.begin().await?, Fault::now(&arena.rounds.rooms()));
    let grown = reaches(&arena, GROWN).await;
    arena.rounds.demand(&format!("about {GUESTS} clients at 25 per pod scale {BASE} pods to {GROWN}"), grown);
    arena.whole().await?;
    println!("{}", arena.rebalance().await?);
    sleep(RETURN).await;
    let from = now_ns();
    round.farewell();
    let shrunk = reaches(&arena, BASE).await;
    arena.rounds.demand(&format!("half of the clients leave, and {BASE} pods remain"), shrunk);
    sleep(RETURN).await;
    let away = from..now_ns();
    let seen = arena.end(round, Fault { what: "autoscaling".to_owned(), ..fault }).await?;
    let moved = seen.fullest_second(&away);
    arena.rounds.demand("the remaining clients were moved off the removed pods", moved > 0);
    returns(&seen);
    arena.finish().await
}

/// Waits until exactly `pods` pods are wanted and running. Returns false on timeout.
async fn reaches(arena: &Arena, pods: u32) -> bool {
    let there = async || arena.cluster.replicas() == pods && arena.cluster.is_settled();
    until(PATIENCE, there).await.is_some()
}

/// The drain window of the pods, in seconds.
fn window(arena: &Arena) -> Result<u32> {
    let objects = arena.cluster.objects();
    let mut variables = objects.revision.container().env.iter();
    let window = variables.find(|variable| variable.name == "STARLING_DRAIN__WINDOW");
    window.and_then(|window| window.value.as_ref()?.strip_suffix('s')?.parse().ok()).context("no drain window is set")
}

/// The most reconnects allowed in one second when `clients` are drained over `window` seconds: 1.5 times the mean,
/// which is the documented limit, plus three standard deviations.
fn fullest_second_max(clients: f64, window: u32) -> f64 {
    let mean = clients / f64::from(window.max(1));
    1.5 * mean + 3.0 * mean.sqrt()
}

fn count(number: usize) -> f64 {
    f64::from(u32::try_from(number).unwrap_or(u32::MAX))
}

fn returns(seen: &Evidence) {
    let returns = seen.returns();
    println!(
        "{} reconnects, at most {} in a second; outages of {} ms at p50, {} at p99",
        returns.count, returns.fullest_second, returns.outage_p50, returns.outage_p99
    );
}
