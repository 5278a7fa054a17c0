//! How many members a turn serves before the thread looks for news.
//!
//! Invariants:
//! - small rooms are served together: nothing is gained by looking between them;
//! - while news comes, a large room is served in short turns: a message that waits unheard misses the writes that it could have shared;
//! - in silence they grow: looking costs as much as a few writes;
//! - the longer hearing took, the more are served, so that a flood does not starve members.

use std::time::{Duration, Instant};

const MEMBERS_MIN: usize = 64;
/// What they cost is what a message may wait to be heard.
const MEMBERS_MAX: usize = 512;
/// So much hearing earns one member: about half a write.
const HEARING_PER_MEMBER: Duration = Duration::from_micros(4);
/// So many members served in silence earn one.
const SILENT_PER_MEMBER: usize = 8;

/// What one turn may still serve.
#[derive(Debug)]
pub(super) struct Allowance {
    left: usize,
    per_stream: usize,
}

impl Allowance {
    /// Members of the next stream, at most; `None` ends the turn.
    pub(super) fn members(&self) -> Option<usize> {
        (self.left > 0).then(|| self.left.min(self.per_stream))
    }

    /// So many of one stream were served.
    pub(super) fn spend(&mut self, members: usize) {
        self.left = if members < self.per_stream { self.left.saturating_sub(members) } else { 0 };
    }
}

/// See the module.
#[derive(Debug, Default)]
pub(super) struct Quota {
    /// Members that a large room could be served since the last input.
    silent: usize,
    /// When the first input since the last turn came.
    hearing_since: Option<Instant>,
}

impl Quota {
    /// An input came. Only the first of a turn looks at the clock.
    pub(super) fn note_input(&mut self, now: impl FnOnce() -> Instant) {
        self.silent = 0;
        self.hearing_since.get_or_insert_with(now);
    }

    /// A turn begins.
    pub(super) fn take(&mut self, now: Instant) -> Allowance {
        let earned = self.hearing_since.take().map_or(self.silent / SILENT_PER_MEMBER, |since| {
            let earned = now.saturating_duration_since(since).as_micros() / HEARING_PER_MEMBER.as_micros();
            usize::try_from(earned).unwrap_or(usize::MAX)
        });
        let per_stream = earned.clamp(MEMBERS_MIN, MEMBERS_MAX);
        self.silent = self.silent.saturating_add(per_stream);
        Allowance { left: MEMBERS_MAX, per_stream }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::util::clock;

    #[test]
    fn news_shortens_turns_and_silence_lengthens_them() {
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
        for (hearing_us, members) in [(1_200, 300), (30_000, 512)] {
            let last = first + Duration::from_micros(hearing_us);
            quota.note_input(|| first);
            quota.note_input(|| last);
            assert_eq!(quota.take(last).per_stream, members);
        }
    }
}
