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

use super::pending::Asker;
use crate::{
    NodeId,
    room::RoomKey,
    slot::{context::Outputs, log::Range, replication::Owner},
};

/// The most deferred requests per slot.
const EARLY_MAX: usize = 4_096;

/// A request that waits until the new owner has committed its inherited frames.
#[derive(Debug)]
pub(crate) enum Early {
    /// Another node subscribes to the room.
    Interest(NodeId, RoomKey),
    /// A local join or history request.
    Asked(RoomKey, Asker),
    /// A history request from another node, with the driver's id for it.
    Read(u64, RoomKey, Range),
}

impl Owner<'_> {
    /// Whether this owner has yet to commit frames that an earlier owner may have committed.
    fn has_uncommitted_inherited(&self) -> bool {
        self.state.lead().is_some_and(|lead| self.log.shown < lead.base)
    }

    /// Holds back a request while inherited frames are uncommitted, and returns whether it did. A full queue refuses
    /// the request.
    pub(super) fn defer(&mut self, request: impl FnOnce() -> Early) -> bool {
        let inherits = self.has_uncommitted_inherited();
        let Some(lead) = self.state.lead_mut().filter(|_| inherits) else { return false };
        if lead.early.len() < EARLY_MAX {
            lead.early.push(request());
        } else {
            request().refuse(&mut self.cx.outputs);
        }
        true
    }

    /// Takes the requests that were held back, if all inherited frames are committed.
    pub(crate) fn take_deferred(&mut self) -> Vec<Early> {
        let is_ready = !self.has_uncommitted_inherited();
        self.state.lead_mut().filter(|_| is_ready).map(|lead| std::mem::take(&mut lead.early)).unwrap_or_default()
    }
}

impl Early {
    /// Replies that this node cannot serve the request.
    pub(crate) fn refuse(self, outputs: &mut Outputs) {
        match self {
            // The subscriber retries.
            Early::Interest(..) => {}
            Early::Asked(_, asker) => asker.refuse(outputs),
            Early::Read(request, ..) => Asker::Peer(request).refuse(outputs),
        }
    }
}
