//! Keeps a replicated set equal on all nodes.
//!
//! A new entry is sent to every node at once. In addition, each node compares digests with one peer every second, and receives
//! the whole set if they differ.

use std::time::Duration;

use mesh::wire::request::Request;
use tokio::time::sleep;

use super::{
    node::{NodeState, others},
    replicated_set::{Facts, file, said, write},
};
use crate::config::StoreKind;

/// Interval between anti-entropy rounds.
const ROUND: Duration = Duration::from_secs(1);
/// How long to wait for a peer's reply.
const PATIENCE: Duration = Duration::from_secs(1);

/// Adds an entry locally and sends it to every node. Returns the names of the nodes that did not reply, or `None` if
/// the set is full and nothing was sent.
pub(crate) async fn tell<T: Facts>(context: &NodeState, set: &T, fact: T::Fact) -> Option<Vec<String>> {
    if !set.learn(vec![fact.clone()]) {
        return None;
    }
    keep(context, set);
    let Some(mesh) = &context.mesh else { return Some(Vec::new()) };
    let said = said(set, vec![fact]);
    let body = Request::Facts { kind: T::KIND, said: &said }.encode();
    let view = mesh.view();
    // Send all requests before awaiting the first reply.
    let told = others(&view, context.node).map(|(node, name)| (name, mesh.request(node, body.clone(), PATIENCE)));
    let mut silent = Vec::new();
    for (name, answer) in told.collect::<Vec<_>>() {
        if answer.await.is_err() {
            silent.push(name);
        }
    }
    Some(silent)
}

/// Runs anti-entropy and persists changes for the lifetime of the node.
pub(crate) async fn follow<T: Facts>(context: &NodeState, set: &T) {
    if !set.matter() {
        return std::future::pending().await;
    }
    let mut kept = set.digest();
    for round in 1.. {
        sleep(ROUND).await;
        set.expire();
        ask_one(context, set, round).await;
        let known = set.digest();
        if std::mem::replace(&mut kept, known) != known {
            keep(context, set);
        }
    }
}

/// Sends the local digest to one peer, in round-robin order, and merges its reply.
async fn ask_one<T: Facts>(context: &NodeState, set: &T, round: usize) {
    let Some(mesh) = &context.mesh else { return };
    let others: Vec<_> = others(&mesh.view(), context.node).collect();
    let Some((node, _)) = round.checked_rem(others.len()).and_then(|at| others.get(at)) else { return };
    let said = said(set, Vec::new());
    let body = Request::Facts { kind: T::KIND, said: &said }.encode();
    // A peer that does not reply is tried again in a later round.
    if let Ok(answer) = mesh.request(*node, body, PATIENCE).await
        && let Ok(facts) = serde_json::from_slice(&answer)
        && !set.learn(facts)
    {
        tracing::error!(kind = T::KIND, "the replicated set is full; some entries from other nodes were dropped");
    }
}

/// Writes the set to its file if the store is on disk. This blocks, so never call it on the mesh thread.
fn keep<T: Facts>(context: &NodeState, set: &T) {
    if context.settings().config.store.kind == StoreKind::Sled {
        let file = file(&context.settings().config.store.dir, T::KIND);
        if let Err(error) = write(&set.all(), &file) {
            tracing::error!(file = %file.display(), %error, "cannot write the replicated set to its file");
        }
    }
}
