//! Reports where the application's history is stored, and refuses a start that would get another service's history or
//! lose its own.
//!
//! Invariant: a store folder records the ports of the service that last used it. They are compared only with the first
//! ports that the application requests, so it may later move to any port.

use std::path::Path;

use crate::{
    config::{NodeConfig, Replay, StoreKind},
    files::private_store::{Claim, PrivateStore},
    runtime::clock,
    state::{NodeState, idle_store},
    worker::retained::RetainedNames,
};

const REMEDY: &str =
    "set STARLING_STORE__DIR (store.dir) to that folder if it is the same service, and otherwise to another";

/// Fails if a service on `ports` would get the events of a service on another port, or would start an empty history
/// while another folder of its directory has events. The latter is allowed if a peer serves, which has them too.
///
/// At the first start on a port, this blocks while it reads the other folders.
pub(super) fn check_ports(node: &NodeState, ports: &[u16]) -> Result<(), String> {
    let settings = node.settings();
    let config = &settings.config;
    let claim = config.private_store().filter(|claim| !claim.covers(ports));
    let (Some(claim), Some(port)) = (claim, ports.first()) else { return Ok(()) };
    let has_own_events = node.store.inventory().values().any(|slot| slot.last > 0);
    if let Some(earlier) = claim.port().filter(|_| has_own_events) {
        return Err(describe(*port, claim.path(), Some(earlier)));
    }
    if has_own_events || !config.has_history() || node.health.has_serving_peer() {
        return Ok(());
    }
    let is_active = |folder: &&PrivateStore| folder.is_in_use() || idle_store::has_events(folder);
    if let Some(folder) = other_folders(config).filter(|it| has_served_on(it, ports)).find(is_active) {
        let folder = folder.path().display();
        return Err(format!(
            "the application would start an empty history, although {folder} has that of port {port}: add --port \
             {port}, or {REMEDY}"
        ));
    }
    let stopped = other_folders(config).find(|it| !has_served_on(it, ports) && idle_store::has_events(it));
    stopped.map_or(Ok(()), |folder| Err(describe(*port, folder.path(), folder.record().ports.first().copied())))
}

fn describe(port: u16, folder: &Path, earlier: Option<u16>) -> String {
    let earlier = earlier.map_or_else(|| "unknown".to_owned(), |port| port.to_string());
    let folder = folder.display();
    format!(
        "the application listens on port {port}, but {folder} has the history of a service on port {earlier}: {REMEDY}"
    )
}

/// Applies [`check_ports`] to `server.listen` if visitors use that, because the application may then listen nowhere.
pub(in crate::app) fn check_client_port(node: &NodeState) -> anyhow::Result<()> {
    let settings = node.settings();
    let (Some(claim), Some(port)) = (settings.config.private_store(), settings.config.public_client_port()) else {
        return Ok(());
    };
    // If the folder records only other ports, the application's own port decides.
    if claim.port().is_none() || claim.covers(&[port]) {
        check_ports(node, &[port]).map_err(anyhow::Error::msg)?;
        record_ports(node, &[]);
    }
    Ok(())
}

/// Records in the store folder the ports on which the node listens for the application. This does blocking file I/O.
pub(super) fn record_ports(node: &NodeState, ports: &[u16]) {
    let settings = node.settings();
    let config = &settings.config;
    let ports = Vec::from_iter(ports.iter().copied().chain(config.public_client_port()));
    if let Some(claim) = config.private_store() {
        confirm(node, claim, &ports);
    }
    // The retained values in this service's other folders miss what it broadcasts from now on.
    for folder in other_folders(config).filter(|it| has_served_on(it, &ports) && !it.is_in_use()) {
        RetainedNames::default().open(&Replay::default(), Some(folder.path()), 0);
    }
}

fn confirm(node: &NodeState, claim: &Claim, ports: &[u16]) {
    if claim.is_tentative() {
        node.workers.retained_names().open(&node.settings().config.replay, Some(claim.path()), clock::wall_ms());
    }
    if let Err(error) = claim.confirm(ports) {
        tracing::warn!(%error, "cannot record the application's port in {}", claim.path().display());
    }
}

fn other_folders(config: &NodeConfig) -> impl Iterator<Item = &PrivateStore> {
    config.launch.iter().flat_map(|launch| &launch.store.others)
}

fn has_served_on(folder: &PrivateStore, ports: &[u16]) -> bool {
    folder.record().ports.iter().any(|port| ports.contains(port))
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
