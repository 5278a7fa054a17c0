//! Trials that change the number or the image of the pods.
//!
//! Invariant: clients are rebalanced onto new pods before those are removed, so that the removal has clients to drain.

use std::path::Path;
use std::time::Duration;

use anyhow::{Context as _, Result};
use chaos::{Evidence, Fault, now_ns};
use tokio::time::{Instant, sleep};

use crate::harness::{ClientLoad, Harness, SETTLE_TIMEOUT, until};

/// The time limit for pods with empty volumes to form a cluster.
const COLD_MAX: Duration = Duration::from_secs(10);
/// The initial number of pods.
const BASE: u32 = 3;
/// The time within which a drained client reconnects.
const RECONNECT: Duration = Duration::from_secs(3);
/// How long the pods may take to agree on slot ownership.
const AGREE: Duration = Duration::from_secs(10);
/// The number of slots in a cluster.
const SLOTS: f64 = 4096.0;
/// The largest allowed deviation of a pod's slot count from the mean, as a fraction.
const SHARE: f64 = 0.25;
/// The number of clients in the autoscaler trial, enough to make it scale to `GROWN` pods. Half of them leave later.
const HPA_CLIENTS: usize = 100;
const GROWN: u32 = 5;

/// Adds one pod and removes it again, under load.
pub(crate) async fn short(dir: &Path, load: ClientLoad) -> Result<bool> {
    let mut harness = Harness::open(dir, "crowd", load).await?;
    println!("{BASE} pods are one cluster after {:.1} s", harness.wait_healthy().await?.as_secs_f64());
    let (round, fault) = (harness.begin().await?, Fault::now(&harness.rounds.rooms()));
    harness.cluster.scale(BASE + 1);
    harness.wait_healthy().await?;
    harness.cluster.scale(BASE);
    harness.end(round, Fault { what: "one pod more and one less".to_owned(), ..fault }).await?;
    harness.finish().await
}

/// Measures how long three and five pods with empty volumes take to form a cluster.
pub(crate) async fn cold(dir: &Path, load: ClientLoad) -> Result<bool> {
    // Allow more time if `--pause-max` is high, which indicates a slow build or machine.
    let most = COLD_MAX.max(Duration::from_millis(load.pause_max));
    let mut begun = Instant::now();
    let mut harness = Harness::open(dir, "crowd", load).await?;
    for pods in [BASE, BASE + 2] {
        if harness.cluster.replicas() != pods {
            harness.cluster.scale(0);
            harness.cluster.settled(SETTLE_TIMEOUT).await?;
            harness.cluster.store.delete_claims()?;
            begun = Instant::now();
            harness.cluster.scale(pods);
        }
        harness.wait_healthy().await?;
        let took = begun.elapsed();
        let what = format!(
            "{pods} pods with empty volumes formed a cluster in {:.1} s, at most {}",
            took.as_secs_f64(),
            most.as_secs()
        );
        harness.rounds.demand(&what, took <= most);
    }
    // Start clients only now: earlier messages would have been deleted with the volumes, and so reported as lost.
    harness.run_without_fault("no fault, after a cold start").await?;
    harness.finish().await
}

/// Scales from three pods to five, to three and to five, and checks slot shares, volumes and the reconnect rate.
pub(crate) async fn scale(dir: &Path, load: ClientLoad) -> Result<bool> {
    let mut harness = Harness::open(dir, "crowd", load).await?;
    harness.wait_healthy().await?;
    check_slots(&mut harness).await;
    let (round, fault) = (harness.begin().await?, Fault::now(&harness.rounds.rooms()));
    scale_to(&mut harness, BASE + 2).await?;
    println!("{}", harness.rebalance().await?);
    // Let the rebalanced clients reconnect before the scale-down moves more.
    sleep(RECONNECT).await;
    let clients = harness.metric("starling_connections").await.context("a pod does not report its connections")?;
    let (leaving, from) = (clients.range(BASE..).map(|(_, count)| count).sum::<f64>(), now_ns());
    scale_to(&mut harness, BASE).await?;
    sleep(RECONNECT).await;
    let away = from..now_ns();
    let kept = harness.has_volume(BASE) && harness.has_volume(BASE + 1);
    harness.rounds.demand("the volumes of removed pods are kept", kept);
    scale_to(&mut harness, BASE + 2).await?;
    let evidence = harness.end(round, Fault { what: "3 pods, 5, 3, 5 on the old volumes".to_owned(), ..fault }).await?;
    let (most, bound) = (evidence.fullest_second(&away), reconnect_limit(leaving, window(&harness)?));
    let what =
        format!("{leaving} clients were on removed pods; at most {most} reconnected in one second, limit {bound:.0}");
    harness.rounds.demand(&what, leaving > 0.0 && most > 0 && count(most) <= bound);
    print_reconnects(&evidence);
    harness.finish().await
}

/// Scales, and waits until the cluster is healthy and every pod has its share of the slots.
async fn scale_to(harness: &mut Harness, pods: u32) -> Result<()> {
    let begun = Instant::now();
    harness.cluster.scale(pods);
    harness.cluster.settled(SETTLE_TIMEOUT).await?;
    harness.wait_healthy().await?;
    println!("{pods} pods after {:.1} s\n{}", begun.elapsed().as_secs_f64(), harness.members().await?);
    check_slots(harness).await;
    Ok(())
}

