//! Decides how many room members a turn serves before the thread checks for new input.
//!
//! Invariants:
//! - Small rooms are served together, since checking between them gains nothing.
//! - While input arrives, a large room is served in short turns, because an unread message misses writes that it could
//!   have shared.
//! - Without input the turns grow, because a check costs as much as a few writes.
//! - The longer input processing took, the more members are served, so that a flood cannot starve delivery.

use std::time::{Duration, Instant};

const MEMBERS_MIN: usize = 64;
/// Maximum members that one turn delivers to. It bounds how long new client input waits to be read.
const MEMBERS_MAX: usize = 512;
/// For each such interval spent on processing input, the next turn delivers to one more member. It is about half the
/// time of a write.
const INPUT_TIME_PER_MEMBER: Duration = Duration::from_micros(4);
/// While no input arrives, each turn may deliver to one member for every this many allowed since the last input.
const IDLE_GROWTH_DIVISOR: usize = 8;

/// A write of this many bytes of presence notices counts as one more member.
const NOTICE_BYTES_PER_MEMBER: u64 = 16 * 1024;
/// A room with presence notices and more pending bytes than this is delivered to all members in one turn. The limit is
/// above the notices of the largest crowd, and well below the backlog that disconnects a client.
const NOTICE_BYTES_MAX: u64 = 2 * 1024 * 1024;

/// How many members one write counts as in a room that has presence notices among its `pending` bytes. `None` means
/// that all members must be served now.
pub(crate) fn notice_weight(pending: u64) -> Option<usize> {
    usize::try_from(1 + pending / NOTICE_BYTES_PER_MEMBER).ok().filter(|_| pending <= NOTICE_BYTES_MAX)
}

/// The number of room members that the current turn of the event loop may still deliver to.
#[derive(Debug)]
pub(crate) struct Allowance {
    left: usize,
    per_stream: usize,
}

impl Allowance {
    /// Maximum members to serve from the next stream, or `None` if the allowance is used up.
    pub(crate) fn members(&self) -> Option<usize> {
        (self.left > 0).then(|| self.left.min(self.per_stream))
    }

    /// Records that this many members of one stream were served.
    pub(crate) fn spend(&mut self, members: usize) {
        self.left = if members < self.per_stream { self.left.saturating_sub(members) } else { 0 };
    }
}

/// Tracks recent input to compute each turn's `Allowance`.
#[derive(Debug, Default)]
pub(crate) struct Quota {
    /// The sum of the per-stream allowances since the last input.
    served_while_idle: usize,
    /// When the first input since the last turn arrived.
    first_input_at: Option<Instant>,
}

impl Quota {
    /// Records an input. Only the first of a turn reads the clock.
    pub(crate) fn note_input(&mut self, now: impl FnOnce() -> Instant) {
        self.served_while_idle = 0;
        self.first_input_at.get_or_insert_with(now);
    }

    /// Computes the allowance for a new turn.
    pub(crate) fn take(&mut self, now: Instant) -> Allowance {
        let earned = self.first_input_at.take().map_or(self.served_while_idle / IDLE_GROWTH_DIVISOR, |since| {
            let earned = now.saturating_duration_since(since).as_micros() / INPUT_TIME_PER_MEMBER.as_micros();
            usize::try_from(earned).unwrap_or(usize::MAX)
        });
        let per_stream = earned.clamp(MEMBERS_MIN, MEMBERS_MAX);
        self.served_while_idle = self.served_while_idle.saturating_add(per_stream);
        Allowance { left: MEMBERS_MAX, per_stream }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::runtime::clock;

    #[test]
    fn input_shortens_turns_and_idleness_lengthens_them() {
        let (mut quota, now) = (Quota::default(), clock::now());
        for _ in 0..2 {
            quota.note_input(|| now);
            let turns = [(); 30].map(|()| quota.take(now).per_stream);
            assert!(turns.is_sorted() && turns[..8] == [MEMBERS_MIN; 8] && turns[29] == MEMBERS_MAX, "{turns:?}");
        }
    }

    #[test]
    fn members_get_their_share_during_a_flood() {
        let (mut quota, first) = (Quota::default(), clock::now());
        for (input_us, members) in [(1_200, 300), (30_000, 512)] {
            let last = first + Duration::from_micros(input_us);
            quota.note_input(|| first);
            quota.note_input(|| last);
            assert_eq!(quota.take(last).per_stream, members);
        }
    }
}
