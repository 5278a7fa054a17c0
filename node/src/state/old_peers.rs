//! Finds the peers of release 0.2.0 and earlier, which look for a session's record under its private id.
//!
//! While such a peer runs, new sessions are stored that way, so that their clients can recover them there.
//!
//! Invariant: a peer counts as old only after it has refused the request. One that is unreachable changes nothing.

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

/// The kind of the mesh request. It has no body, and a node that knows it replies without one.
pub(crate) const KIND: &str = "hashed-session-ids";
const INTERVAL: Duration = Duration::from_millis(500);
const TIMEOUT: Duration = Duration::from_secs(1);

/// What the peers have replied.
#[derive(Default)]
pub(crate) struct OldPeers {
    /// For each peer, the generation that replied last, and whether it is old.
    replies: Mutex<BTreeMap<NodeId, (u64, bool)>>,
    any: AtomicBool,
}

impl OldPeers {
    /// Whether a running peer is old.
    pub(crate) fn any(&self) -> bool {
        self.any.load(Relaxed)
    }

    /// Queries the running peers that have not replied since they started.
    pub(crate) async fn update(&self, mesh: Option<&Mesh>, own: NodeId) {
        let Some(mesh) = mesh else { return };
        let view = mesh.view();
        let running = running_peers(&view, own);
        let unknown = running.clone().filter(|it| self.replies().get(&it.node).is_none_or(|at| at.0 != it.generation));
        join_all(unknown.map(|peer| async move {
            let reply = mesh.request(peer.node, Request::Facts { kind: KIND, said: &[] }.encode(), TIMEOUT).await;
            if let Ok(_) | Err(RequestError::Refused) = reply {
                self.replies().insert(peer.node, (peer.generation, reply.is_err()));
            }
        }))
        .await;
        let replies = self.replies();
        self.any.store(running.filter_map(|peer| replies.get(&peer.node)).any(|(_, is_old)| *is_old), Relaxed);
    }

    /// Keeps the result current. Never returns.
    pub(crate) async fn watch(&self, mesh: Option<&Mesh>, own: NodeId) {
        while mesh.is_some() {
            tokio::time::sleep(INTERVAL).await;
            self.update(mesh, own).await;
        }
        std::future::pending::<()>().await;
    }

    fn replies(&self) -> MutexGuard<'_, BTreeMap<NodeId, (u64, bool)>> {
        self.replies.lock().unwrap_or_else(PoisonError::into_inner)
    }
}
