//! Trials that change or misconfigure the pods' configuration and secrets.

use std::path::Path;

use anyhow::Result;
use chaos::{Fault, Round};

use super::EVENT_TIMEOUT;
use crate::harness::{ClientLoad, Harness, until};
use crate::secrets;

/// Checks that a node refuses to start if its drain does not fit into the grace period.
pub(crate) async fn grace(dir: &Path, load: ClientLoad) -> Result<bool> {
    let mut harness = Harness::open(dir, "short-grace", load).await?;
    let pod = harness.cluster.pod_soon(0).await?;
    let restarted = until(EVENT_TIMEOUT, async || pod.restarts.get() >= 2).await.is_some();
    let faults = harness.cluster.journal.faults();
    let reason = faults.iter().find(|fault| fault.contains("drain.grace")).cloned();
    let refused = reason.is_some() && pod.ready_since.get().is_none() && restarted;
    let what = reason.unwrap_or_else(|| format!("no pod reports why it does not start: {faults:?}"));
    harness.rounds.demand(&format!("a drain that does not fit is refused at startup with a reason: {what}"), refused);
    harness.cluster.stop().await?;
    Ok(harness.rounds.finish())
}

/// Replaces the TLS certificate under load.
///
/// Existing clients trust only the first certificate and new clients only the second. A disconnected client could
/// therefore not reconnect, and a successful new connection proves that the new certificate is served.
pub(crate) async fn certificate(dir: &Path, load: ClientLoad) -> Result<bool> {
    let mut harness = Harness::open(dir, "tls", load).await?;
    harness.wait_healthy().await?;
    let folder = harness.cluster.store.secret("starling-tls");
    harness.trust(&folder)?;
    let (round, fault) = (harness.begin().await?, Fault::now(&harness.rounds.rooms()));
    secrets::certificate(&folder, &harness.cluster.objects())?;
    harness.trust(&folder)?;
    let early = all_accept_clients(&harness).await;
    harness.cluster.refresh()?;
    let took = until(EVENT_TIMEOUT, async || all_accept_clients(&harness).await).await;
    let seconds = took.unwrap_or(EVENT_TIMEOUT).as_secs_f64();
    let what =
        format!("every pod serves the new certificate {seconds:.1} s after its volume was swapped, and not before");
    harness.rounds.demand(&what, took.is_some() && !early);
    finish_undisturbed(harness, round, Fault { what: "another certificate".to_owned(), ..fault }).await
}

/// Whether a new client can connect to every pod.
async fn all_accept_clients(harness: &Harness) -> bool {
    let endpoints = harness.pods();
    for endpoint in &endpoints {
        if !endpoint.lets_in().await {
            return false;
        }
    }
    endpoints.len() == harness.cluster.replicas() as usize
}

/// Edits the ConfigMap under load, and checks that a valid change is applied and an invalid one refused.
pub(crate) async fn reload(dir: &Path, load: ClientLoad) -> Result<bool> {
    let mut harness = Harness::open(dir, "crowd", load).await?;
    harness.wait_healthy().await?;
    let (round, fault) = (harness.begin().await?, Fault::now(&harness.rounds.rooms()));
    let good = harness.cluster.objects();
    let other = good.edited(|text| text.replace("messages_per_second = 0", "messages_per_second = 10_000"))?;
    let wrong = good.edited(|text| text.replace("messages_per_second = 0", "messages_per_second = \"many\""))?;
    for (objects, result) in [(other, "replaced"), (wrong, "refused")] {
        harness.cluster.apply(objects)?;
        let metric = format!("starling_config_reloads_total{{result=\"{result}\"}}");
        let took = harness.until(&metric, |count| count >= 1.0, EVENT_TIMEOUT).await;
        let seconds = took.unwrap_or(EVENT_TIMEOUT).as_secs_f64();
        let what = format!("every pod reports `{result}` {seconds:.1} s after its ConfigMap was edited");
        harness.rounds.demand(&what, took.is_some());
    }
    finish_undisturbed(
        harness,
        round,
        Fault { what: "a valid and an invalid configuration change".to_owned(), ..fault },
    )
    .await
}

/// Ends a trial in which no pod may restart and no client may lose its connection.
async fn finish_undisturbed(mut harness: Harness, round: Round, fault: Fault) -> Result<bool> {
    let restarts: u32 = harness.cluster.pods().iter().map(|pod| pod.restarts.get()).sum();
    harness.rounds.demand("no pod was restarted", restarts == 0);
    let since = fault.at;
    let cut_off = harness.end(round, fault).await?.cut_off(since);
    harness.rounds.demand(&format!("{cut_off} clients lost their connection"), cut_off == 0);
    harness.finish().await
}
