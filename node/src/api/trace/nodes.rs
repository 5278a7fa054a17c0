//! The requests by which one node reads the traces of all.

use std::{sync::Arc, time::Duration};

use mesh::Responder;
use serde::{Deserialize, Serialize, de::DeserializeOwned};
use tokio::{sync::Semaphore, task::spawn_blocking, time::timeout};

use crate::{
    api::all_peers,
    runtime::clock,
    state::NodeState,
    trace::{Entry, Search, Subscription, Trace},
};

/// The kind of the mesh request.
pub(crate) const KIND: &str = "trace";
/// Shorter than a viewer's lease, so that a silent node does not end a live trace on the others.
const TIMEOUT: Duration = Duration::from_secs(3);
/// Searches take at most one core from the clients.
static SEARCHES: Semaphore = Semaphore::const_new(1);

#[derive(Clone, Serialize, Deserialize)]
pub(super) enum Request {
    /// Searches the peer's trace of connection events; the reply is an `Excerpt`.
    Search(Search),
    /// The reply is [`Polled`].
    Poll(Subscription),
}

/// The result of `Viewers::poll`.
pub(super) type Polled = Option<(bool, Vec<Entry>)>;

/// Handles a peer's request. Dropping the responder refuses it.
pub(crate) fn serve(node: &NodeState, body: &[u8], responder: Responder) {
    let Ok(request) = serde_json::from_slice(body) else { return };
    let trace = node.trace.clone();
    node.workers.spawn(async move {
        if let Some(reply) = reply(trace, request).await {
            responder.answer(reply.into());
        }
    });
}

async fn reply(trace: Arc<Trace>, request: Request) -> Option<Vec<u8>> {
    let permit = match request {
        Request::Search(_) => Some(timeout(TIMEOUT, SEARCHES.acquire()).await.ok()?),
        Request::Poll(_) => None,
    };
    let read = move || {
        let _permit = permit;
        match request {
            Request::Search(search) => serde_json::to_vec(&trace.search(&search)),
            Request::Poll(subscription) => serde_json::to_vec(&trace.viewers().poll(&subscription, clock::now())),
        }
    };
    spawn_blocking(read).await.ok()?.ok()
}

/// Returns the name of every node that has not left, with its reply if it has sent one.
pub(super) async fn send<T: DeserializeOwned>(node: &NodeState, request: &Request) -> Vec<(String, Option<T>)> {
    let json = serde_json::to_vec(request).unwrap_or_default();
    let peers = all_peers::request(node, KIND, &json, TIMEOUT);
    let (own, mut replies) = tokio::join!(reply(node.trace.clone(), request.clone()), peers);
    replies.push((node.settings().config.cluster.node.clone(), own.and_then(|it| serde_json::from_slice(&it).ok())));
    replies
}
