//! Two lineages of one slot meet: one stays, and the owner of the other brings it what it stamped before it steps down.
//!
//! Who gives way asks (`Say::Yield`); who stays raises its term above the other's, so that it can be followed, and says
//! `Say::Welcome`. What was stamped in the lineage that ends is published to the one that stays like any other message, as of
//! an origin of its own: each once, in order, at the time it had. Members of the side that stays get it as something new;
//! members of the other are told of the new epoch.
//!
//! Invariants: nobody leaves a lineage with frames that the other lacks, also those of lineages that ended before; who gives way neither stamps nor shows; both sides
//! judge alike who stays (`Term::outranks`), by what the question says and not by what was heard before.

use std::{
    collections::{BTreeMap, HashSet, VecDeque},
    time::Instant,
};

use crate::{
    NodeId,
    slot::{Scanned, Slots, context::Scanner, election::Role, log::brought, pubsub::Slot},
    wire::{
        message::{FLAG_PAST, Frame, Refusal},
        triple::{Known, Term},
    },
};

/// For how long an owner surely knows what was sent to it more than once (`dedupe.rs` remembers a little longer).
const SETTLED_MS: u64 = 540_000;
/// Frames that are on their way at a time.
const WINDOW: usize = 256;
/// Payload bytes that are on their way at a time; one frame of any size may be.
const WINDOW_BYTES: usize = 512 * 1024;

/// What is brought to the lineage that stays.
#[derive(Debug)]
pub(crate) struct Merge {
    into: Term,
    /// What it has already.
    known: Known,
    /// And these, each a lineage and a number, where its book does not say it.
    places: HashSet<(u64, u64)>,
    /// The name before the first that is brought.
    base: u64,
    /// How many frames were read so far.
    read: u64,
    /// Where the store is read on; `None` = it was read to its end.
    after: Option<u64>,
    reading: bool,
    waiting: VecDeque<Frame>,
    /// Sent and not answered, by `oseq`.
    sent: BTreeMap<u64, Frame>,
    /// The last one that was answered at the last look.
    looked: usize,
}

impl Merge {
    pub(crate) fn new(into: Term, known: Known, places: HashSet<(u64, u64)>, base: u64) -> Merge {
        Merge {
            into,
            known,
            places,
            base,
            read: 0,
            after: Some(0),
            reading: false,
            waiting: VecDeque::new(),
            sent: BTreeMap::new(),
            looked: 0,
        }
    }

    fn is_there(&self, frame: &Frame) -> bool {
        let known = self.known.iter().any(|(lineage, last)| frame.lineage == *lineage && frame.n <= *last);
        known || self.places.contains(&(frame.lineage, frame.n))
    }

    /// A later term of the lineage that it brings frames to has another owner.
    pub(crate) fn is_led_elsewhere(&self, term: &Term) -> bool {
        let later = self.into.id.lineage == term.id.lineage && self.into.id.number < term.id.number;
        later && self.into.triple.owner != term.triple.owner
    }
}

impl Slots {
    fn merging(&mut self, number: u16) -> Option<&mut Merge> {
        match &mut self.terms.get_mut(number)?.role {
            Role::Leads(lead) => lead.merge.as_mut(),
            Role::Copies(copy) => copy.brings.as_deref_mut(),
            Role::Watches(_) => self.offers.get_mut(&number)?.brings.as_mut(),
        }
    }

    /// Goes on with what is being brought over.
    pub(crate) fn merge(&mut self, number: u16, now: Instant, now_ms: u64) {
        let Some(into) = self.merging(number).map(|merge| merge.into) else { return };
        let has_room = self.cx.pace.has_room(into.triple.owner.node, number);
        let Some(merge) = self.merging(number) else { return };
        let mut batch = Vec::new();
        let mut bytes: usize = merge.sent.values().map(|frame| frame.payload.len()).sum();
        while has_room
            && merge.sent.len() < WINDOW
            && bytes < WINDOW_BYTES
            && let Some(frame) = merge.waiting.pop_front()
        {
            bytes += frame.payload.len();
            let before = merge.sent.last_key_value().map_or(0, |(oseq, _)| *oseq);
            batch.push(Frame { prev: before, ..frame.clone() }.encode());
            merge.sent.insert(frame.origin.oseq, frame);
        }
        let read_on = merge.after.filter(|_| !merge.reading && merge.waiting.is_empty());
        merge.reading |= read_on.is_some();
        let done = merge.after.is_none() && merge.waiting.is_empty() && merge.sent.is_empty();
        for frame in batch {
            self.cx.send(into.triple.owner.node, number, frame);
        }
        if let Some(after) = read_on {
            self.cx.scans.start(number, after, Scanner::Merge(number), &mut self.cx.outputs);
        }
        if done && self.terms.get(number).is_some_and(|seat| seat.lead().is_none()) {
            self.write_anew(number);
        } else if done {
            // All of it is there now, under other names.
            self.cx.disk.forget(number, &mut self.cx.outputs);
            self.enter(number, into, now, now_ms);
        }
    }

