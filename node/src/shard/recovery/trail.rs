//! What the record of a worker's session holds beyond its rooms: where it stood in each worker's operations whenever
//! those rooms changed.
//!
//! Nothing is recorded per event. The client's token gives the last event that it has from each worker, and the trail
//! gives the rooms that the socket was in for each later one.

use bytes::Bytes;
use mesh::room::RoomKey;
use serde::{Deserialize, Serialize};

use super::record::Fence;
use crate::{
    formats::{
        base64_bytes,
        positions::{Positions, room_hash},
    },
    policy::recovery::RECORD_TTL,
    runtime::clock,
    worker::{journal::Park, route::RouteKey},
};

/// The most checkpoints of a trail. A client that lacks events from before the oldest does not recover.
const CHECKPOINTS_MAX: usize = 32;
/// One mark for the disconnect, and two renewals, of which the client may lack the messages before the later one.
const ROOM_MARKS_MAX: usize = 3;
/// Joins that follow each other within this time, with no operation in between, share a checkpoint.
const SHARE_US: u64 = 10_000;

/// The key that shows that a token was issued after the cluster had adopted its session.
const ADOPTED: u64 = 1;
/// The key in a token for the time of a change that the session's node could not announce to any other.
pub(crate) const CHANGED: u64 = 2;

/// The key in a token for a worker's messages to a history room that reached the client outside the worker's order.
pub(crate) fn unordered_key(room: &RoomKey, source: u64) -> u64 {
    room_hash(room, source)
}

/// The key in a token that counts how often a room's events have waited for a replay, and have then all been sent.
pub(crate) fn withheld_key(room: &RoomKey) -> u64 {
    room_hash(room, u64::MAX)
}

/// A moment in the life of a session.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub(crate) struct Checkpoint {
    pub(crate) time_us: u64,
    /// The socket's worker from here on.
    pub(crate) owner: u64,
    /// For each worker, the position up to which its operations had been applied to the socket.
    pub(crate) applied: Positions,
    /// For each worker, the last event that had been sent to the client.
    pub(crate) sent: Positions,
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub(crate) joined: Vec<String>,
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub(crate) left: Vec<String>,
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub(crate) departures: Vec<Departure>,
    /// Events that cannot be replayed, so that only a client that has them recovers.
    #[serde(skip_serializing_if = "Positions::is_empty")]
    pub(crate) required: Positions,
}

/// The stored messages that a client was sent in a room that it has left: those after `fence`, up to `last`.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Departure {
    pub(super) room: String,
    /// The room's key in a token.
    pub(super) key: u64,
    pub(super) fence: Fence,
    pub(super) last: u64,
}

impl Departure {
    /// Returns `None` if the client was sent no stored message since it joined.
    pub(crate) fn of(room: &RoomKey, fence: Fence, sent: &Positions) -> Option<Departure> {
        let key = room_hash(room, fence.lineage);
        (sent.of(key) > fence.n).then(|| Departure { room: room.room().to_owned(), key, fence, last: sent.of(key) })
    }
}

/// The positions of a session's rooms at one moment. A slot can prove that a room was quiet only since a recent
/// position, and the token of a client that receives nothing does not advance.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct RoomMark {
    pub(crate) heads: Positions,
    /// The last message of each room that had been sent to the client.
    pub(crate) sent: Positions,
}

/// How a recovery has assumed that the previous socket ended, because its worker had not parked it. That worker may
/// only be frozen or cut off.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct PresumedEnd {
    pub(crate) source: u64,
    pub(super) claim: u64,
    pub(super) last: u64,
    pub(super) changes: u32,
}

impl PresumedEnd {
    pub(crate) fn to_park(self) -> Park {
        Park { claim: self.claim, last: self.last, changes: self.changes, state: Bytes::new() }
    }
}