/// Checks that every slot has an owner, and that each pod owns about the same number of slots.
async fn check_slots(harness: &mut Harness) {
    let mean = SLOTS / f64::from(harness.cluster.replicas());
    let near = |owned: f64| (owned - mean).abs() <= mean * SHARE;
    let held = harness.until("starling_slots_owned", near, AGREE).await.is_some();
    let owned: Vec<f64> = harness.metric("starling_slots_owned").await.unwrap_or_default().into_values().collect();
    let all = (owned.iter().sum::<f64>() - SLOTS).abs() < 0.5;
    harness.rounds.demand(&format!("each pod has its share of {SLOTS} slots: {owned:?}"), held && all);
}

/// Updates all pods to another image under load, and checks the reconnect rate.
pub(crate) async fn roll(dir: &Path, load: ClientLoad) -> Result<bool> {
    let mut harness = Harness::open(dir, "crowd", load).await?;
    harness.cluster.settled(SETTLE_TIMEOUT).await?;
    harness.wait_healthy().await?;
    let (round, fault) = (harness.begin().await?, Fault::now(&harness.rounds.rooms()));
    let objects = harness.cluster.objects();
    let next = format!("{}-next", objects.revision.container().image);
    let clients = harness.metric("starling_connections").await.context("a pod does not report its connections")?;
    let begun = Instant::now();
    harness.cluster.apply(objects.rolled(Some(&next), 0)?)?;
    harness.cluster.settled(SETTLE_TIMEOUT).await?;
    let took = begun.elapsed();
    let evidence = harness.end(round, Fault { what: format!("all pods run {next}"), ..fault }).await?;
    let (spec, window) = (&objects.set.spec, window(&harness)?);
    // The total number of clients is an upper bound for the clients of one pod.
    let (most, bound) = (evidence.returns().fullest_second, reconnect_limit(clients.into_values().sum(), window));
    let what = format!("at most {most} clients reconnected in one second, limit {bound:.0}");
    harness.rounds.demand(&what, most > 0 && count(most) <= bound);
    print_reconnects(&evidence);
    let pre_stop = objects.revision.container().lifecycle.pre_stop.as_ref().map_or(0, |stop| stop.sleep.seconds);
    println!(
        "the roll took {:.1} s; {BASE} pods x ({pre_stop} preStop + {window} drain + start + {} ready) \
         = {} s and {BASE} starts",
        took.as_secs_f64(),
        spec.min_ready_seconds,
        u64::from(BASE) * (pre_stop + u64::from(window) + spec.min_ready_seconds)
    );
    harness.finish().await
}

/// Checks that the autoscaler adds pods for the clients, and removes them when half of the clients leave.
pub(crate) async fn hpa(dir: &Path, load: ClientLoad) -> Result<bool> {
    let mut harness = Harness::open(dir, "hpa", ClientLoad { clients: HPA_CLIENTS, ..load }).await?;
    harness.wait_healthy().await?;
    let (round, fault) = (harness.begin().await?, Fault::now(&harness.rounds.rooms()));
    let grown = reaches(&harness, GROWN).await;
    harness.rounds.demand(&format!("about {HPA_CLIENTS} clients at 25 per pod scale {BASE} pods to {GROWN}"), grown);
    harness.wait_healthy().await?;
    println!("{}", harness.rebalance().await?);
    sleep(RECONNECT).await;
    let from = now_ns();
    round.farewell();
    let shrunk = reaches(&harness, BASE).await;
    harness.rounds.demand(&format!("half of the clients leave, and {BASE} pods remain"), shrunk);
    sleep(RECONNECT).await;
    let away = from..now_ns();
    let evidence = harness.end(round, Fault { what: "autoscaling".to_owned(), ..fault }).await?;
    let moved = evidence.fullest_second(&away);
    harness.rounds.demand("the remaining clients were moved off the removed pods", moved > 0);
    print_reconnects(&evidence);
    harness.finish().await
}

/// Waits until exactly `pods` pods are wanted and running. Returns false on timeout.
async fn reaches(harness: &Harness, pods: u32) -> bool {
    let there = async || harness.cluster.replicas() == pods && harness.cluster.is_settled();
    until(SETTLE_TIMEOUT, there).await.is_some()
}

/// The drain window of the pods, in seconds.
fn window(harness: &Harness) -> Result<u32> {
    let objects = harness.cluster.objects();
    let mut variables = objects.revision.container().env.iter();
    let window = variables.find(|variable| variable.name == "STARLING_DRAIN__WINDOW");
    window.and_then(|window| window.value.as_ref()?.strip_suffix('s')?.parse().ok()).context("no drain window is set")
}

/// The most reconnects allowed in one second when `clients` are drained over `window` seconds: 1.5 times the mean,
/// which is the documented limit, plus three standard deviations.
fn reconnect_limit(clients: f64, window: u32) -> f64 {
    let mean = clients / f64::from(window.max(1));
    1.5 * mean + 3.0 * mean.sqrt()
}

fn count(number: usize) -> f64 {
    f64::from(u32::try_from(number).unwrap_or(u32::MAX))
}

fn print_reconnects(evidence: &Evidence) {
    let reconnects = evidence.returns();
    println!(
        "{} reconnects, at most {} in a second; outages of {} ms at p50, {} at p99",
        reconnects.count, reconnects.fullest_second, reconnects.outage_p50, reconnects.outage_p99
    );
}
