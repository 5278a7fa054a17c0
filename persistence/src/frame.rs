//! The on-disk format of a segment. A segment is two append-only files: a log of frames, and the bodies of their
//! records.
//!
//! The bodies are in a separate file so that an open can rebuild the index without reading them.
//!
//! Invariants:
//! - A frame is `len u32 | crc u32 | number varint | items`, and is applied atomically. Frames of accepted writes are
//!   numbered from 1 without a gap, across segments. Frames that compaction wrote have the number 0.
//! - A stored body is `crc u32 | body`, in the order of the records in the log. The checksum also covers the record's
//!   slot, room, offset and time, but not its location, so compaction copies it unchanged.
//! - The only change to written bytes is the erasure of a dead body, which leaves a mark and zeros.
//! - Decoding accepts any bytes and never panics.

use crate::codec::{Input, checksum, put_bytes, put_varint, to_usize, varint_len};

/// The number of a frame that compaction wrote. Recovery never replays it.
pub(crate) const COMPACTED: u64 = 0;

const FRAME_HEADER_BYTES: usize = 8;
pub(crate) const CHECKSUM_BYTES: usize = 4;

const RECORD: u8 = 1;
const FORGET: u8 = 2;
const MARKER: u8 = 3;
const TRIMMED: u8 = 4;

/// One of the two files of a segment.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum FileId {
    Log(u64),
    Bodies(u64),
}

impl FileId {
    pub(crate) fn both(segment: u64) -> [FileId; 2] {
        [FileId::Bodies(segment), FileId::Log(segment)]
    }

    pub(crate) fn segment(self) -> u64 {
        let (FileId::Log(segment) | FileId::Bodies(segment)) = self;
        segment
    }
}

/// A record without its body. An empty room marks the value of [`crate::Store::put_meta`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Header<'a> {
    pub(crate) slot: u16,
    pub(crate) room: &'a [u8],
    pub(crate) n: u64,
    pub(crate) time_ms: u64,
    /// Length of the body.
    pub(crate) len: u32,
}

impl Header<'_> {
    /// The record's size in the bodies file.
    pub(crate) fn stored_len(&self) -> u64 {
        CHECKSUM_BYTES as u64 + u64::from(self.len)
    }

    /// The record's total size in the log and the bodies file.
    pub(crate) fn size(&self) -> u64 {
        let room = self.room.len() as u64;
        let numbers = [self.slot.into(), room, self.n, self.time_ms, self.len.into()];
        1 + numbers.into_iter().map(varint_len).sum::<u64>() + room + self.stored_len()
    }

    /// The checksum that precedes `body` in the bodies file.
    pub(crate) fn checksum(&self, body: &[u8]) -> [u8; CHECKSUM_BYTES] {
        let mut key = [0; 18];
        key[..2].copy_from_slice(&self.slot.to_be_bytes());
        key[2..10].copy_from_slice(&self.n.to_be_bytes());
        key[10..].copy_from_slice(&self.time_ms.to_be_bytes());
        checksum(0, &[&key, self.room, body]).to_be_bytes()
    }

    /// What replaces the checksum of an erased body. By it a rebuild distinguishes a deletion from damage.
    pub(crate) fn erasure_mark(&self) -> [u8; CHECKSUM_BYTES] {
        self.checksum(&[]).map(|byte| !byte)
    }

    /// What replaces the stored body when it is erased.
    pub(crate) fn erased(&self) -> Vec<u8> {
        let mut erased = vec![0; to_usize(self.stored_len())];
        erased[..CHECKSUM_BYTES].copy_from_slice(&self.erasure_mark());
        erased
    }

    /// Whether `stored` is exactly this record's checksum and body.
    pub(crate) fn matches(&self, stored: &[u8]) -> bool {
        stored.len() as u64 == self.stored_len()
            && stored.split_first_chunk().is_some_and(|(found, body)| *found == self.checksum(body))
    }
}

