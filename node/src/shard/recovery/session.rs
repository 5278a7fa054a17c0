//! The in-memory recovery state of a recoverable socket.
//!
//! Invariants:
//! - A room is added to the record before the join is sent to its slot, and its fence is added after the reply.
//! - At most one record write is in flight, and it carries the newest version at the time it is sent.
//! - An operation waits for a version of the record that includes its own change.

use std::{fmt, sync::Arc};

use bytestring::ByteString;
use mesh::wire::message::Frame;

use super::{Fence, Kind, MISSED_BYTES_MAX, Positions, Record, RecordedRoom, Trail};
use crate::{
    auth::identity::Identity,
    policy::refusal::Refused,
    shard::{
        handler::OnConnect,
        room::{JoinOptions, QueuedMessage, RoomId, Rooms},
    },
};

/// A room that the socket has joined or is joining.
#[derive(Clone, Debug)]
pub(crate) struct JoinedRoom {
    pub(crate) room: RoomId,
    pub(crate) fence: Option<Fence>,
    pub(crate) options: JoinOptions,
}

/// The data of an admitted CONNECT, retained until the reply can be sent.
pub(crate) struct PendingConnect {
    pub(crate) identity: Identity,
    pub(crate) auth: Option<String>,
    pub(crate) on_connect: Option<OnConnect>,
}

/// The state of a recovery in progress.
pub(crate) struct RecoveryAttempt {
    pub(crate) connect: PendingConnect,
    /// The socket id to use if the recovery fails.
    pub(crate) fallback_id: ByteString,
    pub(crate) token: Option<String>,
    /// The position of this attempt's claim in the internal room that stores the session's records.
    pub(crate) claim: Option<Fence>,
    /// The number of attempts to read the record.
    pub(crate) tries: u32,
    /// The number of the session's rooms that have not yet been rejoined or refused.
    pub(crate) left: usize,
    pub(crate) missed: Vec<(RoomId, Vec<Arc<Frame>>)>,
    /// Messages that arrived in the session's rooms during the recovery.
    pub(crate) held: Vec<(RoomId, QueuedMessage)>,
    pub(crate) held_bytes: usize,
    /// Rooms that the client may no longer join, each with the reason.
    pub(crate) removed: Vec<(String, Refused)>,
}

impl RecoveryAttempt {
    /// Buffers a message that arrived during the recovery. Beyond `MISSED_BYTES_MAX` the recovery will fail, so the
    /// message is only counted.
    pub(crate) fn hold(&mut self, room: RoomId, message: &QueuedMessage) {
        self.held_bytes += message.payload.len();
        if self.held_bytes <= MISSED_BYTES_MAX {
            self.held.push((room, message.clone()));
        }
    }
}

/// The phase of a recoverable session.
pub(crate) enum Phase {
    /// The first record is being written; the CONNECT reply is sent afterwards.
    Opening(PendingConnect),
    /// The session is being recovered.
    Recovering(Box<RecoveryAttempt>),
    /// The client is connected.
    Live,
}

/// The recovery state of one socket: its private id, rooms, positions and record version.
pub(crate) struct Session {
    pub(crate) pid: ByteString,
    /// The offset of the claim under which this socket holds the session, or 0 if it started the session.
    pub(crate) claim: u64,
    pub(crate) phase: Phase,
    /// Whether the session was recovered at least once.
    pub(crate) recovered: bool,
    pub(crate) positions: Positions,
    pub(crate) rooms: Vec<JoinedRoom>,
    /// Whether the session has, or once had, too many rooms to be recovered.
    pub(crate) crowded: bool,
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
    pub(crate) fn new(pid: ByteString, phase: Phase) -> Session {
        Session {
            pid,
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

    /// Returns whether a write must start now, and if so marks it as in flight.
    pub(crate) fn begin_write(&mut self) -> bool {
        let due = self.sent.is_none() && self.written < self.version;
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

    /// Removes and returns the entry for a room.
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
