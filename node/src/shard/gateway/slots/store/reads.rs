//! Runs a shard's reads and scans of the store, and sends the results to its mailbox.
//!
//! Invariants:
//! - A result that lacks a damaged record is sent only after a repair has failed, and carries a notice of the loss.
//! - A request that runs again after a repair fails if its slot was deleted from the store in between.

use std::sync::{
    Arc,
    atomic::{AtomicU32, Ordering::SeqCst},
};

use mesh::{
    SLOTS,
    slot::{Found, Scanned, WriteStage},
    wire::message::Frame,
};
use persistence::{Query, ReadError, Record};

use crate::{
    logging::log_limit::warn_limited,
    shard::{
        context::Context,
        message::{Message, StoreMessage},
    },
    state::repair,
};

/// Bytes of a slot's history in one page of its scan.
pub(super) const SCAN_BYTES_MAX: usize = 256 * 1024;
/// How many repairs one request waits for. After each, it can meet damage that was not known before.
const REPAIRS_MAX: u8 = 4;

/// What the requests of one shard share.
pub(super) struct Reads {
    context: Arc<Context>,
    shard: u8,
    /// How often each slot was deleted from the store.
    deletions: Vec<AtomicU32>,
}

impl Reads {
    pub(super) fn new(context: Arc<Context>, shard: u8) -> Arc<Reads> {
        Arc::new(Reads { context, shard, deletions: (0..SLOTS).map(|_| AtomicU32::new(0)).collect() })
    }

    /// Must precede the deletion of a slot from the store.
    pub(super) fn note_deletion(&self, slot: u16) {
        self.deletions.get(usize::from(slot)).map(|count| count.fetch_add(1, SeqCst));
    }

    /// Prepares the request with this id.
    pub(super) fn request(self: &Arc<Self>, id: u64, slot: u16) -> Request {
        let repairs_left = if self.context.mesh.is_some() { REPAIRS_MAX } else { 0 };
        Request { reads: self.clone(), id, slot, deletions: self.deletions_of(slot), repairs_left, is_repeated: false }
    }

    fn deletions_of(&self, slot: u16) -> u32 {
        self.deletions.get(usize::from(slot)).map_or(0, |count| count.load(SeqCst))
    }
}

/// One read, scan or confirmation.
#[derive(Clone)]
pub(super) struct Request {
    reads: Arc<Reads>,
    id: u64,
    slot: u16,
    /// The number of deletions of the slot before this request.
    deletions: u32,
    repairs_left: u8,
    is_repeated: bool,
}

impl Request {
    pub(super) fn confirm(self, stage: WriteStage) {
        let store = self.reads.context.store.clone();
        let reply = move |durable| self.send(StoreMessage::Confirmed { slot: self.slot, id: self.id, durable });
        match stage {
            WriteStage::Written => store.confirm_written(reply),
            WriteStage::Durable => store.confirm(reply),
        }
    }

    /// Starts a read. If the store refuses it, no result is sent.
    pub(super) fn read(self, query: Query) -> Result<(), ReadError> {
        let store = self.reads.context.store.clone();
        store.read(query.clone(), move |page| {
            let read = self.id;
            let page = page.inspect_err(|error| warn_limited!(%error, "a read of history failed"));
            let failure = StoreMessage::Read { read, found: None };
            let Some(page) = page.ok().filter(|_| self.is_valid()) else { return self.send(failure) };
            if page.damaged > 0 && self.repairs_left > 0 {
                return self.after_repair(|again| again.read(query), failure);
            }
            let mut found = Found { frames: decode(page.records), more: page.more };
            if page.damaged > 0 {
                found.note_loss(query.newest);
            }
            self.send(StoreMessage::Read { read, found: Some(found) });
        })
    }

    /// Starts reading the page of the slot after an offset. If the store refuses it, no result is sent.
    pub(super) fn scan(self, after: u64) -> Result<(), ReadError> {
        let store = self.reads.context.store.clone();
        store.scan_slot(self.slot, after.into(), SCAN_BYTES_MAX, move |page| {
            let scan = self.id;
            let failure = StoreMessage::Scanned { scan, scanned: None };
            let Some(mut page) = page.ok().filter(|_| self.is_valid()) else { return self.send(failure) };
            let damaged = self.reads.context.store.damaged(self.slot);
            if !damaged.is_empty() && self.repairs_left > 0 {
                return self.after_repair(move |again| again.scan(after), failure);
            }
            repair::note_losses(&mut page.records, &damaged);
            let scanned = Scanned { frames: decode(page.records), next: page.next.map_or(0, u64::from) };
            self.send(StoreMessage::Scanned { scan, scanned: Some(scanned) });
        })
    }

    /// Calls `start` after a repair of the slot, and sends `failure` if the store then refuses the request.
    fn after_repair(
        self,
        start: impl FnOnce(Request) -> Result<(), ReadError> + Send + 'static,
        failure: StoreMessage,
    ) {
        let context = self.reads.context.clone();
        context.repairs.request(self.slot, move |is_whole| {
            let repairs_left = if is_whole { self.repairs_left - 1 } else { 0 };
            if start(Request { repairs_left, is_repeated: true, ..self.clone() }).is_err() {
                self.send(failure);
            }
        });
    }

    fn is_valid(&self) -> bool {
        !self.is_repeated || self.deletions == self.reads.deletions_of(self.slot)
    }

    fn send(&self, result: StoreMessage) {
        self.reads.context.shards[usize::from(self.reads.shard)].send(Message::Store(result));
    }
}

/// Decodes stored records into frames. The store has verified each checksum, so a record that does not decode is from
/// another version, and is skipped.
fn decode(records: Vec<Record>) -> Vec<Arc<Frame>> {
    records.into_iter().filter_map(|record| Frame::decode(record.body).ok().map(Arc::new)).collect()
}