/// One write in the log.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Item<'a> {
    Record(Header<'a>),
    /// Removes the earlier records of a room. With an empty room it removes those of the slot, and its marker.
    Forget(u16, &'a [u8]),
    Marker(u16, &'a [u8]),
    /// Records that the slot held offsets up to this one, and that they may be missing.
    Trimmed(u16, u64),
}

impl<'a> Item<'a> {
    pub(crate) fn header(&self) -> Option<Header<'a>> {
        if let Item::Record(header) = self { Some(*header) } else { None }
    }

    /// The item's total size in both files. It is exact for records and an upper bound for other items.
    pub(crate) fn size(&self) -> u64 {
        match self {
            Item::Record(header) => header.size(),
            Item::Forget(_, bytes) | Item::Marker(_, bytes) => 6 + bytes.len() as u64,
            Item::Trimmed(..) => 14,
        }
    }

    fn encode(&self, out: &mut Vec<u8>) {
        let mut begin = |tag: u8, slot: u16| {
            out.push(tag);
            put_varint(out, slot.into());
        };
        match *self {
            Item::Record(Header { slot, room, n, time_ms, len }) => {
                begin(RECORD, slot);
                put_bytes(out, room);
                [n, time_ms, len.into()].into_iter().for_each(|number| put_varint(out, number));
            }
            Item::Forget(slot, room) => {
                begin(FORGET, slot);
                put_bytes(out, room);
            }
            Item::Marker(slot, value) => {
                begin(MARKER, slot);
                put_bytes(out, value);
            }
            Item::Trimmed(slot, n) => {
                begin(TRIMMED, slot);
                put_varint(out, n);
            }
        }
    }

    pub(crate) fn decode(input: &mut Input<'a>) -> Option<Item<'a>> {
        let ([tag], slot) = (input.array()?, input.varint()?);
        Some(match tag {
            RECORD => {
                let (room, n, time_ms, len) = (input.bytes()?, input.varint()?, input.varint()?, input.varint()?);
                Item::Record(Header { slot, room, n, time_ms, len })
            }
            FORGET => Item::Forget(slot, input.bytes()?),
            MARKER => Item::Marker(slot, input.bytes()?),
            TRIMMED => Item::Trimmed(slot, input.varint()?),
            _ => return None,
        })
    }
}

/// A decoded frame.
#[derive(Debug, PartialEq, Eq)]
pub(crate) struct Frame<'a> {
    pub(crate) number: u64,
    pub(crate) items: Vec<Item<'a>>,
    /// The frame's length in the log.
    pub(crate) len: u64,
}

/// Encodes a frame. A batch of writes is far below the 4 GiB that the length field can express.
pub(crate) fn encode(number: u64, items: &[Item<'_>]) -> Vec<u8> {
    let mut out = vec![0; FRAME_HEADER_BYTES];
    put_varint(&mut out, number);
    items.iter().for_each(|item| item.encode(&mut out));
    let (header, payload) = out.split_at_mut(FRAME_HEADER_BYTES);
    header[..4].copy_from_slice(&u32::try_from(payload.len()).unwrap_or(u32::MAX).to_be_bytes());
    header[4..].copy_from_slice(&checksum(0, &[payload]).to_be_bytes());
    out
}

/// The frames of a log, up to the first one that is incomplete or damaged.
pub(crate) fn decode(log: &[u8]) -> impl Iterator<Item = Frame<'_>> {
    let mut input = Input::new(log);
    std::iter::from_fn(move || {
        let (len, crc) = (u32::from_be_bytes(input.array()?), u32::from_be_bytes(input.array()?));
        let payload = input.take(len.try_into().ok()?).filter(|payload| checksum(0, &[payload]) == crc)?;
        let mut payload = Input::new(payload);
        let (number, mut items) = (payload.varint()?, Vec::new());
        while !payload.rest().is_empty() {
            items.push(Item::decode(&mut payload)?);
        }
        Some(Frame { number, items, len: FRAME_HEADER_BYTES as u64 + u64::from(len) })
    })
    .fuse()
}

/// Whether `rest`, which does not begin with an intact frame, is what an interrupted write leaves: the start of a
/// frame, or zeros.
pub(crate) fn is_torn(rest: &[u8]) -> bool {
    let Some((header, payload)) = rest.split_at_checked(FRAME_HEADER_BYTES) else { return true };
    let len = Input::new(header).array().map_or(0, u32::from_be_bytes);
    let is_complete = (1..=payload.len() as u64).contains(&len.into())
        || !payload.is_empty() && header.ends_with(&checksum(0, &[payload]).to_be_bytes());
    !is_complete && (1..rest.len()).all(|at| decode(&rest[at..]).next().is_none())
}

/// The records of a complete log, in order; `None` if any part of it is damaged.
pub(crate) fn headers(log: &[u8]) -> Option<Vec<Header<'_>>> {
    let (mut headers, mut len) = (Vec::new(), 0);
    for frame in decode(log) {
        len += frame.len;
        headers.extend(frame.items.iter().filter_map(Item::header));
    }
    (len == log.len() as u64).then_some(headers)
}

#[cfg(test)]
mod tests {
    use super::*;

    const HEADER: Header<'_> = Header { slot: 300, room: b"/\0a", n: 1 << 40, time_ms: 1_790_000_000_000, len: 4 };
    const ITEMS: [Item<'_>; 4] =
        [Item::Record(HEADER), Item::Forget(1, b""), Item::Marker(2, b"marker"), Item::Trimmed(3, u64::MAX)];

    #[test]
    fn a_cut_or_a_flipped_bit_ends_the_log_before_its_frame() {
        let first = encode(7, &ITEMS);
        let log = [first.clone(), encode(8, &ITEMS[..1])].concat();
        let whole: Vec<_> = decode(&log).collect();
        assert_eq!((whole[0].number, &whole[0].items[..], whole[1].number), (7, &ITEMS[..], 8));
        assert_eq!(headers(&log), Some(vec![HEADER; 2]));
        for bit in 0..log.len() * 8 {
            let mut flipped = log.clone();
            flipped[bit / 8] ^= 1 << (bit % 8);
            let kept = &whole[..usize::from(bit / 8 >= first.len())];
            assert_eq!(decode(&flipped).collect::<Vec<_>>(), kept);
            assert_eq!(decode(&log[..bit / 8]).collect::<Vec<_>>(), kept);
            assert_eq!(headers(&flipped), None);
        }
        assert_eq!(decode(&[0; 64]).count(), 0, "a power cut can leave zeros");
    }

    #[test]
    fn the_size_of_a_record_is_what_both_files_hold_of_it() {
        let log = encode(1, &ITEMS[..1]).len() - encode(1, &[]).len();
        assert_eq!(HEADER.size(), log as u64 + HEADER.stored_len());
    }

    #[test]
    fn a_body_matches_only_its_own_record() {
        let stored = [&HEADER.checksum(b"body")[..], b"body"].concat();
        assert!(HEADER.matches(&stored) && !HEADER.matches(&stored[..7]));
        let others = [
            Header { slot: 1, ..HEADER },
            Header { room: b"/\0b", ..HEADER },
            Header { n: 1, ..HEADER },
            Header { time_ms: 1, ..HEADER },
        ];
        assert!(others.iter().all(|other| !other.matches(&stored)));
    }
}
