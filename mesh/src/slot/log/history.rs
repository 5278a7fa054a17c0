//! What can be asked of a room's history, and how an honest answer is put together.
//!
//! Invariants: a range has two bounds, a count and the end it is read from, so that a page takes up where the last one
//! ended however much one answer can hold; `recovered` and `gap` are decided by `prev` links alone: whatever cannot be
//! proved contiguous is said to be not.
//!
//! Retention: however an answer is read, it holds nothing but the newest frames that the room shows ([`Keep`]). A room may keep
//! more for sessions that come back; only [`Want::Missed`] reaches that.

use std::sync::Arc;

use bytes::{Buf, BufMut, Bytes, BytesMut};
use bytestring::ByteString;

use super::limits::Keep;
use crate::wire::message::{DecodeError, Frame, Refusal};

/// What the asker wants to read.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Want {
    /// Nothing: a plain join.
    Nothing,
    /// Nothing, but the answer comes behind all that the owner has shown when it is asked: what anybody was acked before.
    Settled,
    /// The newest so many (`history: {last}`).
    Last(u32),
    /// Everything after a position, or proof that this cannot be had (`history: {since, epoch}`).
    Since {
        /// Exclusive.
        after: u64,
        /// The lineage the position belongs to; `None` = an epoch we never gave out.
        lineage: Option<u64>,
    },
    /// As `Since`, for a session that comes back: from all that the room keeps, whatever it shows.
    Missed {
        /// Exclusive.
        after: u64,
        /// The lineage the position belongs to.
        lineage: u64,
    },
    /// `room:history`.
    Page {
        /// At most so many.
        limit: u32,
        /// Position and lineage to read on from, exclusive: newer items, or older ones in reverse.
        since: Option<(u64, Option<u64>)>,
        /// Newest first.
        reverse: bool,
    },
}

impl Want {
    /// The position that a join goes on from, and its lineage.
    pub(crate) fn position(self) -> Option<(u64, Option<u64>)> {
        match self {
            Want::Since { after, lineage } => Some((after, lineage)),
            Want::Missed { after, lineage } => Some((after, Some(lineage))),
            Want::Nothing | Want::Settled | Want::Last(_) | Want::Page { .. } => None,
        }
    }

    /// What to read for it in a room of which there is so much.
    pub(crate) fn range(self, keep: Keep, now_ms: u64) -> Range {
        let (size, oldest_ms) = (keep.size, keep.oldest_ms(now_ms));
        let all = Range { after: 0, upto: u64::MAX, of: 0, count: size, newest: true, size, oldest_ms };
        match self {
            Want::Nothing | Want::Settled => Range { count: 0, ..all },
            Want::Last(count) => Range { count: count.min(size), ..all },
            Want::Since { after, lineage } => Range { after, of: lineage.unwrap_or(0), ..all },
            Want::Missed { after, lineage } => Range { after, of: lineage, ..all },
            Want::Page { limit, since, reverse } => {
                let page = Range { count: limit.min(size), ..all };
                match since {
                    None => page,
                    Some((below, lineage)) if reverse => {
                        Range { upto: below.saturating_sub(1), of: lineage.unwrap_or(0), ..page }
                    }
                    Some((after, lineage)) => Range { after, of: lineage.unwrap_or(0), newest: false, ..page },
                }
            }
        }
    }
}

/// A stretch of a room's history: `count` frames with `after < n ≤ upto`, from one of its ends.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Range {
    /// Exclusive.
    pub(crate) after: u64,
    /// Inclusive.
    pub(crate) upto: u64,
    /// The lineage the bounds belong to; 0 = none.
    pub(crate) of: u64,
    pub(crate) count: u32,
    /// The newest `count` of it; else the oldest.
    pub(crate) newest: bool,
    /// Only what is among the room's newest so many,
    pub(crate) size: u32,
    /// and was stamped then or later, in Unix milliseconds.
    pub(crate) oldest_ms: u64,
}

impl Range {
    /// Whether it begins where the room can have been by these facts: in another lineage places mean something else, and whoever
    /// was shown more than there is here was with an owner that took over from this one.
    fn is_known(self, facts: RoomFacts) -> bool {
        self.of == facts.lineage && self.after <= facts.head
    }

    /// The same in a room of which `facts` are known: other places bound nothing, and what comes after the facts is not meant.
    pub(crate) fn within(self, facts: RoomFacts) -> Range {
        let (after, upto) = if self.is_known(facts) { (self.after, self.upto) } else { (0, u64::MAX) };
        Range { after, upto: upto.min(facts.last), of: facts.lineage, ..self }
    }

    pub(crate) fn is_empty(self) -> bool {
        self.count == 0 || self.upto <= self.after
    }
}

/// An answered question about a room.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct History {
    /// The lineage the room is in now.
    pub lineage: u64,
    /// Cursor after everything that is in `frames` or was before them.
    pub head: u64,
    /// Oldest first unless asked in reverse.
    pub frames: Vec<Arc<Frame>>,
    /// For `Want::Since` and `Want::Missed`: whether nothing in between is missing.
    pub recovered: Option<bool>,
    /// No requested frame was left out for its size, and for a page there is nothing further in the reading direction.
    pub complete: bool,
    /// `since` precedes what is retained.
    pub gap: bool,
    /// For a join with presence: what others see of each member, this one among them.
    pub members: Option<Vec<ByteString>>,
}

