//! The wire format of backfill requests and pages.
//!
//! Invariants:
//! - Decoding never panics, and allocates in proportion to the input.
//! - A decoded frame does not keep the buffer of its page alive.

use std::{sync::Arc, time::Instant};

use bytes::{Buf, BufMut, Bytes, BytesMut};
use bytestring::ByteString;

use crate::{
    NodeId,
    room::RoomKey,
    slot::{
        log::{Limits, Position, Resume, Scanned, SlotLog, SlotRoom, TermStarts, put_frame, split_frame},
        terms::BackfillStep,
    },
    wire::{
        fields::{put_name, take},
        message::{DecodeError, Frame, Origin},
        term::TermId,
    },
};

/// The target size of a page of rooms. The room that exceeds it is the page's last.
const PAGE_BYTES: usize = 256 * 1024;
/// A graceful shutdown saves the origins of this many of a slot's newest frames, in case another node resends one.
const SAVED_PUBLISHES: u64 = 128;

/// A backfill page with rooms and their recent frames. The first page also has the term history and the deduplication
/// state.
#[derive(Debug, Default, PartialEq)]
pub(crate) struct RoomsPage {
    /// The key of the page's last room if more pages follow; otherwise empty.
    pub(super) more: Bytes,
    watermark: u64,
    starts: Vec<(u64, TermId)>,
    published: Vec<(Origin, Position)>,
    resent: Vec<(Origin, Position)>,
    ids: Vec<(RoomKey, ByteString, Position)>,
    rooms: Vec<RoomPart>,
}

#[derive(Debug, PartialEq)]
struct RoomPart {
    key: RoomKey,
    last: u64,
    newest_ms: u64,
    frames: Vec<Arc<Frame>>,
}

pub(super) enum Page {
    Rooms(RoomsPage),
    Disk(Scanned),
}

/// A request for one page.
#[derive(Debug, PartialEq)]
pub(super) struct PageRequest {
    pub(super) step: BackfillStep,
    /// The offset of the last frame that the requester needs, and the term of that frame.
    pub(super) fence: (u64, TermId),
    /// The requester's disk already has all frames up to this offset. Used only when requesting a page of rooms.
    pub(super) since: u64,
}

impl PageRequest {
    /// Layout: `fence u64 | number u32 | epoch u64`, then `1 u8, key`, `2 u8, n u64`, `3 u8` or `4 u8, since u64,
    /// key`.
    pub(super) fn encode(&self) -> Bytes {
        let (fence, frame_term) = self.fence;
        let mut out = BytesMut::new();
        out.put_u64(fence);
        out.put_u32(frame_term.number);
        out.put_u64(frame_term.lineage);
        match &self.step {
            BackfillStep::Rooms(after) if self.since == 0 => {
                out.put_u8(1);
                out.put_slice(after);
            }
            BackfillStep::Rooms(after) => {
                out.put_u8(4);
                out.put_u64(self.since);
                out.put_slice(after);
            }
            BackfillStep::Disk(after) | BackfillStep::Compare(after) => {
                out.put_u8(2);
                out.put_u64(*after);
            }
            BackfillStep::Starts => out.put_u8(3),
            BackfillStep::CheckReplica | BackfillStep::Merge | BackfillStep::Done => {}
        }
        out.freeze()
    }

    pub(super) fn decode(mut bytes: &[u8]) -> Option<PageRequest> {
        let fence = bytes.try_get_u64().ok()?;
        let frame_term = TermId { number: bytes.try_get_u32().ok()?, lineage: bytes.try_get_u64().ok()? };
        let (since, step) = match bytes.try_get_u8().ok()? {
            1 => (0, BackfillStep::Rooms(Bytes::copy_from_slice(bytes))),
            2 => (0, BackfillStep::Disk(bytes.try_get_u64().ok()?)),
            3 => (0, BackfillStep::Starts),
            4 => (bytes.try_get_u64().ok()?, BackfillStep::Rooms(Bytes::copy_from_slice(bytes))),
            _ => return None,
        };
        Some(PageRequest { step, fence: (fence, frame_term), since })
    }
}

