//! Fetches from other nodes what a sender has not sent to this one, because it has died or cannot reach it.
//!
//! Invariant: a repair reaches the shards in one step, so the sender's next link comes wholly before or after it.

use std::{
    collections::BTreeMap,
    time::{Duration, Instant},
};

use bytes::BytesMut;
use futures_util::{FutureExt as _, StreamExt as _, future::join_all, stream::FuturesUnordered};
use mesh::NodeId;
use tokio::task::unconstrained;

use super::{
    dispatch::Dispatcher,
    removals,
    stand_in::{self, hello},
};
use crate::{
    logging::log_limit::warn_limited,
    runtime::{clock, time::next_tick},
    shard::{context::Context, workers::moves::audit},
    worker::{
        ProtocolError,
        command::{Backlog, Command, Hello, Start},
        continuity::Lag,
        decode::decode,
        losses::RoomRecord,
        tails::{Extract, Head},
    },
};

const POLL_INTERVAL: Duration = Duration::from_millis(500);
/// The interval while no sender is absent and the cluster does not change.
const IDLE_INTERVAL: Duration = Duration::from_secs(10);
/// After a peer's return, a running sender gets this long to link again. Its own link may show that nothing is missing.
const RELINK_TIME: Duration = Duration::from_millis(2_500);

/// Compares this node's positions with those of its peers. Never returns.
pub(crate) async fn watch(context: &Context) {
    let Some(mesh) = context.mesh.as_ref().filter(|_| context.settings().config.workers.enabled) else {
        return std::future::pending().await;
    };
    context.workers.completed().await;
    let (serving_since, mut due, mut view) = (clock::now(), clock::now(), 0);
    loop {
        context.workers.tails().tick(context.pressure.bulk_bytes_max(), clock::now());
        let has_changed = std::mem::replace(&mut view, mesh.view().version) != view;
        let has_absent = context.workers.continuity().awaits_return(clock::now());
        if has_changed || has_absent || due <= clock::now() {
            let is_settled = compare(context, serving_since).await;
            due = clock::now() + if is_settled { IDLE_INTERVAL } else { Duration::ZERO };
        }
        next_tick(POLL_INTERVAL).await;
    }
}

/// Returns whether all peers have replied, and none had more than this node.
async fn compare(context: &Context, serving_since: Instant) -> bool {
    let (began, peers) = (clock::now(), context.live_peers());
    let replies = join_all(peers.iter().map(|node| audit::heads(context, *node))).await;
    let mut is_settled = replies.iter().all(Result::is_ok);
    let mut senders = BTreeMap::<String, Vec<(NodeId, Head)>>::new();
    for (node, heads) in peers.into_iter().zip(replies) {
        for head in heads.unwrap_or_default() {
            senders.entry(head.sender.clone()).or_default().push((node, head));
        }
    }
    for heads in senders.values() {
        is_settled &= !catch_up(context, heads, began.saturating_duration_since(serving_since)).await;
    }
    is_settled
}

/// Closes all clients, because they may have missed operations of `sender` up to `position`. `sender` identifies a
/// worker, or the emitters of one node, and no longer has a link to this node.
pub(super) fn report_gap(context: &Context, sender: &str, position: u64) {
    replay(context, Hello { start: Start::Gap, ..hello(sender, position) }, Vec::new());
}

/// Takes the peers' heads of one sender, and returns whether this node was behind.
async fn catch_up(context: &Context, heads: &[(NodeId, Head)], serving: Duration) -> bool {
    let Some((_, newest)) = heads.iter().max_by_key(|(_, head)| head.visible) else { return false };
    let is_linked = heads.iter().any(|(_, head)| head.is_linked);
    let newest = Head { sender: newest.sender.clone(), is_linked, ..*newest };
    let lag = context.workers.continuity().compare(&newest, serving, clock::now());
    let Some(Lag::Repair(reached)) = lag else { return lag.is_some() };
    if is_linked && context.absences.returns().any.is_some_and(|at| clock::now() < at + RELINK_TIME) {
        return true;
    }
    let best = heads.iter().max_by_key(|(_, head)| ((head.start..head.visible).contains(&reached), head.visible));
    if let Some((node, _)) = best
        && let Some(mut extract) = audit::extract(context, *node, &newest.sender, reached).await
    {
        removals::await_named(context, std::mem::take(&mut extract.removals)).await;
        if let Err(error) = repair(context, &newest.sender, extract) {
            warn_limited!(%error, "a peer has sent undecodable operations of an absent worker");
        }
    }
    true
}

/// The rooms of a sender's operations from the position `after` to at least `upto`, if any peer knows them.
pub(super) async fn rooms_between(context: &Context, sender: &str, after: u64, upto: u64) -> Option<Box<RoomRecord>> {
    let requests = context.live_peers().into_iter().map(|node| audit::extract(context, node, sender, after));
    let mut replies = FuturesUnordered::from_iter(requests);
    while let Some(reply) = replies.next().await {
        if let Some(rooms) = reply.filter(|extract| extract.upto >= upto).and_then(|extract| extract.rooms) {
            return Some(rooms);
        }
    }
    None
}

fn repair(context: &Context, sender: &str, extract: Extract) -> Result<(), ProtocolError> {
    let Extract { after, upto, frames, lost, rooms, .. } = extract;
    let (mut frames, mut commands) = (BytesMut::from(frames), Vec::new());
    while let (before, Some(command)) = (frames.len(), decode(&mut frames)?) {
        if command.is_shared() || matches!(command, Command::Resent(_)) {
            commands.push((command, before - frames.len()));
        }
    }
    let backlog = Some(Backlog { after, lost, notices: None });
    let mut hello = Hello { backlog, lost_rooms: rooms, ..hello(sender, upto) };
    let mut continuity = context.workers.continuity();
    if continuity.repair(&mut hello) {
        warn_limited!(worker = sender, "taking the last broadcasts of a worker without a link from another node");
        replay(context, hello, commands);
    }
    Ok(())
}

/// Applies a sender's commands as if its own link had carried them. The dispatcher also opens the sender's tail.
fn replay(context: &Context, hello: Hello, commands: Vec<(Command, usize)>) {
    stand_in::link(context, hello, |link| {
        let dispatch = async {
            let mut dispatcher = Dispatcher::without_requests(context, link.clone());
            for (command, bytes) in commands {
                // An operation for all nodes cannot fail.
                let _ = dispatcher.dispatch(command, bytes).await;
            }
            dispatcher.finish().await;
        };
        // These commands take no share of a budget, so nothing waits.
        unconstrained(dispatch).now_or_never();
    });
}
