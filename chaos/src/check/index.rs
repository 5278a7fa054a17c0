//! An index of each message's position and outcome, built from all entries of a round.
//!
//! Invariant: a message has one position, taken from its first ack or else from a history; a position has one message.

use std::collections::{BTreeMap, BTreeSet, HashMap, HashSet};

use super::{Anomaly, Expectations, Verdict};
use crate::record::{Entry, Event, Item, Position};

/// The outcome of publishing one message.
#[derive(Debug, Default)]
pub(super) struct Outcome<'a> {
    pub(super) room: &'a str,
    /// The position in each ack.
    pub(super) acks: Vec<&'a Position>,
    /// Whether the last attempt has no final reply.
    pub(super) is_open: bool,
}

/// A room's history at the end of the round.
#[derive(Debug)]
pub(super) struct FinalHistory<'a> {
    pub(super) at: &'a Position,
    /// The items that belong to this round.
    items: Vec<&'a Item>,
    mids: HashSet<&'a str>,
    earlier: HashSet<&'a str>,
}

impl FinalHistory<'_> {
    pub(super) fn contains(&self, mid: &str) -> bool {
        self.mids.contains(mid)
    }

    pub(super) fn contains_earlier(&self, mid: &str) -> bool {
        self.earlier.contains(mid)
    }

    /// Checks that no message appears twice, that each publisher's order holds, and that offsets rise within an epoch.
    pub(super) fn check_order(&self, room: &str, verdict: &mut Verdict) {
        let mut seen = HashSet::new();
        let (mut offsets, mut numbers) = (HashMap::new(), HashMap::new());
        for Item { at, mid } in &self.items {
            if !seen.insert(mid) {
                verdict.report(Anomaly::Duplicate, room, format!("{mid} appears twice in the history"));
                continue;
            }
            let (publisher, number) = split(mid);
            if numbers.insert(publisher, number).is_some_and(|before| before >= number) {
                verdict.report(Anomaly::Reordered, room, format!("{mid} follows a later message of its publisher"));
            }
            if offsets.insert(&at.epoch, at.offset).is_some_and(|before| before >= at.offset) {
                let text = format!("{mid} at offset {} follows a higher offset", at.offset);
                verdict.report(Anomaly::Reordered, room, text);
            }
        }
    }
}

/// The outcomes and positions of all messages, and the final history of each room.
#[derive(Debug, Default)]
pub(super) struct Index<'a> {
    pub(super) outcomes: BTreeMap<&'a str, Outcome<'a>>,
    pub(super) histories: HashMap<&'a str, FinalHistory<'a>>,
    /// Each message's first known position in each epoch. A retry or a merge can store a message in several.
    positions: HashMap<&'a str, Vec<&'a Position>>,
    /// The message id at each offset, by room and epoch.
    by_epoch: HashMap<(&'a str, &'a str), BTreeMap<u64, &'a str>>,
    /// The rooms that both sides of a partition wrote to.
    split: BTreeSet<String>,
}

impl<'a> Index<'a> {
    /// Builds the index and reports messages that share a position.
    pub(super) fn build(entries: &'a [Entry], expected: &Expectations, verdict: &mut Verdict) -> Index<'a> {
        let mut index = Index { split: expected.split.clone(), ..Index::default() };
        for entry in entries {
            index.note_message(&entry.what, verdict);
        }
        for entry in entries {
            if let Event::Joined { room, items, .. } = &entry.what {
                index.add_positions(room, items, expected, verdict);
            }
            if let Event::History { room, at, items } = &entry.what {
                index.add_positions(room, items, expected, verdict);
                index.note_history(room, at, items, expected, verdict);
            }
        }
        verdict.counts.published = index.outcomes.len();
        verdict.counts.acked = index.outcomes.values().filter(|outcome| !outcome.acks.is_empty()).count();
        index
    }

    fn note_message(&mut self, what: &'a Event, verdict: &mut Verdict) {
        if let Event::Publish { room, mid } = what {
            let outcome = self.outcome(room, mid);
            let again = !outcome.acks.is_empty() || outcome.is_open;
            outcome.is_open = true;
            verdict.counts.resent += usize::from(again);
        }
        if let Event::Acked { room, mid, at } = what {
            let outcome = self.outcome(room, mid);
            outcome.acks.push(at);
            outcome.is_open = false;
            self.add_position(room, mid, at, verdict);
        }
        if let Event::Refused { room, mid, .. } = what {
            self.outcome(room, mid).is_open = false;
        }
    }

    fn outcome(&mut self, room: &'a str, mid: &'a str) -> &mut Outcome<'a> {
        self.outcomes.entry(mid).or_insert_with(|| Outcome { room, ..Outcome::default() })
    }

