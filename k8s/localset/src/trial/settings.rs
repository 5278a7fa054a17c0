//! Trials that change or misconfigure the pods' configuration and secrets.

use std::path::Path;

use anyhow::Result;
use chaos::{Fault, Round};

use super::WATCH;
use crate::arena::{Arena, Crowd, until};
use crate::secrets;

/// Checks that a node refuses to start if its drain does not fit into the grace period.
pub(crate) async fn grace(dir: &Path, crowd: Crowd) -> Result<bool> {
    let mut arena = Arena::open(dir, "short-grace", crowd).await?;
    let pod = arena.cluster.pod_soon(0).await?;
    let restarted = until(WATCH, async || pod.restarts.get() >= 2).await.is_some();
    let faults = arena.cluster.journal.faults();
    let told = faults.iter().find(|fault| fault.contains("drain.grace")).cloned();
    let refused = told.is_some() && pod.ready_since.get().is_none() && restarted;
    let what = told.unwrap_or_else(|| format!("no pod reports why it does not start: {faults:?}"));
    arena.rounds.demand(&format!("a drain that does not fit is refused at startup with a reason: {what}"), refused);
    arena.cluster.stop().await?;
    Ok(arena.rounds.finish())
}

/// Replaces the TLS certificate under load.
///
/// Existing clients trust only the first certificate and new clients only the second. A disconnected client could
/// therefore not reconnect, and a successful new connection proves that the new certificate is served.
pub(crate) async fn certificate(dir: &Path, crowd: Crowd) -> Result<bool> {
    let mut arena = Arena::open(dir, "tls", crowd).await?;
    arena.whole().await?;
    let folder = arena.cluster.store.secret("starling-tls");
    arena.trust(&folder)?;
    let (round, fault) = (arena.begin().await?, Fault::now(&arena.rounds.rooms()));
    secrets::certificate(&folder, &arena.cluster.objects())?;
    arena.trust(&folder)?;
    let early = all_let_in(&arena).await;
    arena.cluster.refresh()?;
    let took = until(WATCH, async || all_let_in(&arena).await).await;
    let seconds = took.unwrap_or(WATCH).as_secs_f64();
    let what =
        format!("every pod serves the new certificate {seconds:.1} s after its volume was swapped, and not before");
    arena.rounds.demand(&what, took.is_some() && !early);
    unnoticed(arena, round, Fault { what: "another certificate".to_owned(), ..fault }).await
}

/// Whether a new client can connect to every pod.
async fn all_let_in(arena: &Arena) -> bool {
    let doors = arena.pods();
    for door in &doors {
        if !door.lets_in().await {
            return false;
        }
    }
    doors.len() == arena.cluster.replicas() as usize
}

/// Edits the ConfigMap under load, and checks that a valid change is applied and an invalid one refused.
pub(crate) async fn reload(dir: &Path, crowd: Crowd) -> Result<bool> {
    let mut arena = Arena::open(dir, "crowd", crowd).await?;
    arena.whole().await?;
    let (round, fault) = (arena.begin().await?, Fault::now(&arena.rounds.rooms()));
    let good = arena.cluster.objects();
    let other = good.edited(|text| text.replace("messages_per_second = 0", "messages_per_second = 10_000"))?;
    let wrong = good.edited(|text| text.replace("messages_per_second = 0", "messages_per_second = \"many\""))?;
    for (objects, result) in [(other, "replaced"), (wrong, "refused")] {
        arena.cluster.apply(objects)?;
        let metric = format!("starling_config_reloads_total{{result=\"{result}\"}}");
        let took = arena.until(&metric, |count| count >= 1.0, WATCH).await;
        let seconds = took.unwrap_or(WATCH).as_secs_f64();
        let what = format!("every pod reports `{result}` {seconds:.1} s after its ConfigMap was edited");
        arena.rounds.demand(&what, took.is_some());
    }
    unnoticed(arena, round, Fault { what: "a valid and an invalid configuration change".to_owned(), ..fault }).await
}

/// Ends a trial in which no pod may restart and no client may lose its connection.
async fn unnoticed(mut arena: Arena, round: Round, fault: Fault) -> Result<bool> {
    let restarts: u32 = arena.cluster.pods().iter().map(|pod| pod.restarts.get()).sum();
    arena.rounds.demand("no pod was restarted", restarts == 0);
    let since = fault.at;
    let cut_off = arena.end(round, fault).await?.cut_off(since);
    arena.rounds.demand(&format!("{cut_off} clients lost their connection"), cut_off == 0);
    arena.finish().await
}
