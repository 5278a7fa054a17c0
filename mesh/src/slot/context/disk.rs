//! Tracks what this node's store holds of each slot. Every write to the store passes through here.
//!
//! The *log of an epoch* is what its first owner had on disk, followed by every frame committed in that epoch. A
//! durable marker per slot names the log that the disk holds and how far it has no holes, so a restarted node fetches
//! only the rest.
//!
//! Invariant: a marker that reports a hole precedes the appends after that hole, and a marker that reports none follows
//! the appends that closed it. A crash loses only a suffix of the writes, so the marker that survives is true.

use std::{collections::BTreeMap, sync::Arc};

use bytes::{Buf, BufMut, Bytes};

use super::{edits::Edits, outputs::Outputs, removals::Removals};
use crate::{
    SLOTS,
    slot::{
        api::Output,
        log::{Skipped, SlotLog, TermStarts},
    },
    wire::{
        message::Frame,
        term::{Known, TermId},
    },
};

/// First byte of a marker: `version u8 | epoch u64 | complete through u64, all ones = no holes`.
const MARKER_VERSION: u8 = 1;
/// The size of a marker. One more byte follows if the slot may be unsorted; earlier versions ignore it.
const MARKER_BYTES: usize = 17;
/// A slot is sorted once it has received no merged frame for this many ticks.
const QUIET_TICKS: u8 = 5;
/// The same after a frame from a backup. A restore may pause, and requests the sort when it has finished a slot.
const RESTORE_QUIET_TICKS: u8 = 30;

/// Whether the stored frames of a slot are known to be in order of publication.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
enum Order {
    #[default]
    Sorted,
    /// A frame that may be misplaced was stored. The slot is due to be sorted after this many ticks.
    Unknown(u8),
    /// No such frame was stored since the last sort began.
    Checking,
}

/// Which epoch's log the stored frames of a slot belong to.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
enum Content {
    /// There is no marker: the slot is empty, or its frames were imported or written by version 0.1.
    #[default]
    Unmarked,
    /// The store did not list its slots, and may hold anything.
    Unlisted,
    /// All frames belong to the log of `epoch`. Frames may be missing after the offset `hole`.
    Log { epoch: u64, hole: Option<u64> },
}

#[derive(Clone, Copy, Debug, Default)]
struct Entry {
    content: Content,
    order: Order,
    /// The highest offset stored; 0 = none.
    last: u64,
    /// The highest offset known to have been used in the slot, even if the store no longer holds it.
    head: u64,
    /// An upper bound of the offset of the last copy that a sort appended.
    last_copy: u64,
}

/// The content of the store, by slot.
#[derive(Debug)]
pub(crate) struct Disk {
    slots: Vec<Entry>,
    removals: Removals,
    edits: Edits,
}

impl Disk {
    /// Creates the state for a store that has not listed its slots yet. `heads` holds the highest offset ever used in
    /// each slot.
    pub(crate) fn new(heads: &BTreeMap<u16, u64>) -> Disk {
        let entry = |slot| {
            heads.get(&slot).map_or_else(Entry::default, |last| Entry {
                content: Content::Unlisted,
                order: Order::Sorted,
                last: *last,
                head: *last,
                last_copy: 0,
            })
        };
        Disk { slots: (0..SLOTS).map(entry).collect(), removals: Removals::default(), edits: Edits::default() }
    }

