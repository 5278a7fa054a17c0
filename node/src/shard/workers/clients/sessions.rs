//! The recoverable sessions (connection state recovery) that the cluster holds for the workers' sockets.
//!
//! They use the records, claims, tokens and fan-out of built-in rooms. In addition, a record has a `Trail`: the
//! session's positions in the workers' operations, which the nodes' journals hold.
//!
//! | Module | Job |
//! |---|---|
//! | `progress` | How far this shard is in each worker's operations |
//! | `connects` | The CONNECTs that await their worker's reply |
//! | `attempt`, `attempts` | One recovery, and those that are in progress |
//! | `tracked` | The checkpoints of a connected socket |
//! | `announcements` | The changes that no other node has confirmed yet |
//!
//! These types make the decisions, and `restorer` and `tracker` carry them out.

mod announcements;
mod attempt;
mod attempts;
mod connects;
mod progress;
#[cfg(test)]
mod tests;
mod tracked;

use std::time::Instant;

use protocol::socketio::Encoded;
use tokio::sync::oneshot;

pub(crate) use self::attempt::Taken;
use self::{announcements::Announcements, attempts::Attempts, connects::Connects, progress::Received};
pub(crate) use self::{
    attempt::{Admitted, Attempt},
    progress::Missing,
    tracked::{RoomState, Tracked},
};
use crate::{
    formats::{conn_key::ConnKey, positions::Positions},
    metrics::RecoveryResult,
    shard::{
        recovery::{Claimant, Kind},
        socket_ref::SocketRef,
    },
    worker::room_index::Wildcard,
};

/// How to end a failed attempt to recover a session.
#[derive(Debug, PartialEq, Eq)]
pub(crate) struct Failure {
    /// False if the workers may still hold the session.
    pub(crate) is_final: bool,
    pub(crate) last_record: Kind,
}

/// What to do when the application's middleware refuses a CONNECT.
#[derive(Debug)]
pub(crate) enum Refusal {
    /// Pass the refusal to the client.
    Forward,
    /// The middleware has just accepted the same CONNECT during a recovery, so its credentials may be single-use. Close
    /// the connection, and end the session that this socket was recovering. The client's next CONNECT then finds no
    /// session, and passes through the middleware only once.
    Reconnect(Option<SocketRef>),
}

/// A session recovery that waits until this shard has applied the workers' operations up to `positions`.
pub(crate) struct Waiter {
    pub(crate) socket: SocketRef,
    pub(crate) positions: Positions,
    pub(crate) done: oneshot::Sender<()>,
    /// Subscribes this shard to all operations of the workers, so that each one wakes it.
    pub(crate) _wildcard: Wildcard,
}

/// A shard's state for connection state recovery of the workers' sockets.
#[derive(Default)]
pub(crate) struct Sessions {
    pub(crate) received: Received,
    pub(crate) attempts: Attempts,
    pub(crate) connects: Connects,
    pub(crate) announcements: Announcements,
    /// The sockets whose session records have changed in this iteration of the event loop, and must still be written.
    unwritten: Vec<SocketRef>,
    waiters: Vec<Waiter>,
}

impl Sessions {
    /// The initial state after a restart of the node, whose previous process had applied the workers' operations up to
    /// `positions`.
    pub(crate) fn after(positions: &Positions, now: Instant) -> Sessions {
        let mut sessions = Sessions::default();
        for (source, position) in positions.iter() {
            sessions.received.advance(source, position);
            sessions.received.unlink(source, now);
        }
        sessions
    }

    /// Begins an attempt to recover a session. Returns false if the client has requested too many that do not exist.
    pub(crate) fn begin(&mut self, claimant: &Claimant, connect: &Encoded) -> bool {
        let may_begin = self.connects.may_look_up(claimant.socket.key);
        if may_begin {
            self.attempts.insert(Attempt::new(claimant.clone(), connect.clone()));
        }
        may_begin
    }

    pub(crate) fn add_waiter(&mut self, waiter: Waiter) {
        self.waiters.push(waiter);
    }

    /// Wakes the recoveries for which this shard has now applied enough of the workers' operations. `applied` maps the
    /// positions that the shard has received to those that it has applied in one recovery's rooms.
    pub(crate) fn wake_caught_up(&mut self, applied: impl Fn(&Positions, &Attempt) -> Positions) {
        for waiter in std::mem::take(&mut self.waiters) {
            self.received.refresh();
            let Some(attempt) = self.attempts.get(&waiter.socket) else { continue };
            if self.received.has_reached(&applied(&self.received.all(), attempt), &waiter.positions) {
                _ = waiter.done.send(());
            } else {
                self.waiters.push(waiter);
            }
        }
    }

    pub(crate) fn handle_failure(&mut self, socket: &SocketRef, why: RecoveryResult) -> Failure {
        let (attempt, is_unknown) = (self.attempts.get(socket), why == RecoveryResult::Unknown);
        let is_verified = why != RecoveryResult::OtherUser && attempt.is_some_and(Attempt::is_verified);
        if is_unknown {
            self.connects.note_unknown(socket);
        }
        if is_verified {
            self.connects.note_verified(socket);
        }
        Failure {
            is_final: !(is_unknown && attempt.is_some_and(Attempt::began_at_worker)),
            last_record: if is_verified { Kind::Ended } else { Kind::Away },
        }
    }

    pub(crate) fn handle_refusal(&self, key: ConnKey, namespace: &str) -> Refusal {
        let verified = self.attempts.in_namespace(key, namespace).filter(|it| it.has_session() && it.is_verified());
        if verified.is_some() || self.connects.has_verified(key) {
            Refusal::Reconnect(verified.map(|attempt| attempt.socket().clone()))
        } else {
            Refusal::Forward
        }
    }

    pub(crate) fn mark_unwritten(&mut self, socket: SocketRef) {
        self.unwritten.push(socket);
    }

    pub(crate) fn take_unwritten(&mut self) -> Vec<SocketRef> {
        std::mem::take(&mut self.unwritten)
    }

    pub(crate) fn has_unwritten(&self) -> bool {
        !self.unwritten.is_empty() || self.announcements.is_due()
    }
}
