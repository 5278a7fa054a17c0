//! The requests by which nodes compare what none of them knows alone: the workers of each key, the addressees of
//! external events, and the last operations of each worker.

use std::{net::IpAddr, sync::Arc, time::Duration};

use futures_util::future::join_all;
use mesh::{NodeId, RequestError, Responder};
use serde::{Deserialize, Serialize};
use tokio::sync::mpsc;

use crate::{
    logging::log_limit::warn_limited,
    runtime::{
        clock,
        time::{sleep, timeout},
    },
    shard::context::Context,
    state::peer_call::json,
    worker::{
        batch::WorkerMessage,
        causes::Stamp,
        census::{Census, Holdings, Splits},
        external::Addressees,
        journal::{UNNUMBERED, source_of},
        route::RouteKey,
        tails::{Extract, Head, removals::Missed},
    },
};

/// The kind of the mesh request.
pub(crate) const KIND: &str = "worker-audit";
pub(crate) const TIMEOUT: Duration = Duration::from_secs(1);
/// The reply can have a few MiB.
const TAIL_TIMEOUT: Duration = Duration::from_secs(5);
/// The time between two counts of all keys, and the same while a key appears in two workers.
const COUNT_INTERVAL: Duration = Duration::from_secs(2);
const RECOUNT_INTERVAL: Duration = Duration::from_millis(500);
/// Each key adds this to those intervals, which bounds the share of CPU time that counting takes.
const TIME_PER_KEY: Duration = Duration::from_micros(200);
/// The least times between two rounds of requests that the shards have requested.
const CENSUS_PAUSE: Duration = Duration::from_millis(20);
const EXCHANGE_PAUSE: Duration = Duration::from_millis(250);

#[derive(Serialize, Deserialize)]
enum Request {
    /// The reply has the [`Holdings`] of all other workers.
    Keys { except: Vec<String> },
    /// The reply has the slots with external events.
    External { undelivered: Addressees },
    /// The reply has the node's time in microseconds, and each [`Head`].
    Heads,
    /// Requests the peer's reading of the cluster-wide clock that orders retained events, in microseconds.
    Time,
    /// The reply is an [`Extract`], or null.
    Tail { sender: String, reached: u64 },
    /// Requests the position of the last bulk join, leave or disconnect that the peer knows of each worker or emitter.
    /// The reply is a [`Stamp`]: a list of their ids, each with that position.
    LastRemovals,
    /// Requests the bulk joins, leaves and disconnects that the worker or emitter `sender` issued after position
    /// `after`. The reply is a [`Missed`], or null if the peer keeps no recent operations of that sender.
    Removals { sender: String, after: u64 },
    /// The worker `maker` has made this key, so connections of other workers that have only named it give it up.
    Unused { key: RouteKey, maker: String },
    /// The next handshake from this address is to go to `worker`, which has refused a move of that client.
    Reconnect { address: IpAddr, worker: String },
    /// The reply is whether the peer supervises this worker, and so can relay requests for its pages.
    Supervises { worker: String },
}

/// Handles a peer's request. Dropping the responder refuses it.
pub(crate) fn serve(context: &Context, body: &[u8], responder: Responder) {
    match serde_json::from_slice(body) {
        Ok(Request::Keys { except }) => {
            let holdings = local_keys(context, &except);
            context.workers.spawn(async move {
                if let Ok(holdings) = timeout(TIMEOUT, holdings).await {
                    responder.answer(json(&holdings).into());
                }
            });
        }
        Ok(Request::External { undelivered }) => {
            if undelivered != Addressees::default() {
                let sockets = Arc::new(undelivered);
                context.send_to_shards(|| WorkerMessage::Undelivered(sockets.clone()));
            }
            responder.answer(json(&context.workers.external().slots()).into());
        }
        Ok(Request::Heads) => {
            responder.answer(json(&(clock::wall_us(), context.workers.tails().heads(clock::now()))).into());
        }
        Ok(Request::Time) => responder.answer(json(&context.workers.values().now_us()).into()),
        Ok(Request::Tail { sender, reached }) => {
            let removals = context.workers.causes().removals(source_of(&sender));
            responder.answer(json(&context.workers.tails().extract(&sender, reached, removals)).into());
        }
        Ok(Request::LastRemovals) => responder.answer(json(&context.workers.causes().removals(UNNUMBERED)).into()),
        Ok(Request::Removals { sender, after }) => {
            responder.answer(json(&context.workers.tails().removals(&sender, after)).into());
        }
        Ok(request @ (Request::Unused { .. } | Request::Reconnect { .. })) => {
            apply(context, request);
            responder.answer(json(&()).into());
        }
        Ok(Request::Supervises { worker }) => {
            responder.answer(json(&context.application.worker_ids().contains(&worker)).into());
        }
        Err(error) => tracing::debug!(%error, "refused an undecodable request from a peer"),
    }
}

