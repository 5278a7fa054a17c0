//! Keeps a replicated set equal on all nodes.
//!
//! A new entry is sent to every node at once. In addition, each node compares digests with one peer every second, and
//! receives the whole set if they differ.

use std::time::Duration;

use futures_util::future::join_all;
use parking_lot::Mutex;

use super::{
    node::NodeState,
    replicated_set::{ReplicatedSet, encode_request, file, read, write},
    view::others,
};
use crate::{config::StoreKind, runtime::time::next_tick};

const SYNC_INTERVAL: Duration = Duration::from_secs(1);
const REQUEST_TIMEOUT: Duration = Duration::from_secs(1);

/// Adds an entry locally and sends it to every node. Returns the names of the nodes that did not reply, or `None` if
/// the set is full and nothing was sent.
pub(crate) async fn broadcast<T: ReplicatedSet>(context: &NodeState, set: &T, entry: T::Entry) -> Option<Vec<String>> {
    if !set.merge(vec![entry.clone()]) {
        return None;
    }
    persist(context, set);
    let Some(mesh) = &context.mesh else { return Some(Vec::new()) };
    let call = context.peer_call(T::KIND, &encode_request(set, vec![entry]), REQUEST_TIMEOUT);
    let view = mesh.view();
    // Send all requests before awaiting the first reply.
    let requests = others(&view, context.node).map(|(node, name)| (name, call.send(node)));
    let mut timed_out = Vec::new();
    for (name, answer) in requests.collect::<Vec<_>>() {
        if answer.await.is_err() {
            timed_out.push(name);
        }
    }
    Some(timed_out)
}

/// Runs anti-entropy and persists changes for the lifetime of the node.
pub(crate) async fn run_anti_entropy<T: ReplicatedSet>(context: &NodeState, set: &T) {
    if !set.is_enabled() {
        return std::future::pending().await;
    }
    let mut persisted = set.digest();
    for round in 1..=usize::MAX {
        next_tick(SYNC_INTERVAL).await;
        set.expire();
        sync_with_peer(context, set, round).await;
        let known = set.digest();
        if persisted != known && persist(context, set) {
            persisted = known;
        }
    }
}

/// Runs anti-entropy for the lifetime of the node, for a set that persists itself.
pub(crate) async fn replicate<T: ReplicatedSet>(context: &NodeState, set: &T) {
    for round in 1..=usize::MAX {
        next_tick(SYNC_INTERVAL).await;
        sync_with_peer(context, set, round).await;
    }
}

/// Merges the entries of every peer that replies.
pub(crate) async fn sync_with_all<T: ReplicatedSet>(context: &NodeState, set: &T) {
    let peers = context.mesh.as_ref().map_or(0, |mesh| others(&mesh.view(), context.node).count());
    join_all((0..peers).map(|peer| sync_with_peer(context, set, peer))).await;
}

/// Sends the local digest to one peer, in round-robin order, and merges its reply.
async fn sync_with_peer<T: ReplicatedSet>(context: &NodeState, set: &T, round: usize) {
    let others = context.live_peers();
    let Some(node) = round.checked_rem(others.len()).and_then(|at| others.get(at)) else { return };
    let call = context.peer_call(T::KIND, &encode_request(set, Vec::new()), REQUEST_TIMEOUT);
    // A peer that does not reply is tried again in a later round.
    if let Ok(facts) = call.query(*node).await
        && !set.merge(facts)
    {
        tracing::error!(kind = T::KIND, "the replicated set is full; some entries from other nodes were dropped");
    }
}

/// Adds the entries of the set's file, if the store is on disk.
pub(crate) fn load<T: ReplicatedSet>(context: &NodeState, set: &T) {
    let store = &context.settings().config.store;
    if set.is_enabled() && store.kind == StoreKind::Sled {
        set.merge(read(&store.dir, T::KIND));
    }
}

/// Writes the set to its file if the store is on disk, and returns `false` if that fails. This blocks, so never call it
/// on the mesh thread.
pub(crate) fn persist<T: ReplicatedSet>(context: &NodeState, set: &T) -> bool {
    if context.settings().config.store.kind == StoreKind::Sled {
        // The links of workers add entries on several threads, which must not write one file at the same time.
        static WRITING: Mutex<()> = Mutex::new(());
        let _writing = WRITING.lock();
        let file = file(&context.settings().config.store.dir, T::KIND);
        if let Err(error) = write(&set.all(), &file) {
            tracing::error!(file = %file.display(), %error, "cannot write the replicated set to its file");
            return false;
        }
    }
    true
}