    /// Replaces the content with what the store listed: its slots, each with its highest offset and its marker.
    pub(crate) fn list<'a>(&mut self, slots: impl Iterator<Item = (u16, u64, Option<&'a Bytes>)>) {
        self.slots.iter_mut().for_each(|entry| *entry = Entry { head: entry.head, ..Entry::default() });
        for (slot, last, marker) in slots {
            let content = marker.and_then(|marker| decode(marker)).unwrap_or_default();
            self.update(slot, |entry| (entry.content, entry.last, entry.last_copy) = (content, last, last));
            if marker.is_some_and(|marker| marker.len() > MARKER_BYTES) {
                self.update(slot, |entry| entry.order = Order::Unknown(QUIET_TICKS));
            }
        }
    }

    /// The highest offset stored; 0 = none.
    pub(crate) fn last(&self, slot: u16) -> u64 {
        self.entry(slot).last
    }

    /// Whether the store may have a frame of the slot.
    pub(crate) fn holds(&self, slot: u16) -> bool {
        self.last(slot) > 0
    }

    /// Whether the store is known to have a frame of the slot.
    pub(crate) fn lists(&self, slot: u16) -> bool {
        self.holds(slot) && self.entry(slot).content != Content::Unlisted
    }

    /// The epoch whose log the store holds without holes.
    pub(crate) fn complete_log(&self, slot: u16) -> Option<u64> {
        match self.entry(slot).content {
            Content::Log { epoch, hole: None } => Some(epoch),
            Content::Log { .. } | Content::Unmarked | Content::Unlisted => None,
        }
    }

    pub(crate) fn is_complete(&self, slot: u16) -> bool {
        self.complete_log(slot).is_some()
    }

    /// The offset up to which no frame is missing, if all stored frames of the slot belong to the log of the epoch
    /// `epoch`.
    pub(crate) fn prefix(&self, slot: u16, epoch: u64) -> Option<u64> {
        let Entry { content, last, .. } = self.entry(slot);
        match content {
            Content::Log { epoch: stored, hole: first_missing } if stored == epoch => {
                Some(first_missing.unwrap_or(last))
            }
            Content::Log { .. } | Content::Unmarked | Content::Unlisted => None,
        }
    }

    /// Stops trusting the slot's marker if the stored frames end at an offset that the owner's log skipped. Returns
    /// whether they do.
    pub(crate) fn unmark_if_diverged(&mut self, slot: u16, skipped: &Skipped) -> bool {
        let Entry { content: Content::Log { hole, .. }, last, .. } = self.entry(slot) else { return false };
        let has_diverged = skipped.contains(last) || hole.is_some_and(|hole| skipped.contains(hole));
        if has_diverged {
            self.update(slot, |entry| entry.content = Content::Unmarked);
        }
        has_diverged
    }

    /// Marks the slot's stored frames as part of the log of `epoch`, if that log contains them all. `known` lists how
    /// far the log includes each earlier epoch. Returns whether the frames now belong to it.
    pub(crate) fn adopt(&mut self, slot: u16, epoch: u64, known: &Known, outputs: &mut Outputs) -> bool {
        let Entry { content: Content::Log { epoch: stored, hole: first_missing }, last, .. } = self.entry(slot) else {
            return false;
        };
        let contained = stored == epoch || known.iter().any(|(of, end)| *of == stored && last <= *end);
        if contained {
            self.mark(slot, epoch, first_missing, outputs);
        }
        contained
    }

    /// Records that the store holds the slot's log of `epoch`, and that frames may be missing after the offset
    /// `first_missing`.
    pub(crate) fn mark(&mut self, slot: u16, epoch: u64, first_missing: Option<u64>, outputs: &mut Outputs) {
        let content = Content::Log { epoch, hole: first_missing };
        if first_missing.is_none() {
            self.edits.end_backfill(slot);
        }
        if self.entry(slot).content != content {
            self.update(slot, |entry| entry.content = content);
            self.write_marker(slot, outputs);
        }
    }

    pub(crate) fn append(&mut self, frame: Arc<Frame>, bytes: Bytes, outputs: &mut Outputs) {
        if frame.n < self.last(frame.slot)
            && (self.removals.contains(&frame.room, frame.n) || self.edits.supersede(&frame))
        {
            // The source of a backfill read this frame before it was removed or edited.
            return;
        }
        if frame.room.holds_edits() {
            return self.append_edit(&frame, outputs);
        }
        self.note_frame(&frame, outputs);
        self.write(frame, bytes, outputs);
    }

    /// Writes the edited message, and then the record without it. A crash must not keep the record alone.
    fn append_edit(&mut self, record: &Frame, outputs: &mut Outputs) {
        let message = record.edited_message();
        if let Some(message) = message.as_ref().filter(|_| !self.is_complete(record.slot)) {
            self.edits.note_during_backfill(message);
        }
        self.edits.note_record(record);
        for frame in message.into_iter().chain([Frame { payload: Bytes::new(), ..record.clone() }]) {
            let bytes = frame.encode();
            self.write(Arc::new(frame), bytes, outputs);
        }
    }

    fn write(&mut self, frame: Arc<Frame>, bytes: Bytes, outputs: &mut Outputs) {
        self.update(frame.slot, |entry| entry.last = entry.last.max(frame.n));
        outputs.push_back(Output::Append { frame, bytes });
    }

    /// Records what a frame that is stored, or is about to be, means for the order of its slot.
    pub(crate) fn note_frame(&mut self, frame: &Frame, outputs: &mut Outputs) {
        let may_return = self.removals.note(frame) && !self.is_complete(frame.slot);
        if may_return || frame.may_be_misplaced() {
            let ticks = if frame.is_restored() && !frame.is_copy() { RESTORE_QUIET_TICKS } else { QUIET_TICKS };
            self.set_order(frame.slot, Order::Unknown(ticks), outputs);
        }
        if frame.is_copy() {
            self.update(frame.slot, |entry| entry.last_copy = entry.last_copy.max(frame.n));
        }
    }

    /// Whether a sort may have moved frames of the slot to offsets after `n`.
    pub(crate) fn has_copy_after(&self, slot: u16, n: u64) -> bool {
        self.entry(slot).last_copy > n
    }

    pub(crate) fn edits(&self) -> &Edits {
        &self.edits
    }

    /// Makes an unsorted slot due to be sorted.
    pub(crate) fn end_quiet_time(&mut self, slot: u16) {
        if let Order::Unknown(_) = self.entry(slot).order {
            self.update(slot, |entry| entry.order = Order::Unknown(0));
        }
    }

    pub(crate) fn removals(&self) -> &Removals {
        &self.removals
    }

    /// Whether the slot's frames are known to be in order of publication.
    pub(crate) fn is_sorted(&self, slot: u16) -> bool {
        self.entry(slot).order == Order::Sorted
    }

    /// Counts a tick, and returns whether the slot is due to be sorted.
    pub(crate) fn tick_unsorted(&mut self, slot: u16) -> bool {
        if let Order::Unknown(ticks @ 1..) = self.entry(slot).order {
            self.update(slot, |entry| entry.order = Order::Unknown(ticks - 1));
            return false;
        }
        !self.is_sorted(slot)
    }

    pub(crate) fn begin_sort(&mut self, slot: u16) {
        self.update(slot, |entry| entry.order = Order::Checking);
    }

    /// Records that the frames which the slot had at [`Disk::begin_sort`] are in order.
    pub(crate) fn note_sorted(&mut self, slot: u16, outputs: &mut Outputs) {
        if self.entry(slot).order == Order::Checking {
            self.set_order(slot, Order::Sorted, outputs);
        }
    }

    fn set_order(&mut self, slot: u16, order: Order, outputs: &mut Outputs) {
        let was_sorted = self.is_sorted(slot);
        self.update(slot, |entry| entry.order = order);
        if was_sorted != self.is_sorted(slot) {
            self.write_marker(slot, outputs);
        }
    }

    fn write_marker(&self, slot: u16, outputs: &mut Outputs) {
        if let Content::Log { epoch, hole } = self.entry(slot).content {
            let unsorted: &[u8] = if self.is_sorted(slot) { &[] } else { &[1] };
            outputs.push_back(Output::Mark { slot, marker: [&encode(epoch, hole), unsorted].concat().into() });
        }
    }

    /// Removes the frames and the marker of a slot.
    pub(crate) fn forget(&mut self, slot: u16, outputs: &mut Outputs) {
        self.update(slot, |entry| *entry = Entry { head: entry.head.max(entry.last), ..Entry::default() });
        self.removals.forget(slot);
        self.edits.end_backfill(slot);
        outputs.push_back(Output::Forget { slot });
    }

    /// Records that the store lost an unknown part of its content, so any frame of any slot may be missing.
    pub(crate) fn lose(&mut self, outputs: &mut Outputs) {
        for slot in 0..SLOTS {
            if let Content::Log { epoch, .. } = self.entry(slot).content {
                // The stored marker may be gone too, so it is written even if it was the same.
                self.update(slot, |entry| entry.content = Content::Unmarked);
                self.mark(slot, epoch, Some(0), outputs);
            }
        }
    }

    fn entry(&self, slot: u16) -> Entry {
        self.slots.get(usize::from(slot)).copied().unwrap_or_default()
    }

    fn update(&mut self, slot: u16, change: impl FnOnce(&mut Entry)) {
        if let Some(entry) = self.slots.get_mut(usize::from(slot)) {
            change(entry);
        }
    }

    /// Records that offsets up to `n` were used in the slot, so that a new epoch here continues after them.
    pub(crate) fn note_head(&mut self, slot: u16, n: u64) {
        self.update(slot, |entry| entry.head = entry.head.max(n));
    }

    /// An empty log that continues after the highest offset that the store has ever held.
    pub(crate) fn empty_log(&self, number: u16, id: TermId) -> SlotLog {
        let last = self.last(number);
        let head = self.entry(number).head.max(last);
        let mut slot_log = SlotLog::new(id, head, TermId::default());
        if let Some(epoch) = self.complete_log(number).filter(|_| last > 0) {
            slot_log.starts = TermStarts::stored(epoch, last, head);
        }
        slot_log
    }
}

