//! Reports where the application's history is stored, and refuses a start that would get another service's history or
//! lose its own.
//!
//! Invariant: a store folder records the ports of the service that last used it. They are compared only with the first
//! ports that the application requests, so it may later move to any port.

use anyhow::bail;

use crate::{
    config::{NodeConfig, StoreKind},
    state::NodeState,
};

/// Fails if the store folder that `starling start` has chosen holds the events of a service that listened on none of
/// `ports`, and so is probably another service.
pub(super) fn check_ports(node: &NodeState, ports: &[u16]) -> Result<(), String> {
    let settings = node.settings();
    let (Some(claim), Some(port)) = (settings.config.private_store(), ports.first()) else { return Ok(()) };
    let has_events = || node.store.inventory().values().any(|slot| slot.last > 0);
    let Some(earlier) = claim.other_port(ports).filter(|_| has_events()) else { return Ok(()) };
    Err(format!(
        "the application listens on port {port}, but {} has the history of a service on port {earlier}: set \
         STARLING_STORE__DIR (store.dir) to that folder if it is the same service, and otherwise to another",
        claim.path().display()
    ))
}

/// Records in the store folder the ports on which the node listens for the application. This does blocking file I/O.
pub(super) fn record_ports(node: &NodeState, ports: &[u16]) {
    if let Some(claim) = node.settings().config.private_store()
        && let Err(error) = claim.confirm(ports)
    {
        tracing::warn!(%error, "cannot record the application's port in {}", claim.path().display());
    }
}

/// Fails if the application's command has changed, so that it would get a new, empty store folder while the old
/// command's folder has events. It does not fail if a peer is serving, because that peer has the events too.
pub(in crate::app) fn check_command(node: &NodeState) -> anyhow::Result<()> {
    let settings = node.settings();
    let other = settings.config.launch.as_ref().and_then(|launch| launch.store.left_behind.as_ref());
    let Some(folder) = other.filter(|_| !node.health.has_serving_peer()) else { return Ok(()) };
    bail!(
        "this command would start an empty history, and {} has events of another command in this directory: set \
         STARLING_STORE__DIR (store.dir) to that folder to continue them, or to another folder, or delete it",
        folder.path().display()
    )
}

/// Logs at startup which events are stored, and in which folder or whether in memory.
pub(super) fn report(config: &NodeConfig) {
    let (store, replay, Some(launch)) = (&config.store, &config.replay, &config.launch) else { return };
    if let Some(problem) = &launch.store.problem {
        tracing::warn!("the store is in memory, because it has no folder: {problem}; set STARLING_STORE__DIR");
    }
    for folder in &launch.store.deleted {
        tracing::info!("deleted {}, because the events of an earlier start in it have expired", folder.display());
    }
    if let Some(folder) = &launch.store.unused {
        tracing::warn!(
            "the events of an earlier start remain in {}, which this start does not use; a start after their ttl deletes it",
            folder.display()
        );
    }
    let place = match store.kind {
        StoreKind::Sled => store.dir.display().to_string(),
        StoreKind::Memory if config.has_mesh() => "the cluster's memory, and ends with its last instance".to_owned(),
        StoreKind::Memory => "memory, and ends with this instance".to_owned(),
    };
    if !config.earlier_ttl().is_zero() {
        tracing::info!("the events of an earlier start stay in {place} until they expire, and are not sent");
    }
    let quoted = |names: &[String]| Vec::from_iter(names.iter().map(|name| format!("{name:?}"))).join(", ");
    let (last, ttl) = (replay.last, humantime::format_duration(replay.ttl));
    if replay.is_on() {
        let names = quoted(&replay.events);
        tracing::info!("replaying {names}: the last {last} events of a room, for {ttl}; the history is in {place}");
    }
    if !replay.retain.is_empty() {
        let names = quoted(&replay.retain);
        tracing::info!("retaining {names}: the newest event of each in a room, for {ttl}; the history is in {place}");
    }
    if !config.workers.history.is_empty() {
        tracing::info!("storing the rooms {}; the history is in {place}", quoted(&config.workers.history));
    }
}
