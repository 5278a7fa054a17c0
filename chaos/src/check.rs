//! Checks a recorded round for lost, duplicated, reordered, phantom and undelivered messages.
//!
//! `index` finds each message's position in its room, `session` replays what each client saw, and this file checks the
//! round as a whole. Live messages carry no offset, so their positions come from acks and from the final history.
//!
//! Invariants: the check is a pure function of the entries; every [`Anomaly`] has a test that triggers it. Offsets need
//! not be consecutive, so a gap is a message that is in the history and that a session should have received.

mod index;
mod session;
#[cfg(test)]
mod tests;

use std::collections::{BTreeMap, BTreeSet, HashSet};
use std::fmt;

use index::Index;
use session::Member;

use crate::record::{Entry, Event};

/// A kind of guarantee violation.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub(crate) enum Anomaly {
    /// An acked message is not in the history, or a member never received it and was not notified of a gap.
    Lost,
    /// A message was delivered twice to one session, or appears twice in a history.
    Duplicate,
    /// A message violates the order of its room or of its publisher.
    Reordered,
    /// A session missed a message and received a later one without being notified of a gap.
    Gap,
    /// A message was never published, is corrupt, or exists although it was permanently refused.
    Phantom,
    /// Two messages have the same position, or nodes return different histories.
    Divergence,
    /// The epoch is unchanged although an acked message is gone, or it changed although continuity is guaranteed.
    Epoch,
    /// A session was told that it may have missed messages (`room:gap`, `recovered: false`), although the injected
    /// fault must not cause that.
    Unproved,
    /// A session received a message of a room that it had not joined.
    Foreign,
    /// A retried publish was acked with a different position than its first attempt.
    Resolution,
    /// An operation did not complete after the cluster had recovered.
    Stuck,
}

impl Anomaly {
    /// All anomalies, in the order in which they are reported.
    pub(crate) const ALL: [Anomaly; 11] = [
        Anomaly::Lost,
        Anomaly::Duplicate,
        Anomaly::Reordered,
        Anomaly::Gap,
        Anomaly::Phantom,
        Anomaly::Divergence,
        Anomaly::Epoch,
        Anomaly::Unproved,
        Anomaly::Foreign,
        Anomaly::Resolution,
        Anomaly::Stuck,
    ];
}

impl fmt::Display for Anomaly {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&format!("{self:?}").to_lowercase())
    }
}

/// One occurrence of an anomaly.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Finding {
    pub(crate) anomaly: Anomaly,
    pub(crate) room: String,
    pub(crate) text: String,
}

impl fmt::Display for Finding {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} in {}: {}", self.anomaly, self.room, self.text)
    }
}

/// The outcomes that are expected in a round, given the injected fault.
#[derive(Clone, Debug, Default)]
pub(crate) struct Expectations {
    /// The id prefix of this round's messages. Other messages in a history belong to earlier rounds.
    pub(crate) prefix: String,
    /// Rooms written on both sides of a partition. The minority side's messages must have a separate epoch, and at the
    /// end every room must have its original epoch.
    pub(crate) split: BTreeSet<String>,
    /// Sessions on the minority side of a partition. Others may be notified of a gap only in the `split` rooms.
    pub(crate) minority: BTreeSet<String>,
    /// The `(room, message id)` pairs acked in earlier rounds, which must still be in the history.
    pub(crate) earlier: HashSet<(String, String)>,
}

/// Statistics of a round (one fault injected under load).
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct Counts {
    /// Distinct messages published.
    pub(crate) published: usize,
    /// Distinct messages acked.
    pub(crate) acked: usize,
    /// Publishes that were retried.
    pub(crate) resent: usize,
    /// Messages that arrived live.
    pub(crate) deliveries: usize,
    /// Rejoins that recovered all missed messages.
    pub(crate) recovered: usize,
    /// Rejoins that returned `recovered: false`.
    pub(crate) not_recovered: usize,
    /// `room:gap` notices.
    pub(crate) gap_notices: usize,
    /// Rooms that ended in a different epoch.
    pub(crate) epochs_changed: usize,
}

