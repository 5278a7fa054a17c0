//! Closes this node's clients if a worker or emitter vanished while the node was frozen, and no peer knows what it had
//! sent.
//!
//! An instance that stops does not wait for a frozen node, so that node misses the last operations of the instance's
//! workers. The module `absence` fetches them from a *witness*: a peer that has been running since before the freeze.
//! In a cluster of two, the stopped instance was the only possible witness.
//!
//! Invariant: this module closes clients only after this node was frozen, never merely because another machine is lost.

use std::{
    collections::BTreeMap,
    future::pending,
    sync::Arc,
    time::{Duration, Instant},
};

use futures_util::future::join_all;

use super::{
    absence,
    directory::{self, Peer},
};
use crate::{
    logging::log_limit::warn_limited,
    runtime::{clock, time::next_tick},
    shard::{context::Context, workers::moves::audit},
    worker::{link::Link, tails::Head},
};

const INTERVAL: Duration = Duration::from_millis(500);
/// The shortest freeze of this node in which it can miss operations, because other nodes stop waiting for a node that
/// is silent this long.
const PAUSE_MIN: Duration = Duration::from_millis(1_500);
/// How long to wait for a peer's reply after this node was frozen. The mesh reaches a running peer again within this
/// time.
const WITNESS_TIMEOUT: Duration = Duration::from_secs(10);

/// Detects that this node's process was frozen, and then checks whether it has missed broadcasts. Never returns.
pub(crate) async fn watch(context: &Context) {
    if context.mesh.is_none() || !context.settings().config.workers.enabled {
        return pending().await;
    }
    context.workers.completed().await;
    let mut doubt: Option<Doubt> = None;
    loop {
        let (peers, links) = (directory::peers(context), context.workers.links());
        let (began, began_ms) = (clock::now(), clock::wall_ms());
        let limit = if doubt.is_some() { PAUSE_MIN + audit::TIMEOUT } else { PAUSE_MIN };
        if let Some(doubt) = &mut doubt {
            doubt.consult(context).await;
        }
        next_tick(INTERVAL).await;
        // Use the wall clock too, because the monotonic clock stands still while a virtual machine is suspended.
        let elapsed = (clock::now() - began).max(Duration::from_millis(clock::wall_ms().saturating_sub(began_ms)));
        if elapsed >= limit && !peers.is_empty() {
            doubt.get_or_insert_with(|| Doubt::new(peers)).add(links.into_iter().chain(context.workers.links()));
        } else if let Some(doubt) = &mut doubt {
            doubt.expire(context);
        }
        doubt.take_if(|doubt| doubt.senders.is_empty());
    }
}

/// The workers and emitter feeds whose operations this node may have missed while it was frozen, and the peers
/// (`witnesses`) that ran before the freeze and so can report those operations.
struct Doubt {
    witnesses: Vec<Peer>,
    /// The most recent link of each worker or emitter feed whose operations this node may have missed, by its id.
    senders: BTreeMap<String, Arc<Link>>,
    /// When this node resumed running, or one of `witnesses` last replied.
    since: Instant,
}

impl Doubt {
    fn new(witnesses: Vec<Peer>) -> Doubt {
        Doubt { witnesses, senders: BTreeMap::new(), since: clock::now() }
    }

    fn add(&mut self, links: impl Iterator<Item = Arc<Link>>) {
        self.senders.extend(links.filter(|link| !link.hello().is_own).map(|link| (link.hello().id.clone(), link)));
        self.since = clock::now();
    }

    /// Queries the peers that were running before this node froze, to find out what it has missed. If any replies,
    /// removes each worker or emitter feed from `senders` unless a peer has operations of it that this node lacks.
    async fn consult(&mut self, context: &Context) {
        let running = directory::peers(context).into_iter().filter(|peer| self.witnesses.contains(peer));
        let replies = join_all(running.map(|peer| audit::heads(context, peer.0))).await;
        for link in context.workers.links() {
            self.senders.entry(link.hello().id.clone()).and_modify(|last| *last = link);
        }
        if replies.iter().any(Result::is_ok) {
            let heads: Vec<Head> = replies.into_iter().flatten().flatten().collect();
            self.senders.retain(|id, link| heads.iter().any(|head| head.sender == *id && lacks(context, link, head)));
            self.since = clock::now();
        }
    }

    /// Stops waiting for the peers if none has replied within `WITNESS_TIMEOUT`. If a worker in `senders` has no link
    /// then, its missed operations count as lost, and all clients of this node are closed. A worker that responds on a
    /// link is removed from `senders`, because it has resent what this node lacked.
    fn expire(&mut self, context: &Context) {
        if clock::now() < self.since + WITNESS_TIMEOUT {
            return;
        }
        self.senders.retain(|id, link| {
            if context.workers.continuity().is_linked(id) {
                return link.has_ended() || link.silence().has_missed_ping();
            }
            warn_limited!(
                worker = id,
                "a worker has vanished while this node was paused, and no peer knows its broadcasts"
            );
            // Report a position beyond the last operation that this node has received, so that no session can be
            // recovered across the lost operations.
            absence::report_gap(context, id, link.reached().position() + 1);
            false
        });
    }
}

fn lacks(context: &Context, link: &Link, head: &Head) -> bool {
    link.reached().position() < head.visible && !context.workers.continuity().has_passed(&head.sender, head.visible - 1)
}
