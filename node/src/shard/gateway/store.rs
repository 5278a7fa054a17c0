//! This shard's writes to the store and its reads from it.
//!
//! Invariants: the store receives everything in the order of the slots' effects, so this turn's appends precede a read, a scan, a
//! marker or a confirmation; the store never refuses an append, and the slots apply backpressure instead; nothing here waits.

use std::sync::Arc;

use bytes::Bytes;
use mesh::{
    slot::{Found, Scanned},
    wire::message::{Frame, Refusal},
};
use persistence::{Cursor, Query, Record, Status};

use super::Gateway;
use crate::{
    metrics::DropReason,
    shard::{context::STORE_QUEUE_BYTES, message::Message},
    util::clock,
};

/// Bytes of a slot's history in one page of its scan.
const SCAN_BYTES_MAX: usize = 256 * 1024;

impl Gateway {
    /// Passes the pending appends to the store.
    pub(super) fn keep(&mut self) {
        if self.appends.is_empty() {
            return;
        }
        let count = self.appends.len();
        self.tally.appends += count as u64;
        if let Err(error) = self.context.store.append_unbounded(std::mem::take(&mut self.appends)) {
            // The store is closed only after the shards have ended, unless its thread has died.
            tracing::error!(%error, lost = count, "the store did not accept history");
            self.tally.dropped.extend(std::iter::repeat_n(DropReason::Store, count));
        }
    }

    /// Reports the state of the store to the slots; clients have sent `received` bytes since the last turn. Called before every
    /// input, because the queue is shared by all shards.
    pub(super) fn look_at_store(&mut self, received: usize) {
        let store = &self.context.store;
        let (queued, losses) = (store.queued_bytes(), store.losses());
        self.slots.set_store_queue(queued, STORE_QUEUE_BYTES);
        self.slots.set_storage(if store.status() != Status::Ok {
            Err(Refusal::StorageFull)
        } else if queued + received > STORE_QUEUE_BYTES / 2 {
            Err(Refusal::BUSY)
        } else {
            Ok(())
        });
        if std::mem::replace(&mut self.store_losses, losses) != losses {
            self.slots.handle_store_loss();
        }
    }

    /// Reads history. What was stamped this turn is appended first, so that a read sees it.
    pub(super) fn read(&mut self, read: u64, query: Query) {
        self.keep();
        let back = self.context.shards[usize::from(self.shard)].clone();
        let asked = self.context.store.read(query, move |page| {
            let found = page.ok().map(|page| {
                let frames: Vec<Arc<Frame>> = page.records.into_iter().filter_map(frame).collect();
                Found { frames, more: page.more }
            });
            back.send(Message::Read { read, found });
        });
        if let Err(error) = asked {
            tracing::warn!(%error, "history was not read");
            self.slots.handle_read(read, None, clock::wall_ms());
        }
    }

    /// Reads a part of all that is kept of a slot, what was stamped this turn included.
    pub(super) fn scan(&mut self, scan: u64, slot: u16, after: u64) {
        self.keep();
        let back = self.context.shards[usize::from(self.shard)].clone();
        let asked = self.context.store.scan_slot(slot, Cursor::from(after), SCAN_BYTES_MAX, move |page| {
            let scanned = page.ok().map(|page| {
                let frames: Vec<Arc<Frame>> = page.records.into_iter().filter_map(frame).collect();
                Scanned { frames, next: page.next.map_or(0, u64::from) }
            });
            back.send(Message::Scanned { scan, scanned });
        });
        if let Err(error) = asked {
            tracing::warn!(%error, slot, "a slot was not read");
            self.slots.handle_scanned(scan, None, clock::now(), clock::wall_ms());
        }
    }

    /// Forgets all that is kept of a slot. What was appended before goes to the store before, so that it is forgotten too.
    pub(super) fn forget_slot(&mut self, slot: u16) {
        self.keep();
        if let Err(error) = self.context.store.forget_slot(slot) {
            tracing::error!(%error, slot, "history that does not hold any more was not forgotten");
        }
    }

    /// Stores the marker of a slot, behind this turn's appends.
    pub(super) fn mark_slot(&mut self, slot: u16, marker: Bytes) {
        self.keep();
        if let Err(error) = self.context.store.put_marker(slot, marker) {
            tracing::error!(%error, slot, "the store did not accept the marker of a slot");
        }
    }

    /// Has the store report when all writes so far are durable.
    pub(super) fn confirm(&mut self, slot: u16, id: u64) {
        self.keep();
        let back = self.context.shards[usize::from(self.shard)].clone();
        self.context.store.confirm(move |durable| back.send(Message::Confirmed { slot, id, durable }));
    }
}

pub(super) fn record(frame: &Frame, body: Bytes) -> Record {
    Record { slot: frame.slot, room: frame.room.as_bytes().clone(), n: frame.n, time_ms: frame.time_ms, body }
}

/// A record that does not decode was checked by the store's sum: it is of another version, and is passed over.
fn frame(record: Record) -> Option<Arc<Frame>> {
    Frame::decode(record.body).ok().map(Arc::new)
}

#[cfg(test)]
mod tests;
