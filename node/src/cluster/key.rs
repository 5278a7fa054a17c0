//! Loads the cluster key from its files and rotates it while the node runs.
//!
//! `cluster.key_file` holds the current key. An optional file with the same name plus `.previous` holds a second key
//! that is also accepted. Both files are polled for changes.
//!
//! Invariants:
//! - Key material never appears in a log line or an error. Keys are identified by their names.
//! - The current key is read first. An operator who replaces both files writes `.previous` first, so no poll sees the
//!   new key alone.

pub(crate) mod retired;

use std::{path::Path, time::Duration};

use bytes::Bytes;
use futures_util::future::join_all;
use mesh::{ClusterKey, ClusterKeys, NodeId};

use crate::{
    config::{previous_of, read_key_file},
    files::file_watch,
    shard::context::Context,
    state::NodeState,
};

/// The name under which peers request proofs that this node holds its keys.
pub(crate) const PROOFS_KIND: &str = "key proofs";
/// How long a peer has to reply to a request about keys.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(3);

/// Reads the current key, and the previous key if its file exists.
///
/// # Errors
/// A message that names the unusable file and the cause.
pub(crate) fn read(path: &Path) -> Result<ClusterKeys, String> {
    let current = key(path)?;
    let previous = previous_of(path).map(|path| key(&path)).transpose()?;
    // During a rotation, both files may briefly hold the same key.
    let previous = previous.filter(|previous| previous.name() != current.name());
    Ok(ClusterKeys { current, previous })
}

fn key(path: &Path) -> Result<ClusterKey, String> {
    let bytes = read_key_file(path)?;
    ClusterKey::from_bytes(&bytes).map_err(|error| format!("{} is not a valid cluster key: {error}", path.display()))
}

fn names(keys: &ClusterKeys) -> Vec<String> {
    keys.iter().map(ClusterKey::name).collect()
}

/// Polls the key files and applies changes for the lifetime of the node. `keys` are the keys loaded at startup.
pub(crate) async fn watch(context: &Context, keys: Option<ClusterKeys>) {
    let path = context.settings().config.cluster.key_file.clone();
    let (Some(path), Some(keys)) = (path, keys) else {
        return std::future::pending().await;
    };
    let mut used = names(&keys);
    let reloads = &context.metrics.cluster_key_reloads;
    file_watch::watch("the cluster key", reloads, async || reload_if_changed(&path, &mut used, context).await).await;
}

async fn reload_if_changed(path: &Path, used: &mut Vec<String>, context: &Context) -> Result<bool, String> {
    let keys = read(path)?;
    let found = names(&keys);
    let Some(mesh) = context.mesh.as_ref().filter(|_| found != *used) else { return Ok(false) };
    // Closing a link would end the client sessions that are forwarded over it.
    for (peer, proofs) in request_all(context, PROOFS_KIND).await {
        mesh.verify_key_proofs(peer, &keys, &proofs);
    }
    mesh.rotate(keys.clone()).await.map_err(|error| error.to_string())?;
    context.sid_keys.rotate(&keys);
    tracing::info!(before = ?used, now = ?found, "the cluster has another key");
    *used = found;
    Ok(true)
}

/// Sends a request to every linked peer, and returns the replies.
async fn request_all(node: &NodeState, kind: &str) -> Vec<(NodeId, Bytes)> {
    let Some(mesh) = &node.mesh else { return Vec::new() };
    let call = &node.peer_call(kind, &[], REQUEST_TIMEOUT);
    let request = |peer: NodeId| async move { Some((peer, call.send(peer).await.ok()?)) };
    join_all(mesh.links().iter().map(|link| request(link.node))).await.into_iter().flatten().collect()
}

#[cfg(test)]
mod tests {
    use std::fs;

    use super::*;

    const OLD: &[u8] = b"an old cluster key, 32 bytes or longer";
    const NEW: &[u8] = b"a new cluster key, 32 bytes or longer\n";

    fn name(key: &[u8]) -> String {
        ClusterKey::from_bytes(key).unwrap().name()
    }

    #[test]
    fn the_previous_key_is_read_from_an_optional_sibling_file() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("cluster.key");
        fs::write(&path, NEW).unwrap();
        assert_eq!(names(&read(&path).unwrap()), [name(NEW)]);
        fs::write(dir.path().join("cluster.key.previous"), OLD).unwrap();
        assert_eq!(names(&read(&path).unwrap()), [name(NEW), name(OLD)]);
        fs::write(dir.path().join("cluster.key.previous"), NEW).unwrap();
        assert_eq!(names(&read(&path).unwrap()), [name(NEW)]);
    }

    #[test]
    fn an_invalid_previous_key_is_an_error_that_names_its_file() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("cluster.key");
        fs::write(&path, NEW).unwrap();
        fs::write(dir.path().join("cluster.key.previous"), b"short").unwrap();
        let error = read(&path).unwrap_err();
        assert!(error.contains("cluster.key.previous holds 5 bytes"), "{error}");
    }
}