fn encode(epoch: u64, first_missing: Option<u64>) -> Bytes {
    let mut out = vec![MARKER_VERSION];
    out.put_u64(epoch);
    out.put_u64(first_missing.unwrap_or(u64::MAX));
    out.into()
}

fn decode(mut marker: &[u8]) -> Option<Content> {
    (marker.try_get_u8().ok()? == MARKER_VERSION).then_some(())?;
    let (epoch, first_missing) = (marker.try_get_u64().ok()?, marker.try_get_u64().ok()?);
    Some(Content::Log { epoch, hole: Some(first_missing).filter(|first_missing| *first_missing != u64::MAX) })
}

#[cfg(test)]
mod tests {
    use super::*;

    fn restarted(last: u64, marker: &Bytes) -> Disk {
        let mut disk = Disk::new(&BTreeMap::new());
        disk.list([(3, last, Some(marker))].into_iter());
        disk
    }

    #[test]
    fn a_marker_limits_the_prefix_to_its_hole_and_its_epoch() {
        assert_eq!(encode(7, Some(2))[..], [1, 0, 0, 0, 0, 0, 0, 0, 7, 0, 0, 0, 0, 0, 0, 0, 2]);
        let (complete, holed) = (restarted(90, &encode(7, None)), restarted(90, &encode(7, Some(40))));
        assert_eq!((complete.prefix(3, 7), complete.prefix(3, 8)), (Some(90), None));
        assert_eq!((holed.prefix(3, 7), holed.is_complete(3)), (Some(40), false));
        assert_eq!(restarted(90, &Bytes::from_static(&[2; 17])).prefix(3, 0x0202_0202_0202_0202), None);
    }

    #[test]
    fn a_later_epoch_adopts_only_a_disk_that_its_log_contains() {
        let (mut outputs, mut known) = (Outputs::default(), Known::default());
        known[0] = (7, 89);
        let mut disk = restarted(90, &encode(7, None));
        assert!(!disk.adopt(3, 8, &known, &mut outputs) && outputs.is_empty());
        known[0] = (7, 90);
        assert!(disk.adopt(3, 8, &known, &mut outputs));
        assert_eq!((disk.prefix(3, 8), outputs.len()), (Some(90), 1));
    }
}
