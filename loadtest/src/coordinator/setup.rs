//! Worker setup: connects to remote workers and builds each worker's `Spec`.

use crate::settings::Settings;
use crate::view::View;
use crate::worker::messages::Spec;
use crate::worker::remote::{self, Remote};

/// Connects to the remote workers and shows the uncertainty of each clock offset.
///
/// # Errors
/// A worker is unreachable or has a different key.
pub(super) fn connect_remotes(settings: &Settings, view: &mut View) -> anyhow::Result<Vec<Remote>> {
    let Some(key_file) = &settings.worker_key_file else { return Ok(Vec::new()) };
    let key = remote::read_key(key_file)?;
    let mut remotes = Vec::new();
    for address in &settings.workers {
        let remote = remote::connect(*address, &key)?;
        let error_ms = remote.clock_error_ns as f64 / 1e6;
        view.note(&format!(
            "worker at {address}: clock offset uncertain by {error_ms:.2} ms, which also applies to latencies \
             involving it"
        ));
        remotes.push(remote);
    }
    Ok(remotes)
}

/// The configuration for the worker with this index.
pub(super) fn spec(settings: &Settings, worker: u32) -> Spec {
    Spec {
        worker,
        clock_offset_ns: 0,
        workers: settings.procs,
        targets: settings.endpoints.clone(),
        authorities: settings.authorities.clone(),
        sources: settings.sources.clone(),
        dialect: settings.dialect.clone(),
        transport: settings.transport.clone(),
        namespace: settings.namespace.clone(),
        auth: settings.auth.clone(),
        room: settings.room.clone(),
        rooms: settings.rooms,
        zipf: settings.zipf,
        publishers: settings.publishers,
        publishers_join: settings.publishers_join,
        content: settings.content,
        payload: settings.payload,
        binary: settings.binary,
        msgpack: settings.msgpack,
        history: settings.history,
        presence: settings.presence,
        slow: settings.slow,
        churn_s: settings.churn_s,
        storm: settings.storm,
        reconnect: settings.reconnect,
        settle_ns: u64::try_from(settings.settle.as_nanos()).unwrap_or(u64::MAX),
        journey: settings.journey.as_ref().map(|journey| journey.source.clone()),
    }
}
