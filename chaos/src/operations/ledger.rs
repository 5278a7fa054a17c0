//! The record of what was published and acknowledged, and the check of a room's history against it.
//!
//! Invariant: a room has at most one unacknowledged message at a time. Its history must therefore be its messages 0, 1,
//! 2 and so on in this order, and each [`Presence`] determines whether a message belongs to it.

use std::collections::BTreeMap;
use std::ops::Range;

use super::findings::{Fault, Findings};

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
    /// The distinct epochs of the pages.
    pub(super) epochs: Vec<String>,
    /// The distinct epochs in which the items got their offsets.
    pub(super) item_epochs: Vec<String>,
    /// A page reported that it does not continue from the previous one.
    pub(super) gap: bool,
}

/// Whether a message belongs to its room's history.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum Presence {
    Required,
    /// It was in flight during a fault that may lose it. The next read decides for the rest of the run.
    Undecided,
    /// It was deleted or rolled back.
    Forbidden,
}

#[derive(Clone, Default)]
struct Room {
    /// The offsets of the acknowledged messages, by sequence number.
    offsets: Vec<u64>,
    /// The messages that were sent, by sequence number.
    sent: Vec<Presence>,
    /// The distinct epochs since positions were last allowed to change, oldest first.
    epochs: Vec<String>,
    /// The epochs of the items at that time.
    item_epochs: Vec<String>,
    /// Whether the next read may find a new epoch and new offsets.
    may_move: bool,
    /// The first message that each epoch and offset ever named.
    positions: BTreeMap<String, BTreeMap<u64, usize>>,
}

impl Room {
    fn relax(&mut self, sequences: Range<usize>, to: Presence) {
        self.sent.iter_mut().take(sequences.end).skip(sequences.start).for_each(|it| *it = to.max(*it));
    }

    /// Records a position, and returns the message that it named first.
    fn claim(&mut self, epoch: &str, offset: u64, sequence: usize) -> usize {
        *self.positions.entry(epoch.to_owned()).or_default().entry(offset).or_insert(sequence)
    }
}

