//! The state of one recovery in progress: its claim, the rooms that it waits for, and the messages to replay.
//!
//! Invariant: the missed messages are bounded in number and bytes, and those that arrive meanwhile in bytes.

use std::{sync::Arc, time::Duration};

use bytestring::ByteString;
use mesh::{
    slot::{History, Position},
    wire::message::Frame,
};

use super::{Fence, MISSED_BYTES_MAX, MISSED_MAX, Record, RejoinPlan, StoredRecord, choose, decide::plan};
use crate::{
    auth::identity::Identity,
    metrics::RecoveryResult,
    policy::refusal::Refused,
    shard::{
        handler::OnConnect,
        room::{QueuedMessage, RoomId},
    },
};

/// Maximum attempts to read a session's record.
const READS_MAX: u32 = 20;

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
    token: Option<String>,
    /// The position of this attempt's claim in the internal room that stores the session's records.
    claim: Option<Position>,
    reads: u32,
    /// The number of the session's rooms that have not yet been rejoined or refused.
    left: usize,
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
    pub(crate) fn new(connect: PendingConnect, fallback_id: ByteString, token: Option<String>) -> RecoveryAttempt {
        let (missed, held, removed) = Default::default();
        RecoveryAttempt {
            connect,
            fallback_id,
            token,
            claim: None,
            reads: 0,
            left: 0,
            missed,
            held,
            held_bytes: 0,
            removed,
        }
    }

    /// The identity with which the client was admitted.
    pub(crate) fn identity(&self) -> &Identity {
        &self.connect.identity
    }

    pub(crate) fn set_claim(&mut self, claim: Position) {
        self.claim = Some(claim);
    }

    /// Counts a read of the record. Returns `false` if there have been too many.
    pub(crate) fn begin_read(&mut self) -> bool {
        self.reads += 1;
        self.reads <= READS_MAX
    }

    /// Decides from the session's records whether the client can recover it. Returns the offset of the claim, the
    /// record and the rooms to rejoin.
    ///
    /// The caller calls `count_room` for each room, and once more when it has started all rejoins.
    pub(crate) fn decide(
        &mut self,
        namespace: &str,
        records: &History,
        window: Duration,
    ) -> Result<(u64, Record, Vec<RejoinPlan>), RecoveryResult> {
        let claim = self.claim.ok_or(RecoveryResult::Unknown)?;
        let record = choose(&StoredRecord::all(records, claim)?, claim.n, window)?;
        let (user, own) = (self.identity().name(), self.identity().room());
        let plans = plan(namespace, &record, user, own.as_deref(), self.token.as_deref())?;
        self.left = plans.len() + 1;
        Ok((claim.n, record, plans))
    }

    /// Adds the missed messages of a room that the session joined at `fence`. Fails unless they are provably all.
    pub(crate) fn add_missed(
        &mut self,
        room: RoomId,
        fence: Option<Fence>,
        history: History,
    ) -> Result<(), RecoveryResult> {
        if history.recovered != Some(true) {
            let same = fence.is_some_and(|fence| fence.lineage == history.lineage);
            return Err(if same { RecoveryResult::NotRetained } else { RecoveryResult::Lineage });
        }
        self.missed.push((room, history.frames));
        let missed = self.missed.iter().flat_map(|(_, frames)| frames);
        let (count, bytes) = missed.fold((0, 0), |(count, bytes), frame| (count + 1, bytes + frame.payload.len()));
        if count > MISSED_MAX || bytes > MISSED_BYTES_MAX { Err(RecoveryResult::TooMuch) } else { Ok(()) }
    }

    /// Notes a room that the client may no longer join.
    pub(crate) fn remove_room(&mut self, room: &str, why: Refused) {
        self.removed.push((room.to_owned(), why));
    }

    /// Counts a room that was rejoined or refused. Returns whether it was the last.
    pub(crate) fn count_room(&mut self) -> bool {
        self.left = self.left.saturating_sub(1);
        self.left == 0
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
