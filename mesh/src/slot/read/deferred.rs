//! Questions to a new owner that has not shown again what its predecessor may have shown: they wait, a round trip long.
//!
//! Who was shown a frame must not be told of a room that ends before it: he would be given it again as something new.
//!
//! Invariants: nothing is answered out of a room before all that may have been shown in an earlier term was shown in this
//! one; what waits is bounded, and is asked anew where the slot changes hands.

use super::pending::Asker;
use crate::{
    NodeId,
    room::RoomKey,
    slot::{context::Outputs, log::Range, replication::Owner},
};

/// Questions of one slot that may wait.
const EARLY_MAX: usize = 4_096;

/// A question that came early.
#[derive(Debug)]
pub(crate) enum Early {
    /// A node has members of the room.
    Interest(NodeId, RoomKey),
    /// Somebody of this node joins or reads.
    Asked(RoomKey, Asker),
    /// Another node reads, by the driver's name for its request.
    Read(u64, RoomKey, Range),
}

impl Owner<'_> {
    /// Whether frames that may have been shown by an earlier owner were not shown by this one yet.
    fn inherits(&self) -> bool {
        self.seat.lead().is_some_and(|lead| self.book.shown < lead.base)
    }

    /// Holds back a request while inherited frames are uncommitted, and returns whether it did. A full queue refuses the request.
    pub(super) fn defer(&mut self, request: impl FnOnce() -> Early) -> bool {
        let inherits = self.inherits();
        let Some(lead) = self.seat.lead_mut().filter(|_| inherits) else { return false };
        if lead.early.len() < EARLY_MAX {
            lead.early.push(request());
        } else {
            request().refuse(&mut self.cx.outputs);
        }
        true
    }

    /// Takes the requests that were held back, if all inherited frames are committed.
    pub(crate) fn take_deferred(&mut self) -> Vec<Early> {
        let is_ready = !self.inherits();
        self.seat.lead_mut().filter(|_| is_ready).map(|lead| std::mem::take(&mut lead.early)).unwrap_or_default()
    }
}

impl Early {
    /// Replies that this node cannot serve the request.
    pub(crate) fn refuse(self, outputs: &mut Outputs) {
        match self {
            // It is said again.
            Early::Interest(..) => {}
            Early::Asked(_, asker) => asker.refuse(outputs),
            Early::Read(request, ..) => Asker::Peer(request).refuse(outputs),
        }
    }
}
