//! The requests between nodes about the workers' journals and sessions.

use std::time::Duration;

use futures_util::{FutureExt as _, future::join_all, stream::FuturesUnordered};
use mesh::NodeId;
use serde::{Deserialize, Serialize};

use crate::{
    runtime::{clock, time::next_tick},
    shard::context::Context,
    state::peer_call::json,
    worker::{
        batch::WorkerMessage,
        journal::{Excerpt, Query},
    },
};

/// The kind of the mesh request.
pub(crate) const KIND: &str = "journal";
const TIMEOUT: Duration = Duration::from_millis(1_500);
const EXPIRY_INTERVAL: Duration = Duration::from_secs(5);

#[derive(Serialize, Deserialize)]
enum Request {
    Excerpt(Box<Query>),
    Evict { socket: String, claim: u64 },
    Started,
}

/// Handles a peer's request. Returns `None` to refuse it.
pub(crate) fn reply(context: &Context, body: &[u8]) -> Option<Vec<u8>> {
    match serde_json::from_slice(body).ok()? {
        Request::Excerpt(query) => return serde_json::to_vec(&context.workers.journal().excerpt(&query)?).ok(),
        Request::Evict { socket, claim } => evict_here(context, &socket, claim),
        Request::Started => context.send_to_shards(|| WorkerMessage::RenewSessions),
    }
    Some(Vec::new())
}

/// Requests an excerpt from every other node, except one that is `lost`.
pub(crate) fn excerpts(
    context: &Context,
    query: &Query,
    lost: Option<NodeId>,
) -> FuturesUnordered<impl Future<Output = Option<Excerpt>> + use<>> {
    let call = context.peer_call(KIND, &json(&Request::Excerpt(Box::new(query.clone()))), TIMEOUT);
    let peers = context.live_peers().into_iter().filter(|node| Some(*node) != lost);
    peers.map(|node| call.query(node).map(Result::ok)).collect()
}

/// Closes the connection at `node` that has a socket under a claim before `claim`.
pub(crate) async fn evict(context: &Context, node: NodeId, socket: String, claim: u64) {
    if node == context.node {
        evict_here(context, &socket, claim);
    } else {
        let _ = context.peer_call(KIND, &json(&Request::Evict { socket, claim }), TIMEOUT).send(node).await;
    }
}

/// Notifies the other nodes that this node's journal has begun.
pub(crate) async fn announce_start(context: &Context) {
    let call = context.peer_call(KIND, &json(&Request::Started), TIMEOUT);
    join_all(context.live_peers().into_iter().map(|node| call.send(node))).await;
}

/// Drops the journal's old entries, and old reports. Never returns.
pub(crate) async fn expire(context: &Context) {
    loop {
        next_tick(EXPIRY_INTERVAL).await;
        let journal = context.workers.journal();
        journal.expire(clock::wall_us());
        let linked = context.workers.links().into_iter().map(|link| link.hello().source());
        context.workers.reports().expire(linked, journal.retention(), clock::wall_us());
        context.metrics.worker_journal_bytes.set(i64::try_from(journal.bytes()).unwrap_or(i64::MAX));
    }
}

fn evict_here(context: &Context, socket: &str, claim: u64) {
    context.send_to_shards(|| WorkerMessage::Evict { socket: socket.into(), claim });
}
