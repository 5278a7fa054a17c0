//! Two lineages of one slot meet: one stays, and the owner of the other brings it what it stamped before it steps down.
//!
//! Who gives way asks (`Say::Yield`); who stays raises its term above the other's, so that it can be followed, and says
//! `Say::Welcome`. What was stamped in the lineage that ends is published to the one that stays like any other message, as of
//! an origin of its own: each once, in order, at the time it had. Members of the side that stays get it as something new;
//! members of the other are told of the new epoch.
//!
//! Invariants: nobody leaves a lineage with frames that the other lacks, also those of lineages that ended before; who gives way neither stamps nor shows; both sides
//! judge alike who stays (`Term::outranks`), by what the question says and not by what was heard before.

use std::collections::{BTreeMap, HashSet, VecDeque};

use crate::{
    NodeId,
    slot::{
        Scanned,
        context::{Context, Scanner},
        log::{Book, brought},
    },
    wire::{
        message::{FLAG_PAST, Frame},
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

    /// The term that the frames are sent to.
    pub(super) fn target(&self) -> Term {
        self.into
    }

    /// Sends as many frames as the window allows, and reads the next page of the store. Returns whether the merge is complete.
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
            cx.scans.start(number, after, Scanner::Merge(number), &mut cx.outputs);
        }
        self.after.is_none() && self.waiting.is_empty() && self.sent.is_empty()
    }

    /// Resends the unacknowledged frames if nothing has moved since the last tick. Returns `false` if the target is gone.
    pub(crate) fn retry(&mut self, number: u16, cx: &mut Context) -> bool {
        let to = self.into.triple.owner;
        if cx.liveness.is_gone(to) {
            return false;
        }
        let progress = self.sent.len() + self.waiting.len();
        let stands = std::mem::replace(&mut self.looked, progress) == progress;
        if stands && cx.pace.has_room(to.node, number) {
            let mut before = 0;
            for (oseq, frame) in &self.sent {
                cx.send(to.node, number, Frame { prev: before, ..frame.clone() }.encode());
                before = *oseq;
            }
        }
        true
    }

    /// Records that `from` has accepted a frame. Returns `false` if that node is not the target.
    pub(super) fn acknowledge(&mut self, from: NodeId, oseq: u64) -> bool {
        let is_target = self.into.triple.owner.node == from;
        if is_target {
            self.sent.remove(&oseq);
        }
        is_target
    }

    /// Queues those frames of a stored page that the target lacks. `book` is the slot's log if this node owns it.
    pub(super) fn add_page(&mut self, scanned: Option<Scanned>, book: Option<&Book>, now_ms: u64, cx: &Context) {
        let (me, limits) = (cx.me(), &cx.config.limits);

        let (parted, settled, inherited) = match book {
            Some(book) => (book.parted, book.settled_by(self.into.id.lineage), book.inherited()),
            // A replica's disk: whoever was shown that may be anywhere.
            None => (u64::MAX, HashSet::new(), Vec::new()),
        };

        self.reading = false;
        // A scan that failed is repeated at the next tick: the disk is forgotten afterwards, and may hold the last copy.
        if let Some(Scanned { frames, next }) = scanned {
            self.after = Some(next).filter(|next| *next != 0);
            let last = if next == 0 { inherited } else { Vec::new() };
            for frame in frames.into_iter().chain(last) {
                // Counted whether it is brought or not: whoever it is brought to, it has one name.
                self.read += 1;
                let (n, kept) = (frame.n, limits.kept(&frame.room));
                if self.is_there(&frame) || kept.size == 0 || frame.time_ms < kept.oldest_ms(now_ms) {
                    continue;
                }
                let mut frame = brought(&frame, me, self.base + self.read, frame.n <= parted);
                if settled.contains(&n) && now_ms.saturating_sub(frame.time_ms) < SETTLED_MS {
                    frame.flags &= !FLAG_PAST;
                }
                self.waiting.push_back(frame);
            }
        }
    }
}
