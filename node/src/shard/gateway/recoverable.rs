//! Starts the recoverable sessions of the built-in rooms, and handles the replies and timers of all sessions' records.
//!
//! Invariant: a client of the built-in rooms gets a private id only when its record is replicated. If the first write
//! fails, it gets none.

use std::time::Instant;

use mesh::{
    slot::{Answer, Position},
    wire::message::Refusal,
};

use super::{Gateway, outgoing::Task};
use crate::shard::{
    recovery::{self, Claimant, Mode, Operation, PendingConnect, Phase, RecoveryAttempt, Session, SessionId, Timer},
    socket_ref::SocketRef,
    workers::sockets::tracker::Tracker,
};

impl Gateway {
    /// Starts a new recoverable session for a socket by writing its first record.
    pub(super) fn begin_session(&mut self, socket_ref: &SocketRef, connect: PendingConnect, now: Instant) {
        let mut random = [0; 16];
        if getrandom::fill(&mut random).is_err() {
            return self.accept_socket(socket_ref, None, connect, now);
        }
        let id = SessionId::new(&recovery::pid(random));
        let credentials = self.clients.credentials(socket_ref.key, connect.auth.as_deref()).hash_for(id.pid());
        let Some(socket) = self.clients.socket_mut(socket_ref) else { return };
        socket.recovery = Some(Box::new(Session::new(id, Some(credentials), Phase::Opening(Box::new(connect)))));
        self.records().rewrite(socket_ref, now);
    }

    /// Starts the task that recovers the session `pid` for a socket.
    pub(super) fn begin_recovery(
        &mut self,
        socket_ref: SocketRef,
        connect: PendingConnect,
        pid: String,
        token: Option<String>,
    ) {
        let credentials = self.clients.credentials(socket_ref.key, connect.auth.as_deref()).hash_for(&pid);
        let mode = Mode::BuiltIn { user: connect.identity.name().map(str::to_owned) };
        let phase = Phase::Recovering(Box::new(RecoveryAttempt::new(connect, socket_ref.socket.clone())));
        let Some(socket) = self.clients.socket_mut(&socket_ref) else { return };
        socket.recovery = Some(Box::new(Session::new(SessionId::new(&pid), Some(credentials), phase)));
        let window = self.env.settings.policy.recovery_window(&socket_ref.namespace);
        self.outgoing.spawn(Task::Recover(Claimant { socket: socket_ref, pid, token, window, credentials, mode }));
    }

    pub(super) fn handle_record_timer(&mut self, socket_ref: &SocketRef, due: Timer, now: Instant) {
        match due {
            Timer::Renew => {
                Tracker::new(self, now).prepare_renewal(socket_ref);
                self.records().renew(socket_ref, now);
            }
            Timer::Checkpoint => Tracker::new(self, now).renew(socket_ref),
            Timer::Retry => self.records().write(socket_ref, now),
        }
    }

    /// Handles a slot's reply to the write of a session's record.
    pub(super) fn handle_written(&mut self, socket_ref: &SocketRef, result: Result<Position, Refusal>, now: Instant) {
        let Some(session) = self.clients.recovery_mut(socket_ref) else { return };
        let written = session.end_write(result.is_ok());
        match (&session.phase, &result) {
            (Phase::Opening(_), _) => return self.finish_opening(socket_ref, result.is_ok(), now),
            // The write was that of an earlier socket of this connection with the same id.
            (Phase::Recovering(_), _) => return,
            (Phase::Live, Ok(_)) => self.records().write(socket_ref, now),
            (Phase::Live, Err(why)) => {
                tracing::debug!(?why, "failed to write a session's recovery record");
                self.records().retry_later(socket_ref, now);
            }
        }
        self.release_waiting(socket_ref, result.map(|_| written), now);
    }

    /// Resumes the requests that waited for the session's record to be written, up to version `written`. If the write
    /// failed, resumes all of them and fails the joins.
    pub(super) fn release_waiting(&mut self, socket_ref: &SocketRef, written: Result<u64, Refusal>, now: Instant) {
        for act in self.schedule.take_waiting(socket_ref, written.unwrap_or(u64::MAX)) {
            match (act, written) {
                (Operation::Join { room, entry, ask }, Ok(_)) => self.send_join(socket_ref, &room, entry, ask, now),
                (Operation::Join { ask, .. }, Err(why)) => self.handle_reply(ask.token, Answer::Joined(Err(why))),
                (Operation::Resolve { token }, _) => self.pending.set_ready(token),
            }
        }
    }

    fn finish_opening(&mut self, socket_ref: &SocketRef, is_written: bool, now: Instant) {
        let Some(socket) = self.clients.socket_mut(socket_ref) else { return };
        let Some(mut session) = socket.recovery.take() else { return };
        let Phase::Opening(connect) = std::mem::replace(&mut session.phase, Phase::Live) else { return };
        if !is_written {
            return self.accept_socket(socket_ref, None, *connect, now);
        }
        let id = session.id.clone();
        socket.recovery = Some(session);
        self.records().activate(socket_ref, now);
        self.accept_socket(socket_ref, Some(id.pid()), *connect, now);
    }
}
