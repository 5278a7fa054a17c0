//! The requests between nodes that let a session survive the loss of its node together with its worker.
//!
//! Invariant: a session is recovered from its worker's snapshot (*report*) only if every node except the session's own
//! has replied. So notifying one other node of a change is enough to keep a stale snapshot from being used.

use std::time::Duration;

use futures_util::{StreamExt as _, future::join_all, stream::FuturesUnordered};
use mesh::{NodeId, RequestError};
use serde::{Deserialize, Serialize};

use crate::{
    metrics::RecoveryResult,
    runtime::clock,
    shard::{context::Context, recovery::missed::ClaimedSession},
    state::peer_call::json,
    worker::{
        journal::Park,
        reports::{Evidence, SocketHash},
    },
};

/// The kind of the mesh request.
pub(crate) const KIND: &str = "session-reports";
const TIMEOUT: Duration = Duration::from_millis(750);
/// A change goes to this many peers, so that one slow or dead peer delays nothing.
const WITNESSES: usize = 2;
/// Nodes that went down within this time of each other may be running on the other side of one partition.
const PARTITION_SPREAD: Duration = Duration::from_secs(10);

#[derive(Serialize, Deserialize)]
enum Request {
    /// Sessions, each with the time of its last change.
    Changed(Vec<(SocketHash, u64)>),
    Find {
        source: u64,
        socket: SocketHash,
    },
}

#[derive(Serialize, Deserialize)]
struct Reply {
    evidence: Evidence,
    /// The worker is responsive, so it can still park the session.
    has_worker: bool,
}

/// The result of a search for a session's report.
pub(crate) enum Search {
    Found(Park),
    /// A node has not replied, or the worker does not count as lost yet.
    Undecided,
    /// All nodes have replied, and none has an up-to-date snapshot of the session from its worker. Holds the reason why
    /// the recovery fails.
    Missing(RecoveryResult),
    Failed,
}

/// Handles a peer's request. Returns `None` to refuse it.
pub(crate) fn reply(context: &Context, body: &[u8]) -> Option<Vec<u8>> {
    match serde_json::from_slice(body).ok()? {
        Request::Changed(changes) => {
            let (mut reports, now_us) = (context.workers.reports(), clock::wall_us());
            changes.into_iter().for_each(|(socket, changed_us)| reports.note_change(socket, changed_us, now_us));
            Some(Vec::new())
        }
        Request::Find { source, socket } => serde_json::to_vec(&find_here(context, source, socket)?).ok(),
    }
}

/// Returns whether a peer will keep these sessions from being recovered as they were before their changes.
pub(crate) async fn announce(context: &Context, changes: Vec<(SocketHash, u64)>) -> bool {
    let call = context.peer_call(KIND, &json(&Request::Changed(changes)), TIMEOUT);
    let mut peers = context.live_peers();
    peers.sort_unstable_by_key(|peer| peer.0.wrapping_sub(context.node.0));
    peers.truncate(WITNESSES);
    let mut replies: FuturesUnordered<_> = peers.into_iter().map(|peer| call.send(peer)).collect();
    while let Some(reply) = replies.next().await {
        if reply.is_ok() {
            return true;
        }
    }
    false
}

/// Looks for a report that matches the record of a session whose node `lost` has recorded no disconnect.
pub(crate) async fn find(context: &Context, claimed: &ClaimedSession, lost: NodeId) -> Search {
    let (source, socket) = (claimed.trail().owner(), SocketHash::of(&claimed.query().socket));
    let call = context.peer_call(KIND, &json(&Request::Find { source, socket }), TIMEOUT);
    let others = context.live_peers().into_iter().filter(|peer| *peer != lost);
    let results = join_all(others.map(|peer| call.send(peer))).await;
    if !context.absences.is_only_loss(lost, PARTITION_SPREAD, clock::now()) {
        return Search::Failed;
    }
    let mut replies = vec![find_here(context, source, socket)];
    for result in results {
        match result {
            Ok(body) => replies.push(serde_json::from_slice(&body).ok()),
            Err(RequestError::Refused) => return Search::Failed,
            Err(_) => return Search::Undecided,
        }
    }
    let Some(replies) = replies.into_iter().collect::<Option<Vec<Reply>>>() else { return Search::Failed };
    let has_worker = replies.iter().any(|reply| reply.has_worker);
    let evidence = replies.into_iter().map(|reply| reply.evidence).fold(Evidence::default(), Evidence::merge);
    let why = if evidence.is_busy() { RecoveryResult::Busy } else { RecoveryResult::Unreported };
    match claimed.matching_report(evidence) {
        Some(_) if has_worker => Search::Undecided,
        Some(park) => Search::Found(park),
        None if has_worker && why == RecoveryResult::Unreported => Search::Failed,
        None => Search::Missing(why),
    }
}

fn find_here(context: &Context, source: u64, socket: SocketHash) -> Option<Reply> {
    let has_worker = context.workers.links().iter().any(|link| link.hello().source() == source && !link.is_silent());
    Some(Reply { evidence: context.workers.reports().evidence(source, socket)?, has_worker })
}
