//! Routes a lane message by inspecting its header, without decoding a room frame.
//!
//! As in `message`, decoding never panics and allocates no more than the size of its input.

use bytes::Bytes;

use super::{
    message::{Control, DecodeError, LaneKind, REPLICATE_HEADER, decode_whole},
    notice::Notice,
};
use crate::room::RoomKey;

/// The reason why a peer sent a room frame to this node.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Purpose {
    /// The sender considers this node the owner, which assigns the offset.
    Publish,
    /// This node is the replica and must store the frame.
    Keep,
    /// This node has members of the room and must deliver the frame.
    Show,
}

impl Purpose {
    /// Reads the purpose from a frame's header; `None` if the bytes are not a room frame.
    pub fn peek(bytes: &[u8]) -> Option<Purpose> {
        match (LaneKind::of(bytes).ok()?, bytes.get(12..16)?) {
            (LaneKind::Frame, [0, 0, 0, 0]) => Some(Purpose::Publish),
            (LaneKind::Frame, _) => Some(Purpose::Show),
            (LaneKind::Replicate, _) => Some(Purpose::Keep),
            (LaneKind::Control, _) => None,
        }
    }
}

/// The shards that must handle a lane message.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Address {
    /// The shard of this slot handles it.
    Slot(u16),
    /// Every shard must see it.
    Everybody,
}

impl Address {
    /// Reads the address of an application frame.
    pub fn peek(bytes: &Bytes) -> Result<Address, DecodeError> {
        if Notice::is(bytes) {
            return Ok(match Notice::decode(bytes)?.0 {
                Notice::Holding { slot, .. } | Notice::Edited { slot, .. } | Notice::Evicted { slot, .. } => {
                    Address::Slot(slot)
                }
                Notice::Store { .. } | Notice::Progress | Notice::AppliesRemovals => Address::Everybody,
            });
        }
        let frame = match LaneKind::of(bytes)? {
            LaneKind::Frame => 0,
            LaneKind::Replicate => REPLICATE_HEADER,
            LaneKind::Control => return Address::of_control(decode_whole(&bytes[1..])?),
        };
        match bytes.get(frame + 4..frame + 6) {
            Some(&[high, low]) => Ok(Address::Slot(u16::from_be_bytes([high, low]))),
            Some(_) | None => Err(DecodeError::Truncated),
        }
    }

    fn of_control(control: Control<'_>) -> Result<Address, DecodeError> {
        match control {
            Control::InterestAdd { room }
            | Control::InterestDrop { room }
            | Control::InterestAck { room, .. }
            | Control::LeaseAsk { room }
            | Control::Lease { room, .. }
            | Control::Presence { room, .. } => {
                let room = RoomKey::from_bytes(Bytes::copy_from_slice(room)).ok_or(DecodeError::MalformedName)?;
                Ok(Address::Slot(room.slot()))
            }
            Control::Published { slot, .. }
            | Control::Refused { slot, .. }
            | Control::NotOwner { slot }
            | Control::Resend { slot }
            | Control::InterestDigest(slot, ..)
            | Control::InterestLost(slot)
            | Control::Slot { slot, .. } => Ok(Address::Slot(slot)),
            Control::Resync { .. } | Control::Told { .. } | Control::Beat => Ok(Address::Everybody),
        }
    }
}