/// The recent checkpoints of a session, and its relation to its worker.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub(crate) struct Trail {
    /// Oldest first.
    checkpoints: Vec<Checkpoint>,
    /// The workers that were linked at the last checkpoint.
    linked: Vec<u64>,
    /// The socket's worker, and that worker's position when it got the socket.
    owner: (u64, u64),
    /// The joins and leaves of that worker that have been applied.
    changes: u32,
    /// The worker and the position of the last `EMIT`, for each time that a worker has had the socket.
    emits: Vec<(u64, u64)>,
    /// What the worker saved last.
    #[serde(with = "base64_bytes", skip_serializing_if = "Bytes::is_empty")]
    state: Bytes,
    /// The session must not be recovered: its client may have missed messages while connected, or was refused.
    is_void: bool,
    /// Oldest first.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    room_marks: Vec<RoomMark>,
    /// Only for a session that began in a worker's memory: when a node of version 0.7.0 or older moved it into the
    /// cluster's store. Kept while the client may still lack events from before that time.
    #[serde(skip_serializing_if = "Option::is_none")]
    adopted_us: Option<u64>,
    /// When the session last changed after its worker had reported it.
    #[serde(skip_serializing_if = "Option::is_none")]
    changed_us: Option<u64>,
    #[serde(skip_serializing_if = "Option::is_none")]
    presumed_end: Option<Box<PresumedEnd>>,
    /// The routing key (`workers.route_by`) that an event has given the socket's connection.
    #[serde(skip_serializing_if = "Option::is_none")]
    key: Option<RouteKey>,
    /// When the session was last recovered. Its client may not have received the replay yet.
    #[serde(skip)]
    recovered_us: u64,
}

impl Trail {
    /// Whether a client with this token may lack events from before the session was adopted.
    pub(super) fn precedes_adoption(&self, token: &Positions) -> bool {
        self.adopted_us.is_some() && token.at(ADOPTED).is_none()
    }

    pub(crate) fn owner(&self) -> u64 {
        self.owner.0
    }

    pub(crate) fn state(&self) -> &Bytes {
        &self.state
    }

    pub(super) fn checkpoints(&self) -> &[Checkpoint] {
        &self.checkpoints
    }

    pub(super) fn linked(&self) -> &[u64] {
        &self.linked
    }

    pub(super) fn emits(&self) -> &[(u64, u64)] {
        &self.emits
    }

    pub(super) fn changes(&self) -> u32 {
        self.changes
    }

    pub(super) fn is_void(&self) -> bool {
        self.is_void
    }

    /// Whether the socket's worker issued this operation after it got the socket.
    pub(super) fn is_by_owner(&self, source: u64, position: u64) -> bool {
        source == self.owner.0 && position > self.owner.1
    }

    /// Gives the socket to a worker whose last operation has this position.
    pub(crate) fn set_owner(&mut self, source: u64, position: u64) {
        (self.owner, self.changes) = ((source, position), 0);
    }

    pub(crate) fn save(&mut self, state: Bytes) {
        self.state = state;
    }

    pub(crate) fn key(&self) -> Option<RouteKey> {
        self.key
    }

    pub(crate) fn set_key(&mut self, key: Option<RouteKey>) {
        self.key = key;
    }

    pub(crate) fn count_change(&mut self) {
        self.changes = self.changes.wrapping_add(1);
    }

    pub(crate) fn changed_us(&self) -> Option<u64> {
        self.changed_us
    }

    /// Returns the time of the change, which is later than that of every earlier record.
    pub(crate) fn note_change(&mut self, now_us: u64) -> u64 {
        let changed_us = now_us.max(self.recorded_us() + 1);
        *self.changed_us.insert(changed_us)
    }

    /// The time up to which the trail has every change.
    pub(super) fn recorded_us(&self) -> u64 {
        self.checkpoints.last().map(|last| last.time_us).max(self.changed_us).unwrap_or(0)
    }

    pub(crate) fn void(&mut self) {
        self.is_void = true;
    }

    pub(crate) fn note_emit(&mut self, source: u64, previous: u64, position: u64) {
        self.emits.retain(|last| *last != (source, previous) && *last != (source, position));
        self.emits.push((source, position));
    }

    /// Whether an `EMIT` belongs to a chain that the trail lists.
    pub(super) fn has_emit(&self, source: u64, position: u64) -> bool {
        self.emits.iter().any(|last| last.0 == source && last.1 >= position)
    }

    pub(crate) fn presumed_end(&self) -> Option<PresumedEnd> {
        self.presumed_end.as_deref().copied()
    }

    /// Assumes that the socket's worker has done nothing under this claim beyond what the trail lists.
    pub(super) fn presume_end(&mut self, claim: u64) {
        let source = self.owner();
        let last = self.emits.iter().filter(|it| it.0 == source).map(|it| it.1).max().unwrap_or(0);
        self.presumed_end = Some(Box::new(PresumedEnd { source, claim, last, changes: self.changes }));
    }

