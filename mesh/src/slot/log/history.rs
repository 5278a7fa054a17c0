//! History requests and replies: which range of a room to read, and what the result proves about continuity.
//!
//! Invariants:
//! - A range has two bounds, a count and a direction, so each page continues where the last one ended, whatever the
//!   size limit of a reply.
//! - `recovered` and `gap` depend only on the frames' `prev` links and notices of `loss`. A range that cannot be
//!   proved contiguous is reported as having a gap.
//! - A reply holds only frames within the room's visible history ([`RetentionLimits`]). A room may retain more for
//!   session recovery, which only [`Want::Missed`] can read.

use std::{collections::HashSet, sync::Arc};

use bytes::{Buf, BufMut, Bytes, BytesMut};
use bytestring::ByteString;

use super::retention::RetentionLimits;
use crate::wire::{
    fields::take,
    message::{DecodeError, Frame, Refusal},
};

/// The history that a join or a history request needs.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Want {
    /// No history: a plain join.
    Nothing,
    /// No history, but the reply is ordered after every frame that the owner has committed when it receives the
    /// request. That includes every publish acked before.
    Settled,
    /// The newest frames, up to this count (`history: {last}`).
    Last(u32),
    /// All frames after a position, with an indication of whether any are missing (`history: {since, epoch}`).
    Since {
        /// The offset to read after, exclusive.
        after: u64,
        /// The epoch of the position; `None` for an epoch that this cluster never issued.
        lineage: Option<u64>,
    },
    /// Like `Since`, for session recovery: reads all retained frames, even beyond the room's visible history.
    Missed {
        /// The offset to read after, exclusive.
        after: u64,
        /// The epoch of the position.
        lineage: u64,
    },
    /// One page of history (`room:history`).
    Page {
        /// The maximum number of frames.
        limit: u32,
        /// The offset and epoch to continue from, exclusive. The page has newer frames, or older ones with `reverse`.
        since: Option<(u64, Option<u64>)>,
        /// Newest first.
        reverse: bool,
    },
}

impl Want {
    /// The offset and epoch from which a join resumes.
    pub(crate) fn position(self) -> Option<(u64, Option<u64>)> {
        match self {
            Want::Since { after, lineage: epoch } => Some((after, epoch)),
            Want::Missed { after, lineage: epoch } => Some((after, Some(epoch))),
            Want::Nothing | Want::Settled | Want::Last(_) | Want::Page { .. } => None,
        }
    }

    /// The range to read for this request, within the retention `keep`.
    pub(crate) fn range(self, keep: RetentionLimits, now_ms: u64) -> Range {
        let (size, oldest_ms) = (keep.size, keep.oldest_ms(now_ms));
        let all = Range { after: 0, upto: u64::MAX, epoch: 0, count: size, newest: true, size, oldest_ms };
        match self {
            Want::Nothing | Want::Settled => Range { count: 0, ..all },
            Want::Last(count) => Range { count: count.min(size), ..all },
            Want::Since { after, lineage: epoch } => Range { after, epoch: epoch.unwrap_or(0), ..all },
            Want::Missed { after, lineage: epoch } => Range { after, epoch, ..all },
            Want::Page { limit, since, reverse } => {
                let page = Range { count: limit.min(size), ..all };
                match since {
                    None => page,
                    Some((below, epoch)) if reverse => {
                        Range { upto: below.saturating_sub(1), epoch: epoch.unwrap_or(0), ..page }
                    }
                    Some((after, epoch)) => Range { after, epoch: epoch.unwrap_or(0), newest: false, ..page },
                }
            }
        }
    }
}

/// A range of a room's history: up to `count` frames with `after < n ≤ upto`, read from one end.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Range {
    /// The offset to read after, exclusive.
    pub(crate) after: u64,
    /// The upper bound of the offsets, inclusive.
    pub(crate) upto: u64,
    /// The epoch that the bounds belong to; 0 for none.
    pub(crate) epoch: u64,
    pub(crate) count: u32,
    /// Whether to read the newest `count` frames of the range instead of the oldest.
    pub(crate) newest: bool,
    /// Only the room's newest `size` frames may be returned.
    pub(crate) size: u32,
    /// Only frames published at or after this time may be returned, in Unix milliseconds.
    pub(crate) oldest_ms: u64,
}

impl Range {
    /// Whether the range starts at a valid position of this log. Offsets of another epoch are comparable only if the log
    /// has inherited them, and an offset beyond the head must come from an owner that took over from this one.
    fn is_known(self, room_state: RoomState) -> bool {
        (self.epoch == room_state.epoch || room_state.is_inherited) && self.after <= room_state.head
    }

