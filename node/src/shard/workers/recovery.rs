//! The sessions that the cluster holds for the workers' sockets.
//!
//! They use the records, claims, tokens and fan-out of built-in rooms. In addition, a record has a trail through the
//! workers' operations, which the nodes' journals hold.
//!
//! | Module | Job |
//! |---|---|
//! | `progress` | How far this shard is in each worker's operations |
//! | `connects` | The CONNECTs that await their worker's reply |
//! | `attempts` | The recoveries in progress |

mod attempts;
mod connects;
mod progress;

use std::time::Instant;

use tokio::sync::oneshot;

pub(crate) use self::attempts::Taken;
pub(super) use self::attempts::{Attempt, Attempts};
use self::{connects::Connects, progress::Received};
use crate::{formats::positions::Positions, shard::socket_ref::SocketRef, worker::room_index::Wildcard};

/// An attempt that waits until this shard has applied the workers' operations up to `positions`.
pub(super) struct Waiter {
    pub(super) socket: SocketRef,
    pub(super) positions: Positions,
    pub(super) done: oneshot::Sender<()>,
    /// Makes every operation wake the shard.
    pub(super) _wildcard: Wildcard,
}

/// A shard's state for the workers' sessions.
#[derive(Default)]
pub(crate) struct Sessions {
    pub(super) received: Received,
    pub(super) attempts: Attempts,
    pub(super) connects: Connects,
    /// The sockets whose records have changed in this turn.
    unwritten: Vec<SocketRef>,
    waiters: Vec<Waiter>,
}

impl Sessions {
    /// The state of a shard whose node has applied the workers' operations up to `positions` in its previous process.
    pub(super) fn after(positions: &Positions, now: Instant) -> Sessions {
        let mut sessions = Sessions::default();
        for (source, position) in positions.iter() {
            sessions.received.advance(source, position);
            sessions.received.unlink(source, now);
        }
        sessions
    }

    pub(super) fn add_waiter(&mut self, waiter: Waiter) {
        self.waiters.push(waiter);
    }

    pub(super) fn take_waiters(&mut self) -> Vec<Waiter> {
        std::mem::take(&mut self.waiters)
    }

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