/// A moment of the run: for each room, the messages that were sent and not yet acknowledged.
pub(super) struct Mark(Vec<Range<usize>>);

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
        let sequence = self.acknowledged(room);
        self.rooms[room].sent.resize(sequence + 1, Presence::Required);
        sequence
    }

    /// Records the acknowledgement of the room's pending message.
    pub(super) fn acknowledge(&mut self, room: usize, epoch: &str, offset: u64) {
        let sequence = self.send(room);
        let room = &mut self.rooms[room];
        room.claim(epoch, offset, sequence);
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

    pub(super) fn mark(&self) -> Mark {
        Mark(self.rooms.iter().map(|room| room.offsets.len()..room.sent.len()).collect())
    }

    /// Allows new epochs and offsets until the next read of each room.
    pub(super) fn allow_moves(&mut self) {
        self.rooms.iter_mut().for_each(|room| room.may_move = true);
    }

    /// Allows the loss of the messages that were sent by now, and not acknowledged by `since`.
    pub(super) fn allow_loss(&mut self, since: &Mark) {
        for (room, in_flight) in self.rooms.iter_mut().zip(&since.0) {
            room.relax(in_flight.start..usize::MAX, Presence::Undecided);
        }
    }

    /// Records that all disks were replaced by copies that were taken from `first` to `last`.
    pub(super) fn roll_back(&mut self, first: &Mark, last: &Mark) {
        self.allow_loss(first);
        for (room, in_flight) in self.rooms.iter_mut().zip(&last.0) {
            room.relax(in_flight.end..room.offsets.len(), Presence::Forbidden);
        }
    }

    /// Records the deletion of a room's history, while no message was in flight.
    pub(super) fn delete(&mut self, room: usize) {
        self.rooms[room].relax(0..usize::MAX, Presence::Forbidden);
        self.rooms[room].may_move = true;
    }

    /// Whether the room's history was ever deleted.
    pub(super) fn is_deleted(&self, room: usize) -> bool {
        self.rooms[room].sent.first() == Some(&Presence::Forbidden)
    }

    /// The last position of the room's current epoch whose message has moved to another offset.
    pub(super) fn outdated_position(&self, room: usize) -> Option<(&str, u64)> {
        let Room { offsets, sent, epochs, positions, .. } = &self.rooms[room];
        let epoch = epochs.first()?;
        let has_moved = |(offset, sequence): &(&u64, &usize)| {
            sent[**sequence] == Presence::Required && offsets.get(**sequence).is_some_and(|now| now != *offset)
        };
        positions.get(epoch)?.iter().rfind(has_moved).map(|(offset, _)| (epoch.as_str(), *offset))
    }

    /// Adds everything that is wrong with a room's history to `findings`. Later reads must agree with this one.
    pub(super) fn check(&mut self, number: usize, history: &History, findings: &mut Findings) {
        let room = &mut self.rooms[number];
        let may_move = std::mem::take(&mut room.may_move);
        let mut seen = vec![false; room.sent.len()];
        let mut previous = None::<Item>;
        for item @ &Item { sequence, offset, intact } in &history.items {
            let mut add = |fault| findings.add(fault, number, format_args!("message {sequence} at offset {offset}"));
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
            if room.sent[sequence] == Presence::Forbidden {
                add(Fault::Returned);
            }
            if previous.is_some_and(|previous| previous.sequence > sequence || previous.offset >= offset) {
                add(Fault::Reordered);
            } else if history.epochs.first().is_some_and(|epoch| room.claim(epoch, offset, sequence) != sequence) {
                add(Fault::Reused);
            }
            if room.offsets.get_mut(sequence).is_some_and(|known| std::mem::replace(known, offset) != offset)
                && !may_move
            {
                add(Fault::Moved);
            }
            previous = Some(*item);
        }
        // A message that was published during the read may be absent, unless a later one is present.
        let required = seen.iter().rposition(|seen| *seen).unwrap_or(0).max(history.required);
        for (sequence, (presence, offset)) in room.sent.iter_mut().zip(&room.offsets).enumerate().take(required) {
            if *presence == Presence::Undecided {
                *presence = if seen[sequence] { Presence::Required } else { Presence::Forbidden };
            } else if *presence == Presence::Required && !seen[sequence] {
                findings.add(Fault::Missing, number, format_args!("message {sequence} at offset {offset}"));
            }
        }
        if history.gap {
            findings.add(Fault::Gap, number, format_args!("{} messages read", history.items.len()));
        }
        if may_move {
            room.epochs.clone_from(&history.epochs);
            room.item_epochs.clone_from(&history.item_epochs);
        }
        let of_new_items = history.item_epochs.iter().filter(|epoch| !room.item_epochs.contains(epoch));
        let mut all = room.epochs.iter().chain(&history.epochs).chain(of_new_items);
        if let Some(first) = all.next()
            && let Some(other) = all.find(|epoch| *epoch != first)
        {
            findings.add(Fault::NewEpoch, number, format_args!("{first} became {other}"));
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
        History { required: 3, items, epochs: vec!["a".to_owned()], ..History::default() }
    }

    const ALL: [(usize, u64); 3] = [(0, 10), (1, 20), (2, 30)];

    fn faults(ledger: &mut Ledger, history: &History) -> Vec<(Fault, usize)> {
        let mut findings = Findings::default();
        ledger.check(0, history, &mut findings);
        findings.counts()
    }

    #[test]
    fn the_acknowledged_history_has_no_fault() {
        assert_eq!(faults(&mut ledger(), &history(&ALL)), []);
    }

    #[test]
    fn a_missing_message_is_found_at_every_position() {
        for position in 0..3 {
            let mut short = history(&ALL);
            short.items.remove(position);
            assert_eq!(faults(&mut ledger(), &short), [(Fault::Missing, 1)], "{position}");
        }
        assert_eq!(faults(&mut ledger(), &history(&[])), [(Fault::Missing, 3)]);
    }

    #[test]
    fn a_message_acknowledged_during_the_read_is_required_only_before_a_later_one() {
        assert_eq!(faults(&mut ledger(), &History { required: 1, ..history(&[(0, 10)]) }), []);
        assert_eq!(
            faults(&mut ledger(), &History { required: 1, ..history(&[(0, 10), (2, 30)]) }),
            [(Fault::Missing, 1)]
        );
    }

    #[test]
    fn a_repeat_is_found_at_the_same_offset_and_at_a_new_one() {
        for repeat in [(2, 30), (2, 40), (0, 40)] {
            assert_eq!(faults(&mut ledger(), &history(&[&ALL[..], &[repeat]].concat())), [(Fault::Repeated, 1)]);
        }
    }

    #[test]
    fn one_wrong_detail_is_found_as_its_own_fault() {
        let mut damaged = history(&ALL);
        damaged.items[1].intact = false;
        for (wrong, fault) in [
            (history(&[(0, 10), (2, 30), (1, 20)]), Fault::Reordered),
            (history(&[(0, 10), (1, 21), (2, 30)]), Fault::Moved),
            (damaged, Fault::Damaged),
            (History { gap: true, ..history(&ALL) }, Fault::Gap),
        ] {
            assert_eq!(faults(&mut ledger(), &wrong), [(fault, 1)], "{wrong:?}");
        }
    }

    #[test]
    fn an_offset_that_was_acknowledged_twice_is_found() {
        let mut ledger = ledger();
        ledger.send(0);
        ledger.acknowledge(0, "a", 30);
        assert_eq!(faults(&mut ledger, &history(&[&ALL[..], &[(3, 30)]].concat())), [(Fault::Reordered, 1)]);
    }

    #[test]
    fn only_a_message_that_was_sent_may_appear_without_acknowledgement() {
        let (mut ledger, longer) = (ledger(), history(&[&ALL[..], &[(3, 40)]].concat()));
        assert_eq!(faults(&mut ledger, &longer), [(Fault::Unpublished, 1)]);
        ledger.send(0);
        assert_eq!(faults(&mut ledger, &longer), []);
        assert_eq!(faults(&mut ledger, &history(&ALL)), []);
    }

    #[test]
    fn a_deleted_message_must_be_absent_and_a_later_one_present() {
        let mut ledger = ledger();
        ledger.delete(0);
        ledger.acknowledge(0, "a", 40);
        let stale = History { required: 4, ..history(&ALL) };
        assert_eq!(faults(&mut ledger, &stale), [(Fault::Missing, 1), (Fault::Returned, 3)]);
    }

    #[test]
    fn the_first_read_after_a_fault_is_binding() {
        let mut ledger = ledger();
        ledger.allow_loss(&Ledger::new(1).mark());
        ledger.allow_moves();
        assert_eq!(faults(&mut ledger, &history(&[(0, 10), (1, 25)])), []);
        assert_eq!(ledger.outdated_position(0), Some(("a", 20)));
        let changed = [(Fault::Missing, 1), (Fault::Returned, 1), (Fault::Moved, 1)];
        assert_eq!(faults(&mut ledger, &history(&ALL[1..])), changed);
    }

    #[test]
    fn a_position_that_is_used_again_after_a_restore_is_found() {
        let mut ledger = ledger();
        let copied = ledger.mark();
        ledger.acknowledge(0, "a", 40);
        ledger.roll_back(&copied, &copied);
        ledger.acknowledge(0, "a", 40);
        assert_eq!(faults(&mut ledger, &history(&[&ALL[..], &[(4, 40)]].concat())), [(Fault::Reused, 1)]);
    }

    #[test]
    fn a_new_epoch_is_found_in_a_read_and_in_an_acknowledgement() {
        let mut ledger = ledger();
        assert_eq!(
            faults(&mut ledger, &History { epochs: vec!["b".to_owned()], ..history(&ALL) }),
            [(Fault::NewEpoch, 1)]
        );
        ledger.send(0);
        ledger.acknowledge(0, "b", 40);
        assert_eq!(faults(&mut ledger, &history(&ALL)), [(Fault::NewEpoch, 1)]);
    }
}
