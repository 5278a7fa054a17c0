//! Transfers the frames of one node to the owner of another epoch.
//!
//! After a partition, the owner of the losing epoch publishes its frames to the winner under a reserved origin: each
//! once, in order, with its original time. Members on the winning side receive them as new messages. Members on the
//! losing side are notified of the new epoch. A node with old frames on its disk sends them to the owner in the same
//! way. The owner then puts the history in order (`sorting`).
//!
//! Invariants:
//! - No node leaves an epoch while it holds frames that the other epoch lacks, including frames of earlier epochs.
//! - An owner that is merging neither assigns offsets nor commits.

use std::collections::{BTreeMap, HashMap, HashSet, VecDeque};

use super::{
    context::{Context, ScanPurpose},
    log::{Scanned, Skipped, SlotLog, mergeable, to_merged_frame},
};
use crate::{
    NodeId,
    room::RoomKey,
    wire::{
        message::{FLAG_HISTORY_ONLY, Frame, Origin},
        rewrite::deletion_covers,
        term::{Incarnation, Known, Term},
    },
};

/// How long an owner is certain to recognize a resent publish. Slightly shorter than `RESENT_WINDOW`.
const DEDUPE_CERTAIN_MS: u64 = 540_000;
/// The most frames that a merge has in flight.
const WINDOW: usize = 256;
/// The most payload bytes that a merge has in flight. A single frame may exceed this.
const WINDOW_BYTES: usize = 512 * 1024;

/// The state of sending this node's frames to the owner of the winning epoch.
#[derive(Debug)]
pub(crate) struct Merge {
    into: Term,
    /// The frames that the target already has, as the last offset of each epoch.
    known: Known,
    /// The exceptions from `known`.
    skipped: Skipped,
    /// Further publishes that the target has, found by scanning its disk.
    origins: HashSet<Origin>,
    /// The publish sequence number (`oseq`) that precedes that of the first merged frame.
    base: u64,
    /// How many frames were read so far.
    read: u64,
    /// The cursor of the store scan; `None` once the scan is complete.
    after: Option<u64>,
    reading: bool,
    waiting: VecDeque<Frame>,
    /// Frames that were sent and not yet acked, by publish sequence number.
    sent: BTreeMap<u64, Frame>,
    /// The number of queued and unacked frames at the last tick. No change means that the merge has stalled.
    last_pending: usize,
    /// The branch and the time of the last deletion that was read in each room.
    deletions: HashMap<RoomKey, (u16, u64)>,
}

impl Merge {
    pub(crate) fn new(into: Term, known: Known, origins: HashSet<Origin>, base: u64) -> Merge {
        Merge {
            into,
            known,
            skipped: Skipped::default(),
            origins,
            base,
            read: 0,
            after: Some(0),
            reading: false,
            waiting: VecDeque::new(),
            sent: BTreeMap::new(),
            last_pending: 0,
            deletions: HashMap::new(),
        }
    }

    /// Also sends the frames at the offsets that the target's log skipped.
    pub(crate) fn including(self, skipped: Skipped) -> Merge {
        Merge { skipped, ..self }
    }

    fn target_has(&self, frame: &Frame) -> bool {
        let (revised_in, n) = frame.revised_at();
        let known = self.known.iter().any(|(epoch, last)| revised_in == *epoch && n <= *last);
        let known = known && !self.skipped.contains(n);
        known || frame.superseding_keys().iter().any(|key| self.origins.contains(key))
    }

    /// Whether the term that `from` reports shows that the target no longer owns the slot. Its epoch may have got
    /// another owner, or have been merged into a third epoch.
    pub(crate) fn has_lost_target(&self, from: Incarnation, term: &Term) -> bool {
        let target = self.into.triple.owner;
        let later = self.into.id.lineage == term.id.lineage && self.into.id.number < term.id.number;
        term.triple.owner != target && (later || from == target)
    }

    /// The term that the frames are sent to.
    pub(crate) fn target(&self) -> Term {
        self.into
    }

