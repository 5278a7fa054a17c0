//! A write that the store has accepted, as it waits in the queue.

use bytes::Bytes;

use crate::{
    Record,
    frame::{Header, Item},
};

/// Memory charged per write on top of its bytes, so that a flood of empty records is bounded too.
const OVERHEAD_BYTES: usize = 96;

/// The owned form of an [`Item`].
#[derive(Clone, Debug)]
pub(crate) enum Write {
    Record(Record),
    Forget(u16, Bytes),
    Marker(u16, Bytes),
    Trimmed(u16, u64),
}

impl Write {
    /// The value of [`crate::Store::put_meta`]: a record without a room.
    pub(crate) fn meta(slot: u16, value: Bytes) -> Write {
        Write::Record(Record { slot, room: Bytes::new(), n: 0, time_ms: 0, body: value })
    }

    pub(crate) fn is_meta(&self) -> bool {
        matches!(self, Write::Record(record) if record.room.is_empty())
    }

    pub(crate) fn is_forget(&self) -> bool {
        matches!(self, Write::Forget(..))
    }

    /// The record, if this is a message of a room.
    pub(crate) fn message(&self) -> Option<&Record> {
        if let Write::Record(record) = self { (!self.is_meta()).then_some(record) } else { None }
    }

    pub(crate) fn slot(&self) -> u16 {
        match self {
            Write::Record(record) => record.slot,
            Write::Forget(slot, _) | Write::Marker(slot, _) | Write::Trimmed(slot, _) => *slot,
        }
    }

    /// The bytes that this write adds to [`crate::Store::queued_bytes`].
    pub(crate) fn cost(&self) -> usize {
        OVERHEAD_BYTES
            + match self {
                Write::Record(record) => record.room.len() + record.body.len(),
                Write::Forget(_, bytes) | Write::Marker(_, bytes) => bytes.len(),
                Write::Trimmed(..) => 0,
            }
    }

    pub(crate) fn item(&self) -> Item<'_> {
        match self {
            Write::Record(record) => Item::Record(header(record)),
            Write::Forget(slot, room) => Item::Forget(*slot, room),
            Write::Marker(slot, value) => Item::Marker(*slot, value),
            Write::Trimmed(slot, n) => Item::Trimmed(*slot, *n),
        }
    }
}

/// The header of a record. The handle refuses bodies whose length does not fit.
pub(crate) fn header(record: &Record) -> Header<'_> {
    let len = u32::try_from(record.body.len()).unwrap_or(u32::MAX);
    Header { slot: record.slot, room: &record.room, n: record.n, time_ms: record.time_ms, len }
}
