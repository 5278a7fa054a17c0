//! Reads the recent publish ids of a standalone node from its store, for the rooms that sync.
//!
//! A crash can fall between a sync and its acknowledgement. The publisher then repeats a message that is already
//! stored. In a cluster, the scan at the start of a new epoch finds such ids.
//!
//! Invariant: a slot is scanned once, and only while an id from before the start can still be valid.

use std::{
    collections::{BTreeMap, BTreeSet},
    time::{Duration, Instant},
};

use crate::{
    slot::{
        Slots,
        api::Answer,
        context::{Context, ScanPurpose},
        log::{ID_WINDOW, Scanned},
        pending::PublishQueue,
    },
    wire::message::Refusal,
};

/// The progress of one shard's scans.
#[derive(Debug, Default)]
pub(crate) struct StoredIds {
    /// The slots that are being scanned, each with the publishes that wait for it.
    scanning: BTreeMap<u16, PublishQueue>,
    checked: BTreeSet<u16>,
}

impl StoredIds {
    /// The queue in which a publish has to wait, if the slot's ids are not known yet. Starts the scan.
    pub(super) fn queue(&mut self, slot: u16, now_ms: u64, cx: &mut Context) -> Option<&mut PublishQueue> {
        let is_recent = Duration::from_millis(now_ms.saturating_sub(cx.config.started_ms)) < ID_WINDOW;
        if is_recent && cx.liveness.table().is_none() && self.checked.insert(slot) && cx.disk.holds(slot) {
            cx.scans.start(slot, 0, ScanPurpose::Ids(slot), &mut cx.outputs);
            self.scanning.insert(slot, PublishQueue::default());
        }
        self.scanning.get_mut(&slot)
    }
}

impl Slots {
    /// Records the ids of one page, and continues the waiting publishes after the last. A failed scan refuses them.
    pub(crate) fn handle_ids_page(&mut self, slot: u16, scanned: Option<&Scanned>, now: Instant, now_ms: u64) {
        if let Some((page, slot_log)) = scanned.zip(self.slots.log_mut(slot)) {
            let with_ids = page.frames.iter().filter(|frame| !frame.id.is_empty());
            with_ids.for_each(|frame| slot_log.record_stored_publish(frame, now, now_ms));
            if page.next != 0 {
                self.cx.scans.start(slot, page.next, ScanPurpose::Ids(slot), &mut self.cx.outputs);
                return;
            }
        } else {
            self.stored_ids.checked.remove(&slot);
        }
        for (frame, request_id) in self.stored_ids.scanning.remove(&slot).unwrap_or_default().into_publishes() {
            match scanned {
                Some(_) => self.publish_frame(frame, request_id, true, now, now_ms),
                None => self.cx.outputs.send_reply(request_id, Answer::Published(Err(Refusal::BUSY))),
            }
        }
    }
}
