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

/// How often a peer is asked.
const ROUND: Duration = Duration::from_secs(1);
/// How long a peer may take.
const PATIENCE: Duration = Duration::from_secs(1);

/// Learns something here and tells every node; the names of those that did not answer. `None` = there is no place for it, and
/// nobody was told.
pub(crate) async fn tell<T: Facts>(context: &NodeState, set: &T, fact: T::Fact) -> Option<Vec<String>> {
    if !set.learn(vec![fact.clone()]) {
        return None;
    }
    keep(context, set);
    let Some(mesh) = &context.mesh else { return Some(Vec::new()) };
    let said = said(set, vec![fact]);
    let body = Request::Facts { kind: T::KIND, said: &said }.encode();
    let view = mesh.view();
    // All are told before the first answer is awaited.
    let told = others(&view, context.node).map(|(node, name)| (name, mesh.request(node, body.clone(), PATIENCE)));
    let mut silent = Vec::new();
    for (name, answer) in told.collect::<Vec<_>>() {
        if answer.await.is_err() {
            silent.push(name);
        }
    }
    Some(silent)
}

/// Keeps what this node knows that of the others, and of its file, for as long as it lives.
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

/// Asks one of the other nodes whether it knows more.
async fn ask_one<T: Facts>(context: &NodeState, set: &T, round: usize) {
    let Some(mesh) = &context.mesh else { return };
    let others: Vec<_> = others(&mesh.view(), context.node).collect();
    let Some((node, _)) = round.checked_rem(others.len()).and_then(|at| others.get(at)) else { return };
    let said = said(set, Vec::new());
    let body = Request::Facts { kind: T::KIND, said: &said }.encode();
    // Who does not answer is asked again in its turn.
    if let Ok(answer) = mesh.request(*node, body, PATIENCE).await
        && let Ok(facts) = serde_json::from_slice(&answer)
        && !set.learn(facts)
    {
        tracing::error!(kind = T::KIND, "there is more that all nodes have to know than this one can remember");
    }
}

/// Writes down what is known, where the store is on disk, too. Never call it on the mesh's thread, which must not wait.
fn keep<T: Facts>(context: &NodeState, set: &T) {
    if context.settings().config.store.kind == StoreKind::Sled {
        let file = file(&context.settings().config.store.dir, T::KIND);
        if let Err(error) = write(&set.all(), &file) {
            tracing::error!(file = %file.display(), %error, "what all nodes have to know could not be written down here");
        }
    }
}
