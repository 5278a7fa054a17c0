//! The messages of a lane: room frames, encoded by hand, and control messages, encoded with bincode.
//!
//! Invariants:
//! - The first byte is the kind. An encoding never changes; only new kinds and versions are added.
//! - Decoders return errors instead of panicking, and allocate no more than the size of their input.
//! - The owner encodes a room frame once, after assigning its offset. Every receiver and every store sees the same
//!   bytes.
//!
//! Layout of a room frame, big-endian ([`Frame`] describes the fields):
//!
//! ```text
//! kind u8 | version u8 | flags u16 | slot u16 | origin node u16 | origin shard u8 | except count u8
//! id len u8 | from len u8 | term u32 | epoch u64 | n u64 | prev u64 | origin generation u64 | oseq u64
//! time_ms u64 | room len u16 | room | id | from | (except len u16, except)* | payload …to the end
//! ```
//!
//! A frame for the replica is the same room frame behind a short header, so the owner encodes each frame only once:
//!
//! ```text
//! kind u8 (0x25) | version u8 | number of the term u32 | its epoch u64 | frame …to the end
//! ```

use bytes::{Buf, BufMut, Bytes, BytesMut};
use bytestring::ByteString;

pub use super::error::DecodeError;
use super::{
    fields::{begin_header, put_name, take, take_name, take_text},
    term::TermId,
};
use crate::{NodeId, room::RoomKey};

mod control;

use control::KIND_CONTROL;
pub use control::{Control, Refusal};
pub(super) use control::{config, decode_start, decode_whole};

/// First byte of a room frame.
const KIND_FRAME: u8 = 0x20;
/// First byte of a frame that the owner sends to its replica.
const KIND_REPLICATE: u8 = 0x25;
const REPLICATE_VERSION: u8 = 1;
/// The size of the header in front of a replicated frame.
pub(super) const REPLICATE_HEADER: usize = 2 + 4 + 8;
/// Version of the room frame's layout.
const FRAME_VERSION: u8 = 1;
/// Bytes of a room frame before its variable parts.
const FRAME_HEADER: usize = 12 + 4 + 6 * 8 + 2;

/// The message has no offset and is not stored in history.
pub const FLAG_VOLATILE: u16 = 1;
/// The message may also exist in another epoch of the slot: it was resent, or was merged from that epoch.
pub(crate) const FLAG_MAYBE_DUPLICATE: u16 = 2;
/// Members may have received the message in another epoch. It is stored as history, and members get a gap notice in its
/// place.
pub(crate) const FLAG_HISTORY_ONLY: u16 = 4;
/// The `term` of a volatile message that is ready for delivery. Such a message has no offset, so no real term applies.
pub(crate) const NO_TERM: u32 = u32::MAX;

/// Identifies a publish by its source and sequence number, so that the owner can deduplicate resends.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, PartialOrd, Ord)]
pub struct Origin {
    /// The publishing node.
    pub node: NodeId,
    /// The node's generation; a restarted node is a different origin.
    pub generation: u64,
    /// The publishing shard. Each shard has its own `oseq` counter.
    pub shard: u8,
    /// The origin's sequence number; it increases by one per publish of that shard.
    pub oseq: u64,
}

