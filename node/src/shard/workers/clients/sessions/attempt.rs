//! One recovery, from the client's CONNECT to the worker's reply.
//!
//! An attempt may have its client verified, then takes the session, and then offers it to the worker.

use std::{collections::BTreeMap, sync::Arc};

use bytestring::ByteString;
use mesh::{room::RoomKey, wire::message::Frame};
use protocol::socketio::Encoded;
use tokio::sync::oneshot;

use crate::{
    metrics::RecoveryResult,
    shard::{
        message::reply,
        recovery::{
            CANCELLED, Claimant, Kind, MISSED_BYTES_MAX, Phase, Positions, Record, Session, SessionId, is_workers_pid,
            missed::{ClaimedSession, Replay},
        },
        socket_ref::SocketRef,
    },
    worker::{
        event::Restore,
        journal::{Excerpt, Journal},
    },
};

/// A session that an attempt holds.
pub(crate) struct Taken {
    pub(crate) id: SessionId,
    pub(crate) session: ClaimedSession,
    /// The excerpts of other nodes that the replay needs.
    pub(crate) remote: Vec<Excerpt>,
}

/// The socket to create for an attempt that its worker has admitted.
pub(crate) struct Admitted {
    /// With the id that the session has had.
    pub(crate) socket: SocketRef,
    pub(crate) session: Session,
    /// The rooms with which the socket was sent to the worker.
    pub(crate) offered: Vec<ByteString>,
}

/// Whether the worker's middleware has run for this CONNECT only to find its user.
#[derive(Default)]
enum Verification {
    #[default]
    None,
    Pending(oneshot::Sender<Option<ByteString>>),
    Done,
}

pub(crate) struct Attempt {
    claimant: Claimant,
    connect: Encoded,
    verification: Verification,
    taken: Option<Taken>,
    offered: Vec<ByteString>,
    /// The stored messages of each watched room, by offset.
    frames: BTreeMap<RoomKey, BTreeMap<u64, Arc<Frame>>>,
    bytes: usize,
    failure: Option<RecoveryResult>,
}

/// The client.
impl Attempt {
    pub(super) fn new(claimant: Claimant, connect: Encoded) -> Attempt {
        let (verification, taken, offered, frames, bytes, failure) = Default::default();
        Attempt { claimant, connect, verification, taken, offered, frames, bytes, failure }
    }

    /// The reservation for the client's CONNECT.
    pub(crate) fn socket(&self) -> &SocketRef {
        &self.claimant.socket
    }

    pub(crate) fn connect(&self) -> &Encoded {
        &self.connect
    }

    /// Returns the CONNECT for the worker's middleware. `to` receives the user that it finds.
    pub(crate) fn verify(&mut self, to: oneshot::Sender<Option<ByteString>>) -> &Encoded {
        self.verification = Verification::Pending(to);
        &self.connect
    }

    pub(crate) fn handle_verified(&mut self, user: Option<ByteString>) {
        match std::mem::replace(&mut self.verification, Verification::Done) {
            Verification::Pending(to) => reply(to, user),
            unchanged @ (Verification::None | Verification::Done) => self.verification = unchanged,
        }
    }

    pub(super) fn is_verified(&self) -> bool {
        matches!(self.verification, Verification::Done)
    }

    /// Whether the requested session began in a worker's memory, where it may still be.
    pub(super) fn began_at_worker(&self) -> bool {
        is_workers_pid(&self.claimant.pid)
    }
}

/// The session.
impl Attempt {
    pub(crate) fn take(&mut self, taken: Taken) {
        self.taken = Some(taken);
    }

    pub(crate) fn has_session(&self) -> bool {
        self.taken.is_some()
    }

    /// The socket id of the session that it holds.
    pub(crate) fn session_socket(&self) -> Option<&str> {
        self.taken.as_ref().map(|taken| &*taken.session.query().socket)
    }

    /// Whether it holds the session of this socket under a claim before `claim`.
    pub(super) fn holds(&self, socket: &str, claim: u64) -> bool {
        self.taken.as_ref().is_some_and(|it| it.session.query().socket == socket && it.session.claim() < claim)
    }