impl Page {
    pub(super) fn decode(mut bytes: Bytes, slot: u16) -> Result<Page, DecodeError> {
        match bytes.try_get_u8()? {
            1 => RoomsPage::decode(bytes).map(Page::Rooms),
            2 => {
                let next = bytes.try_get_u64()?;
                let mut frames = Vec::new();
                while bytes.has_remaining() {
                    let frame = take_frame(&mut bytes)?;
                    if frame.slot == slot && frame.n > 0 {
                        frames.push(frame);
                    }
                }
                Ok(Page::Disk(Scanned { frames, next }))
            }
            _ => Err(DecodeError::Truncated),
        }
    }
}

/// Fuzz target: checks that a decoded page of rooms survives a round trip through the encoder.
///
/// # Panics
///
/// If the round trip changes the page.
#[cfg(fuzzing)]
pub(crate) fn assert_one_page(bytes: Bytes) {
    let slot = bytes.first().map_or(0, |byte| u16::from(*byte));
    if let Ok(Page::Rooms(page)) = Page::decode(bytes, slot) {
        let again = RoomsPage::decode(page.encode().slice(1..));
        assert!(matches!(again, Ok(again) if again == page));
    }
}

pub(super) fn encode_disk(scanned: &Scanned) -> Bytes {
    let mut out = BytesMut::new();
    out.put_u8(2);
    out.put_u64(scanned.next);
    scanned.frames.iter().for_each(|frame| put_frame(&mut out, frame));
    out.freeze()
}

impl RoomsPage {
    /// A page with only the log's term history.
    pub(super) fn starts_of(slot_log: &SlotLog) -> RoomsPage {
        RoomsPage { starts: slot_log.starts.iter().collect(), ..RoomsPage::default() }
    }

    pub(super) fn into_starts(self) -> TermStarts {
        TermStarts::from_peer(self.starts)
    }

    /// The part of a slot's log that a graceful shutdown saves. It has no frames, because the disk has those.
    pub(crate) fn summary(slot_log: &SlotLog) -> RoomsPage {
        let mut page = RoomsPage::first(slot_log);
        // Save individual publishes instead of high-water marks, because the publishing nodes restart too, perhaps with
        // a lower generation.
        let is_recent = |(_, position): &(Origin, Position)| {
            position.lineage != 0 && position.n + SAVED_PUBLISHES > slot_log.committed
        };
        page.resent.extend(page.published.drain(..).filter(is_recent));
        let rooms = slot_log.rooms.iter().filter(|(_, room)| room.last > slot_log.watermark || room.newest_ms > 0);
        let part = |key: &RoomKey, room: &SlotRoom| RoomPart {
            key: key.clone(),
            last: room.last,
            newest_ms: room.newest_ms,
            frames: Vec::new(),
        };
        page.rooms = rooms.map(|(key, room)| part(key, room)).collect();
        page
    }

    /// Drops the idempotency keys.
    pub(crate) fn forget_ids(&mut self) {
        self.ids.clear();
    }

    pub(crate) fn into_resume(self, epoch: u64, n: u64) -> Resume {
        let rooms = self.rooms.into_iter().map(|room| (room.key, room.last)).collect();
        Resume { lineage: epoch, n, rooms, watermark: self.watermark }
    }

    /// A page without rooms: the term history and the recent publishes of a slot's log.
    fn first(slot_log: &SlotLog) -> RoomsPage {
        let ids = slot_log.ids.recorded(slot_log.rooms.keys());
        RoomsPage {
            watermark: slot_log.watermark,
            published: slot_log.origins.published(slot_log.committed),
            resent: slot_log
                .origins
                .resent_publishes()
                .filter(|(_, position)| position.n <= slot_log.committed)
                .collect(),
            ids: ids.filter(|(_, _, position)| position.n <= slot_log.committed).collect(),
            ..RoomsPage::starts_of(slot_log)
        }
    }