fn apply(context: &Context, request: Request) {
    if let Request::Unused { key, maker } = request {
        context.send_to_shards(|| WorkerMessage::GiveUpKey(key, maker.clone()));
    } else if let Request::Reconnect { address, worker } = request {
        context.workers.routing().expected().insert(address, worker, clock::now());
    }
}

/// Applies a request on all nodes, without waiting for their replies.
fn notify_all(context: &Context, request: Request) {
    let replies = context.peer_call(KIND, &json(&request), TIMEOUT).query_all::<()>(&context.live_peers());
    context.workers.spawn(async move { drop(replies.await) });
    apply(context, request);
}

/// Requests that the connections of all nodes give up a key that they have only named, for the worker that has made it.
pub(crate) fn request_unused(context: &Context, key: RouteKey, maker: &str) {
    notify_all(context, Request::Unused { key, maker: maker.to_owned() });
}

/// Has the next handshake from an address offered to the worker that has refused that client's move.
pub(super) fn announce_reconnect(context: &Context, address: IpAddr, worker: &str) {
    notify_all(context, Request::Reconnect { address, worker: worker.to_owned() });
}

/// Finds the peer that supervises a worker. `None` if all have replied that they do not, or cannot relay its pages.
pub(crate) async fn supervisor_of(context: &Context, worker: &str) -> Result<Option<NodeId>, RequestError> {
    let call = context.peer_call(KIND, &json(&Request::Supervises { worker: worker.to_owned() }), TIMEOUT);
    let peers = context.live_peers();
    let replies = join_all(peers.iter().map(|node| call.query::<bool>(*node))).await;
    if let Some(index) = replies.iter().position(|reply| matches!(reply, Ok(true))) {
        return Ok(Some(peers[index]));
    }
    let mut errors = replies.into_iter().filter_map(Result::err);
    errors.find(|error| !matches!(error, RequestError::Refused)).map_or(Ok(None), Err)
}

/// Requests the heads of a peer's tails, and compares its clock on the way.
pub(crate) async fn heads(context: &Context, node: NodeId) -> Result<Vec<Head>, RequestError> {
    let sent_us = clock::wall_us();
    let (peer_us, heads) = context.peer_call(KIND, &json(&Request::Heads), TIMEOUT).query(node).await?;
    context.workers.clocks().note(node, peer_us, sent_us..clock::wall_us());
    // Also synchronize the clock that orders retained events. After a failure, the next round does that.
    if !context.settings().config.replay.retain.is_empty()
        && let Ok(time_us) = context.peer_call(KIND, &json(&Request::Time), TIMEOUT).query(node).await
    {
        context.workers.values().note_peer_time(time_us);
    }
    Ok(heads)
}

/// Requests a sender's operations after the position `reached`.
pub(crate) async fn extract(context: &Context, node: NodeId, sender: &str, reached: u64) -> Option<Extract> {
    let request = Request::Tail { sender: sender.to_owned(), reached };
    context.peer_call(KIND, &json(&request), TAIL_TIMEOUT).query(node).await.ok()?
}

/// Requests from all live peers the position of the last bulk join, leave or disconnect of each worker or emitter.
/// Returns `None` if no peer has replied.
pub(crate) async fn last_removals(context: &Context) -> Option<Stamp> {
    let call = context.peer_call(KIND, &json(&Request::LastRemovals), TIMEOUT / 2);
    let replies = join_all(context.live_peers().into_iter().map(|node| call.query::<Stamp>(node))).await;
    replies.iter().any(Result::is_ok).then(|| replies.into_iter().flatten().flatten().collect())
}

