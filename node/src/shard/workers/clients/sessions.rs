//! The recoverable sessions (connection state recovery) that the cluster holds for the workers' sockets.
//!
//! They are stored and recovered like the sessions of built-in rooms. In addition, each session's record has a `Trail`:
//! how far the session has got in each worker's operations. A recovery replays the rest from the nodes' journals.
//!
//! | Module | Job |
//! |---|---|
//! | `progress` | How much of each worker's stream of operations this shard has received |
//! | `connects` | The CONNECTs that await their worker's reply |
//! | `attempt`, `attempts` | One recovery, and those that are in progress |
//! | `tracked` | The checkpoints of a connected socket |
//! | `announcements` | The changes to sessions that no other node has confirmed yet |
//!
//! These types only make decisions. The modules `restorer` and `tracker` carry them out.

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
    /// Whether the session is certainly lost. False if the cluster does not know the session, but a worker created it
    /// and may still have it in memory.
    pub(crate) is_final: bool,
    pub(crate) last_record: Kind,
}

/// What to do when the application's middleware refuses a CONNECT.
#[derive(Debug)]
pub(crate) enum Refusal {
    /// Pass the refusal to the client.
    Forward,
    /// Close the connection instead, so that the client retries. The middleware has just accepted the same CONNECT
    /// while verifying a recovery, so the refusal may only mean that its credentials are single-use. The session of the
    /// given socket is ended too, so that the next CONNECT passes through the middleware only once.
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

    /// Wakes the session recoveries that were waiting for this shard to apply more of the workers' operations. Given
    /// how far the shard has received those, `applied` returns how far it has applied them in one recovery's rooms.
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
