//! This shard's writes to the store and its reads from it.
//!
//! Invariants:
//! - The store receives requests in the order in which the slots made them. Appends are batched, so the pending batch
//!   is passed on before any other request, such as a read or a deletion.
//! - The store never refuses an append; the slots apply backpressure instead. The one exception is a new event for
//!   `replay.events` or `replay.retain`, which is not stored if the store's index has no memory for it.
//! - Nothing here waits.

mod reads;

use std::sync::Arc;

use bytes::Bytes;
use mesh::{
    slot::{Slots, WriteStage},
    wire::message::{Frame, Refusal},
};
use persistence::{Query, Record, Status};

use self::reads::Reads;
use crate::{
    logging::log_limit::warn_limited,
    metrics::{DropReason, Evicted},
    policy::value_log,
    runtime::{clock, memory_budget::Storing},
    shard::{
        context::{Context, STORE_QUEUE_BYTES},
        counters::Tally,
        env::Env,
    },
};

/// When memory is short, only messages younger than this may be left out of the store. An older one is being rewritten
/// by a backfill, a reordering or a restore, and may be the last copy.
const NEW_FRAME_MS: u64 = 10_000;

/// A shard's access to the store. Results arrive in the shard's mailbox.
pub(super) struct StoreClient {
    context: Arc<Context>,
    reads: Arc<Reads>,
    /// This turn's appends, which go to the store as one batch.
    appends: Vec<Record>,
    /// The last value of `Store::losses` that the slots were notified of.
    losses: u64,
}

impl StoreClient {
    pub(super) fn new(env: &Env) -> StoreClient {
        let reads = Reads::new(env.context.clone(), env.shard);
        StoreClient { context: env.context.clone(), reads, appends: Vec::new(), losses: 0 }
    }

    /// Queues a frame for the store, and removes the frames that it replaces or deletes.
    pub(super) fn apply(&mut self, frame: &Frame, body: Bytes, tally: &mut Tally) {
        if frame.room.holds_edits() {
            // The record of an edit follows the revision that has replaced its message.
            self.flush(tally);
            if let Err(error) = self.context.store.erase_replaced(frame.slot) {
                tracing::error!(%error, slot = frame.slot, "failed to erase an edited message");
            }
        }
        let Some(offsets) = frame.removes() else {
            if self.lacks_memory_for(frame) {
                self.context.metrics.memory_evicted_bytes.of(Evicted::Unstored).inc_by(body.len() as u64);
                warn_limited!(
                    "the memory for the index of the history is full; new events are delivered but not stored"
                );
                return;
            }
            return self.append(frame, body);
        };
        // A crash can separate the two writes. It must neither lose a message nor keep deleted ones behind their
        // deletion.
        let (before, after) = if frame.is_deletion() { (None, Some(body)) } else { (Some(body), None) };
        before.into_iter().for_each(|body| self.append(frame, body));
        self.flush(tally);
        if let Err(error) = self.context.store.forget_range(frame.slot, frame.room.as_bytes(), &offsets) {
            tracing::error!(%error, slot = frame.slot, "failed to remove messages from a room's history");
        }
        after.into_iter().for_each(|body| self.append(frame, body));
    }

    fn lacks_memory_for(&self, frame: &Frame) -> bool {
        let storing = self.context.pressure.storing();
        if storing == Storing::All {
            return false;
        }
        let (settings, room) = (self.context.settings(), &frame.room);
        // Always store a retained event if the store has an earlier one of that room and name, because new members
        // would otherwise get the outdated one.
        let spares_known = storing == Storing::KnownRooms || value_log::parse(room.room()).is_some();
        settings.policy.is_replay_room(room)
            && frame.revision() == 0
            && clock::wall_ms().saturating_sub(frame.time_ms) < NEW_FRAME_MS
            && !settings.sync_namespaces.iter().any(|pattern| pattern.matches_shape(room.namespace()))
            && !(spares_known && self.context.store.indexes(frame.slot, room.as_bytes()))
    }

    /// Queues a frame for the store. `body` is the encoded frame.
    fn append(&mut self, frame: &Frame, body: Bytes) {
        let room = frame.room.as_bytes().clone();
        self.appends.push(Record { slot: frame.slot, room, n: frame.n, time_ms: frame.time_ms, body });
    }

    /// Passes the pending appends to the store.
    pub(super) fn flush(&mut self, tally: &mut Tally) {
        if self.appends.is_empty() {
            return;
        }
        let count = self.appends.len();
        tally.appends += count as u64;
        if let Err(error) = self.context.store.append(std::mem::take(&mut self.appends)) {
            // This fails only if the store's thread has died, because the store is closed after the shards have ended.
            tracing::error!(%error, lost = count, "the store did not accept history");
            tally.dropped.extend(std::iter::repeat_n(DropReason::Store, count));
        }
    }

    /// Reports the store's health and queue length to the slots, counting `received` bytes as already queued.
    pub(super) fn report_state(&mut self, slots: &mut Slots, received: usize) {
        let store = &self.context.store;
        let (queued, losses) = (store.queued_bytes(), store.losses());
        slots.set_store_queue(queued, STORE_QUEUE_BYTES);
        slots.set_distant(self.context.health.is_distant());
        slots.set_storage(if store.status() != Status::Ok {
            Err(Refusal::StorageFull)
        } else if queued + received > STORE_QUEUE_BYTES / 2 {
            Err(Refusal::BUSY)
        } else {
            Ok(())
        });
        if std::mem::replace(&mut self.losses, losses) != losses {
            slots.handle_store_loss();
        }
    }

    /// Starts a history read. Returns `false` if the store refused it; no result arrives then.
    pub(super) fn read(&mut self, read: u64, query: Query, tally: &mut Tally) -> bool {
        self.flush(tally);
        let started = self.reads.request(read, query.slot).read(query);
        started.inspect_err(|error| warn_limited!(%error, "failed to read history")).is_ok()
    }

    /// Starts reading one page of a slot's records. Returns `false` if the store refused it; no result arrives then.
    pub(super) fn scan(&mut self, scan: u64, slot: u16, after: u64, tally: &mut Tally) -> bool {
        self.flush(tally);
        let started = self.reads.request(scan, slot).scan(after);
        started.inspect_err(|error| warn_limited!(%error, slot, "failed to scan a slot's history")).is_ok()
    }

    /// Deletes all records of a slot, including this turn's appends.
    pub(super) fn forget_slot(&mut self, slot: u16, tally: &mut Tally) {
        self.flush(tally);
        self.reads.note_deletion(slot);
        if let Err(error) = self.context.store.forget_slot(slot) {
            tracing::error!(%error, slot, "failed to delete a slot's obsolete history");
        }
    }

    /// Stores a slot's marker after this turn's appends.
    pub(super) fn put_marker(&mut self, slot: u16, marker: Bytes, tally: &mut Tally) {
        self.flush(tally);
        if let Err(error) = self.context.store.put_marker(slot, marker) {
            tracing::error!(%error, slot, "the store did not accept the marker of a slot");
        }
    }

    /// Requests a confirmation from the store once all writes so far have reached `stage`.
    pub(super) fn confirm(&mut self, slot: u16, id: u64, stage: WriteStage, tally: &mut Tally) {
        self.flush(tally);
        self.reads.request(id, slot).confirm(stage);
    }
}

#[cfg(test)]
mod tests;
