//! Defers joins, reads and subscriptions at a new owner until it has committed the frames that it inherited. This takes
//! one round trip.
//!
//! The previous owner may already have delivered those frames. If a client were given a room position before them, it
//! would receive them again as new messages. Raft has the same rule: a new leader serves no reads before it has
//! committed in its own term.
//!
//! Invariants:
//! - No request about a room is served before every frame that an earlier term may have committed is committed in this
//!   term.
//! - The queue of deferred requests is bounded, and they are retried at the new owner if the slot moves.

use super::pending::Requester;
use crate::{
    NodeId,
    room::RoomKey,
    slot::{context::Outputs, log::Range, replication::Owner},
};

/// The most deferred requests per slot.
const DEFERRED_MAX: usize = 4_096;

/// A request that waits until the new owner has committed its inherited frames.
#[derive(Debug)]
pub(crate) enum DeferredRequest {
    /// Another node subscribes to the room.
    Subscribe(NodeId, RoomKey),
    /// A local join or history request.
    Local(RoomKey, Requester),
    /// A history request from another node, with the driver's id for it.
    Read(u64, RoomKey, Range),
}

impl Owner<'_> {
    /// Whether this owner has yet to commit frames that an earlier owner may have committed, or is rewriting frames.
    pub(crate) fn must_defer(&self) -> bool {
        self.state
            .as_owner()
            .is_some_and(|owner_state| self.log.committed < owner_state.base || owner_state.is_sorting())
    }

    /// Holds back a request while inherited frames are uncommitted, and returns whether it did. A full queue refuses
    /// the request.
    pub(super) fn defer(&mut self, request: impl FnOnce() -> DeferredRequest) -> bool {
        let must_defer = self.must_defer();
        let Some(owner_state) = self.state.as_owner_mut().filter(|_| must_defer) else { return false };
        if owner_state.deferred.len() < DEFERRED_MAX {
            owner_state.deferred.push(request());
        } else {
            request().refuse(&mut self.cx.outputs);
        }
        true
    }

    /// Takes the requests that were held back, if all inherited frames are committed.
    pub(crate) fn take_deferred(&mut self) -> Vec<DeferredRequest> {
        let is_ready = !self.must_defer();
        self.state
            .as_owner_mut()
            .filter(|_| is_ready)
            .map(|owner_state| std::mem::take(&mut owner_state.deferred))
            .unwrap_or_default()
    }
}

impl DeferredRequest {
    /// Replies that this node cannot serve the request.
    pub(crate) fn refuse(self, outputs: &mut Outputs) {
        match self {
            // No reply is needed: the subscriber retries.
            DeferredRequest::Subscribe(..) => {}
            DeferredRequest::Local(_, requester) => requester.refuse(outputs),
            DeferredRequest::Read(request, ..) => Requester::Peer(request).refuse(outputs),
        }
    }
}
