//! Whether a client says more than this node takes.
//!
//! Invariant: one read that leaves nothing behind proves nothing. Most of a flood waits in the sender's kernel, which sends more when
//! there is room: a client has caught up when the next read, too, leaves nothing, or finds nothing.

use std::time::{Duration, Instant};

/// For so long more may wait of a client all the time. What it asks then is refused until it has caught up: otherwise it would be
/// answered later and later, for as long as the kernels have room, and the node would still be busy with it long after the rush.
const STANDING_MAX: Duration = Duration::from_millis(500);
/// Reads that are refused in a row before others are heard: some milliseconds.
const LATE_READS: u8 = 16;

/// What waits of one client.
#[derive(Debug, Default)]
pub(super) struct Backlog {
    /// In a box: nobody else pays for it.
    standing: Option<Box<Standing>>,
}

#[derive(Debug)]
struct Standing {
    since: Instant,
    /// The last read left nothing behind.
    emptied: bool,
    /// Reads that came too late since it last gave way.
    late_reads: u8,
}

impl Backlog {
    /// A read left something behind, or did not; whether what was read has waited for too long. Mostly nobody has to look at the
    /// clock for that.
    pub(super) fn note(&mut self, left: bool, now: impl FnOnce() -> Instant) -> bool {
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

    /// A read found nothing.
    pub(super) fn clear(&mut self) {
        self.standing = None;
    }

    /// Whether others are to be heard before more of this client is refused; the count begins anew then.
    pub(super) fn gives_way(&mut self) -> bool {
        let due = self.standing.as_mut().filter(|standing| standing.late_reads >= LATE_READS);
        due.map(|standing| standing.late_reads = 0).is_some()
    }
}

#[cfg(test)]
mod tests {
    use std::sync::LazyLock;

    use super::*;

    fn at(ms: u64) -> impl FnOnce() -> Instant {
        static START: LazyLock<Instant> = LazyLock::new(crate::util::clock::now);
        move || *START + Duration::from_millis(ms)
    }

    #[test]
    fn whoever_is_behind_all_the_time_is_late_until_nothing_waits() {
        let mut backlog = Backlog::default();
        let mut note = |left, ms| backlog.note(left, at(ms));
        assert!(!note(true, 0) && !note(false, 499) && !note(false, 501), "it caught up in time");
        assert!(!note(true, 600) && !note(true, 1_100));
        assert!(note(true, 1_101) && note(false, 9_000));
        assert!(!note(false, 9_001) && !note(true, 9_002), "it begins anew");
    }

    #[test]
    fn the_end_of_a_receive_window_is_not_the_end_of_a_flood() {
        let mut backlog = Backlog::default();
        for read in 0..100 {
            assert_eq!(backlog.note(read % 4 != 3, at(read * 100)), read > 5, "read {read}");
        }
    }

    #[test]
    fn bursts_with_silence_between_them_are_never_late() {
        let mut backlog = Backlog::default();
        for burst in 0..100 {
            assert!(!backlog.note(true, at(burst * 100)));
            backlog.clear();
        }
    }

    #[test]
    fn whoever_is_refused_gives_way_now_and_then() {
        let mut backlog = Backlog::default();
        let mut pauses = |ms| {
            let reads = (0..3 * LATE_READS).filter(|_| {
                backlog.note(true, at(ms));
                backlog.gives_way()
            });
            reads.count()
        };
        assert_eq!((pauses(0), pauses(501)), (0, 3));
    }
}