impl std::ops::AddAssign for Counts {
    fn add_assign(&mut self, other: Counts) {
        self.published += other.published;
        self.acked += other.acked;
        self.resent += other.resent;
        self.deliveries += other.deliveries;
        self.recovered += other.recovered;
        self.not_recovered += other.not_recovered;
        self.gap_notices += other.gap_notices;
        self.epochs_changed += other.epochs_changed;
    }
}

impl fmt::Display for Counts {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(
            f,
            "{} published, {} acked, {} retried, {} deliveries, {} rejoins recovered and {} not, {} gap notices, \
             {} epochs changed",
            self.published,
            self.acked,
            self.resent,
            self.deliveries,
            self.recovered,
            self.not_recovered,
            self.gap_notices,
            self.epochs_changed
        )
    }
}

/// The result of checking a round.
#[derive(Clone, Debug, Default)]
pub(crate) struct Verdict {
    pub(crate) counts: Counts,
    pub(crate) findings: Vec<Finding>,
}

impl Verdict {
    fn report(&mut self, anomaly: Anomaly, room: &str, text: impl Into<String>) {
        self.findings.push(Finding { anomaly, room: room.to_owned(), text: text.into() });
    }

    /// The number of findings of this anomaly.
    pub(crate) fn count(&self, anomaly: Anomaly) -> usize {
        self.findings.iter().filter(|finding| finding.anomaly == anomaly).count()
    }
}

/// Checks a round. The entries must be sorted by time and span from the first join to the final history of each room.
pub(crate) fn check(entries: &[Entry], expected: &Expectations) -> Verdict {
    let mut verdict = Verdict::default();
    let index = Index::build(entries, expected, &mut verdict);
    check_messages(&index, &mut verdict);
    check_rooms(entries, &index, expected, &mut verdict);
    check_sessions(entries, &index, &mut verdict);
    check_notices(entries, expected, &mut verdict);
    verdict
}

/// Checks each message: an acked one is stored, a refused one is not, each is eventually accepted, and a retry is acked
/// with the original position.
fn check_messages(index: &Index<'_>, verdict: &mut Verdict) {
    for (mid, outcome) in &index.outcomes {
        let history = index.histories.get(outcome.room);
        let stored = history.is_some_and(|history| history.contains(mid));
        let positions: BTreeSet<_> = outcome.acks.iter().collect();
        if positions.len() > 1 {
            let text = format!("{mid} was acked at several positions: {positions:?}");
            verdict.report(Anomaly::Resolution, outcome.room, text);
        }
        match outcome.acks.first() {
            Some(at) if !stored => {
                verdict.report(Anomaly::Lost, outcome.room, format!("{mid} was acked at {at:?} and is in no history"));
                if history.is_some_and(|history| history.at.epoch == at.epoch) {
                    let text = format!("{mid} is gone and the epoch is still {}", at.epoch);
                    verdict.report(Anomaly::Epoch, outcome.room, text);
                }
            }
            Some(_) => {}
            None if outcome.is_open => verdict.report(Anomaly::Stuck, outcome.room, format!("{mid} never got a reply")),
            None if stored => {
                verdict.report(Anomaly::Phantom, outcome.room, format!("{mid} was refused but is in the history"));
            }
            None => verdict.report(Anomaly::Stuck, outcome.room, format!("{mid} was never accepted")),
        }
    }
}