    /// Clamps the range to the room's state: bounds from an unknown position are dropped, and frames after the room's
    /// last offset are excluded.
    pub(crate) fn within(self, room_state: RoomState) -> Range {
        let (after, upto) = if self.is_known(room_state) { (self.after, self.upto) } else { (0, u64::MAX) };
        Range { after, upto: upto.min(room_state.last), epoch: room_state.epoch, ..self }
    }

    pub(crate) fn is_empty(self) -> bool {
        self.count == 0 || self.upto <= self.after
    }
}

/// The reply to a join or a history request.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct History {
    /// The room's current epoch.
    pub lineage: u64,
    /// The offset to continue from: at or after every frame in `frames`.
    pub head: u64,
    /// The frames, oldest first unless the request was in reverse. They include those of removed messages
    /// ([`Frame::is_removed`]), which do not count against the requested number.
    pub frames: Vec<Arc<Frame>>,
    /// For `Want::Since` and `Want::Missed`: whether no frame after the requested position is missing.
    pub recovered: Option<bool>,
    /// Whether the reply is complete: the size limit omitted no requested frame and, for a page, no frames remain in
    /// the reading direction.
    pub complete: bool,
    /// Frames after `since` may be missing: the position is older than the retained history, or unknown.
    pub gap: bool,
    /// For a join with presence: the public data of each member, including the one that joins.
    pub members: Option<Vec<ByteString>>,
}

/// The frames that were read from one end of a range.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Found {
    /// The frames, in rising offset order.
    pub frames: Vec<Arc<Frame>>,
    /// The range holds more in the reading direction.
    pub more: bool,
}

/// One page of a scan of a slot's stored frames.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Scanned {
    /// The frames, in order within each room.
    pub frames: Vec<Arc<Frame>>,
    /// The cursor of the next page; 0 if this is the last page.
    pub next: u64,
}

impl Found {
    /// The number of frames, without those of removed messages.
    pub(crate) fn messages(&self) -> usize {
        self.frames.iter().filter(|frame| !frame.is_removed()).count()
    }

    /// Keeps the frames up to the first message that `fits` refuses, from the newest or the oldest on.
    pub(crate) fn keep_while(&mut self, newest: bool, mut fits: impl FnMut(&Frame) -> bool) {
        let is_excess = |frame: &Arc<Frame>| !frame.is_removed() && !fits(frame);
        let excess = if newest {
            self.frames.iter().rposition(is_excess).map(|at| 0..at + 1)
        } else {
            self.frames.iter().position(is_excess).map(|at| at..self.frames.len())
        };
        if let Some(excess) = excess {
            self.frames.drain(excess);
            self.more = true;
        }
    }

    /// Removes the frames that are past retention, and the records of deletions. When reading backwards, an expired
    /// frame also means that no more pages follow.
    pub(crate) fn expire(&mut self, range: &Range) {
        let before = self.frames.len();
        self.frames.retain(|frame| frame.time_ms >= range.oldest_ms && !frame.is_deletion());
        self.more &= !range.newest || self.frames.len() == before;
    }

    /// Keeps only the last frame of each publish. A room can hold several until it is sorted.
    pub(crate) fn drop_repeats(&mut self) {
        if self.frames.iter().any(|frame| frame.may_be_misplaced()) {
            let mut origins = HashSet::new();
            self.frames.reverse();
            self.frames.retain(|frame| origins.insert(frame.identity()));
            self.frames.reverse();
        }
    }
}

/// A snapshot of a room's position (epoch, the slot's commit offset, the room's last offset), against which a history
/// reply is evaluated.
#[derive(Clone, Copy, Debug)]
pub(crate) struct RoomState {
    pub(crate) epoch: u64,
    pub(crate) head: u64,
    /// The offset of the room's last frame, or an upper bound of it.
    pub(crate) last: u64,
    /// For a backward read: the frames around its position have moved to other offsets.
    pub(crate) is_moved: bool,
    /// For a page: its position is from an earlier epoch, whose frames the log still has at their offsets.
    pub(crate) is_inherited: bool,
}