    /// The page of rooms after the key `after`, with their frames after offset `since`. The first page also has the
    /// deduplication state.
    pub(super) fn of(slot_log: &SlotLog, after: &[u8], since: u64) -> RoomsPage {
        let later = || RoomsPage { watermark: slot_log.watermark, ..RoomsPage::default() };
        let mut page = if after.is_empty() { RoomsPage::first(slot_log) } else { later() };
        let mut keys: Vec<&RoomKey> = slot_log.rooms.keys().filter(|key| &key.as_bytes()[..] > after).collect();
        keys.sort_unstable();
        let mut bytes = 0;
        for key in keys {
            if bytes > PAGE_BYTES {
                page.more = page.rooms.last().map(|room| room.key.as_bytes().clone()).unwrap_or_default();
                break;
            }
            let room = &slot_log.rooms[key];
            let frames: Vec<Arc<Frame>> = room.log.range(since, u64::MAX).cloned().collect();
            bytes += 64 + frames.iter().map(|frame| frame.payload.len() + 200).sum::<usize>();
            page.rooms.push(RoomPart { key: key.clone(), last: room.last, newest_ms: room.newest_ms, frames });
        }
        page
    }

    /// Whether the page is from a log that has not diverged from a replica's, whose backfill ends at `fence`. The
    /// source may have moved to another epoch since the term began.
    pub(super) fn continues(&self, slot_log: &SlotLog, fence: u64) -> bool {
        let epoch = slot_log.term.lineage;
        let mut frames = self.rooms.iter().flat_map(|room| &room.frames);
        // A copy that has no frame of the replica's epoch yet is valid if it ends where that epoch begins.
        let ends_at_fence = |last: &TermId| {
            slot_log.starts.term_at(fence).is_some_and(|term| term.lineage == last.lineage)
                && self.rooms.iter().all(|room| room.last <= fence)
        };
        frames.all(|frame| frame.n <= slot_log.last_offset || frame.lineage == epoch)
            && self.starts.last().is_none_or(|(_, last)| last.lineage == epoch || ends_at_fence(last))
    }

    /// Adds the page to a replica's log, which may have received newer frames meanwhile.
    pub(crate) fn merge_into(self, slot_log: &mut SlotLog, fence: u64, limits: &Limits, now: Instant) {
        let is_last = self.more.is_empty();
        if !self.starts.is_empty() && fence != u64::MAX {
            slot_log.starts.import(&self.starts, fence);
        }
        for (origin, position) in self.published {
            slot_log.origins.import(origin, position, now);
        }
        for (origin, position) in self.resent {
            slot_log.origins.record_resent(origin, position, now);
        }
        for (room, id, position) in self.ids {
            slot_log.ids.record(&room, &id, position, now);
        }
        for part in self.rooms {
            let frames = if slot_log.has_committed_edit() { Vec::new() } else { part.frames };
            slot_log.room(&part.key).refill(part.last, part.newest_ms, frames, limits);
        }
        if is_last {
            slot_log.import_watermark(self.watermark);
        }
    }

    /// Layout, big-endian: `1 u8 | watermark u64 | more (len u16, key) | count u32 × (first n u64, term u32, epoch
    /// u64) | twice (count u32 × (node u16, shard u8, generation u64, oseq u64, epoch u64, n u64)) | count u32 ×
    /// (room (len u16), id (len u8), epoch u64, n u64) | rooms to the end: key (len u16), last u64, newest_ms u64,
    /// count u32 × (len u32, frame)`.
    pub(crate) fn encode(&self) -> Bytes {
        let mut out = BytesMut::new();
        out.put_u8(1);
        out.put_u64(self.watermark);
        put_name(&mut out, &self.more);
        out.put_u32(u32::try_from(self.starts.len()).unwrap_or(u32::MAX));
        for (n, term) in &self.starts {
            out.put_u64(*n);
            out.put_u32(term.number);
            out.put_u64(term.lineage);
        }
        put_published(&mut out, &self.published);
        put_published(&mut out, &self.resent);
        out.put_u32(u32::try_from(self.ids.len()).unwrap_or(u32::MAX));
        for (room, id, position) in &self.ids {
            put_name(&mut out, room.as_bytes());
            put_name(&mut out, id.as_bytes());
            out.put_u64(position.lineage);
            out.put_u64(position.n);
        }
        for room in &self.rooms {
            put_name(&mut out, room.key.as_bytes());
            out.put_u64(room.last);
            out.put_u64(room.newest_ms);
            out.put_u32(u32::try_from(room.frames.len()).unwrap_or(u32::MAX));
            room.frames.iter().for_each(|frame| put_frame(&mut out, frame));
        }
        out.freeze()
    }

