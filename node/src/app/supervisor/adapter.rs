//! Checks what a process does with the application's adapter, and reports how its rooms are shared.

use crate::{
    config::{AdapterMode, NodeConfig},
    links::directory,
    state::{NodeState, application::sharing::AdapterUse},
};

/// Fails with the next step if the process would lose or repeat events. `adapter` is what it has announced.
pub(super) fn check(config: &NodeConfig, adapter: &AdapterUse) -> Result<(), String> {
    let AdapterUse { mode, name } = adapter;
    if *mode != AdapterMode::Replace && name.is_some() && config.bridge.redis.url.is_some() {
        let text = "the Redis bridge and the application's adapter would both deliver each event: remove \
                    bridge.redis, or use --adapter replace";
        return Err(text.to_owned());
    }
    if *mode == AdapterMode::Keep && (config.replay.stores() || !config.workers.history.is_empty()) {
        let feature = config.replay.flag().unwrap_or("workers.history");
        let first = if config.has_mesh() { "" } else { "form a cluster, and then " };
        return Err(format!(
            "{feature} stores nothing while the application's adapter is kept: {first}use --adapter listen"
        ));
    }
    Ok(())
}

/// Records the mode for `starling status`, and logs it if it is new.
pub(super) fn report(node: &NodeState, server: &str, adapter: &AdapterUse) {
    if !node.application.sharing().set_adapter(adapter) {
        return;
    }
    let has_several = node.settings().config.launch.as_ref().is_some_and(|launch| launch.processes > 1);
    let is_requested = node.settings().config.launch.as_ref().is_some_and(|launch| launch.adapter.is_some());
    let scope = if node.mesh.is_some() { "with all instances of the cluster" } else { "within this instance only" };
    let rooms = match (adapter.mode, &adapter.name) {
        (AdapterMode::Keep, Some(name)) => format!("rooms are shared through the application's {name}"),
        (AdapterMode::Keep, None) => "each process reaches only its own clients".to_owned(),
        (AdapterMode::Listen, Some(name)) => {
            format!("Starling shares rooms {scope}, and delivers what {name} receives")
        }
        (AdapterMode::Replace, Some(name)) => format!("Starling shares rooms {scope}, and ignores {name} and its jobs"),
        (AdapterMode::Listen | AdapterMode::Replace, None) => format!("Starling shares rooms {scope}"),
    };
    tracing::info!("found {server}; {rooms} (adapter mode {})", adapter.mode.as_str());
    match (adapter.mode, &adapter.name) {
        (AdapterMode::Keep, _) => {}
        (_, Some(name)) if node.mesh.is_none() && is_requested => {
            tracing::warn!(
                "other instances on {name} miss this one's broadcasts: set STARLING_CLUSTER if there are any"
            );
        }
        (_, None) if has_several || node.mesh.is_some() => tracing::info!(
            "if each process emits what it receives from a message bus, clients get a copy from each: emit that only \
             locally, or use --adapter keep"
        ),
        (AdapterMode::Listen | AdapterMode::Replace, _) => {}
    }
}

/// Warns once that the application reads `table`, which has only one process's sockets. Its command has `workers`.
pub(super) fn report_local_rooms(node: &NodeState, table: &str, workers: usize) {
    let config = &node.settings().config;
    let has_several = workers > 1 || config.launch.as_ref().is_some_and(|launch| launch.processes > 1);
    let is_split = (has_several || node.mesh.is_some()) && !config.workers.has_keys();
    if is_split && node.application.sharing().note_read_rooms() {
        let call = if table == "adapter.rooms" { "io.in(room).fetchSockets()" } else { "starling.count or presence" };
        tracing::warn!(
            "the application reads {table}, which lacks the clients of other processes although rooms are shared: use \
             {call}, or keep each room in one process with workers.route_by"
        );
    }
}

/// Logs an error if the modes of the cluster's instances lose broadcasts.
pub(super) async fn compare_with_peers(node: &NodeState) {
    if let Some(problem) = directory::report(node).await.mixed_modes() {
        tracing::error!("{problem}");
    }
}