    /// Stores a room's final history as one node returned it, and reports a difference from the previous node's.
    fn note_history(
        &mut self,
        room: &'a str,
        at: &'a Position,
        items: &'a [Item],
        expected: &Expectations,
        verdict: &mut Verdict,
    ) {
        let (ours, earlier) = items.iter().partition::<Vec<_>, _>(|item| item.mid.starts_with(&expected.prefix));
        let mids = ours.iter().map(|item| item.mid.as_str()).collect();
        let earlier = earlier.into_iter().map(|item| item.mid.as_str()).collect();
        let history = FinalHistory { at, items: ours, mids, earlier };
        let other = self.histories.insert(room, history);
        if other.is_some_and(|other| other.at != at || other.items != self.histories[room].items) {
            verdict.report(Anomaly::Divergence, room, "nodes return different histories");
        }
    }

    fn add_positions(&mut self, room: &'a str, items: &'a [Item], expected: &Expectations, verdict: &mut Verdict) {
        for item in items.iter().filter(|item| item.mid.starts_with(&expected.prefix)) {
            if !self.outcomes.contains_key(item.mid.as_str()) {
                verdict.report(Anomaly::Phantom, room, format!("{} is in a history and was never published", item.mid));
            }
            self.add_position(room, &item.mid, &item.at, verdict);
        }
    }

    fn add_position(&mut self, room: &'a str, mid: &'a str, at: &'a Position, verdict: &mut Verdict) {
        let other = *self.by_epoch.entry((room, &at.epoch)).or_default().entry(at.offset).or_insert(mid);
        if other != mid {
            verdict.report(Anomaly::Divergence, room, format!("{other} and {mid} are both at {at:?}"));
        }
        let positions = self.positions.entry(mid).or_default();
        if positions.iter().all(|known| known.epoch != at.epoch) {
            positions.push(at);
        }
    }

    /// The message's position, in `epoch` if it has one there; `None` if it is in no ack and no history.
    pub(super) fn position_of(&self, mid: &str, epoch: Option<&str>) -> Option<&'a Position> {
        let positions = self.positions.get(mid)?;
        positions.iter().find(|at| Some(at.epoch.as_str()) == epoch).or(positions.first()).copied()
    }

    /// Whether the message may have got this position only when its room was sorted, after its delivery.
    pub(super) fn is_sorted_position(&self, room: &str, mid: &str, at: &Position) -> bool {
        self.split.contains(room) && self.outcomes.get(mid).is_none_or(|outcome| !outcome.acks.contains(&at))
    }

    /// The messages of an epoch after `offset`, in ascending order.
    pub(super) fn after(&self, room: &'a str, epoch: &'a str, offset: u64) -> impl Iterator<Item = (u64, &'a str)> {
        let lineage = self.by_epoch.get(&(room, epoch));
        lineage.into_iter().flat_map(move |all| all.range(offset + 1..).map(|(offset, mid)| (*offset, *mid)))
    }
}

/// Splits a message id into the publisher (with its room) and the sequence number.
pub(super) fn split(mid: &str) -> (&str, u64) {
    let (publisher, number) = mid.rsplit_once('.').unwrap_or((mid, "0"));
    (publisher, number.parse().unwrap_or(0))
}
