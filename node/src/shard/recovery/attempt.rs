//! The messages that a recovering socket of the built-in rooms has missed, and those that arrive meanwhile.
//!
//! Invariant: the missed messages are bounded in number and bytes, and those that arrive meanwhile in bytes.

use std::sync::Arc;

use bytestring::ByteString;
use mesh::{slot::Position, wire::message::Frame};

use super::{MISSED_BYTES_MAX, MISSED_MAX};
use crate::{
    auth::identity::Identity,
    metrics::RecoveryResult,
    policy::refusal::Refused,
    shard::{
        handler::OnConnect,
        room::{QueuedMessage, RoomId},
    },
};

/// The data of an admitted CONNECT, retained until the reply can be sent.
pub(crate) struct PendingConnect {
    pub(crate) identity: Identity,
    pub(crate) auth: Option<String>,
    pub(crate) on_connect: Option<OnConnect>,
}

/// The state of a recovery in progress.
pub(crate) struct RecoveryAttempt {
    connect: PendingConnect,
    /// The socket id to use if the recovery fails.
    fallback_id: ByteString,
    missed: Vec<(RoomId, Vec<Arc<Frame>>)>,
    /// Messages that arrived in the session's rooms during the recovery.
    held: Vec<(RoomId, QueuedMessage)>,
    held_bytes: usize,
    removed: Vec<(String, Refused)>,
}

/// What a recovered client receives after the reply to its CONNECT.
pub(crate) struct Backlog {
    /// The missed messages, then those that arrived during the recovery. The two parts may overlap.
    pub(crate) messages: Vec<(RoomId, QueuedMessage)>,
    /// Rooms that the client may no longer join, each with the reason.
    pub(crate) removed: Vec<(String, Refused)>,
}

impl RecoveryAttempt {
    pub(crate) fn new(connect: PendingConnect, fallback_id: ByteString) -> RecoveryAttempt {
        let (missed, held, removed) = Default::default();
        RecoveryAttempt { connect, fallback_id, missed, held, held_bytes: 0, removed }
    }

    pub(crate) fn fallback_id(&self) -> &ByteString {
        &self.fallback_id
    }

    /// The identity with which the client was admitted.
    pub(crate) fn identity(&self) -> &Identity {
        &self.connect.identity
    }

    /// Adds the missed messages of a room.
    pub(crate) fn add_missed(&mut self, room: RoomId, frames: Vec<Arc<Frame>>) -> Result<(), RecoveryResult> {
        self.missed.push((room, frames));
        let missed = self.missed.iter().flat_map(|(_, frames)| frames);
        let (count, bytes) = missed.fold((0, 0), |(count, bytes), frame| (count + 1, bytes + frame.payload.len()));
        if count > MISSED_MAX || bytes > MISSED_BYTES_MAX { Err(RecoveryResult::TooMuch) } else { Ok(()) }
    }

    /// Notes a room that the client may no longer join.
    pub(crate) fn remove_room(&mut self, room: &str, why: Refused) {
        self.removed.push((room.to_owned(), why));
    }

    /// Buffers a message that arrived during the recovery. Beyond `MISSED_BYTES_MAX` the recovery will fail, so the
    /// message is only counted.
    pub(crate) fn hold(&mut self, room: RoomId, message: &QueuedMessage) {
        self.held_bytes += message.payload.len();
        if self.held_bytes <= MISSED_BYTES_MAX {
            self.held.push((room, message.clone()));
        }
    }

    /// Whether `hold` has dropped a message.
    pub(crate) fn has_overflowed(&self) -> bool {
        self.held_bytes > MISSED_BYTES_MAX
    }

    pub(crate) fn rejoined_rooms(&self) -> usize {
        self.missed.len()
    }

    /// Ends a successful recovery.
    pub(crate) fn finish(self) -> (PendingConnect, Backlog) {
        let mut messages = merged(self.missed);
        messages.extend(self.held);
        (self.connect, Backlog { messages, removed: self.removed })
    }

    /// Ends a failed recovery. Returns the CONNECT, and the socket id for its new session.
    pub(crate) fn abandon(self) -> (PendingConnect, ByteString) {
        (self.connect, self.fallback_id)
    }
}

/// Merges the missed frames of several rooms by time, keeping each room's order. Broadcasts that expect an ack are not
/// among them, since nothing waits for those acks any more.
fn merged(missed: Vec<(RoomId, Vec<Arc<Frame>>)>) -> Vec<(RoomId, QueuedMessage)> {
    let mut rooms: Vec<(RoomId, std::iter::Peekable<std::vec::IntoIter<Arc<Frame>>>)> =
        missed.into_iter().map(|(id, frames)| (id, frames.into_iter().peekable())).collect();
    let mut all = Vec::new();
    loop {
        let heads = rooms.iter_mut().enumerate().filter_map(|(at, (_, frames))| Some((frames.peek()?.time_ms, at)));
        let Some((_, at)) = heads.min() else { return all };
        let (id, frames) = &mut rooms[at];
        if let Some(frame) = frames.next().filter(|frame| !frame.is_removed()) {
            let stamp = Position { lineage: frame.lineage, n: frame.n };
            let message = QueuedMessage {
                at: Some(stamp),
                payload: frame.payload.clone(),
                except: frame.except.clone(),
                ..QueuedMessage::default()
            };
            all.push((*id, message));
        }
    }
}
