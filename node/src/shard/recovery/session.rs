//! The in-memory recovery state of a recoverable socket.
//!
//! Invariants:
//! - A room is added to the record before the join is sent to its slot, and its fence is added after the reply.
//! - At most one record write is in flight, and it carries the newest version at the time it is sent.
//! - An operation waits for a version of the record that includes its own change.

use std::fmt;

use mesh::{room::RoomKey, slot::Position};

use super::{
    Fence, Kind, PendingConnect, Positions, Record, RecordedRoom, RecoveryAttempt, RejoinPlan, SessionId, Trail,
    room_hash,
};
use crate::{
    policy::credentials::CredentialsHash,
    shard::room::{JoinOptions, RoomId, Rooms},
};

/// A room that the socket has joined or is joining.
#[derive(Clone, Debug)]
pub(crate) struct JoinedRoom {
    pub(crate) room: RoomId,
    pub(crate) fence: Option<Fence>,
    pub(crate) options: JoinOptions,
}

/// The phase of a recoverable session.
pub(crate) enum Phase {
    /// The first record is being written; the CONNECT reply is sent afterwards.
    Opening(Box<PendingConnect>),
    /// The session is being recovered.
    Recovering(Box<RecoveryAttempt>),
    /// The client is connected.
    Live,
}

/// The recovery state of one socket: its private id, rooms, positions and record version.
pub(crate) struct Session {
    pub(crate) id: SessionId,
    /// `None` if the node did not see the CONNECT that began the session.
    credentials: Option<CredentialsHash>,
    /// The offset of the claim under which this socket holds the session, or 0 if it started the session.
    pub(crate) claim: u64,
    pub(crate) phase: Phase,
    /// Whether the session was recovered at least once.
    pub(crate) recovered: bool,
    pub(crate) positions: Positions,
    pub(crate) rooms: Vec<JoinedRoom>,
    /// Whether the session has, or once had, too many rooms to be recovered.
    crowded: bool,
    /// Present for a worker's socket.
    pub(crate) trail: Option<Box<Trail>>,
    /// The newest version of the record.
    version: u64,
    /// The version whose write is in flight.
    sent: Option<u64>,
    written: u64,
}

impl Session {
    /// Creates a session whose record has not been written.
    pub(crate) fn new(id: SessionId, credentials: Option<CredentialsHash>, phase: Phase) -> Session {
        Session {
            id,
            credentials,
            claim: 0,
            phase,
            recovered: false,
            positions: Positions::default(),
            rooms: Vec::new(),
            crowded: false,
            trail: None,
            version: 0,
            sent: None,
            written: 0,
        }
    }

    /// Whether the client has received its CONNECT reply.
    pub(crate) fn is_live(&self) -> bool {
        matches!(self.phase, Phase::Live)
    }

    /// Makes the session live, and returns the recovery that was in progress.
    pub(crate) fn take_attempt(&mut self) -> Option<RecoveryAttempt> {
        match std::mem::replace(&mut self.phase, Phase::Live) {
            Phase::Recovering(attempt) => Some(*attempt),
            Phase::Opening(_) | Phase::Live => None,
        }
    }

    /// Marks the record as changed, and returns the new version.
    pub(crate) fn mark_changed(&mut self) -> u64 {
        self.version += 1;
        self.version
    }

    /// Whether the newest version of the record has not been written yet.
    pub(crate) fn is_unwritten(&self) -> bool {
        self.written < self.version
    }

    /// The newest version of the record.
    pub(crate) fn version(&self) -> u64 {
        self.version
    }

    /// Returns whether a write must start now, and if so marks it as in flight. During a recovery only its task
    /// writes the record.
    pub(crate) fn begin_write(&mut self) -> bool {
        let due = !matches!(self.phase, Phase::Recovering(_)) && self.sent.is_none() && self.written < self.version;
        if due {
            self.sent = Some(self.version);
        }
        due
    }

