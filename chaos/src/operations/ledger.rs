//! The record of what was published and acknowledged, and the check of a room's history against it.
//!
//! Invariant: a room has at most one unacknowledged message at a time. Its history must therefore be its messages 0, 1,
//! 2 and so on without a hole, and only the unacknowledged one may be present or absent.

use std::collections::BTreeMap;
use std::fmt;

/// A way in which a history can be wrong.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Fault {
    Missing,
    Repeated,
    Reordered,
    Damaged,
    Moved,
    Unpublished,
    Gap,
    NewEpoch,
}

impl Fault {
    fn description(self) -> &'static str {
        match self {
            Fault::Missing => "acknowledged messages missing",
            Fault::Repeated => "messages repeated",
            Fault::Reordered => "messages out of order",
            Fault::Damaged => "messages with a damaged body",
            Fault::Moved => "messages at another offset than acknowledged",
            Fault::Unpublished => "messages that were never published",
            Fault::Gap => "rooms that report a gap",
            Fault::NewEpoch => "rooms with a new epoch",
        }
    }
}

/// How often each fault was found, and its first occurrence.
#[derive(Default)]
pub(super) struct Findings(BTreeMap<Fault, (usize, String)>);

impl Findings {
    pub(super) fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// Removes the findings of a fault that is expected.
    pub(super) fn allow(&mut self, fault: Fault) {
        self.0.remove(&fault);
    }

    fn add(&mut self, fault: Fault, room: usize, detail: fmt::Arguments<'_>) {
        self.0.entry(fault).or_insert_with(|| (0, format!("room r{room}, {detail}"))).0 += 1;
    }
}

impl fmt::Display for Findings {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let line = |(fault, (count, first)): (&Fault, &(usize, String))| {
            format!("{}: {count} (first: {first})", fault.description())
        };
        f.write_str(&self.0.iter().map(line).collect::<Vec<_>>().join("; "))
    }
}

/// One message as a read returned it.
#[derive(Clone, Copy, Debug)]
pub(super) struct Item {
    pub(super) sequence: usize,
    pub(super) offset: u64,
    /// Whether the message's event name and body match what was published.
    pub(super) intact: bool,
}

/// All pages of one read of a room.
#[derive(Debug, Default)]
pub(super) struct History {
    /// The number of the room's messages that were acknowledged before the read began.
    pub(super) required: usize,
    /// The messages that the read returned, oldest first.
    pub(super) items: Vec<Item>,
    /// The distinct epochs of the pages and their items.
    pub(super) epochs: Vec<String>,
    /// A page reported that it does not continue from the previous one.
    pub(super) gap: bool,
}

#[derive(Clone, Default)]
struct Room {
    /// The acknowledged offsets, by sequence number.
    offsets: Vec<u64>,
    /// Whether the room's next message has been sent but not yet acknowledged.
    pending: bool,
    /// The distinct epochs of the acknowledgements, oldest first.
    epochs: Vec<String>,
}

/// The acknowledged offsets and epochs of every room, against which its history is checked.
pub(super) struct Ledger {
    rooms: Vec<Room>,
}

/// Adds `epoch` to `epochs` unless it is there.
pub(super) fn note_epoch(epochs: &mut Vec<String>, epoch: &str) {
    if !epochs.iter().any(|known| known == epoch) {
        epochs.push(epoch.to_owned());
    }
}

impl Ledger {
    pub(super) fn new(rooms: usize) -> Ledger {
        Ledger { rooms: vec![Room::default(); rooms] }
    }

    /// Records that the room's next message is about to be sent; returns its sequence number.
    pub(super) fn send(&mut self, room: usize) -> usize {
        self.rooms[room].pending = true;
        self.acknowledged(room)
    }

    /// Records the acknowledgement of the room's pending message.
    pub(super) fn acknowledge(&mut self, room: usize, epoch: &str, offset: u64) {
        let room = &mut self.rooms[room];
        room.pending = false;
        room.offsets.push(offset);
        note_epoch(&mut room.epochs, epoch);
    }

    /// The number of acknowledged messages of a room.
    pub(super) fn acknowledged(&self, room: usize) -> usize {
        self.rooms[room].offsets.len()
    }

    /// The number of acknowledged messages of all rooms.
    pub(super) fn total(&self) -> usize {
        self.rooms.iter().map(|room| room.offsets.len()).sum()
    }

