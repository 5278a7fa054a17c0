//! The queue of local publishes that wait for an owner: a remote one, or the next one during a handover.
//!
//! Invariants:
//! - A publish stays queued until it gets a reply or its deadline passes.
//! - Publishes are resent in order, so the owner's checks of `oseq` and of the preceding publish accept each exactly
//!   once and in order.
//! - A queue is bounded in count and in bytes, but an empty queue accepts a publish of any size.

use std::{
    collections::VecDeque,
    time::{Duration, Instant},
};

use bytes::Bytes;

use crate::{
    slot::{
        api::Answer,
        log::{RECENT_MAX, RequestId, UNREACHABLE, resend_delay},
    },
    wire::message::{FLAG_MAYBE_DUPLICATE, Frame, Refusal},
};

/// The most pending publishes per slot, and their most bytes. Beyond either limit, new ones are refused as
/// `overloaded`. The count is well below the replies that the owner retains, so every resend gets its reply.
const PENDING_MAX: usize = RECENT_MAX / 2;
const PENDING_BYTES_MAX: usize = 4 * 1024 * 1024;
/// The bytes counted for each pending publish in addition to its payload.
const OVERHEAD: usize = 300;
/// How long a publish or a subscription request waits for a reply before it is resent, even if no loss is known.
const RESEND_AFTER: Duration = Duration::from_secs(1);

/// The pending publishes of one slot, oldest first.
#[derive(Debug, Default)]
pub(crate) struct PublishQueue {
    publishes: VecDeque<PendingPublish>,
    bytes: usize,
}

/// A publish that is waiting for the owner's reply.
#[derive(Debug)]
struct PendingPublish {
    frame: Frame,
    request_id: RequestId,
    deadline: Instant,
    /// When the publish was last sent; `None` if it has not been sent yet.
    sent_at: Option<Instant>,
    /// The publish must be sent or resent as soon as the lane has capacity.
    is_due: bool,
}

impl PendingPublish {
    /// The failure reply for this publish. `why` promises that the publish had no effect, so one that an owner may have
    /// accepted gets `Timeout` instead.
    fn refused(self, why: Refusal) -> (RequestId, Answer) {
        let why = if self.frame.is_maybe_duplicate() { Refusal::Timeout } else { why };
        (self.request_id, Answer::Published(Err(why)))
    }

    fn bytes(&self) -> usize {
        self.frame.payload.len() + OVERHEAD
    }

    /// Encodes the publish for the owner of `epoch`, and marks it as sent. The owner accepts it only after the publish
    /// with the sequence number `before`.
    fn send(&mut self, before: u64, epoch: u64, now: Instant) -> Bytes {
        (self.sent_at, self.is_due) = (Some(now), false);
        if self.frame.lineage == 0 {
            self.frame.lineage = epoch;
        }
        self.frame.prev = before;
        let bytes = self.frame.encode();
        // Flag later sends as resends, because a later owner cannot know what this owner did with the publish.
        self.frame.flags |= FLAG_MAYBE_DUPLICATE;
        bytes
    }
}

impl PublishQueue {
    /// Queues a publish until `deadline`. If the queue is full, returns the refusal for the publisher instead.
    pub(crate) fn push(
        &mut self,
        frame: Frame,
        request_id: RequestId,
        deadline: Instant,
    ) -> Result<(), (RequestId, Answer)> {
        let pending = PendingPublish { frame, request_id, deadline, sent_at: None, is_due: true };
        let bytes = self.bytes + pending.bytes();
        if self.publishes.len() >= PENDING_MAX || (bytes > PENDING_BYTES_MAX && !self.is_empty()) {
            return Err(pending.refused(Refusal::BUSY));
        }
        self.bytes = bytes;
        self.publishes.push_back(pending);
        Ok(())
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.publishes.is_empty()
    }

    /// The size of the queued publishes in bytes, including overhead.
    pub(crate) fn bytes(&self) -> usize {
        self.bytes
    }

