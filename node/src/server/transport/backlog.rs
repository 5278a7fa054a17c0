//! Detects a client that sends faster than this node reads.
//!
//! Invariant: one read that empties the socket does not end a backlog. Most of a flood waits in the sender's kernel,
//! which sends more once the receive window opens. A client has caught up when the next read also empties the socket or
//! finds no data.

use std::time::{Duration, Instant};

/// How long a client may have a continuous backlog. After that, its requests are refused until it catches up. Otherwise
/// its latency would grow until the kernel buffers fill, and the node would stay busy long after the burst.
const STANDING_MAX: Duration = Duration::from_millis(500);
/// A read is *late* if the backlog is older than `STANDING_MAX`. The reader yields to other clients after this many
/// consecutive late reads, which take a few milliseconds.
const LATE_READS: u8 = 16;

/// The state of one client's unread input.
#[derive(Debug, Default)]
pub(super) struct Backlog {
    /// The current backlog, if there is one. Boxed, so that other clients pay only for a pointer.
    standing: Option<Box<Standing>>,
}

#[derive(Debug)]
struct Standing {
    since: Instant,
    /// Whether the last read emptied the socket.
    emptied: bool,
    /// The number of reads since the reader last yielded that found the backlog older than `STANDING_MAX`.
    late_reads: u8,
}

impl Backlog {
    /// Records a read, where `left` means that more data is waiting. Returns whether the data just read has waited too
    /// long. The clock is read only while there is a backlog.
    pub(super) fn record_read(&mut self, left: bool, now: impl FnOnce() -> Instant) -> bool {
        if !left && self.standing.as_ref().is_none_or(|standing| standing.emptied) {
            self.clear();
            return false;
        }
        let now = now();
        let begun = || Box::new(Standing { since: now, emptied: false, late_reads: 0 });
        let standing = self.standing.get_or_insert_with(begun);
        let late = now.saturating_duration_since(standing.since) > STANDING_MAX;
        standing.emptied = !left;
        standing.late_reads = standing.late_reads.saturating_add(late.into());
        late
    }

    /// Whether the client has not caught up.
    pub(super) fn is_standing(&self) -> bool {
        self.standing.is_some()
    }

    /// Ends the backlog, for example after a read that found no data.
    pub(super) fn clear(&mut self) {
        self.standing = None;
    }

    /// Whether the reader should yield to other clients, because it has reached `LATE_READS`. If so, resets the count.
    pub(super) fn should_yield(&mut self) -> bool {
        let due = self.standing.as_mut().filter(|standing| standing.late_reads >= LATE_READS);
        due.map(|standing| standing.late_reads = 0).is_some()
    }
}

#[cfg(test)]
mod tests {
    use std::sync::LazyLock;

    use super::*;

    fn at(ms: u64) -> impl FnOnce() -> Instant {
        static START: LazyLock<Instant> = LazyLock::new(crate::runtime::clock::now);
        move || *START + Duration::from_millis(ms)
    }

    #[test]
    fn a_continuous_backlog_is_late_until_it_is_drained() {
        let mut backlog = Backlog::default();
        let mut record_read = |left, ms| backlog.record_read(left, at(ms));
        assert!(
            !record_read(true, 0) && !record_read(false, 499) && !record_read(false, 501),
            "the client caught up in time"
        );
        assert!(!record_read(true, 600) && !record_read(true, 1_100));
        assert!(record_read(true, 1_101) && record_read(false, 9_000));
        assert!(!record_read(false, 9_001) && !record_read(true, 9_002), "a new backlog restarts the timer");
    }

    #[test]
    fn the_end_of_a_receive_window_is_not_the_end_of_a_flood() {
        let mut backlog = Backlog::default();
        for read in 0..100 {
            assert_eq!(backlog.record_read(read % 4 != 3, at(read * 100)), read > 5, "read {read}");
        }
    }

    #[test]
    fn bursts_with_silence_between_them_are_never_late() {
        let mut backlog = Backlog::default();
        for burst in 0..100 {
            assert!(!backlog.record_read(true, at(burst * 100)));
            backlog.clear();
        }
    }

    #[test]
    fn a_late_reader_yields_periodically() {
        let mut backlog = Backlog::default();
        let mut pauses = |ms| {
            let reads = (0..3 * LATE_READS).filter(|_| {
                backlog.record_read(true, at(ms));
                backlog.should_yield()
            });
            reads.count()
        };
        assert_eq!((pauses(0), pauses(501)), (0, 3));
    }
}
