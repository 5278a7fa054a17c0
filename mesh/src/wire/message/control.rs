//! The control messages of a lane, and their encoding with bincode.
//!
//! Invariant: bincode encodes a variant as its index, so new variants go last.

use bincode::{BorrowDecode, Encode};
use bytes::Bytes;

use crate::{
    room::RoomKey,
    wire::{error::DecodeError, presence::PresenceMessage, term::TermMessage},
};

/// First byte of a control message.
pub(super) const KIND_CONTROL: u8 = 0x21;
/// The size limit of a control message, which also caps the allocation that a hostile length can cause.
const CONTROL_LIMIT: usize = 64 * 1024;

/// The reason why a publish was refused. Each variant corresponds to a client error code.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Encode, BorrowDecode)]
pub enum Refusal {
    /// Queues are full or the owner could not be reached in time; try again after `retry_ms`.
    Overloaded {
        /// Milliseconds after which a retry makes sense.
        retry_ms: u32,
    },
    /// The disk is full and no other node holds a copy.
    StorageFull,
    /// The node is draining.
    Draining,
    /// An internal error; the outcome of the publish is unknown.
    Internal,
    /// The owner did not reply in time; the outcome of the publish is unknown. Never sent between nodes.
    Timeout,
    /// The room's presence list is full. Never sent between nodes.
    LimitReached,
    /// This side of a partition may not write, because other nodes may be serving the room.
    NoQuorum,
}

impl Refusal {
    /// A temporary overload; the client should retry after one second.
    pub const BUSY: Refusal = Refusal::Overloaded { retry_ms: 1_000 };
}

/// Control messages about slots. A node that gets a request for a slot that it does not own replies `NotOwner`, and the
/// sender retries.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Encode, BorrowDecode)]
pub enum Control<'a> {
    /// Subscriber → owner: subscribes to `room`, because the sender now has members in it.
    InterestAdd {
        /// `RoomKey` bytes.
        room: &'a [u8],
    },
    /// Subscriber → owner: unsubscribes from `room`.
    InterestDrop {
        /// `RoomKey` bytes.
        room: &'a [u8],
    },
    /// Owner → subscriber, in the same lane as the frames: confirms a subscription. Every frame of the room after
    /// `head` will follow.
    InterestAck {
        /// `RoomKey` bytes.
        room: &'a [u8],
        /// The slot's epoch.
        lineage: u64,
        /// The slot's latest offset.
        head: u64,
        /// The offset of the room's last frame, or an upper bound for it.
        last: u64,
    },
    /// Owner → publishing node: the publish with the sequence number `oseq` was accepted at offset `n`.
    Published {
        /// The slot of the publish.
        slot: u16,
        /// The origin's shard.
        shard: u8,
        /// The origin's sequence number.
        oseq: u64,
        /// The slot's epoch.
        lineage: u64,
        /// The assigned offset.
        n: u64,
    },
    /// Owner → publishing node: the publish with the sequence number `oseq` was refused and will never get an offset.
    Refused {
        /// The slot of the publish.
        slot: u16,
        /// The origin's shard.
        shard: u8,
        /// The origin's sequence number.
        oseq: u64,
        /// The reason for the refusal.
        why: Refusal,
    },
    /// Any node → requester: the sender does not own this slot. The requester retries once the views agree.
    NotOwner {
        /// The requested slot.
        slot: u16,
    },
    /// Owner → subscriber: frames were dropped because the lane was full. The subscriber must resubscribe to its rooms
    /// in the affected slots.
    Resync {
        /// The owner's shard that dropped frames. The affected slots are those with `slot % of == shard`.
        shard: u8,
        /// The owner's number of shards.
        of: u8,
        /// The full lane. Only slots with `slot % LANES == lane` are affected.
        lane: u8,
    },
    /// Owner → origin: an earlier publish to this slot never arrived. The origin must resend its pending publishes in
    /// order.
    Resend {
        /// The slot.
        slot: u16,
    },
    /// A message about a room's presence list.
    Presence {
        /// `RoomKey` bytes.
        room: &'a [u8],
        /// The presence message.
        said: PresenceMessage<'a>,
    },
    /// Subscriber → owner, in the slot's lane: the slot, the number of subscribed rooms in it, and the XOR of the
    /// xxh3-64 hashes of their `RoomKey` bytes.
    InterestDigest(u16, u32, u64),
    /// Owner → subscriber: the digest did not match, so the owner dropped all of the node's subscriptions in this slot.
    /// The subscriber must resubscribe.
    InterestLost(u16),
    /// An election or replication message, between members of a slot's replica set or nodes that are looking for it.
    Slot {
        /// The slot.
        slot: u16,
        /// The election or replication message.
        say: TermMessage,
    },
    /// One shard of the sender has finished announcing, in this lane, all terms that it knows.
    Told {
        /// The sender's shard.
        shard: u8,
        /// The sender's number of shards.
        of: u8,
        /// The lane.
        lane: u8,
    },
    /// A heartbeat, sent a few times per second to the peers that monitor the sender.
    Beat,
    /// Origin → owner: requests the renewal of a lease that is in use and expires soon.
    LeaseAsk {
        /// `RoomKey` bytes.
        room: &'a [u8],
    },
    /// Owner → origin: a lease on the room's subscriber list, which lets the origin send volatile messages directly.
    Lease {
        /// `RoomKey` bytes.
        room: &'a [u8],
        /// The owner has forwarded the origin's messages in this slot up to this sequence number; 0 in an unrequested
        /// update of the list.
        upto: u64,
        /// The subscribers other than the origin, as big-endian ordinals; `None` if there is no subscriber and
        /// therefore no lease.
        nodes: Option<&'a [u8]>,
    },
}

impl Control<'_> {
    /// Encodes the message for a lane.
    pub fn encode(&self) -> Bytes {
        let mut out = vec![KIND_CONTROL];
        // Encoding into a Vec cannot fail: it grows, and none of our types has a fallible encoder.
        if bincode::encode_into_std_write(self, &mut out, config()).is_err() {
            out.truncate(1);
        }
        out.into()
    }
}

impl PresenceMessage<'_> {
    /// Encodes this message about `room` for a lane.
    pub fn encode(self, room: &RoomKey) -> Bytes {
        Control::Presence { room: room.as_bytes(), said: self }.encode()
    }
}

/// The bincode configuration of all mesh messages. It always has a size limit.
pub(in crate::wire) fn config() -> impl bincode::config::Config {
    bincode::config::standard().with_limit::<CONTROL_LIMIT>()
}

/// Decodes a value that must span all of `bytes`.
pub(in crate::wire) fn decode_whole<'a, T: BorrowDecode<'a, ()>>(bytes: &'a [u8]) -> Result<T, DecodeError> {
    match decode_start(bytes)? {
        (value, []) => Ok(value),
        _ => Err(DecodeError::MalformedControl),
    }
}

/// Decodes a value, and returns the bytes after it.
pub(in crate::wire) fn decode_start<'a, T: BorrowDecode<'a, ()>>(
    bytes: &'a [u8],
) -> Result<(T, &'a [u8]), DecodeError> {
    match bincode::borrow_decode_from_slice(bytes, config()) {
        Ok((value, used)) => Ok((value, &bytes[used..])),
        Err(bincode::error::DecodeError::UnexpectedVariant { .. }) => Err(DecodeError::UnknownControl),
        Err(_) => Err(DecodeError::MalformedControl),
    }
}