    /// Sends as many frames as the window allows, and reads the next page of the store. Returns whether the merge is
    /// complete.
    pub(crate) fn advance(&mut self, number: u16, cx: &mut Context) -> bool {
        let to = self.into.triple.owner.node;
        let has_room = cx.pace.has_room(to, number);
        let mut bytes: usize = self.sent.values().map(|frame| frame.payload.len()).sum();
        while has_room
            && self.sent.len() < WINDOW
            && bytes < WINDOW_BYTES
            && let Some(frame) = self.waiting.pop_front()
        {
            bytes += frame.payload.len();
            let before = self.sent.last_key_value().map_or(0, |(oseq, _)| *oseq);
            cx.send(to, number, Frame { prev: before, ..frame.clone() }.encode());
            self.sent.insert(frame.origin.oseq, frame);
        }
        if let Some(after) = self.after.filter(|_| !self.reading && self.waiting.is_empty()) {
            self.reading = true;
            cx.scans.start(number, after, ScanPurpose::Merge(number), &mut cx.outputs);
        }
        self.after.is_none() && self.waiting.is_empty() && self.sent.is_empty()
    }

    /// Resends the unacknowledged frames if nothing has moved since the last tick. Returns `false` if the target is
    /// gone.
    pub(crate) fn retry(&mut self, number: u16, cx: &mut Context) -> bool {
        let to = self.into.triple.owner;
        if cx.liveness.is_gone(to) {
            return false;
        }
        let progress = self.sent.len() + self.waiting.len();
        let is_stalled = std::mem::replace(&mut self.last_pending, progress) == progress;
        if is_stalled && cx.pace.has_room(to.node, number) {
            let mut before = 0;
            for (oseq, frame) in &self.sent {
                cx.send(to.node, number, Frame { prev: before, ..frame.clone() }.encode());
                before = *oseq;
            }
        }
        true
    }

    /// Records that `from` has accepted a frame. Returns `false` if that node is not the target.
    pub(crate) fn acknowledge(&mut self, from: NodeId, oseq: u64) -> bool {
        let is_target = self.into.triple.owner.node == from;
        if is_target {
            self.sent.remove(&oseq);
        }
        is_target
    }

    /// The time with which to send the next frame. The target compares merged frames with deletions by time, so a
    /// frame that follows a deletion here must be dated after it, even if the clock was behind.
    fn time_after_deletion(&mut self, frame: &Frame, now_ms: u64) -> u64 {
        let seems_deleted = |(branch, deleted_ms): &&(u16, u64)| {
            [0, *branch].contains(&frame.branch()) && deletion_covers(*deleted_ms, frame.time_ms, now_ms)
        };
        let time_ms = self.deletions.get(&frame.room).filter(seems_deleted).map_or(frame.time_ms, |(_, at)| at + 1);
        if frame.is_deletion() {
            self.deletions.insert(frame.room.detached(), (frame.branch(), time_ms));
        }
        time_ms
    }

    /// Queues those frames of a stored page that the target lacks. `slot_log` is given if this node owns the slot.
    pub(crate) fn add_page(&mut self, scanned: Option<Scanned>, slot_log: Option<&SlotLog>, now_ms: u64, cx: &Context) {
        let (me, limits) = (cx.me(), &cx.config.limits);

        let (exposed_upto, settled, inherited) = match slot_log {
            Some(slot_log) => {
                (slot_log.exposed_upto, slot_log.undelivered_in(self.into.id.lineage), slot_log.inherited())
            }
            // These frames are from a former copy on disk, so clients in any epoch may have received them.
            None => (u64::MAX, HashSet::new(), Vec::new()),
        };

        self.reading = false;
        // A failed scan is repeated at the next tick, not skipped: this disk may hold the last copy of a frame, and the
        // slot is deleted from it after the merge.
        if let Some(Scanned { frames, next }) = scanned {
            self.after = Some(next).filter(|next| *next != 0);
            let last = if next == 0 { inherited } else { Vec::new() };
            for frame in frames.into_iter().chain(last).filter_map(mergeable) {
                // Count skipped frames too, so that a frame gets the same sequence number whichever owner it is sent
                // to.
                self.read += 1;
                let time_ms = self.time_after_deletion(&frame, now_ms);
                let (n, kept) = (frame.n, limits.retention_of(&frame.room));
                if self.target_has(&frame) || kept.size == 0 || frame.time_ms < kept.oldest_ms(now_ms) {
                    continue;
                }
                // A frame with a branch came from a third epoch, whose clients may have moved to the target since.
                let is_exposed = n <= exposed_upto || frame.branch() != 0;
                let mut frame = to_merged_frame(&frame, me, self.base + self.read, is_exposed);
                frame.time_ms = time_ms;
                if settled.contains(&n) && now_ms.saturating_sub(frame.time_ms) < DEDUPE_CERTAIN_MS {
                    frame.flags &= !FLAG_HISTORY_ONLY;
                }
                self.waiting.push_back(frame);
            }
        }
    }
}