    pub(crate) fn note_recovery(&mut self, now_us: u64) {
        self.recovered_us = now_us;
    }

    pub(crate) fn mark_rooms(&mut self, mark: RoomMark) {
        self.room_marks.push(mark);
        self.room_marks.drain(..self.room_marks.len().saturating_sub(ROOM_MARKS_MAX));
    }

    /// The offset up to which a client that has the message `received` needs nothing from a room.
    pub(super) fn complete_upto(&self, room: u64, received: u64) -> u64 {
        let reached = self.room_marks.iter().filter(|mark| mark.sent.of(room) <= received);
        reached.map(|mark| mark.heads.of(room)).fold(received, u64::max)
    }

    pub(super) fn append(&mut self, checkpoint: Checkpoint) {
        self.checkpoints.push(checkpoint);
    }

    /// Adds the checkpoint of a connected socket. Its client was sent `positions`, and has received what was sent before
    /// `received_us`.
    pub(crate) fn push(&mut self, mut next: Checkpoint, positions: &Positions, linked: Vec<u64>, received_us: u64) {
        if let Some(last) = self.checkpoints.last() {
            // The session's earlier node may have had more from a worker that has ended.
            next.applied.merge(&last.applied.iter().filter(|(source, _)| !linked.contains(source)).collect());
        }
        next.sent = next.applied.iter().filter_map(|(source, _)| Some((source, positions.at(source)?))).collect();
        self.linked = linked;
        let received_us = if received_us < self.recovered_us { 0 } else { received_us };
        self.adopted_us.take_if(|at| *at < received_us);
        let continues = |last: &mut Checkpoint| {
            (last.owner, &last.applied, &last.sent) == (next.owner, &next.applied, &next.sent)
                && last.left.is_empty()
                && last.departures.is_empty()
                && next.left.is_empty()
                && next.time_us < last.time_us + SHARE_US
        };
        if let Some(mut last) = self.checkpoints.pop_if(continues) {
            last.joined.append(&mut next.joined);
            last.required.merge(&next.required);
            next = last;
        }
        self.checkpoints.push(next);
        while let [oldest, second, rest @ ..] = &mut self.checkpoints[..]
            && (second.time_us < received_us || rest.len() + 2 > CHECKPOINTS_MAX)
        {
            if oldest.time_us >= received_us {
                second.required.merge(&oldest.required);
                oldest.departures.iter().for_each(|it| second.required.advance(it.key, it.last));
            }
            self.checkpoints.remove(0);
        }
        // Most sessions have one or two checkpoints for as long as they are connected.
        self.checkpoints.shrink_to_fit();
        // The rooms before the first checkpoint do not matter.
        (self.checkpoints[0].joined, self.checkpoints[0].left) = Default::default();
        // A client that recovers has everything up to the first checkpoint. Each worker's last `EMIT` stays listed.
        self.emits.retain(|(source, last)| *last >= self.checkpoints[0].sent.of(*source));
    }

    /// Whether a checkpoint names this worker, or requires a position under this key.
    pub(crate) fn names(&self, key: u64) -> bool {
        (key == ADOPTED && self.adopted_us.is_some())
            || (key == CHANGED && self.changed_us.is_some_and(|at| self.recorded_us() - at < clock::micros(RECORD_TTL)))
            || self.checkpoints.iter().any(|Checkpoint { required, applied, departures, .. }| {
                required.at(key).or(applied.at(key)).is_some() || departures.iter().any(|it| it.key == key)
            })
    }

    /// Forgets the workers that have been gone for long.
    pub(crate) fn retain_workers(&mut self, is_known: impl Fn(u64) -> bool) {
        self.emits.retain(|(source, _)| is_known(*source));
        for checkpoint in &mut self.checkpoints {
            checkpoint.applied.retain(&is_known);
            checkpoint.sent.retain(&is_known);
        }
    }

    /// A copy for the session's record. The state of a connected socket is left out, because its worker has it.
    pub(super) fn for_record(&self, with_state: bool) -> Box<Trail> {
        Box::new(Trail { state: if with_state { self.state.clone() } else { Bytes::new() }, ..self.clone() })
    }
}