    /// What the session has missed on a shard that has applied the workers' operations up to `applied`, and each
    /// room's messages before the offset that `first_live` gives for it.
    pub(crate) fn replay(
        &self,
        journal: &Journal,
        applied: &Positions,
        first_live: impl Fn(&RoomKey) -> Option<u64>,
    ) -> Result<Replay, RecoveryResult> {
        let Taken { session: claimed, remote, .. } = self.taken.as_ref().ok_or(CANCELLED)?;
        let local = journal.excerpt(claimed.query()).ok_or(RecoveryResult::TooMuch)?;
        let entries = claimed.prove([&local].into_iter().chain(remote))?;
        // The journal is ahead of the shard.
        let unfinished =
            local.spans.iter().filter(|span| span.ended_us.is_none() || applied.of(span.source) < span.upto);
        let limit = unfinished.map(|span| (span.source, applied.of(span.source))).collect();
        let replay = Replay::of(claimed, &entries, &self.frames(first_live)?, &limit)?;
        let is_watched = |name: &String| self.watches(&RoomKey::new(&claimed.query().namespace, name));
        if replay.visited.keys().all(is_watched) { Ok(replay) } else { Err(RecoveryResult::Unfenced) }
    }

    /// Returns the frame that offers the session to the worker. `rooms` gives its rooms for the socket's id.
    pub(crate) fn offer<'a>(
        &'a mut self,
        replay: &'a Replay,
        rooms: impl FnOnce(&str) -> Vec<ByteString>,
    ) -> Option<Restore<'a>> {
        let claimed = &self.taken.as_ref()?.session;
        let (namespace, socket, state) =
            (&self.claimant.socket.namespace, &claimed.query().socket, replay.trail.state());
        self.offered = rooms(socket);
        Some(Restore { namespace, socket, claim: claimed.claim(), rooms: &self.offered, state, connect: &self.connect })
    }

    pub(crate) fn handle_admit(&mut self) -> Option<Admitted> {
        let Taken { id, session: claimed, .. } = self.taken.as_ref()?;
        let socket = SocketRef { socket: claimed.query().socket.as_str().into(), ..self.socket().clone() };
        let mut session = Session::new(id.clone(), Some(self.claimant.credentials), Phase::Live);
        (session.claim, session.recovered) = (claimed.claim(), true);
        Some(Admitted { socket, session, offered: std::mem::take(&mut self.offered) })
    }

    /// The record with which an attempt gives up the session that it holds.
    pub(crate) fn last_record(&self, kind: Kind) -> Option<(&SessionId, Record)> {
        self.taken.as_ref().map(|taken| (&taken.id, taken.session.to_record(kind)))
    }
}

/// The watched rooms.
impl Attempt {
    pub(super) fn watch(&mut self, room: RoomKey) {
        self.frames.insert(room, BTreeMap::new());
    }

    pub(crate) fn rooms(&self) -> impl Iterator<Item = &RoomKey> {
        self.frames.keys()
    }

    pub(crate) fn watches(&self, room: &RoomKey) -> bool {
        self.frames.contains_key(room)
    }

    pub(super) fn add(&mut self, frame: &Arc<Frame>) {
        self.bytes += size_of::<Frame>() + frame.payload.len();
        // The client's own messages are among them, and do not count as missed.
        if self.bytes > 2 * MISSED_BYTES_MAX {
            self.failure = Some(RecoveryResult::TooMuch);
        } else if let Some(frames) = self.frames.get_mut(&frame.room) {
            frames.insert(frame.n, frame.clone());
        }
    }

    pub(super) fn note_gap(&mut self) {
        self.failure = Some(RecoveryResult::Lineage);
    }

    fn frames(&self, first_live: impl Fn(&RoomKey) -> Option<u64>) -> Result<Vec<Vec<Arc<Frame>>>, RecoveryResult> {
        let past = |(room, frames): (&RoomKey, &BTreeMap<u64, Arc<Frame>>)| {
            frames.range(..first_live(room).unwrap_or(u64::MAX)).map(|(_, frame)| frame.clone()).collect()
        };
        self.failure.map_or_else(|| Ok(self.frames.iter().map(past).collect()), Err)
    }
}