    /// Adds everything that is wrong with a room's history to `findings`.
    pub(super) fn check(&self, room: usize, history: &History, findings: &mut Findings) {
        let Room { offsets, pending, epochs } = &self.rooms[room];
        let mut seen = vec![false; offsets.len() + usize::from(*pending)];
        let mut previous = None::<Item>;
        for item @ &Item { sequence, offset, intact } in &history.items {
            let mut add = |fault| findings.add(fault, room, format_args!("message {sequence} at offset {offset}"));
            let Some(seen) = seen.get_mut(sequence) else {
                add(Fault::Unpublished);
                continue;
            };
            if !intact {
                add(Fault::Damaged);
            }
            if std::mem::replace(seen, true) {
                add(Fault::Repeated);
                continue;
            }
            if previous.is_some_and(|previous| previous.sequence > sequence || previous.offset >= offset) {
                add(Fault::Reordered);
            }
            if offsets.get(sequence).is_some_and(|acknowledged| *acknowledged != offset) {
                add(Fault::Moved);
            }
            previous = Some(*item);
        }
        // A message that was published during the read may be absent, unless a later one is present.
        let required = seen.iter().rposition(|seen| *seen).unwrap_or(0).max(history.required);
        for (sequence, offset) in offsets.iter().enumerate().take(required).filter(|(sequence, _)| !seen[*sequence]) {
            findings.add(Fault::Missing, room, format_args!("message {sequence} at offset {offset}"));
        }
        if history.gap {
            findings.add(Fault::Gap, room, format_args!("{} messages read", history.items.len()));
        }
        let mut all = epochs.iter().chain(&history.epochs);
        if let Some(first) = all.next()
            && let Some(other) = all.find(|epoch| *epoch != first)
        {
            findings.add(Fault::NewEpoch, room, format_args!("{first} became {other}"));
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// One room with the messages 0, 1 and 2 at the offsets 10, 20 and 30 of epoch `a`.
    fn ledger() -> Ledger {
        let mut ledger = Ledger::new(1);
        for offset in [10, 20, 30] {
            ledger.send(0);
            ledger.acknowledge(0, "a", offset);
        }
        ledger
    }

    fn history(items: &[(usize, u64)]) -> History {
        let items = items.iter().map(|&(sequence, offset)| Item { sequence, offset, intact: true }).collect();
        History { required: 3, items, epochs: vec!["a".to_owned()], gap: false }
    }

    const ALL: [(usize, u64); 3] = [(0, 10), (1, 20), (2, 30)];

    fn faults(ledger: &Ledger, history: &History) -> Vec<(Fault, usize)> {
        let mut findings = Findings::default();
        ledger.check(0, history, &mut findings);
        findings.0.into_iter().map(|(fault, (count, _))| (fault, count)).collect()
    }

    #[test]
    fn the_acknowledged_history_has_no_fault() {
        assert_eq!(faults(&ledger(), &history(&ALL)), []);
    }

    #[test]
    fn a_missing_message_is_found_at_every_position() {
        for position in 0..3 {
            let mut short = history(&ALL);
            short.items.remove(position);
            assert_eq!(faults(&ledger(), &short), [(Fault::Missing, 1)], "{position}");
        }
        assert_eq!(faults(&ledger(), &history(&[])), [(Fault::Missing, 3)]);
    }

    #[test]
    fn a_message_acknowledged_during_the_read_is_required_only_before_a_later_one() {
        assert_eq!(faults(&ledger(), &History { required: 1, ..history(&[(0, 10)]) }), []);
        assert_eq!(faults(&ledger(), &History { required: 1, ..history(&[(0, 10), (2, 30)]) }), [(Fault::Missing, 1)]);
    }

    #[test]
    fn a_repeat_is_found_at_the_same_offset_and_at_a_new_one() {
        for repeat in [(2, 30), (2, 40), (0, 40)] {
            assert_eq!(faults(&ledger(), &history(&[&ALL[..], &[repeat]].concat())), [(Fault::Repeated, 1)]);
        }
    }

    #[test]
    fn swapped_messages_are_found() {
        assert_eq!(faults(&ledger(), &history(&[(0, 10), (2, 30), (1, 20)])), [(Fault::Reordered, 1)]);
    }

    #[test]
    fn an_offset_that_was_acknowledged_twice_is_found() {
        let mut ledger = ledger();
        ledger.send(0);
        ledger.acknowledge(0, "a", 30);
        assert_eq!(faults(&ledger, &history(&[&ALL[..], &[(3, 30)]].concat())), [(Fault::Reordered, 1)]);
    }

    #[test]
    fn a_changed_offset_is_found() {
        assert_eq!(faults(&ledger(), &history(&[(0, 10), (1, 21), (2, 30)])), [(Fault::Moved, 1)]);
    }

    #[test]
    fn a_damaged_body_is_found() {
        let mut damaged = history(&ALL);
        damaged.items[1].intact = false;
        assert_eq!(faults(&ledger(), &damaged), [(Fault::Damaged, 1)]);
    }

    #[test]
    fn only_a_message_that_was_sent_may_appear_without_acknowledgement() {
        let (mut ledger, longer) = (ledger(), history(&[&ALL[..], &[(3, 40)]].concat()));
        assert_eq!(faults(&ledger, &longer), [(Fault::Unpublished, 1)]);
        ledger.send(0);
        assert_eq!(faults(&ledger, &longer), []);
        assert_eq!(faults(&ledger, &history(&ALL)), []);
    }

    #[test]
    fn a_reported_gap_is_found() {
        assert_eq!(faults(&ledger(), &History { gap: true, ..history(&ALL) }), [(Fault::Gap, 1)]);
    }

    #[test]
    fn a_new_epoch_is_found_in_a_read_and_in_an_acknowledgement() {
        let mut ledger = ledger();
        assert_eq!(faults(&ledger, &History { epochs: vec!["b".to_owned()], ..history(&ALL) }), [(Fault::NewEpoch, 1)]);
        ledger.send(0);
        ledger.acknowledge(0, "b", 40);
        assert_eq!(faults(&ledger, &history(&ALL)), [(Fault::NewEpoch, 1)]);
    }
}
