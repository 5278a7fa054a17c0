//! The values that a driver passes to [`Slots`](super::Slots) and receives from it.

use std::{collections::BTreeMap, sync::Arc};

use bytes::Bytes;
use bytestring::ByteString;

use super::log::{History, Limits, Position, RequestId, Resume};
use crate::{
    NodeId,
    room::RoomKey,
    wire::message::{Frame, Refusal},
};

/// The identity, limits and start state of one shard's slots.
#[derive(Clone, Debug)]
pub struct Config {
    /// The id of this node.
    pub node: NodeId,
    /// The generation of this node's process. It rises with each restart.
    pub generation: u64,
    /// The index of this shard.
    pub shard: u8,
    /// The node's shard count. This shard handles the slots with `slot % shards == shard`.
    pub shards: u8,
    /// Size limits and timeouts.
    pub limits: Limits,
    /// The seed for new epoch ids, random per process.
    pub seed: u64,
    /// Slot state saved at the last graceful shutdown. Empty unless the node runs standalone.
    pub resume: BTreeMap<u16, Resume>,
    /// When this process started, in Unix milliseconds. No frame in `resume` is newer, so their retention counts from
    /// this time.
    pub started_ms: u64,
    /// The highest offset in the store, by slot. A new epoch continues from there.
    pub heads: BTreeMap<u16, u64>,
}

/// A message to publish, encoded once by its origin.
#[derive(Clone, Debug)]
pub struct Publish {
    /// The target room.
    pub room: RoomKey,
    /// A combination of the `wire::message::FLAG_*` bits.
    pub flags: u16,
    /// Idempotency key; empty = none.
    pub id: ByteString,
    /// The publisher's user id; empty for an anonymous publisher.
    pub from: ByteString,
    /// Rooms and sockets that must not receive the message.
    pub except: Vec<ByteString>,
    /// The bytes members receive.
    pub payload: Bytes,
}

/// A member of a room's presence list.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Member {
    /// The socket id, which is unique in the cluster.
    pub id: ByteString,
    /// The data that other members see. Opaque to this crate.
    pub body: ByteString,
}

/// A member joined or left a room's presence list.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Change {
    /// The member that joined or left.
    pub member: Member,
    /// `true` for a join, `false` for a leave.
    pub joined: bool,
}

/// The members present in a room.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Roster {
    /// The public data of each member, ordered by member id.
    pub members: Vec<ByteString>,
    /// A node was unreachable, so members may be missing and some listed ones may have left.
    pub partial: bool,
}

/// The reply to a shard's request.
#[derive(Clone, Debug)]
pub enum Answer {
    /// The reply to `handle_publish`.
    Published(Result<Position, Refusal>),
    /// The reply to `handle_join`. The shard receives the room's frames from this output on.
    Joined(Result<History, Refusal>),
    /// The reply to `handle_history`.
    History(Result<History, Refusal>),
    /// The reply to `handle_presence`.
    Presence(Roster),
}

/// An action that the driver must perform. The store must apply writes in the order of these actions.
#[derive(Clone, Debug)]
pub enum Output {
    /// Deliver the frame to the room's members on one shard of this node.
    Deliver {
        /// The shard that has the members.
        shard: u8,
        /// The frame to deliver.
        frame: Arc<Frame>,
    },
    /// Notify the room's members on one shard that they may have missed messages (`room:gap`).
    Gap {
        /// The shard that has the members.
        shard: u8,
        /// The room with the gap.
        room: RoomKey,
        /// The position after which delivery continues.
        stamp: Position,
    },
    /// Notify the room's presence members on one shard that a member joined or left.
    Presence {
        /// The shard that has the members.
        shard: u8,
        /// The room whose presence list changed.
        room: RoomKey,
        /// The member that joined or left.
        change: Change,
    },
    /// Reply to a shard's request.
    Answer {
        /// The request.
        ask: RequestId,
        /// The reply.
        answer: Answer,
    },
    /// Queue the bytes on a lane to the peer. Call `handle_send_failed` if the lane is full, and `update_lanes` after
    /// the last send of each event loop iteration.
    Send {
        /// The peer to send to.
        to: NodeId,
        /// The slot's lane: `slot % LANES`.
        lane: u8,
        /// One encoded application frame.
        frame: Bytes,
    },
    /// Send best effort: queue the bytes on a lane to the peer if it has spare capacity, and otherwise drop them
    /// silently.
    Toss {
        /// The peer to send to.
        to: NodeId,
        /// The slot's lane: `slot % LANES`.
        lane: u8,
        /// One encoded application frame.
        frame: Bytes,
    },
    /// Append the frame to the store, and remove the frames that [`Frame::removes`] names.
    Append {
        /// The committed frame.
        frame: Arc<Frame>,
        /// The encoded frame.
        bytes: Bytes,
    },
    /// Read frames with `after < n ≤ upto` from the store, starting at one end of that range. Pass the result to
    /// `handle_read`.
    Read {
        /// The id of this request.
        read: u64,
        /// The room whose frames to read.
        room: RoomKey,
        /// The offset to read after, exclusive.
        after: u64,
        /// The upper bound of the offsets, inclusive.
        upto: u64,
        /// The maximum number of frames.
        count: u32,
        /// Whether to read the newest frames of the range instead of the oldest.
        newest: bool,
        /// Only the room's newest `size` frames may be returned.
        size: u32,
    },
    /// Send a request (`wire::request::Request`) to a peer. Pass the reply to `handle_fetched`.
    Fetch {
        /// The id of this request.
        read: u64,
        /// The peer that receives the request.
        from: NodeId,
        /// The encoded request.
        request: Bytes,
    },
    /// Read one page of the slot's frames from the store. Pass the result to `handle_scanned`. After
    /// [`Slots::restore`](super::Slots::restore) the frames must be in offset order, and the cursor must be the offset.
    Scan {
        /// The id of this scan.
        scan: u64,
        /// The slot to scan.
        slot: u16,
        /// The cursor that the previous page returned; 0 for the first page.
        after: u64,
    },
    /// Delete all of the slot's frames that were appended so far.
    Forget {
        /// The slot whose frames to delete.
        slot: u16,
    },
    /// Reply to a peer's request.
    Respond {
        /// The driver's id for the request.
        request: u64,
        /// The encoded reply.
        body: Bytes,
    },
    /// Store `marker` for the slot until it is replaced or the slot is forgotten, and return it in
    /// [`StoredSlot::marker`](super::StoredSlot::marker) at the next start.
    Mark {
        /// The slot that the marker describes.
        slot: u16,
        /// A few opaque bytes.
        marker: Bytes,
    },
    /// Call [`Slots::handle_confirmed`](super::Slots::handle_confirmed) when all earlier writes have reached `stage`,
    /// or have failed.
    Confirm {
        /// The slot that waits for the confirmation.
        slot: u16,
        /// Identifies this request.
        id: u64,
        /// Whether the writes must only have reached the kernel, or also the disk.
        stage: WriteStage,
    },
}

/// How far a write to the store has progressed towards the disk.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum WriteStage {
    /// The kernel has the write, so it survives a kill of the process.
    Written,
    /// The write is synced to disk, so it also survives a power cut.
    Durable,
}

/// How many stores of the cluster accept no writes, as one shard knows it.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum StoreFaults {
    /// Every store works.
    #[default]
    None,
    /// A slot accepts publishes once it has moved to a working store.
    Some,
    /// No slot accepts publishes.
    All,
}
