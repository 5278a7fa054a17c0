//! Passes on the id keys of earlier cluster keys, so that a node that starts after a rotation recognizes older ids.
//!
//! Sessions outlive a rotation, and recovered sockets keep their ids beyond a restart of all nodes. Each node therefore
//! requests these keys from every new peer, and stores them in its data directory.
//!
//! Invariant: only keys that sign ids are passed on, and never that of the current cluster key. No cluster key can be
//! derived from them.

use std::{
    fs::{self, OpenOptions},
    future::pending,
    io::{self, Write},
    os::unix::fs::OpenOptionsExt,
    path::{Path, PathBuf},
    time::Duration,
};

use mesh::NodeId;
use tokio::task::spawn_blocking;

use super::request_all;
use crate::{config::StoreKind, runtime::time::next_tick, state::NodeState};

/// The name under which peers request the keys.
pub(crate) const KIND: &str = "retired id keys";
const FILE: &str = "retired-id-keys";
const POLL_INTERVAL: Duration = Duration::from_secs(1);

/// Loads the keys from the data directory.
pub(crate) fn load(node: &NodeState) {
    // The file exists only after a rotation.
    if let Some(stored) = path(node).and_then(|path| fs::read(path).ok()) {
        node.sid_keys.learn(&stored);
    }
}

/// Requests the keys from all linked peers.
pub(crate) async fn fetch(node: &NodeState) {
    for (_, keys) in request_all(node, KIND).await {
        node.sid_keys.learn(&keys);
    }
}

/// Fetches the keys whenever the links change, and stores them whenever they change. Never returns.
pub(crate) async fn keep(node: &NodeState) {
    let Some(mesh) = &node.mesh else { return pending().await };
    let linked = || -> Vec<(NodeId, Option<u64>)> {
        mesh.links().iter().map(|link| (link.node, mesh.generation(link.node))).collect()
    };
    let (mut peers, mut stored) = (Vec::new(), Vec::new());
    loop {
        next_tick(POLL_INTERVAL).await;
        if std::mem::replace(&mut peers, linked()) != peers {
            fetch(node).await;
        }
        if std::mem::replace(&mut stored, node.sid_keys.retired()) != stored {
            store(node).await;
        }
    }
}

/// Writes the keys to the data directory.
async fn store(node: &NodeState) {
    let (Some(path), keys) = (path(node), node.sid_keys.retired()) else { return };
    if let Ok(Err(error)) = spawn_blocking(move || write(&path, &keys)).await {
        tracing::warn!(%error, "cannot store the retired id keys; after a restart only peers can supply them");
    }
}

fn path(node: &NodeState) -> Option<PathBuf> {
    let store = &node.settings().config.store;
    (node.mesh.is_some() && store.kind == StoreKind::Sled).then(|| store.dir.join(FILE))
}

fn write(path: &Path, keys: &[u8]) -> io::Result<()> {
    let temporary = path.with_extension("new");
    let mut file = OpenOptions::new().write(true).create(true).truncate(true).mode(0o600).open(&temporary)?;
    file.write_all(keys)?;
    file.sync_all()?;
    fs::rename(temporary, path)
}
