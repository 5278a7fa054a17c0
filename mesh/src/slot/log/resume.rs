//! The slot state that a standalone node saves at a graceful shutdown, and its encoding.
//!
//! Invariant: decoding never panics. Unreadable bytes start a new epoch, which is always safe.

use std::collections::BTreeMap;

use bytes::{Buf, BufMut, Bytes, BytesMut};

use crate::{room::RoomKey, wire::fields::take};

/// The state that lets a standalone node continue a slot's epoch after a graceful shutdown.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Resume {
    /// The slot's epoch.
    pub lineage: u64,
    /// The slot's last offset.
    pub n: u64,
    /// The last offset of every room that still had retained frames.
    pub rooms: BTreeMap<RoomKey, u64>,
    /// An upper bound of the last offset of all other rooms.
    pub watermark: u64,
}

impl Resume {
    /// Encodes the state as `epoch u64 | n u64 | watermark u64 | (len u16, room, last u64)*`, big-endian.
    pub fn encode(&self) -> Bytes {
        let mut out = BytesMut::new();
        out.put_u64(self.lineage);
        out.put_u64(self.n);
        out.put_u64(self.watermark);
        for (room, last) in &self.rooms {
            // Namespace and room names have at most 256 bytes each, so the length fits. Skipping a longer key would
            // only lose that room's last offset.
            let Ok(len) = u16::try_from(room.as_bytes().len()) else { continue };
            out.put_u16(len);
            out.put_slice(room.as_bytes());
            out.put_u64(*last);
        }
        out.freeze()
    }

    /// Decodes the output of `encode`. Returns `None` for other bytes, and the slot then starts a new epoch.
    pub fn decode(mut bytes: Bytes) -> Option<Resume> {
        // No epoch id is zero. A leading zero marks the saved state of a cluster node.
        let epoch = bytes.try_get_u64().ok().filter(|epoch| *epoch != 0)?;
        let n = bytes.try_get_u64().ok()?;
        let watermark = bytes.try_get_u64().ok()?;
        let mut rooms = BTreeMap::new();
        while bytes.has_remaining() {
            let len = usize::from(bytes.try_get_u16().ok()?);
            let room = RoomKey::from_bytes(take(&mut bytes, len).ok()?)?;
            rooms.insert(room, bytes.try_get_u64().ok()?);
        }
        Some(Resume { lineage: epoch, n, rooms, watermark })
    }
}