    /// Encodes the newest publish for sending, unless an earlier one must be sent first.
    pub(crate) fn newest_to_send(&mut self, epoch: u64, now: Instant) -> Option<Bytes> {
        let before = self.publishes.iter().nth_back(1);
        if before.is_some_and(|before| before.is_due) {
            return None;
        }
        let before = before.map_or(0, |before| before.frame.origin.oseq);
        self.publishes.back_mut().map(|pending| pending.send(before, epoch, now))
    }

    /// Encodes publishes for sending, in order, until `space` bytes are used: all of them, or only the unsent and
    /// overdue ones. Also returns whether more are due.
    pub(crate) fn due_to_send(&mut self, all: bool, mut space: usize, epoch: u64, now: Instant) -> (Vec<Bytes>, bool) {
        let (mut before, mut due, mut more) = (0, Vec::new(), false);
        for pending in &mut self.publishes {
            let delay = resend_delay(pending.frame.payload.len());
            pending.is_due |= all || is_overdue(pending.sent_at.map(|at| at + delay), now);
            if pending.is_due && space > 0 {
                let bytes = pending.send(before, epoch, now);
                space = space.saturating_sub(bytes.len());
                due.push(bytes);
            }
            more |= pending.is_due;
            before = pending.frame.origin.oseq;
        }
        (due, more)
    }

    /// Removes the publish with the sequence number `oseq` and returns its request id.
    pub(crate) fn complete(&mut self, oseq: u64) -> Option<RequestId> {
        let at = self.publishes.binary_search_by_key(&oseq, |pending| pending.frame.origin.oseq).ok()?;
        let pending = self.publishes.remove(at)?;
        self.bytes -= pending.bytes();
        Some(pending.request_id)
    }

    /// Removes the oldest publishes whose deadlines have passed, and returns their replies. A publish never expires
    /// before an older one, which has a later deadline if it is large.
    pub(crate) fn expire(&mut self, now: Instant) -> Vec<(RequestId, Answer)> {
        let count = self.publishes.iter().take_while(|pending| pending.deadline <= now).count();
        self.bytes -= self.publishes.range(..count).map(PendingPublish::bytes).sum::<usize>();
        let replies = self.publishes.drain(..count).map(|pending| pending.refused(UNREACHABLE)).collect();
        // Most slots are idle most of the time.
        if self.is_empty() {
            self.publishes = VecDeque::new();
        }
        replies
    }

    /// All queued publishes in order, for publishing them again.
    pub(crate) fn into_publishes(self) -> impl Iterator<Item = (Frame, RequestId)> {
        self.publishes.into_iter().map(|pending| (pending.frame, pending.request_id))
    }
}

/// Whether a request that was last sent at this time, or never, must be sent now.
pub(crate) fn is_overdue(sent_at: Option<Instant>, now: Instant) -> bool {
    sent_at.is_none_or(|at| at + RESEND_AFTER <= now)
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
    #[expect(clippy::disallowed_methods, reason = "any instant will do, and only the clock can create an `Instant`")]
    fn a_queue_is_bounded_in_count_and_bytes_and_expiry_frees_its_capacity() {
        let (request_id, deadline) = (RequestId { shard: 0, token: 1 }, Instant::now());
        for (payload, fit) in [(1, PENDING_MAX), (100_000, 41)] {
            let mut queue = PublishQueue::default();
            for _ in 0..2 {
                assert_eq!(
                    (0..5_000).filter(|_| queue.push(frame(payload), request_id, deadline).is_ok()).count(),
                    fit
                );
                assert_eq!(queue.expire(deadline).len(), fit);
                assert_eq!(queue.bytes(), 0);
            }
        }
    }

    #[test]
    #[expect(clippy::disallowed_methods, reason = "any instant will do, and only the clock can create an `Instant`")]
    fn a_publish_does_not_time_out_before_an_older_one() {
        let (mut queue, now) = (PublishQueue::default(), Instant::now());
        for (token, seconds) in [(1, 5), (2, 20), (3, 5), (4, 5), (5, 5)] {
            assert!(queue.push(frame(1), RequestId { shard: 0, token }, now + Duration::from_secs(seconds)).is_ok());
        }
        assert_eq!(queue.expire(now + Duration::from_secs(5)).len(), 1);
        assert_eq!(queue.expire(now + Duration::from_secs(20)).len(), 4);
    }
}
