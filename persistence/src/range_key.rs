//! The key of a forget that removes only a range of a room's offsets: `PREFIX | first u64 | last u64 | room`.
//!
//! Invariant: the key is no room key, because those are text. A version that does not know it removes nothing.

use std::ops::RangeInclusive;

use bytes::{Buf, Bytes};

const PREFIX: &[u8] = b"\xffrange\xff";

pub(crate) fn encode(room: &[u8], offsets: &RangeInclusive<u64>) -> Bytes {
    [PREFIX, &offsets.start().to_be_bytes(), &offsets.end().to_be_bytes(), room].concat().into()
}

/// The room and the offsets that the key of a forget selects. A plain room key selects all offsets.
pub(crate) fn decode(key: &[u8]) -> (&[u8], RangeInclusive<u64>) {
    let range = key.strip_prefix(PREFIX).and_then(|mut rest| {
        let offsets = rest.try_get_u64().ok()?..=rest.try_get_u64().ok()?;
        Some((rest, offsets))
    });
    range.unwrap_or((key, 0..=u64::MAX))
}

/// Whether a forget with this key removes the record at offset `n` of `room`. An empty key selects every room.
pub(crate) fn selects(key: &[u8], room: &[u8], n: u64) -> bool {
    let (selected, offsets) = decode(key);
    key.is_empty() || (selected == room && offsets.contains(&n))
}
