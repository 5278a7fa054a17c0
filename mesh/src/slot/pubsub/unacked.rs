//! Publishes of this node that wait for an owner: one that is elsewhere, or the next one while a slot is being handed over.
//!
//! Invariants: a publish stays queued until it is answered or its deadline passes, and is resent in order, so that the owner's checks
//! of `oseq` and of the publish before it make it exactly once and in order; a queue is bounded in number and in
//! bytes, and an empty one takes a publish of any size.

use std::{
    collections::VecDeque,
    time::{Duration, Instant},
};

use bytes::Bytes;

use crate::{
    slot::{
        Answer, Ask,
        log::{RECENT_MAX, UNREACHABLE},
    },
    wire::message::{FLAG_AGAIN, Frame, Refusal},
};

/// Publishes of a slot that may be unanswered, and their bytes: beyond them new ones are refused as `overloaded`
/// (`semantics.md` 3). Well below what the owner remembers, so that whatever is sent again gets its answer.
const UNANSWERED_MAX: usize = RECENT_MAX / 2;
const UNANSWERED_BYTES_MAX: usize = 4 * 1024 * 1024;
/// What an unanswered publish costs besides its payload.
const OVERHEAD: usize = 300;
/// After how long without an answer a publish, or interest, is said again although nothing is known to have been lost.
const PATIENT: Duration = Duration::from_secs(1);

/// The unanswered publishes of one slot, oldest first.
#[derive(Debug, Default)]
pub(crate) struct Queue {
    publishes: VecDeque<Unanswered>,
    bytes: usize,
}

/// One of them.
#[derive(Debug)]
struct Unanswered {
    frame: Frame,
    ask: Ask,
    deadline: Instant,
    /// When it was last sent; `None` = never.
    sent_at: Option<Instant>,
    /// It is to be sent, for the first time or again, as soon as the lane has space.
    is_due: bool,
}

impl Unanswered {
    /// Whom to tell what. `why` says that a publish had no effect: of one that an owner may have stamped before, nobody knows that.
    fn refused(self, why: Refusal) -> (Ask, Answer) {
        let why = if self.frame.is_again() { Refusal::Timeout } else { why };
        (self.ask, Answer::Published(Err(why)))
    }

    fn bytes(&self) -> usize {
        self.frame.payload.len() + OVERHEAD
    }

    /// Its bytes for the owner, which takes it only if it took `before`, and is believed to lead that lineage.
    fn send(&mut self, before: u64, lineage: u64, now: Instant) -> Bytes {
        (self.sent_at, self.is_due) = (Some(now), false);
        if self.frame.lineage == 0 {
            self.frame.lineage = lineage;
        }
        self.frame.prev = before;
        let bytes = self.frame.encode();
        // Whoever gets it after this owner cannot know what became of it there.
        self.frame.flags |= FLAG_AGAIN;
        bytes
    }
}

impl Queue {
    /// Queues a publish until `deadline`; when the queue is full nothing is kept, and its asker is to be given this answer.
    pub(crate) fn push(&mut self, frame: Frame, ask: Ask, deadline: Instant) -> Result<(), (Ask, Answer)> {
        let unanswered = Unanswered { frame, ask, deadline, sent_at: None, is_due: true };
        let bytes = self.bytes + unanswered.bytes();
        if self.publishes.len() >= UNANSWERED_MAX || (bytes > UNANSWERED_BYTES_MAX && !self.is_empty()) {
            return Err(unanswered.refused(Refusal::BUSY));
        }
        self.bytes = bytes;
        self.publishes.push_back(unanswered);
        Ok(())
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.publishes.is_empty()
    }

    /// What its publishes weigh.
    pub(crate) fn bytes(&self) -> usize {
        self.bytes
    }

    /// The newest publish, to be sent at once unless others must be sent before it.
    pub(super) fn newest_to_send(&mut self, lineage: u64, now: Instant) -> Option<Bytes> {
        let before = self.publishes.iter().nth_back(1);
        if before.is_some_and(|before| before.is_due) {
            return None;
        }
        let before = before.map_or(0, |before| before.frame.origin.oseq);
        self.publishes.back_mut().map(|unanswered| unanswered.send(before, lineage, now))
    }