/// One message of a room. It has no offset (`n == 0`) until the owner assigns one.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Frame {
    /// The room that the message is published to.
    pub room: RoomKey,
    /// `room.slot()`, computed once.
    pub slot: u16,
    /// The epoch that the offset belongs to; clients see it as `epoch`. Before the owner assigns an offset: the epoch
    /// that the message was first sent to, or 0 if unknown.
    pub lineage: u64,
    /// The term in which the offset was assigned; 0 on the way to the owner.
    pub term: u32,
    /// The position in the slot's log, which clients see as `offset`; 0 until it is assigned.
    pub n: u64,
    /// The offset of the room's previous frame, or an upper bound for it, used to detect gaps. On the way to the owner:
    /// the sequence number of the origin's previous pending publish in this slot, or 0, used to detect lost publishes.
    pub prev: u64,
    /// The source of the publish.
    pub origin: Origin,
    /// The owner's wall clock when it assigned the offset, in Unix milliseconds.
    pub time_ms: u64,
    /// A combination of the `FLAG_*` constants.
    pub flags: u16,
    /// The publisher's idempotency key; empty = none.
    pub id: ByteString,
    /// The publisher's user; empty = anonymous.
    pub from: ByteString,
    /// The rooms and sockets that are excluded from delivery.
    pub except: Vec<ByteString>,
    /// The Socket.IO packet as server-side WebSocket frames, exactly what members receive.
    pub payload: Bytes,
}

impl Frame {
    /// Whether the frame is volatile: unordered and not stored in history.
    pub fn is_volatile(&self) -> bool {
        self.flags & FLAG_VOLATILE != 0
    }

    /// Whether the message may also exist in another epoch.
    pub(crate) fn is_maybe_duplicate(&self) -> bool {
        self.flags & FLAG_MAYBE_DUPLICATE != 0
    }

    /// Whether the message is history only and must not be delivered as new.
    pub(crate) fn is_history_only(&self) -> bool {
        self.flags & FLAG_HISTORY_ONLY != 0
    }

    /// Encodes the frame for lanes and the store.
    ///
    /// Names too long for their length fields are truncated so that encoding cannot fail; the gateway's limits reject
    /// them earlier.
    pub fn encode(&self) -> Bytes {
        let mut out = BytesMut::with_capacity(self.size());
        self.encode_into(&mut out);
        out.freeze()
    }

    /// The approximate size of the encoded frame.
    pub(crate) fn size(&self) -> usize {
        let names = self.room.as_bytes().len() + self.id.len() + self.from.len();
        FRAME_HEADER + names + self.except.iter().map(|name| 2 + name.len()).sum::<usize>() + self.payload.len()
    }

    /// Appends the encoded frame to `out`.
    pub(crate) fn encode_into(&self, out: &mut BytesMut) {
        let (room, id, from) = (self.room.as_bytes(), clamp(&self.id), clamp(&self.from));
        let except = &self.except[..self.except.len().min(usize::from(u8::MAX))];
        out.put_slice(&[KIND_FRAME, FRAME_VERSION]);
        out.put_u16(self.flags);
        out.put_u16(self.slot);
        out.put_u16(self.origin.node.0);
        out.put_slice(&[self.origin.shard, narrow(except.len()), narrow(id.len()), narrow(from.len())]);
        out.put_u32(self.term);
        for word in [self.lineage, self.n, self.prev, self.origin.generation, self.origin.oseq, self.time_ms] {
            out.put_u64(word);
        }
        put_name(out, room);
        out.put_slice(id);
        out.put_slice(from);
        for name in except {
            put_name(out, name.as_bytes());
        }
        out.put_slice(&self.payload);
    }

    /// Decodes a frame. Its names and payload are slices of `bytes`.
    pub fn decode(mut bytes: Bytes) -> Result<Frame, DecodeError> {
        begin_header(&mut bytes, FRAME_HEADER, KIND_FRAME, FRAME_VERSION)?;
        let flags = bytes.get_u16();
        let slot = bytes.get_u16();
        let node = NodeId(bytes.get_u16());
        let shard = bytes.get_u8();
        let (excepts, id_len, from_len) = (bytes.get_u8(), bytes.get_u8(), bytes.get_u8());
        let term = bytes.get_u32();
        let (epoch, n, prev) = (bytes.get_u64(), bytes.get_u64(), bytes.get_u64());
        let (generation, oseq, time_ms) = (bytes.get_u64(), bytes.get_u64(), bytes.get_u64());
        let room_len = usize::from(bytes.get_u16());
        let room = RoomKey::from_bytes(take(&mut bytes, room_len)?).ok_or(DecodeError::MalformedName)?;
        let id = take_text(&mut bytes, usize::from(id_len))?;
        let from = take_text(&mut bytes, usize::from(from_len))?;
        let mut except = Vec::with_capacity(usize::from(excepts));
        for _ in 0..excepts {
            except.push(take_name(&mut bytes)?);
        }
        let origin = Origin { node, generation, shard, oseq };
        Ok(Frame {
            room,
            slot,
            lineage: epoch,
            term,
            n,
            prev,
            origin,
            time_ms,
            flags,
            id,
            from,
            except,
            payload: bytes,
        })
    }
}