/// Checks each room: its history is complete and ordered, its epoch is as expected, and it accepts publishes at the
/// end.
fn check_rooms(entries: &[Entry], index: &Index<'_>, expected: &Expectations, verdict: &mut Verdict) {
    let mut first: BTreeMap<&str, &str> = BTreeMap::new();
    let mut alive: HashSet<&str> = HashSet::new();
    let mut epochs: BTreeMap<&str, BTreeSet<&str>> = BTreeMap::new();
    for entry in entries {
        if let Event::Joined { room, at, .. } = &entry.what {
            first.entry(room).or_insert(&at.epoch);
        }
        if let Event::Joined { room, at, .. } | Event::Acked { room, at, .. } | Event::Gap { room, at } = &entry.what {
            epochs.entry(room).or_default().insert(&at.epoch);
        }
        if let Event::Acked { room, .. } = &entry.what {
            alive.insert(room);
        }
        if matches!(&entry.what, Event::Mark { what } if what == "healed") {
            alive.clear();
        }
    }
    for (room, before) in first {
        let Some(history) = index.histories.get(room) else {
            verdict.report(Anomaly::Stuck, room, "its history could not be read");
            continue;
        };
        let changed = history.at.epoch != before;
        verdict.counts.epochs_changed += usize::from(changed);
        if changed {
            verdict.report(Anomaly::Epoch, room, format!("the epoch changed from {before} to {}", history.at.epoch));
        }
        if expected.split.contains(room) && epochs.get(room).is_none_or(|epochs| epochs.len() < 2) {
            let text = format!("both sides of the partition wrote to the room, but only epoch {before} was seen");
            verdict.report(Anomaly::Epoch, room, text);
        }
        if !alive.contains(room) {
            verdict.report(Anomaly::Stuck, room, "no publish was acked after the cluster had recovered");
        }
        history.check_order(room, verdict);
    }
    for (room, mid) in &expected.earlier {
        if index.histories.get(room.as_str()).is_some_and(|history| !history.contains_earlier(mid)) {
            verdict.report(Anomaly::Lost, room, format!("{mid} was acked in an earlier round and is gone"));
        }
    }
}

/// Checks that only sessions on the minority side of a partition, or in a room that a merge sorted, were notified of
/// lost continuity.
fn check_notices(entries: &[Entry], expected: &Expectations, verdict: &mut Verdict) {
    for Entry { who, what, .. } in entries {
        let notice = match what {
            Event::Gap { room, at } => Some((room.as_str(), format!("{who} was notified of a gap up to {at:?}"))),
            Event::Joined { room, at, since: Some(since), recovered: Some(false), .. } => {
                Some((room.as_str(), format!("{who} could not recover the messages between {since:?} and {at:?}")))
            }
            Event::Returned { recovered: false } => Some(("every room", format!("{who} did not recover its session"))),
            Event::Joined { .. }
            | Event::Publish { .. }
            | Event::Acked { .. }
            | Event::Refused { .. }
            | Event::Unknown { .. }
            | Event::Connected { .. }
            | Event::Disconnected { .. }
            | Event::Left
            | Event::Retrying
            | Event::Returned { .. }
            | Event::Received { .. }
            | Event::History { .. }
            | Event::Mark { .. } => None,
        };
        if let Some((room, text)) = notice
            && !expected.minority.contains(who)
            && !expected.split.contains(room)
        {
            verdict.report(Anomaly::Unproved, room, text);
        }
    }
}

/// Checks the deliveries to each session in each room.
fn check_sessions<'a>(entries: &'a [Entry], index: &Index<'a>, verdict: &mut Verdict) {
    let mut sessions: BTreeMap<&str, BTreeMap<&str, Member<'a>>> = BTreeMap::new();
    for Entry { who, what, .. } in entries {
        let rooms = sessions.entry(who).or_default();
        match what {
            Event::Joined { room, at, since, recovered, items } => {
                let member = rooms.entry(room).or_insert_with(|| Member::new(who, room));
                member.joined(index, (at, since.as_ref(), *recovered, items), verdict);
            }
            Event::Received { room, mid } => {
                rooms.entry(room).or_insert_with(|| Member::new(who, room)).received(index, mid, verdict);
            }
            Event::Gap { room, at } => rooms.entry(room).or_insert_with(|| Member::new(who, room)).gap(at, verdict),
            Event::Disconnected { .. } => rooms.values_mut().for_each(Member::disconnected),
            Event::Left => rooms.values_mut().for_each(Member::left),
            Event::Returned { recovered: true } => rooms.values_mut().for_each(Member::recovered),
            Event::Publish { .. }
            | Event::Acked { .. }
            | Event::Refused { .. }
            | Event::Unknown { .. }
            | Event::Connected { .. }
            | Event::Retrying
            | Event::Returned { recovered: false }
            | Event::History { .. }
            | Event::Mark { .. } => {}
        }
    }
    sessions.values().flat_map(BTreeMap::values).for_each(|member| member.finish(index, verdict));
}
