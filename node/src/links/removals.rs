//! Delays an operation until the [removals](crate::worker::causes) that its sender could know of have been applied, on
//! every kind of link. A removal is any bulk join, leave or disconnect.
//!
//! A node announces each removal to its workers before a client can react to it. A worker lists the announced removals
//! before its next operation, and again if it resends that operation. A node that forwards its emitters' operations
//! lists the removals that it has received. A stored message that arrives only from its room's owner, and not on its
//! sender's link, has no such list. It waits for all removals that the peers have. If no peer reports those, the node
//! closes the connections of the room's members.
//!
//! A node that lacks a listed removal pauses the link. If the removal is overdue, the node *settles* it: it requests
//! the removal from its peers, and closes the sockets that it would change. The other clients are then served again.
//! Until the removal arrives from its sender, a later operation can make it apply to further sockets, which are then
//! closed too.
//!
//! Invariants:
//! - No operation reaches a socket on which a removal that precedes it is outstanding.
//! - Settling needs no link of a worker, so links that wait for each other all go on.

use std::{sync::Arc, time::Duration};

use bytes::Bytes;
use futures_util::{StreamExt as _, stream::FuturesUnordered};

use crate::{
    logging::log_limit::warn_limited,
    runtime::{
        clock,
        time::{sleep, timeout},
    },
    shard::{context::Context, workers::moves::audit},
    worker::{
        batch::WorkerMessage,
        causes::{Cause, Outcome, SenderProgress, Stamp},
        command::{Action, Bulk, BulkAction, Change},
        event::Event,
        journal::{Effect, Entry},
        link::Link,
        tails::removals::Missed,
    },
};

/// How long to keep requesting missing bulk joins, leaves and disconnects from the peers. If no peer has supplied them
/// by then, this node must assume that they affect every socket.
const REQUESTS_MAX: Duration = Duration::from_secs(5);
const REQUEST_PAUSE: Duration = Duration::from_millis(100);
/// The most senders whose last listed removal a link remembers. Only recent ones can still be unconfirmed.
const LISTED_MAX: usize = 64;

/// The latest removals that a worker of another instance has listed, oldest first. Such a worker can learn of a bulk
/// join from its own node before this node's `JOINED` reaches it, and its leave must then follow that join.
#[derive(Default)]
pub(super) struct Listed(Stamp);

impl Listed {
    pub(super) fn note(&mut self, link: &Link, removals: &[Cause]) {
        if link.is_foreign() {
            for &removal in &removals[removals.len().saturating_sub(LISTED_MAX)..] {
                self.0.retain(|(source, _)| *source != removal.0);
                self.0.push(removal);
            }
            self.0.drain(..self.0.len().saturating_sub(LISTED_MAX));
        }
    }

    /// Adds the list to a leave. A join gets none: the worker may only be repeating a room that the socket has just
    /// been removed from, which must not undo that removal.
    pub(super) fn attach(&self, action: &mut Action) {
        if let Action::Membership { change: Change::Leave(_), known, .. } = action {
            known.clone_from(&self.0);
        }
    }
}

/// Announces a bulk join, leave or disconnect to the other workers that can observe its effects through this node. They
/// then list it as a causal dependency of their next operation.
pub(super) fn announce(context: &Context, removal: Cause) {
    let serves_foreign = context.settings().config.workers.has_keys();
    let is_concerned = |link: &&Arc<Link>| {
        link.hello().removals && link.hello().source() != removal.0 && (serves_foreign || !link.is_foreign())
    };
    context.workers.links().iter().filter(is_concerned).for_each(|link| link.send(Event::Removals(&[removal])));
}

/// Sends a newly linked worker the positions of the recent bulk joins, leaves and disconnects of other workers and
/// emitters.
pub(super) fn greet(context: &Context, link: &Link) {
    let removals = context.workers.causes().removals(link.hello().source());
    if link.hello().removals && !removals.is_empty() {
        link.send(Event::Removals(&removals));
    }
}

/// Whenever a shard requests it, fetches the positions of the peers' latest bulk joins, leaves and disconnects, and
/// waits until this node has caught up with them. Never returns.
pub(crate) async fn watch(context: &Context) {
    loop {
        context.workers.removal_check().wanted().await;
        let began = clock::now();
        let latest = timeout(REQUESTS_MAX, request_latest(context)).await;
        let outcome = if latest.is_ok() { Outcome::Complete } else { Outcome::Unknown };
        await_named(context, latest.unwrap_or_default()).await;
        context.workers.removal_check().end(began, outcome);
        context.send_to_shards(|| WorkerMessage::Checked);
    }
}

/// Requests the positions of the latest bulk operations from the peers, until one replies. It retries because no peer
/// may be reachable just after this node was frozen or partitioned.
async fn request_latest(context: &Context) -> Stamp {
    loop {
        match audit::last_removals(context).await {
            Some(removals) => return removals,
            None => sleep(REQUEST_PAUSE).await,
        }
    }
}

/// Completes when each bulk join, leave or disconnect in `removals`, which a peer has listed, has been applied or has
/// timed out.
pub(super) async fn await_named(context: &Context, mut removals: Stamp) {
    let mut lag = Duration::ZERO;
    retain_outstanding(context, &mut removals);
    await_all(context, removals, &mut lag).await;
}

