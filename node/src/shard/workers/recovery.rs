//! The sessions that the cluster holds for the workers' sockets.
//!
//! They use the records, claims, tokens and fan-out of built-in rooms. In addition, a record has a trail through the
//! workers' operations, which the nodes' journals hold.
//!
//! | Module | Job |
//! |---|---|
//! | `progress` | How far this shard is in each worker's operations |
//! | `attempts` | The recoveries in progress |

mod attempts;
mod progress;

pub(crate) use self::attempts::Claimant;
pub(super) use self::attempts::{Attempt, Attempts};
use self::progress::Received;
use crate::shard::socket_ref::SocketRef;

/// A shard's state for the workers' sessions.
#[derive(Default)]
pub(super) struct Sessions {
    pub(super) received: Received,
    pub(super) attempts: Attempts,
    /// The sockets whose records have changed in this turn.
    unwritten: Vec<SocketRef>,
}

impl Sessions {
    pub(super) fn mark_unwritten(&mut self, socket: SocketRef) {
        self.unwritten.push(socket);
    }

    pub(super) fn take_unwritten(&mut self) -> Vec<SocketRef> {
        std::mem::take(&mut self.unwritten)
    }

    pub(super) fn has_unwritten(&self) -> bool {
        !self.unwritten.is_empty()
    }
}