    /// Reads what [`RoomsPage::encode`] wrote.
    pub(crate) fn decode_whole(bytes: Bytes) -> Option<RoomsPage> {
        match Page::decode(bytes, 0).ok()? {
            Page::Rooms(page) => Some(page),
            Page::Disk(_) => None,
        }
    }

    fn decode(mut bytes: Bytes) -> Result<RoomsPage, DecodeError> {
        let mut page = RoomsPage { watermark: bytes.try_get_u64()?, ..RoomsPage::default() };
        page.more = take_key(&mut bytes)?;
        for _ in 0..bytes.try_get_u32()? {
            let n = bytes.try_get_u64()?;
            let number = bytes.try_get_u32()?;
            page.starts.push((n, TermId { number, lineage: bytes.try_get_u64()? }));
        }
        page.published = take_published(&mut bytes)?;
        page.resent = take_published(&mut bytes)?;
        for _ in 0..bytes.try_get_u32()? {
            let room = RoomKey::from_bytes(take_key(&mut bytes)?).ok_or(DecodeError::MalformedName)?;
            let id = ByteString::try_from(take_key(&mut bytes)?).map_err(|_| DecodeError::MalformedName)?;
            page.ids.push((room, id, Position { lineage: bytes.try_get_u64()?, n: bytes.try_get_u64()? }));
        }
        while bytes.has_remaining() {
            let key = RoomKey::from_bytes(take_key(&mut bytes)?).ok_or(DecodeError::MalformedName)?;
            let (last, newest_ms) = (bytes.try_get_u64()?, bytes.try_get_u64()?);
            let mut frames = Vec::new();
            for _ in 0..bytes.try_get_u32()? {
                frames.push(take_frame(&mut bytes)?);
            }
            page.rooms.push(RoomPart { key, last, newest_ms, frames });
        }
        Ok(page)
    }
}

fn put_published(out: &mut BytesMut, published: &[(Origin, Position)]) {
    out.put_u32(u32::try_from(published.len()).unwrap_or(u32::MAX));
    for (origin, position) in published {
        out.put_u16(origin.node.0);
        out.put_u8(origin.shard);
        [origin.generation, origin.oseq, position.lineage, position.n].into_iter().for_each(|word| out.put_u64(word));
    }
}

fn take_published(bytes: &mut Bytes) -> Result<Vec<(Origin, Position)>, DecodeError> {
    let mut published = Vec::new();
    for _ in 0..bytes.try_get_u32()? {
        let node = NodeId(bytes.try_get_u16()?);
        let shard = bytes.try_get_u8()?;
        let (generation, oseq) = (bytes.try_get_u64()?, bytes.try_get_u64()?);
        let position = Position { lineage: bytes.try_get_u64()?, n: bytes.try_get_u64()? };
        published.push((Origin { node, generation, shard, oseq }, position));
    }
    Ok(published)
}

pub(crate) fn take_frame(bytes: &mut Bytes) -> Result<Arc<Frame>, DecodeError> {
    // A page holds many frames. Copy this one so that it does not keep the whole page alive.
    Frame::decode(Bytes::copy_from_slice(&split_frame(bytes)?)).map(Arc::new)
}

fn take_key(bytes: &mut Bytes) -> Result<Bytes, DecodeError> {
    let len = usize::from(bytes.try_get_u16()?);
    Ok(Bytes::copy_from_slice(&take(bytes, len)?))
}