/// Requests from `node` a page of the bulk joins, leaves and disconnects that the worker or emitter `sender` issued
/// after position `after`. The reply is `None` if that node keeps no recent operations of the sender.
pub(crate) async fn removals(
    context: &Context,
    node: NodeId,
    sender: &str,
    after: u64,
) -> Result<Option<Missed>, RequestError> {
    let request = Request::Removals { sender: sender.to_owned(), after };
    context.peer_call(KIND, &json(&request), TIMEOUT).query(node).await
}

/// Sends this node's requests. Never returns.
pub(crate) async fn run(context: &Context) {
    if context.settings().config.workers.enabled {
        tokio::join!(count_keys(context), exchange_external(context));
    }
    std::future::pending::<()>().await;
}

async fn count_keys(context: &Context) {
    let (mut splits, mut due) = (Splits::default(), clock::now() + COUNT_INTERVAL);
    while context.settings().config.workers.has_keys() {
        let _ = timeout(due.saturating_duration_since(clock::now()), context.workers.census_wanted().notified()).await;
        let began = clock::now();
        let links = context.workers.links().into_iter().filter(|link| !link.has_ended());
        let linked: Vec<String> = links.map(|link| link.hello().id.clone()).collect();
        let counts_all = due <= began;
        let mut holdings = cluster_keys(context, if counts_all { Vec::new() } else { linked.clone() }).await;
        let allowance = TIME_PER_KEY.saturating_mul(u32::try_from(holdings.key_count()).unwrap_or(u32::MAX));
        if counts_all {
            report_splits(context, splits.update(&holdings), splits.keepers().len());
            due = clock::now() + allowance + if splits.has_suspects() { RECOUNT_INTERVAL } else { COUNT_INTERVAL };
        }
        linked.iter().for_each(|worker| holdings.remove(worker));
        let census = Arc::new(Census { began, remote: holdings, keepers: splits.keepers().clone() });
        context.send_to_shards(|| WorkerMessage::Census(census.clone()));
        sleep(allowance.clamp(CENSUS_PAUSE, RECOUNT_INTERVAL)).await;
    }
}

fn report_splits(context: &Context, new: usize, total: usize) {
    context.metrics.worker_keys_split.set(i64::try_from(total).unwrap_or(i64::MAX));
    context.metrics.worker_key_splits.inc_by(new as u64);
    if new > 0 {
        warn_limited!(keys = new, "keys of workers.route_by are open in two workers; moving their clients to one");
    }
}

/// The keys on this node, and on the peers that reply.
async fn cluster_keys(context: &Context, except: Vec<String>) -> Holdings {
    let (own, request) = (local_keys(context, &except), Request::Keys { except });
    let replies = context.peer_call(KIND, &json(&request), TIMEOUT).query_all(&context.live_peers()).await;
    let mut holdings = own.await;
    replies.into_iter().for_each(|reply| holdings.merge(reply));
    holdings
}

fn local_keys(context: &Context, except: &[String]) -> impl Future<Output = Holdings> + use<> {
    let (mut links, (to, mut replies)) = (context.workers.links(), mpsc::unbounded_channel());
    links.retain(|link| !link.has_ended() && !except.contains(&link.hello().id));
    if !links.is_empty() {
        context.send_to_shards(|| WorkerMessage::ListKeys(links.iter().map(|link| link.id()).collect(), to.clone()));
    }
    async move {
        let mut holdings = Holdings::default();
        while let Some(of_shard) = replies.recv().await {
            holdings.merge(of_shard);
        }
        holdings
    }
}

async fn exchange_external(context: &Context) {
    let external = context.workers.external();
    let exchange = |(node, sockets): (NodeId, Addressees)| async move {
        let request = Request::External { undelivered: sockets.clone() };
        match context.peer_call(KIND, &json(&request), TIMEOUT).query::<Vec<u16>>(node).await {
            Ok(slots) => slots.into_iter().for_each(|slot| external.note_slot(slot)),
            Err(RequestError::Refused) => {}
            Err(_) => external.keep_undelivered(node, &sockets),
        }
    };
    loop {
        external.exchange_wanted().notified().await;
        join_all(external.take_undelivered().into_iter().map(exchange)).await;
        sleep(EXCHANGE_PAUSE).await;
    }
}
