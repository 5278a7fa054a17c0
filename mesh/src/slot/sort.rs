//! The steps of sorting one slot on its owner.
//!
//! 1. Scan the store while the slot serves. If every room is in order, stop.
//! 2. Close the slot, wait until its tail is committed, and scan what was added meanwhile.
//! 3. Append each room's copies, one committed batch at a time.
//!
//! Invariant: a closed slot gets no other frames, so a plan covers every frame that it removes.

use std::collections::BTreeMap;

use super::{
    context::{Context, ScanPurpose},
    log::{Found, Scanned, SlotLog},
};
use crate::room::RoomKey;

mod copying;
mod plan;

use copying::Copying;
use plan::{Entry, Plan};

/// A slot that has been closed for this many ticks opens again before its next room is sorted.
const CLOSED_TICKS: u32 = 10;
/// A sort is abandoned after this many ticks without a reply from the store.
const STALLED_TICKS: u32 = 50;

/// The result of [`Sort::advance`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Step {
    /// The sort waits for the store or the replica.
    Wait,
    /// The log has new copies to replicate.
    Appended,
    /// The sort has ended. If it changed the slot, a later one checks the result.
    Ended,
}

/// A running sort.
#[derive(Debug, Default)]
pub(crate) struct Sort {
    /// The stored frames of the rooms that are not sorted yet.
    rooms: BTreeMap<RoomKey, Vec<Entry>>,
    /// The offset up to which the store was scanned, and whether that was its end.
    cursor: u64,
    is_scanned: bool,
    /// The id of the pending scan or read.
    request: Option<u64>,
    copying: Option<Copying>,
    /// For how long the slot has been closed; `None` while it is open.
    closed_ticks: Option<u32>,
    idle_ticks: u32,
}

impl Sort {
    /// Whether the slot must hold back publishes and reads.
    pub(crate) fn closes_slot(&self) -> bool {
        self.closed_ticks.is_some()
    }

    /// Counts a tick, and returns whether the sort has stalled.
    pub(crate) fn tick(&mut self) -> bool {
        self.closed_ticks = self.closed_ticks.map(|ticks| ticks + 1);
        self.idle_ticks += 1;
        self.idle_ticks > STALLED_TICKS
    }

    /// Ends the pending request if it has this id, and returns whether it does.
    pub(crate) fn finish_request(&mut self, id: u64) -> bool {
        self.request.take_if(|request| *request == id).is_some()
    }

    pub(crate) fn add_scanned(&mut self, Scanned { frames, next }: Scanned) {
        for frame in frames {
            self.rooms.entry(frame.room.detached()).or_default().push(Entry::of(&frame));
            self.cursor = frame.n;
        }
        (self.cursor, self.is_scanned, self.idle_ticks) = (self.cursor.max(next), next == 0, 0);
    }

    pub(crate) fn add_read(&mut self, found: Found) {
        self.idle_ticks = 0;
        if let Some(copying) = &mut self.copying {
            copying.add(found);
        }
    }

    pub(crate) fn advance(&mut self, number: u16, log: &mut SlotLog, cx: &mut Context) -> Step {
        if self.request.is_some() || (self.closes_slot() && !log.tail.is_empty()) {
            return Step::Wait;
        }
        if !self.is_scanned {
            self.request = Some(cx.scans.start(number, self.cursor, ScanPurpose::Sort(number), &mut cx.outputs));
            return Step::Wait;
        }
        let Some(closed_ticks) = self.closed_ticks else {
            if self.rooms.iter().all(|(room, stored)| plan(room, stored, cx).is_none()) {
                cx.disk.note_sorted(number, &mut cx.outputs);
                return Step::Ended;
            }
            (self.closed_ticks, self.is_scanned) = (Some(0), false);
            return self.advance(number, log, cx);
        };
        if self.copying.take_if(|copying| copying.is_done()).is_some() && closed_ticks >= CLOSED_TICKS {
            return Step::Ended;
        }
        while self.copying.is_none()
            && let Some((room, stored)) = self.rooms.pop_first()
        {
            self.copying = plan(&room, &stored, cx).map(|plan| Copying::new(room, plan));
        }
        let Some(copying) = &mut self.copying else { return Step::Ended };
        let read = cx.outputs.next_id();
        if let Some(request) = copying.request(read) {
            self.request = Some(read);
            cx.outputs.push_back(request);
            return Step::Wait;
        }
        if cx.stores.admits(|| false).is_err() {
            return Step::Wait;
        }
        copying.take_batch(log.last_offset).into_iter().for_each(|copy| log.append_copy(copy));
        cx.stats.progress.advance();
        Step::Appended
    }
}

fn plan(room: &RoomKey, stored: &[Entry], cx: &Context) -> Option<Plan> {
    let size = Some(cx.config.limits.retention_of(room).size).filter(|size| *size > 0)?;
    Plan::of(stored, size as usize, cx.timers.now_ms())
}