/// Keeps in `removals` only the bulk joins, leaves and disconnects that this node must still wait for.
pub(super) fn retain_outstanding(context: &Context, removals: &mut Stamp) {
    let causes = context.workers.causes();
    removals.retain(|&(source, position)| {
        let Some(progress) = causes.progress_of(source).filter(|it| it.reached < position) else { return false };
        let is_needless = !context.workers.is_complete()
            || (progress.passed < position && absent_position(context, source).is_some_and(|at| at >= position));
        if is_needless {
            causes.settle((source, position));
        }
        !is_needless
    });
}

/// Completes when each bulk operation in `removals` has been applied, or has timed out and the sockets that it affects
/// have been closed. `lag` accumulates the caller's waiting time.
pub(super) async fn await_all(context: &Context, removals: Stamp, lag: &mut Duration) {
    let causes = context.workers.causes();
    for removal in removals {
        let give_up = async {
            causes.overdue(removal.0, lag).await;
            settle(context, removal).await;
        };
        tokio::select! {
            biased;
            () = causes.reached(removal) => {}
            () = give_up => {}
        }
    }
}

/// Gives up waiting for the bulk operations of `source` up to `position`. Fetches the missing ones from the peers, and
/// closes the sockets that they would change.
async fn settle(context: &Context, (source, position): Cause) {
    let causes = context.workers.causes();
    let Some(SenderProgress { has_linked, passed, reached, .. }) = causes.progress_of(source) else { return };
    let absent = absent_position(context, source);
    let (after, is_known) = (passed.max(reached).max(absent.unwrap_or(0)), has_linked || absent.is_some());
    let missed = if after >= position {
        Some((position, Vec::new()))
    } else {
        let request = request_missed(context, (source, position), after, is_known);
        // If the request times out and this node has never seen the worker or emitter feed `source`, assume that
        // nothing is missing: `source` ended before the running nodes started.
        timeout(REQUESTS_MAX, request).await.ok().or((!is_known).then(|| (position, Vec::new())))
    };
    let upto = missed.as_ref().map_or(position, |(upto, _)| *upto);
    let reached = causes.progress_of(source).map_or(reached, |progress| progress.reached);
    let outstanding = missed.map(|(_, bulks)| {
        let bulks = causes.unapplied(source).into_iter().chain(bulks).filter(|bulk| bulk.position > reached);
        bulks.collect::<Arc<[_]>>()
    });
    if outstanding.as_ref().is_none_or(|bulks| !bulks.is_empty()) {
        context.metrics.worker_removals_settled.inc();
        warn_limited!(
            sender = id_of(source),
            "an instance's changes of rooms are late; closing the connections that they concern"
        );
        outstanding.iter().flat_map(|bulks| bulks.iter()).for_each(|bulk| prevent_recovery(context, bulk));
        // `None` makes the shards close all sockets. That happens if the missing operations are unknown, or too many to
        // record.
        let recorded = outstanding.filter(|bulks| causes.overtake(source, bulks, context.pressure.bulk_bytes_max()));
        context.send_to_shards(|| WorkerMessage::Overdue(source, recorded.clone()));
    }
    causes.settle((source, upto));
}

/// Requests a worker's or emitter's bulk operations after the position `after` from the peers, page by page, until one
/// includes `removal`. Returns the position up to which the list is complete, and the list.
async fn request_missed(context: &Context, removal: Cause, mut after: u64, is_known: bool) -> (u64, Vec<Arc<Bulk>>) {
    let (source, position) = removal;
    let sender = id_of(source);
    let mut missed = Vec::new();
    'pages: while after < position {
        let peers = context.live_peers().into_iter();
        let mut replies = FuturesUnordered::from_iter(peers.map(|node| audit::removals(context, node, &sender, after)));
        let mut is_unknown = !is_known && !replies.is_empty();
        while let Some(reply) = replies.next().await {
            is_unknown &= matches!(reply, Ok(None));
            if let Some((upto, page)) = reply.ok().flatten().filter(|it| it.upto > after).and_then(Missed::decode) {
                missed.extend(page);
                after = upto;
                continue 'pages;
            }
        }
        if is_unknown {
            return (position, missed);
        }
        sleep(REQUEST_PAUSE).await;
    }
    (after, missed)
}

/// Prevents the recovery of the sessions that a timed-out bulk operation selects, because this node's journal lacks
/// that operation.
fn prevent_recovery(context: &Context, Bulk { target, action, .. }: &Bulk) {
    let journal = context.workers.journal();
    let rooms = match action {
        BulkAction::Membership(Change::Leave(rooms)) if target.rooms.is_empty() => rooms,
        BulkAction::Membership(_) | BulkAction::Disconnect { .. } => &target.rooms,
    };
    if journal.is_enabled() && !target.local {
        journal.append(&target.namespace, Entry::new(rooms, &[], Effect::Broadcast(Bytes::new())));
    }
}

/// The position up to which this node has the operations of `source`: a worker, or one node's emitters, whose link has
/// ended. If this node started after that link ended, it has adopted its peers' position.
fn absent_position(context: &Context, source: u64) -> Option<u64> {
    context.workers.continuity().position_of(&id_of(source))
}

fn id_of(source: u64) -> String {
    String::from_utf8_lossy(&source.to_be_bytes()).into_owned()
}