    /// Records the result of the write in flight, and returns the newest written version.
    pub(crate) fn end_write(&mut self, is_written: bool) -> u64 {
        if let Some(sent) = self.sent.take().filter(|_| is_written) {
            self.written = sent;
        }
        self.written
    }

    /// The entry for a room that the socket has joined or is joining.
    pub(crate) fn room_mut(&mut self, room: RoomId) -> Option<&mut JoinedRoom> {
        self.rooms.iter_mut().find(|joined| joined.room == room)
    }

    /// Adds a room, unless the session has ever had more than `max`. Returns whether it was added.
    pub(crate) fn add_room(&mut self, joined: JoinedRoom, max: usize) -> bool {
        self.crowded |= self.rooms.len() >= max;
        if !self.crowded {
            self.rooms.push(joined);
        }
        !self.crowded
    }

    /// Whether the session has had too many rooms to be recovered.
    pub(crate) fn is_crowded(&self) -> bool {
        self.crowded
    }

    /// Adds a room that a recovery rejoins, at the client's position there.
    pub(crate) fn rejoin(&mut self, id: RoomId, plan: &RejoinPlan) {
        let RejoinPlan { ref room, lineage, fence, after, options } = *plan;
        self.rooms.push(JoinedRoom { room: id, fence: Some(Fence { lineage, n: fence }), options });
        if after > fence {
            self.positions.advance(room_hash(room, lineage), after);
        }
    }

    /// Sets the position of a pending join, or with `None` removes its room. Returns whether the record has changed.
    pub(crate) fn complete_join(&mut self, id: RoomId, fence: Option<Fence>) -> bool {
        let Some(joined) = self.room_mut(id).filter(|joined| joined.fence.is_none()) else { return false };
        joined.fence = fence;
        if fence.is_none() {
            self.remove_room(id);
        }
        true
    }

    /// Removes a room and the client's position in it. Returns whether the record has changed.
    pub(crate) fn leave(&mut self, id: RoomId, room: &RoomKey) -> bool {
        let Some(joined) = self.remove_room(id) else { return false };
        if let Some(fence) = joined.fence {
            self.positions.forget(room_hash(room, fence.lineage));
        }
        true
    }

    /// Makes a live session continue in a room from `stamp`. Returns whether the record has changed.
    pub(crate) fn restart_at(&mut self, id: RoomId, room: &RoomKey, stamp: Position) -> bool {
        let is_live = self.is_live();
        let Some(joined) = self.room_mut(id).filter(|_| is_live) else { return false };
        if let Some(before) = joined.fence.replace(Fence { lineage: stamp.lineage, n: stamp.n }) {
            self.positions.forget(room_hash(room, before.lineage));
        }
        true
    }

    pub(crate) fn remove_room(&mut self, room: RoomId) -> Option<JoinedRoom> {
        let at = self.rooms.iter().position(|joined| joined.room == room)?;
        Some(self.rooms.swap_remove(at))
    }

    /// Builds the record of the session's current state.
    pub(crate) fn record(&self, kind: Kind, socket: &str, node: u16, user: Option<&str>, rooms: &Rooms) -> Record {
        let recorded = self.rooms.iter().filter_map(|joined| {
            let name = rooms.get(joined.room)?.key.room().to_owned();
            Some(RecordedRoom { name, fence: joined.fence, manner: joined.options })
        });
        Record {
            kind,
            claim: self.claim,
            socket: socket.to_owned(),
            node,
            user: user.map(str::to_owned),
            credentials: self.credentials,
            rooms: if self.crowded { Vec::new() } else { recorded.collect() },
            crowded: self.crowded,
            trail: self.trail.as_ref().map(|trail| trail.for_record(kind == Kind::Away)),
        }
    }
}

/// Omits the private id and the client's credentials, which are secret.
impl fmt::Debug for Session {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Session").field("rooms", &self.rooms.len()).finish_non_exhaustive()
    }
}
