//! What a socket has of its own whose client can come back to it.
//!
//! Invariants: a room is written into the record before its slot is asked to let the socket in, and with its fence when it has;
//! one record is on its way at a time, and it is the newest when it leaves; whoever waits for a record waits for one that has
//! what he wants in it.

use std::{fmt, sync::Arc};

use bytestring::ByteString;
use mesh::wire::message::Frame;

use super::{Fence, Kind, MISSED_BYTES_MAX, Positions, Record, RecordedRoom};
use crate::{
    shard::{
        handler::Greeting,
        room::{Manner, RoomId, Rooms, Spoken},
    },
    state::{auth::identity::Identity, refusal::Refused},
};

/// A room the socket is in or on the way into.
#[derive(Clone, Debug)]
pub(crate) struct Entered {
    pub(crate) room: RoomId,
    pub(crate) fence: Option<Fence>,
    pub(crate) manner: Manner,
}

/// What is kept of a CONNECT until it can be answered.
pub(crate) struct Entrance {
    pub(crate) identity: Identity,
    pub(crate) auth: Option<String>,
    pub(crate) greeting: Option<Greeting>,
}

/// A return that is under way.
pub(crate) struct Return {
    pub(crate) entrance: Entrance,
    /// What the socket is called if it does not come back.
    pub(crate) fresh: ByteString,
    pub(crate) token: Option<String>,
    /// The lineage and place of our claim.
    pub(crate) claim: Option<Fence>,
    /// How often the record was looked for.
    pub(crate) tries: u32,
    /// Rooms that have not answered.
    pub(crate) left: usize,
    pub(crate) missed: Vec<(RoomId, Vec<Arc<Frame>>)>,
    /// What came to its rooms meanwhile.
    pub(crate) held: Vec<(RoomId, Spoken)>,
    pub(crate) held_bytes: usize,
    /// Rooms that it may not be in any more.
    pub(crate) removed: Vec<(String, Refused)>,
}

impl Return {
    /// Keeps what came to one of its rooms. With more than it may be given it does not come back, and needs none of it.
    pub(crate) fn hold(&mut self, room: RoomId, spoken: &Spoken) {
        self.held_bytes += spoken.payload.len();
        if self.held_bytes <= MISSED_BYTES_MAX {
            self.held.push((room, spoken.clone()));
        }
    }
}

/// How far a session is.
pub(crate) enum Phase {
    /// Its first record is on its way; the client is answered when it is written.
    Opening(Entrance),
    /// It comes back.
    Returning(Box<Return>),
    /// Its client is connected.
    Live,
}

/// See the module.
pub(crate) struct Session {
    pub(crate) pid: ByteString,
    /// The claim under which this socket is the session; 0 = it began it.
    pub(crate) claim: u64,
    pub(crate) phase: Phase,
    /// It came back, at least once.
    pub(crate) recovered: bool,
    pub(crate) positions: Positions,
    pub(crate) rooms: Vec<Entered>,
    /// It is, or was, in more rooms than it can come back to.
    pub(crate) crowded: bool,
    /// The newest version of the record.
    version: u64,
    /// The one on its way.
    sent: Option<u64>,
    written: u64,
}

impl Session {
    /// A session that nobody has written about.
    pub(crate) fn new(pid: ByteString, phase: Phase) -> Session {
        Session {
            pid,
            claim: 0,
            phase,
            recovered: false,
            positions: Positions::default(),
            rooms: Vec::new(),
            crowded: false,
            version: 0,
            sent: None,
            written: 0,
        }
    }

    /// Whether its client is connected.
    pub(crate) fn is_live(&self) -> bool {
        matches!(self.phase, Phase::Live)
    }

    /// The record is not what it was; the version that is.
    pub(crate) fn touch(&mut self) -> u64 {
        self.version += 1;
        self.version
    }

    /// Whether the newest record is not written.
    pub(crate) fn is_unwritten(&self) -> bool {
        self.written < self.version
    }

    /// The newest version of the record.
    pub(crate) fn version(&self) -> u64 {
        self.version
    }

    /// Whether a record has to leave now; it is taken for sent.
    pub(crate) fn begin_write(&mut self) -> bool {
        let due = self.sent.is_none() && self.written < self.version;
        if due {
            self.sent = Some(self.version);
        }
        due
    }

    /// The record that was on its way was written, or not; the version that is.
    pub(crate) fn end_write(&mut self, is_written: bool) -> u64 {
        if let Some(sent) = self.sent.take().filter(|_| is_written) {
            self.written = sent;
        }
        self.written
    }

    /// The room, if the socket is in it or on the way.
    pub(crate) fn entered(&mut self, room: RoomId) -> Option<&mut Entered> {
        self.rooms.iter_mut().find(|entered| entered.room == room)
    }

    /// The socket is not in a room any more, nor on the way; what it was.
    pub(crate) fn forget(&mut self, room: RoomId) -> Option<Entered> {
        let at = self.rooms.iter().position(|entered| entered.room == room)?;
        Some(self.rooms.swap_remove(at))
    }

    /// The record as it is now.
    pub(crate) fn record(&self, kind: Kind, socket: &str, node: u16, user: Option<&str>, rooms: &Rooms) -> Record {
        let recorded = self.rooms.iter().filter_map(|entered| {
            let name = rooms.get(entered.room)?.key.room().to_owned();
            Some(RecordedRoom { name, fence: entered.fence, manner: entered.manner })
        });
        Record {
            kind,
            claim: self.claim,
            socket: socket.to_owned(),
            node,
            user: user.map(str::to_owned),
            rooms: if self.crowded { Vec::new() } else { recorded.collect() },
            crowded: self.crowded,
        }
    }
}

/// What clients show, and what they were given in confidence, is never printed.
impl fmt::Debug for Session {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Session").field("rooms", &self.rooms.len()).finish_non_exhaustive()
    }
}