    /// What is to be sent, in order, until `space` bytes are used up: all that is unanswered, or only what was never sent or has been
    /// unanswered for long. And whether more is left.
    pub(super) fn due_to_send(
        &mut self,
        all: bool,
        mut space: usize,
        lineage: u64,
        now: Instant,
    ) -> (Vec<Bytes>, bool) {
        let (mut before, mut due, mut more) = (0, Vec::new(), false);
        for unanswered in &mut self.publishes {
            unanswered.is_due |= all || is_overdue(unanswered.sent_at, now);
            if unanswered.is_due && space > 0 {
                let bytes = unanswered.send(before, lineage, now);
                space = space.saturating_sub(bytes.len());
                due.push(bytes);
            }
            more |= unanswered.is_due;
            before = unanswered.frame.origin.oseq;
        }
        (due, more)
    }

    /// Takes the publish `oseq` out; who asked for it.
    pub(crate) fn answered(&mut self, oseq: u64) -> Option<Ask> {
        let at = self.publishes.binary_search_by_key(&oseq, |unanswered| unanswered.frame.origin.oseq).ok()?;
        let unanswered = self.publishes.remove(at)?;
        self.bytes -= unanswered.bytes();
        Some(unanswered.ask)
    }

    /// Removes the oldest publishes whose deadlines passed, and returns their replies. Those behind a large publish wait as long as it does.
    pub(crate) fn give_up(&mut self, now: Instant) -> Vec<(Ask, Answer)> {
        let count = self.publishes.iter().take_while(|unanswered| unanswered.deadline <= now).count();
        self.bytes -= self.publishes.range(..count).map(Unanswered::bytes).sum::<usize>();
        self.publishes.drain(..count).map(|unanswered| unanswered.refused(UNREACHABLE)).collect()
    }

    /// All of them in order, to be published anew.
    pub(crate) fn into_publishes(self) -> impl Iterator<Item = (Frame, Ask)> {
        self.publishes.into_iter().map(|unanswered| (unanswered.frame, unanswered.ask))
    }
}

/// Whether something that was said then, or never, is to be said again.
pub(super) fn is_overdue(said_at: Option<Instant>, now: Instant) -> bool {
    said_at.is_none_or(|at| at + PATIENT <= now)
}

#[cfg(test)]
pub(crate) mod tests {
    use super::*;
    use crate::{NodeId, room::RoomKey, wire::message::Origin};

    pub(crate) fn frame(payload: usize) -> Frame {
        Frame {
            room: RoomKey::new("/", "a"),
            slot: 0,
            lineage: 1,
            term: 1,
            n: 1,
            prev: 0,
            origin: Origin { node: NodeId(0), generation: 1, shard: 0, oseq: 1 },
            time_ms: 0,
            flags: 0,
            id: "".into(),
            from: "".into(),
            except: Vec::new(),
            payload: Bytes::from(vec![0; payload]),
        }
    }

    #[test]
    #[expect(clippy::disallowed_methods, reason = "any moment will do, and an `Instant` cannot be made otherwise")]
    fn a_queue_is_bounded_in_number_and_in_bytes_and_takes_again_what_it_gave_up() {
        let (ask, deadline) = (Ask { shard: 0, token: 1 }, Instant::now());
        for (payload, fit) in [(1, UNANSWERED_MAX), (100_000, 41)] {
            let mut queue = Queue::default();
            for _ in 0..2 {
                assert_eq!((0..5_000).filter(|_| queue.push(frame(payload), ask, deadline).is_ok()).count(), fit);
                assert_eq!(queue.give_up(deadline).len(), fit);
                assert_eq!(queue.bytes(), 0);
            }
        }
    }

    #[test]
    #[expect(clippy::disallowed_methods, reason = "any moment will do, and an `Instant` cannot be made otherwise")]
    fn a_publish_does_not_time_out_before_an_older_one() {
        let (mut queue, now) = (Queue::default(), Instant::now());
        for (token, seconds) in [(1, 5), (2, 20), (3, 5), (4, 5), (5, 5)] {
            assert!(queue.push(frame(1), Ask { shard: 0, token }, now + Duration::from_secs(seconds)).is_ok());
        }
        assert_eq!(queue.give_up(now + Duration::from_secs(5)).len(), 1);
        assert_eq!(queue.give_up(now + Duration::from_secs(20)).len(), 4);
    }
}
