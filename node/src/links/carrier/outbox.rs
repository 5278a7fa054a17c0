//! The bytes that wait for one peer, and when they are due. It does no I/O.
//!
//! Invariants:
//! - The first frames are the link's own, because a link must begin with `HELLO`.
//! - Only volatile frames are ever left out. After an overflow nothing more is sent.
//! - Interest is a hint: it decides when a frame leaves, and never whether.

use std::{
    collections::VecDeque,
    time::{Duration, Instant},
};

use bytes::{Buf as _, Bytes};

use crate::{formats::maps::HashMap, runtime::pressure::Pressure};

/// The most bytes that may wait, whatever the worker requests.
const BYTES_MAX: usize = 1 << 30;
/// Volatile frames are dropped above this, or above a quarter of the worker's limit.
const VOLATILE_BYTES_MAX: usize = 16 << 20;
/// This many bytes are worth a write of their own.
const HELD_BYTES_MAX: usize = 16 << 10;
/// What a run of frames is charged in addition to its bytes.
const RUN_BYTES: usize = size_of::<Bytes>();
/// The capacity that an empty queue keeps.
const RUNS_KEPT: usize = 64;

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) enum Phase {
    /// The worker has not sent `HELLO` yet.
    #[default]
    New,
    Open,
    /// The stream ends after the bytes that wait.
    Finishing,
    Overflowed,
}

#[derive(Default)]
pub(super) struct Outbox {
    phase: Phase,
    runs: VecDeque<Bytes>,
    bytes: usize,
    bytes_max: usize,
    /// The limit that the worker has requested. The memory budget can keep `bytes_max` below it.
    requested_bytes: usize,
    /// The bytes that an overflow has discarded because of the memory budget.
    evicted_bytes: usize,
    dropped: u32,
    /// For each bucket of rooms, the number of the peer's shards that may have members.
    interest: HashMap<u32, u8>,
    is_urgent: bool,
    /// Whether some of the waiting frames are for this peer alone.
    has_own: bool,
    last_write: Option<Instant>,
}

impl Outbox {
    pub(super) fn new(bytes_max: usize) -> Outbox {
        let bytes_max = bytes_max.min(BYTES_MAX);
        Outbox { bytes_max, requested_bytes: bytes_max, ..Outbox::default() }
    }

    /// Applies the memory budget to later frames, and reports the bytes that wait.
    pub(super) fn follow_budget(&mut self, pressure: &Pressure) {
        self.bytes_max = self.requested_bytes.min(pressure.backlog_bytes_max());
        pressure.note_backlog(self.bytes);
    }

    pub(super) fn evicted_bytes(&self) -> usize {
        self.evicted_bytes
    }

    pub(super) fn phase(&self) -> Phase {
        self.phase
    }

    /// Adds frames that the worker has sent to this peer alone.
    pub(super) fn push_own(&mut self, frames: Bytes, volatile: bool) {
        if self.phase == Phase::New {
            self.phase = Phase::Open;
        }
        self.is_urgent = true;
        self.has_own = true;
        self.push(frames, volatile);
    }

    /// Adds frames if the link is open.
    pub(super) fn push(&mut self, frames: Bytes, volatile: bool) {
        if self.phase != Phase::Open || frames.is_empty() {
            return;
        }
        let waiting = self.bytes + RUN_BYTES * self.runs.len();
        if volatile && waiting > VOLATILE_BYTES_MAX.min(self.bytes_max / 4) {
            self.dropped = self.dropped.saturating_add(1);
        } else if waiting > self.bytes_max {
            let evicted_bytes = if waiting > self.requested_bytes { 0 } else { self.bytes };
            *self = Outbox { phase: Phase::Overflowed, dropped: self.dropped, evicted_bytes, ..Outbox::default() };
        } else {
            self.bytes += frames.len();
            self.runs.push_back(frames);
        }
    }

    pub(super) fn finish(&mut self) {
        if self.phase != Phase::Overflowed {
            self.phase = Phase::Finishing;
        }
    }

    /// Makes the next write due if the peer may have members of these rooms. No rooms stand for all.
    pub(super) fn note_rooms(&mut self, buckets: &[u32]) {
        self.is_urgent =
            self.is_urgent || buckets.is_empty() || buckets.iter().any(|it| self.interest.contains_key(it));
    }

    pub(super) fn update_interest(&mut self, added: &[u32], removed: &[u32]) {
        for bucket in added {
            let shards = self.interest.entry(*bucket).or_default();
            *shards = shards.saturating_add(1);
        }
        for bucket in removed {
            if let Some(shards @ 2..) = self.interest.remove(bucket) {
                self.interest.insert(*bucket, shards - 1);
            }
        }
    }