/// Builds the reply to `want` from the frames found in `range`.
pub(crate) fn assemble(want: Want, range: Range, room_state: RoomState, mut found: Found) -> History {
    let has_loss = found.take_loss(&range);
    let known = range.is_known(room_state);
    let range = range.within(room_state);
    // If more pages follow, this page need not reach the room's last frame.
    let end = if found.more && !range.newest { 0 } else { room_state.last };
    let contiguous = is_contiguous(range.after, &found.frames, end);
    let past = found.frames.iter().any(|frame| frame.is_history_only());
    // One reply is limited in bytes, so it can hold fewer frames than were requested and retained.
    let is_truncated = found.more && found.messages() < range.count as usize;

    let mut history = History {
        lineage: room_state.epoch,
        head: room_state.head,
        frames: found.frames,
        recovered: None,
        complete: !is_truncated && !has_loss,
        gap: false,
        members: None,
    };
    match want {
        Want::Nothing | Want::Settled | Want::Last(_) => {}
        Want::Since { .. } | Want::Missed { .. } => {
            // The client may have received a merged frame in another epoch, and must not treat it as new.
            history.recovered = Some(known && contiguous && !past);
        }
        Want::Page { since, reverse, .. } => {
            // Reading forward without a position returns the newest frames, so nothing follows them.
            history.complete = !found.more || (since.is_none() && !reverse && !is_truncated);
            // The last frames of an earlier epoch may have been lost with it.
            let may_skip = if reverse { room_state.is_moved } else { !contiguous || room_state.is_inherited };
            history.gap = since.is_some() && (!known || may_skip);
            if reverse {
                history.frames.reverse();
            }
        }
    }
    history.gap |= has_loss;
    history
}

/// Whether `frames` are all of the room's frames from `after` to `end`.
fn is_contiguous(after: u64, frames: &[Arc<Frame>], end: u64) -> bool {
    let mut cursor = after;
    for frame in frames {
        // A copy or a restored frame that links to an earlier one may replace the frame at the cursor.
        if frame.prev > cursor || (frame.is_history_only() && frame.prev < cursor) {
            return false;
        }
        cursor = frame.n;
    }
    cursor >= end
}

/// A node's reply to a peer's `Request::History`.
///
/// Layout: `status u8 | epoch u64 | head u64 | last u64 | more u8 | (len u32, frame)*`. Status 0 has no further
/// fields. Any other is 1, plus 1 for `RoomState::is_moved` and 2 for `RoomState::is_inherited`. Earlier versions treat a
/// status that they do not know like 1.
#[derive(Clone, Debug)]
pub(crate) enum HistoryReply {
    /// The node owns the slot and has read the range.
    Found(RoomState, Found),
    /// The node does not own the slot, or its read failed.
    Unavailable,
}

impl HistoryReply {
    pub(crate) fn encode(&self) -> Bytes {
        let HistoryReply::Found(room_state, found) = self else { return Bytes::from_static(&[0]) };
        let mut out = BytesMut::new();
        out.put_u8(1 + u8::from(room_state.is_moved) + 2 * u8::from(room_state.is_inherited));
        out.put_u64(room_state.epoch);
        out.put_u64(room_state.head);
        out.put_u64(room_state.last);
        out.put_u8(u8::from(found.more));
        for frame in &found.frames {
            put_frame(&mut out, frame);
        }
        out.freeze()
    }

    pub(crate) fn decode(mut bytes: Bytes) -> Result<HistoryReply, DecodeError> {
        let status = bytes.try_get_u8()?;
        if status == 0 {
            return Ok(HistoryReply::Unavailable);
        }
        let epoch = bytes.try_get_u64()?;
        let head = bytes.try_get_u64()?;
        let last = bytes.try_get_u64()?;
        let more = bytes.try_get_u8()? != 0;
        let mut frames = Vec::new();
        while bytes.has_remaining() {
            frames.push(Arc::new(Frame::decode(split_frame(&mut bytes)?)?));
        }
        let (is_moved, is_inherited) = (matches!(status, 2 | 4), matches!(status, 3 | 4));
        Ok(HistoryReply::Found(RoomState { epoch, head, last, is_moved, is_inherited }, Found { frames, more }))
    }
}

/// Appends a frame behind its length.
pub(crate) fn put_frame(out: &mut BytesMut, frame: &Frame) {
    let bytes = frame.encode();
    out.put_u32(u32::try_from(bytes.len()).unwrap_or(u32::MAX));
    out.put_slice(&bytes);
}

/// Splits off the encoding of a frame that [`put_frame`] appended.
pub(crate) fn split_frame(bytes: &mut Bytes) -> Result<Bytes, DecodeError> {
    let len = bytes.try_get_u32()? as usize;
    take(bytes, len)
}

/// The refusal for a request whose owner could not be reached.
pub(crate) const UNREACHABLE: Refusal = Refusal::Overloaded { retry_ms: 500 };