/// A range as it was found: frames of it from the end it was read from.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Found {
    /// Rising `n`.
    pub frames: Vec<Arc<Frame>>,
    /// The range holds more in the reading direction.
    pub more: bool,
}

/// A part of all that the store holds of a slot.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Scanned {
    /// The frames of each room in order.
    pub frames: Vec<Arc<Frame>>,
    /// Where the next part begins; 0 = this was the last.
    pub next: u64,
}

impl Found {
    /// Leaves out what is too old to be shown. Where that was met reading backwards, nothing further is shown either.
    pub(crate) fn expire(&mut self, range: &Range) {
        let before = self.frames.len();
        self.frames.retain(|frame| frame.time_ms >= range.oldest_ms);
        self.more &= !range.newest || self.frames.len() == before;
    }
}

/// The facts about a room an answer is judged by.
#[derive(Clone, Copy, Debug)]
pub(crate) struct RoomFacts {
    pub(crate) lineage: u64,
    pub(crate) head: u64,
    /// The room's last frame, or a bound at least that.
    pub(crate) last: u64,
}

/// Turns what was found in `range` into what was wanted.
pub(crate) fn assemble(want: Want, range: Range, facts: RoomFacts, found: Found) -> History {
    let known = range.is_known(facts);
    let range = range.within(facts);
    // The end of a page that others follow is not the end of the room.
    let end = if found.more && !range.newest { 0 } else { facts.last };
    let contiguous = is_contiguous(range.after, &found.frames, end);
    let past = found.frames.iter().any(|frame| frame.is_past());
    // One reply is limited in bytes, so it can hold fewer frames than were requested and retained.
    let is_cut = found.more && found.frames.len() < range.count as usize;
    let mut history = History {
        lineage: facts.lineage,
        head: facts.head,
        frames: found.frames,
        recovered: None,
        complete: !is_cut,
        gap: false,
        members: None,
    };
    match want {
        Want::Nothing | Want::Settled | Want::Last(_) => {}
        Want::Since { .. } | Want::Missed { .. } => {
            // Who was given it elsewhere must not take it for something new.
            history.recovered = Some(known && contiguous && !past);
        }
        Want::Page { since, reverse, .. } => {
            // Reading forward without a position returns the newest frames, so nothing follows them.
            history.complete = !found.more || (since.is_none() && !reverse && !is_cut);
            history.gap = since.is_some() && (!known || (!reverse && !contiguous));
            if reverse {
                history.frames.reverse();
            }
        }
    }
    history
}

/// Whether `frames` are all of the room from `after` to `end`.
fn is_contiguous(after: u64, frames: &[Arc<Frame>], end: u64) -> bool {
    let mut cursor = after;
    for frame in frames {
        if frame.prev > cursor {
            return false;
        }
        cursor = frame.n;
    }
    cursor >= end
}

/// A node's answer to another's `Request::History`.
///
/// Layout: `status u8 | lineage u64 | head u64 | last u64 | more u8 | (len u32, frame)*`; status 0 ends after itself.
#[derive(Clone, Debug)]
pub(crate) enum Reply {
    /// The asked node owns the slot.
    Found(RoomFacts, Found),
    /// It does not, or could not read.
    Unavailable,
}

impl Reply {
    pub(crate) fn encode(&self) -> Bytes {
        let Reply::Found(facts, found) = self else { return Bytes::from_static(&[0]) };
        let mut out = BytesMut::new();
        out.put_u8(1);
        out.put_u64(facts.lineage);
        out.put_u64(facts.head);
        out.put_u64(facts.last);
        out.put_u8(u8::from(found.more));
        for frame in &found.frames {
            let bytes = frame.encode();
            out.put_u32(u32::try_from(bytes.len()).unwrap_or(u32::MAX));
            out.put_slice(&bytes);
        }
        out.freeze()
    }

    pub(crate) fn decode(mut bytes: Bytes) -> Result<Reply, DecodeError> {
        if bytes.try_get_u8().map_err(short)? == 0 {
            return Ok(Reply::Unavailable);
        }
        let lineage = bytes.try_get_u64().map_err(short)?;
        let head = bytes.try_get_u64().map_err(short)?;
        let last = bytes.try_get_u64().map_err(short)?;
        let more = bytes.try_get_u8().map_err(short)? != 0;
        let mut frames = Vec::new();
        while bytes.has_remaining() {
            let len = bytes.try_get_u32().map_err(short)? as usize;
            if bytes.len() < len {
                return Err(DecodeError::Truncated);
            }
            frames.push(Arc::new(Frame::decode(bytes.split_to(len))?));
        }
        Ok(Reply::Found(RoomFacts { lineage, head, last }, Found { frames, more }))
    }
}

fn short(_: bytes::TryGetError) -> DecodeError {
    DecodeError::Truncated
}

/// Why a question has no answer: its owner could not be asked.
pub(crate) const UNREACHABLE: Refusal = Refusal::Overloaded { retry_ms: 500 };