fn clamp(name: &ByteString) -> &[u8] {
    &name.as_bytes()[..name.len().min(usize::from(u8::MAX))]
}

fn narrow(len: usize) -> u8 {
    u8::try_from(len).unwrap_or(u8::MAX)
}

/// Encodes a frame for the replica. [`plain`] extracts the ordinary frame without copying.
pub(crate) fn encode_replicate(term: TermId, frame: &Frame) -> Bytes {
    let mut out = BytesMut::with_capacity(REPLICATE_HEADER + frame.size());
    out.put_slice(&[KIND_REPLICATE, REPLICATE_VERSION]);
    out.put_u32(term.number);
    out.put_u64(term.lineage);
    frame.encode_into(&mut out);
    out.freeze()
}

/// The ordinary room frame inside an encoded frame for the replica.
pub(crate) fn plain(encoded: &Bytes) -> Bytes {
    encoded.slice(REPLICATE_HEADER.min(encoded.len())..)
}

/// Decodes a frame for the replica, with the term that it was sent in.
pub(crate) fn decode_replicate(mut bytes: Bytes) -> Result<(TermId, Frame), DecodeError> {
    begin_header(&mut bytes, REPLICATE_HEADER, KIND_REPLICATE, REPLICATE_VERSION)?;
    let term = TermId { number: bytes.get_u32(), lineage: bytes.get_u64() };
    let frame = Frame::decode(bytes)?;
    if frame.slot != frame.room.slot() || frame.n == 0 { Err(DecodeError::MalformedName) } else { Ok((term, frame)) }
}

/// The kind of a lane message, given by its first byte.
pub(super) enum LaneKind {
    Frame,
    Control,
    Replicate,
}

impl LaneKind {
    pub(super) fn of(bytes: &[u8]) -> Result<LaneKind, DecodeError> {
        match bytes.first() {
            Some(&KIND_FRAME) => Ok(LaneKind::Frame),
            Some(&KIND_CONTROL) => Ok(LaneKind::Control),
            Some(&KIND_REPLICATE) => Ok(LaneKind::Replicate),
            Some(&kind) => Err(DecodeError::UnknownKind(kind)),
            None => Err(DecodeError::Truncated),
        }
    }
}

/// One message of a lane, as received.
#[derive(Debug, PartialEq, Eq)]
pub enum LaneMessage<'a> {
    /// A room frame, with an offset (owner → subscriber) or without (origin → owner).
    Frame(Frame),
    /// A control message, borrowed from the received bytes.
    Control(Control<'a>),
    /// A frame for the replica, with the term of the owner that sent it.
    Keep(TermId, Frame),
}

impl<'a> LaneMessage<'a> {
    /// Reads one application frame of a lane.
    pub fn decode(bytes: &'a Bytes) -> Result<LaneMessage<'a>, DecodeError> {
        match LaneKind::of(bytes)? {
            LaneKind::Frame => Frame::decode(bytes.clone()).map(LaneMessage::Frame),
            LaneKind::Control => decode_whole(&bytes[1..]).map(LaneMessage::Control),
            LaneKind::Replicate => decode_replicate(bytes.clone()).map(|(term, frame)| LaneMessage::Keep(term, frame)),
        }
    }
}

#[cfg(test)]
mod tests;
