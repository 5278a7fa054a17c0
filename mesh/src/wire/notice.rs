//! Notices about a node's store: whether it works, what it holds of slots without an owner, and backfill progress.
//!
//! Layout: `kind u8 (0x26) | bincode | body`.

use bincode::{BorrowDecode, Encode};
use bytes::Bytes;
use xxhash_rust::xxh3::xxh3_64;

use super::{
    message::{DecodeError, config, decode_start, decode_whole},
    term::{Term, TermId},
};
use crate::room::RoomKey;

/// First byte of a notice.
pub(super) const KIND_NOTICE: u8 = 0x26;

/// A notice about the sender's store.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Encode, BorrowDecode)]
pub(crate) enum Notice {
    /// The state of the sender's store. Sent on every new link, on every change, and repeatedly while the store has
    /// failed.
    Store { failed: bool },
    /// To a draining node: the sender's backfill has advanced since the last such notice.
    Progress,
    /// The sender's stored data for a slot that has no owner. Repeated until the slot has one.
    Holding { slot: u16, holding: Holding },
    /// Has no effect. It accompanies each `Store` notice, because the simulator's pinned seeds would take other paths
    /// without that frame.
    AppliesRemovals,
    /// From the owner to a subscriber: messages of the room with this hash may have been edited since it cached them.
    Edited { slot: u16, room: u64 },
    /// From the owner to the replica: rooms have expired. Only this notice has a body: a `Resume` with the owner's commit
    /// offset, its watermark, and its rooms below that.
    Evicted { slot: u16, term: TermId },
}

/// One node's stored data for a slot that has no owner.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Encode, BorrowDecode)]
pub(crate) struct Holding {
    /// The highest offset of the slot on the node's disk; 0 if the disk has none of its messages.
    pub(crate) last: u64,
    /// The disk has no holes below `last`.
    pub(crate) complete: bool,
    /// The node's term state for the slot at its last graceful shutdown.
    pub(crate) stopped: Option<Stopped>,
}

/// The term and vote of a process at its graceful shutdown.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Encode, BorrowDecode)]
pub(crate) struct Stopped {
    /// The generation of the process that shut down.
    pub(crate) generation: u64,
    /// The last term that the process entered.
    pub(crate) term: Term,
    /// The highest term number that the process entered or voted for.
    pub(crate) highest: u32,
    /// Whether the process, as the replica, proposed the witness as the next owner.
    pub(crate) deserted: bool,
    /// Whether the process can continue the epoch: it was the owner or an in-sync replica, and saved the slot's log.
    pub(crate) resumable: bool,
}

impl Notice {
    pub(crate) fn edited(room: &RoomKey) -> Notice {
        Notice::Edited { slot: room.slot(), room: xxh3_64(room.as_bytes()) }
    }

    pub(crate) fn is(bytes: &[u8]) -> bool {
        bytes.first() == Some(&KIND_NOTICE)
    }

    pub(crate) fn encode(&self) -> Bytes {
        bincode::encode_to_vec((KIND_NOTICE, self), config()).unwrap_or_default().into()
    }

    /// Decodes bytes for which [`Notice::is`] holds, and returns the body too.
    pub(crate) fn decode(bytes: &[u8]) -> Result<(Notice, &[u8]), DecodeError> {
        match decode_start(bytes.get(1..).ok_or(DecodeError::Truncated)?)? {
            decoded @ ((Notice::Evicted { .. }, _) | (_, [])) => Ok(decoded),
            _ => Err(DecodeError::MalformedControl),
        }
    }
}

impl Stopped {
    pub(crate) fn encode(&self) -> Vec<u8> {
        bincode::encode_to_vec(self, config()).unwrap_or_default()
    }

    pub(crate) fn decode(bytes: &[u8]) -> Result<Stopped, DecodeError> {
        decode_whole(bytes)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::wire::address::Address;

    #[test]
    fn notices_have_fixed_bytes_and_reach_the_right_shards() {
        let holding = Holding { last: 9, complete: true, stopped: None };
        let cases: [(Notice, &[u8], Address); 6] = [
            (
                Notice::Evicted { slot: 7, term: TermId { number: 2, lineage: 9 } },
                &[0x26, 5, 7, 2, 9],
                Address::Slot(7),
            ),
            (Notice::Edited { slot: 7, room: 9 }, &[0x26, 4, 7, 9], Address::Slot(7)),
            (Notice::AppliesRemovals, &[0x26, 3], Address::Everybody),
            (Notice::Store { failed: true }, &[0x26, 0, 1], Address::Everybody),
            (Notice::Progress, &[0x26, 1], Address::Everybody),
            (Notice::Holding { slot: 7, holding }, &[0x26, 2, 7, 9, 1, 0], Address::Slot(7)),
        ];
        for (notice, bytes, address) in cases {
            assert_eq!(notice.encode(), bytes);
            assert_eq!(Notice::decode(bytes), Ok((notice, &[][..])));
            assert_eq!(Address::peek(&notice.encode()), Ok(address));
        }
    }
}