    pub(crate) fn stop_merging(&mut self, number: u16, now: Instant, now_ms: u64) {
        if let Some(lead) = self.terms.lead_mut(number) {
            lead.merge = None;
        }
        self.publish_held(number, now, now_ms);
        self.release_tail(number, now_ms);
    }

    /// Looks whether anything was lost on the way, or the other side is gone.
    pub(crate) fn merge_again(&mut self, number: u16, now: Instant, now_ms: u64) {
        let Some(into) = self.merging(number).map(|merge| merge.into) else { return };
        if self.cx.liveness.is_gone(into.triple.owner) {
            return self.stop_merging(number, now, now_ms);
        }
        let has_room = self.cx.pace.has_room(into.triple.owner.node, number);
        let Some(merge) = self.merging(number) else { return };
        let progress = merge.sent.len() + merge.waiting.len();
        let stands = std::mem::replace(&mut merge.looked, progress) == progress;
        let mut again = Vec::new();
        if stands && has_room {
            let mut before = 0;
            for (oseq, frame) in &merge.sent {
                again.push(Frame { prev: before, ..frame.clone() }.encode());
                before = *oseq;
            }
        }
        for frame in again {
            self.cx.send(into.triple.owner.node, number, frame);
        }
        self.merge(number, now, now_ms);
    }

    /// A part of what this node stored of the slot.
    pub(crate) fn handle_merge_scanned(&mut self, number: u16, scanned: Option<Scanned>, now: Instant, now_ms: u64) {
        let (me, limits) = (self.cx.me(), self.cx.config.limits.clone());
        let Some(into) = self.merging(number).map(|merge| merge.into.id.lineage) else { return };
        let (parted, settled, inherited) = match self.slots.get(number) {
            Some(Slot::Owner(book)) => (book.parted, book.settled_by(into), book.inherited()),
            // A replica's disk: whoever was shown that may be anywhere.
            Some(Slot::Follower(_)) | None => (u64::MAX, HashSet::new(), Vec::new()),
        };
        let Some(merge) = self.merging(number) else { return };
        merge.reading = false;
        // A scan that failed is repeated at the next tick: the disk is forgotten afterwards, and may hold the last copy.
        if let Some(Scanned { frames, next }) = scanned {
            merge.after = Some(next).filter(|next| *next != 0);
            let last = if next == 0 { inherited } else { Vec::new() };
            for frame in frames.into_iter().chain(last) {
                // Counted whether it is brought or not: whoever it is brought to, it has one name.
                merge.read += 1;
                let (n, kept) = (frame.n, limits.kept(&frame.room));
                if merge.is_there(&frame) || kept.size == 0 || frame.time_ms < kept.oldest_ms(now_ms) {
                    continue;
                }
                let mut frame = brought(&frame, me, merge.base + merge.read, frame.n <= parted);
                if settled.contains(&n) && now_ms.saturating_sub(frame.time_ms) < SETTLED_MS {
                    frame.flags &= !FLAG_PAST;
                }
                merge.waiting.push_back(frame);
            }
            self.merge(number, now, now_ms);
        }
    }

    /// The owner that stays has taken a frame, or will not.
    pub(crate) fn handle_merged(
        &mut self,
        number: u16,
        from: NodeId,
        oseq: u64,
        refused: Option<Refusal>,
        now: Instant,
        now_ms: u64,
    ) {
        let Some(merge) = self.merging(number).filter(|merge| merge.into.triple.owner.node == from) else { return };
        if refused.is_none() {
            merge.sent.remove(&oseq);
            self.cx.stats.progress.advance();
            self.merge(number, now, now_ms);
        }
    }
}
