//! Finds the peers of earlier releases, for whose sake new sessions and socket ids get an older form.
//!
//! | Release | Reply to the request | What it needs |
//! |---|---|---|
//! | Up to 0.2.0 | A refusal | A session's record under its private id, and plain socket ids |
//! | Up to 0.4.0 | An empty body | Plain socket ids |
//!
//! Invariant: a peer counts as old only by what it has sent. One that is unreachable changes nothing.

use std::{
    collections::BTreeMap,
    sync::{
        Mutex, MutexGuard, PoisonError,
        atomic::{AtomicBool, Ordering::Relaxed},
    },
    time::Duration,
};

use futures_util::future::join_all;
use mesh::{NodeId, RequestError};
use tokio::sync::Notify;

use super::{Mesh, peer_call::PeerCall, view::running_peers};

/// The kind of the mesh request.
pub(crate) const KIND: &str = "hashed-session-ids";
/// The body of the request and of its reply.
const KNOWS_MASKED_IDS: &[u8] = &[1];
const RETRY_AFTER: Duration = Duration::from_millis(500);
const TIMEOUT: Duration = Duration::from_secs(1);

#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Age {
    Current,
    PlainSocketIds,
    UnhashedSessions,
}

/// What the peers have replied.
#[derive(Default)]
pub(crate) struct OldPeers {
    /// For each peer, the generation that replied last, and its age.
    replies: Mutex<BTreeMap<NodeId, (u64, Age)>>,
    any: AtomicBool,
    need_plain_ids: AtomicBool,
    peers_changed: Notify,
}

impl OldPeers {
    /// Whether a running peer is of 0.2.0 or earlier.
    pub(crate) fn any(&self) -> bool {
        self.any.load(Relaxed)
    }

    /// Whether a running peer would take a masked socket id for the name of an ordinary room.
    pub(crate) fn need_plain_ids(&self) -> bool {
        self.need_plain_ids.load(Relaxed)
    }

    /// Replies to a peer's request, and calls `on_old` if that needs plain ids. A new peer sends it before it
    /// serves, but a restarted one can serve before it has found this node.
    pub(crate) fn reply(&self, from: NodeId, body: &[u8], on_old: impl FnOnce()) -> Vec<u8> {
        if body.is_empty() {
            // No process has generation 0, so the peer is still queried.
            let mut replies = self.replies();
            replies.insert(from, (0, Age::PlainSocketIds));
            self.need_plain_ids.store(true, Relaxed);
            on_old();
            self.note_change();
        }
        KNOWS_MASKED_IDS.to_vec()
    }

    /// Makes [`OldPeers::watch`] look at the peers again.
    pub(crate) fn note_change(&self) {
        self.peers_changed.notify_one();
    }

    /// Queries the running peers that have not replied since they started, and calls `on_old` when plain ids become
    /// necessary. Returns whether all have replied.
    pub(crate) async fn update(&self, mesh: Option<&Mesh>, own: NodeId, on_old: &impl Fn()) -> bool {
        let Some(mesh) = mesh else { return true };
        let is_unknown =
            |(peer, generation): &(NodeId, u64)| self.replies().get(peer).is_none_or(|at| at.0 != *generation);
        self.conclude(mesh, own, on_old);
        let queries = generations(mesh, own).into_iter().filter(is_unknown).map(|(peer, generation)| async move {
            let Some(age) = query(mesh, peer).await else { return false };
            self.replies().insert(peer, (generation, age));
            self.conclude(mesh, own, on_old);
            true
        });
        !join_all(queries).await.contains(&false)
    }

    /// Keeps the result current. Never returns.
    pub(crate) async fn watch(&self, mesh: Option<&Mesh>, own: NodeId, on_old: impl Fn()) {
        loop {
            let query_all = async {
                while !self.update(mesh, own, &on_old).await {
                    tokio::time::sleep(RETRY_AFTER).await;
                }
                std::future::pending::<()>().await;
            };
            // A change interrupts the queries, so that a silent peer does not delay the one to a new peer.
            tokio::select! {
                biased;
                () = query_all => {}
                () = self.peers_changed.notified() => {}
            }
        }
    }

    /// Derives what the running peers need from their replies.
    fn conclude(&self, mesh: &Mesh, own: NodeId, on_old: &impl Fn()) {
        let peers = generations(mesh, own);
        let replies = self.replies();
        let ages = peers.keys().filter_map(|peer| Some(replies.get(peer)?.1));
        let oldest = ages.max().unwrap_or(Age::Current);
        self.any.store(oldest == Age::UnhashedSessions, Relaxed);
        let needed_before = self.need_plain_ids.swap(oldest > Age::Current, Relaxed);
        if oldest > Age::Current && !needed_before {
            on_old();
        }
    }

    fn replies(&self) -> MutexGuard<'_, BTreeMap<NodeId, (u64, Age)>> {
        self.replies.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// The generation of each running peer. A peer publishes as soon as it has a link, which is before the view lists it.
fn generations(mesh: &Mesh, own: NodeId) -> BTreeMap<NodeId, u64> {
    let view = mesh.view();
    let listed = running_peers(&view, own).map(|peer| (peer.node, peer.generation));
    let linked = mesh.links().into_iter().filter_map(|link| Some((link.node, mesh.generation(link.node)?)));
    listed.chain(linked).collect()
}

async fn query(mesh: &Mesh, peer: NodeId) -> Option<Age> {
    match PeerCall::new(Some(mesh), KIND, KNOWS_MASKED_IDS, TIMEOUT).send(peer).await {
        Ok(body) if body.is_empty() => Some(Age::PlainSocketIds),
        Ok(_) => Some(Age::Current),
        Err(RequestError::Refused) => Some(Age::UnhashedSessions),
        Err(_) => None,
    }
}
