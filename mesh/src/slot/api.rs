//! The values that a driver passes to [`Slots`](super::Slots) and receives from it.

use std::{collections::BTreeMap, sync::Arc};

use bytes::Bytes;
use bytestring::ByteString;

use super::{Ask, Change, History, Limits, Resume, Roster, Stamp};
use crate::{
    NodeId,
    room::RoomKey,
    wire::message::{Frame, Refusal},
};

/// Which slots these are and whose.
#[derive(Clone, Debug)]
pub struct Config {
    /// This node.
    pub node: NodeId,
    /// Its generation.
    pub generation: u64,
    /// This shard.
    pub shard: u8,
    /// Shards of the node; slots with `slot % shards == shard` are here.
    pub shards: u8,
    /// Sizes and times.
    pub limits: Limits,
    /// Where new lineages start from; random per process.
    pub seed: u64,
    /// Slots that go on where a clean stop left them; empty unless the node is a cluster of its own.
    pub resume: BTreeMap<u16, Resume>,
    /// When this process started, Unix milliseconds: nothing in `resume` is newer, so from here its retention counts.
    pub started_ms: u64,
    /// The highest `n` the store holds per slot: new lineages count on from there.
    pub heads: BTreeMap<u16, u64>,
}

/// A message to publish, encoded once by its origin.
#[derive(Clone, Debug)]
pub struct Publish {
    /// Where to.
    pub room: RoomKey,
    /// `wire::message::FLAG_*`.
    pub flags: u16,
    /// Idempotency key; empty = none.
    pub id: ByteString,
    /// The publisher's user; empty = anonymous.
    pub from: ByteString,
    /// Rooms and sockets left out.
    pub except: Vec<ByteString>,
    /// The bytes members receive.
    pub payload: Bytes,
}

/// An answer to a shard.
#[derive(Clone, Debug)]
pub enum Answer {
    /// To `handle_publish`.
    Published(Result<Stamp, Refusal>),
    /// To `handle_join`: from this output on the shard receives the room's frames.
    Joined(Result<History, Refusal>),
    /// To `handle_history`.
    History(Result<History, Refusal>),
    /// To `handle_presence`.
    Presence(Roster),
}

/// What the driver has to do.
#[derive(Clone, Debug)]
pub enum Output {
    /// Hand the frame to the members on this shard of this node.
    Deliver {
        /// The shard.
        shard: u8,
        /// The frame.
        frame: Arc<Frame>,
    },
    /// Tell the members on this shard that continuity was lost (`room:gap`).
    Gap {
        /// The shard.
        shard: u8,
        /// The room.
        room: RoomKey,
        /// Where it goes on.
        stamp: Stamp,
    },
    /// Tell the members on this shard that show themselves who came or left.
    Presence {
        /// The shard.
        shard: u8,
        /// The room.
        room: RoomKey,
        /// Who.
        change: Change,
    },
    /// Answer a shard.
    Answer {
        /// Whom.
        ask: Ask,
        /// What.
        answer: Answer,
    },
    /// Give the bytes to the lane of the peer; `handle_send_failed` if it does not take them, and `look_at_lanes` after the last.
    Send {
        /// The peer.
        to: NodeId,
        /// `slot % LANES`.
        lane: u8,
        /// One application frame.
        frame: Bytes,
    },
    /// Give the bytes to the lane of the peer if it has room to spare; nobody is told if not.
    Toss {
        /// The peer.
        to: NodeId,
        /// `slot % LANES`.
        lane: u8,
        /// One application frame.
        frame: Bytes,
    },
    /// Keep the frame.
    Append {
        /// The stamped frame.
        frame: Arc<Frame>,
        /// Its encoding.
        bytes: Bytes,
    },
    /// Read from the store: frames with `after < n ≤ upto`, from one end of that range; answer with `handle_read`.
    Read {
        /// Name of the question.
        read: u64,
        /// The room.
        room: RoomKey,
        /// Exclusive.
        after: u64,
        /// Inclusive.
        upto: u64,
        /// At most so many.
        count: u32,
        /// The newest of the range; else the oldest.
        newest: bool,
        /// Nothing but what is among the room's newest so many.
        size: u32,
    },
    /// Ask the peer (`wire::request::Request`); answer with `handle_fetched`.
    Fetch {
        /// Name of the question.
        read: u64,
        /// The peer.
        from: NodeId,
        /// The encoded request.
        request: Bytes,
    },
    /// Read all that the store holds of a slot, page by page; answer with `handle_scanned`. After [`Slots::restore`] the frames
    /// must come in order of their offsets, and the cursor must be the offset.
    Scan {
        /// Name of the question.
        scan: u64,
        /// The slot.
        slot: u16,
        /// Where to go on, as the last answer said; 0 = from the beginning.
        after: u64,
    },
    /// What the store holds of the slot is not to be believed any more: forget all that was appended before.
    Forget {
        /// The slot.
        slot: u16,
    },
    /// Answer a peer's request.
    Respond {
        /// The driver's name for the request.
        request: u64,
        /// The encoded answer.
        body: Bytes,
    },
}

/// One step for a driver with a durable store. The store must apply writes in the order of these steps.
#[derive(Clone, Debug)]
pub enum Effect {
    /// See [`Output`].
    Output(Output),
    /// Store `marker` for the slot until it is replaced or the slot is forgotten, and return it in
    /// [`StoredSlot::marker`](super::StoredSlot::marker) at the next start.
    Mark {
        /// The slot.
        slot: u16,
        /// A few opaque bytes.
        marker: Bytes,
    },
    /// Call [`Slots::handle_confirmed`](super::Slots::handle_confirmed) when all earlier writes are durable, or have failed.
    Confirm {
        /// The slot that waits.
        slot: u16,
        /// Identifies this request.
        id: u64,
    },
}
