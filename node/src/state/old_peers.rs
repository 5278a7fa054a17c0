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
use mesh::{NodeId, RequestError, wire::request::Request};

use super::{Mesh, view::running_peers};

/// The kind of the mesh request.
pub(crate) const KIND: &str = "hashed-session-ids";
/// The body of the request and of its reply.
const KNOWS_MASKED_IDS: &[u8] = &[1];
const INTERVAL: Duration = Duration::from_millis(500);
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

    /// Replies to a peer's request, and calls `on_old` if that needs plain ids. A peer sends it before it serves.
    pub(crate) fn reply(&self, from: NodeId, body: &[u8], on_old: impl FnOnce()) -> Vec<u8> {
        if body.is_empty() {
            // No process has generation 0, so the peer is still queried.
            let mut replies = self.replies();
            replies.insert(from, (0, Age::PlainSocketIds));
            self.need_plain_ids.store(true, Relaxed);
            on_old();
        }
        KNOWS_MASKED_IDS.to_vec()
    }

    /// Queries the running peers that have not replied since they started.
    pub(crate) async fn update(&self, mesh: Option<&Mesh>, own: NodeId) {
        let Some(mesh) = mesh else { return };
        let view = mesh.view();
        let running = running_peers(&view, own);
        let unknown = running.clone().filter(|it| self.replies().get(&it.node).is_none_or(|at| at.0 != it.generation));
        join_all(unknown.map(|peer| async move {
            let request = Request::Facts { kind: KIND, said: KNOWS_MASKED_IDS }.encode();
            let age = match mesh.request(peer.node, request, TIMEOUT).await {
                Ok(body) if body.is_empty() => Age::PlainSocketIds,
                Ok(_) => Age::Current,
                Err(RequestError::Refused) => Age::UnhashedSessions,
                Err(_) => return,
            };
            self.replies().insert(peer.node, (peer.generation, age));
        }))
        .await;
        let replies = self.replies();
        let oldest = running.filter_map(|peer| Some(replies.get(&peer.node)?.1)).max().unwrap_or(Age::Current);
        self.any.store(oldest == Age::UnhashedSessions, Relaxed);
        self.need_plain_ids.store(oldest > Age::Current, Relaxed);
    }

    /// Keeps the result current. Never returns.
    pub(crate) async fn watch(&self, mesh: Option<&Mesh>, own: NodeId) {
        while mesh.is_some() {
            tokio::time::sleep(INTERVAL).await;
            self.update(mesh, own).await;
        }
        std::future::pending::<()>().await;
    }

    fn replies(&self) -> MutexGuard<'_, BTreeMap<NodeId, (u64, Age)>> {
        self.replies.lock().unwrap_or_else(PoisonError::into_inner)
    }
}