    /// The place of this peer in a flush, lowest first. A peer that may have recipients precedes the others.
    ///
    /// A peer with frames of its own comes first, because those include the reports of sessions. If the machine were
    /// lost after another peer had received the withdrawals of their earlier reports, none of them could recover.
    pub(super) fn rank(&self) -> u8 {
        u8::from(!self.has_own) + u8::from(!self.is_urgent)
    }

    /// How much longer the bytes should wait for others to share their write. After a pause they do not wait at all.
    pub(super) fn delay(&self, hold: Duration, now: Instant) -> Duration {
        let last_write = self.last_write.filter(|_| !self.is_urgent && self.bytes < HELD_BYTES_MAX);
        last_write.map_or(Duration::ZERO, |at| (at + hold).saturating_duration_since(now))
    }

    /// The next bytes to write.
    pub(super) fn front(&self) -> Option<&[u8]> {
        self.runs.front().map(|run| &run[..])
    }

    /// Removes the first `written` bytes of [`Outbox::front`].
    pub(super) fn advance(&mut self, written: usize, now: Instant) {
        let Some(run) = self.runs.front_mut() else { return };
        run.advance(written);
        self.bytes -= written;
        if run.is_empty() {
            self.runs.pop_front();
        }
        if self.runs.is_empty() {
            self.runs.shrink_to(RUNS_KEPT);
            self.is_urgent = false;
            self.has_own = false;
            self.last_write = Some(now);
        }
    }

    /// The number of volatile runs that were dropped since the last call.
    pub(super) fn take_dropped(&mut self) -> u32 {
        std::mem::take(&mut self.dropped)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::runtime::clock;

    const HOLD: Duration = Duration::from_millis(2);

    /// Writes everything, one byte at a time.
    fn drain(outbox: &mut Outbox, now: Instant) -> Vec<u8> {
        std::iter::from_fn(|| outbox.front().map(|bytes| bytes[0]).inspect(|_| outbox.advance(1, now))).collect()
    }

    #[test]
    fn a_link_gets_the_shared_frames_between_its_hello_and_its_end() {
        let mut outbox = Outbox::new(1_000);
        outbox.push("early ".into(), false);
        outbox.push_own("hello ".into(), false);
        outbox.push("shared".into(), false);
        outbox.finish();
        outbox.push_own(" late".into(), false);
        assert_eq!(drain(&mut outbox, clock::now()), b"hello shared");
    }

    #[test]
    fn a_peer_with_frames_of_its_own_is_flushed_before_one_with_recipients() {
        let mut outbox = Outbox::new(1_000);
        outbox.push_own("report".into(), false);
        let with_own = outbox.rank();
        drain(&mut outbox, clock::now());
        let idle = outbox.rank();
        outbox.note_rooms(&[]);
        assert!(with_own < outbox.rank() && outbox.rank() < idle);
    }

    #[test]
    fn volatile_frames_are_dropped_before_the_link_overflows() {
        let mut outbox = Outbox::new(1_000);
        outbox.push_own(vec![0; 300].into(), false);
        outbox.push("volatile".into(), true);
        outbox.push(vec![0; 5_000].into(), false);
        assert_eq!((outbox.take_dropped(), outbox.phase(), outbox.bytes), (1, Phase::Open, 5_300));
        outbox.push("too much".into(), false);
        outbox.finish();
        outbox.push_own("after a gap".into(), false);
        assert_eq!((outbox.phase(), outbox.front()), (Phase::Overflowed, None));
    }

    #[test]
    fn the_memory_budget_lowers_the_limit() {
        let (mut outbox, pressure) = (Outbox::new(1_000), Pressure::default());
        pressure.set_shares(None, 200);
        outbox.push_own(vec![0; 300].into(), false);
        outbox.follow_budget(&pressure);
        outbox.push("too much".into(), false);
        assert_eq!(
            (outbox.phase(), outbox.evicted_bytes(), pressure.take_backlog_bytes()),
            (Phase::Overflowed, 300, 300)
        );
    }

    #[test]
    fn only_frames_without_known_recipients_wait_and_only_after_a_recent_write() {
        let (mut outbox, now) = (Outbox::new(1_000), clock::now());
        outbox.push_own("hello".into(), false);
        outbox.update_interest(&[1, 1, 2], &[1, 2]);
        for (buckets, delay) in [(&[1, 3][..], Duration::ZERO), (&[], Duration::ZERO), (&[2], HOLD), (&[3], HOLD)] {
            drain(&mut outbox, now);
            outbox.note_rooms(buckets);
            outbox.push("event".into(), false);
            assert_eq!([now, now + HOLD].map(|at| outbox.delay(HOLD, at)), [delay, Duration::ZERO], "{buckets:?}");
        }
    }
}
