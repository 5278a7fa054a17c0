//! One order for the workers' operations and the rooms' stored messages.
//!
//! Each worker and each room keeps its own order, and time decides the rest. A worker's message to a history room is in
//! both orders. Where they contradict each other the worker's wins, as it does for connected clients.

use std::{
    collections::{BTreeMap, HashMap, HashSet, VecDeque},
    sync::Arc,
};

use mesh::wire::message::Frame;

use crate::worker::{
    journal::{Entry, source_of},
    parse_publish_id,
};

/// One step of a timeline.
pub(super) enum Step<'a> {
    /// A worker's operation, with its stored message if the room's order could be kept.
    Entry(&'a Entry, Option<&'a Frame>),
    /// A stored message that is in no journal.
    Frame(&'a Frame),
}

/// The worker that published a stored message, and the message's position among that worker's operations.
pub(crate) fn publisher_of(frame: &Frame) -> Option<(u64, u64)> {
    parse_publish_id(&frame.id).map(|(worker, number)| (source_of(worker), number))
}

/// A stored message follows the operations of the same millisecond, so that a removal from its room applies to it.
pub(super) fn time_us(frame: &Frame) -> u64 {
    frame.time_ms.saturating_mul(1_000).saturating_add(999)
}

/// Groups journal entries by their worker or emitter, each with a time for sorting. Within a group the times never
/// decrease: an entry gets the time of a later entry if that is lower.
///
/// The times can be out of order because they come from different nodes. A direct emit is recorded only by the socket's
/// old node, possibly later than the new node recorded the worker's next broadcast. Without the correction, that
/// broadcast would be sorted after the events that it caused.
fn by_source<'a>(entries: impl Iterator<Item = &'a Entry>) -> BTreeMap<u64, VecDeque<(u64, &'a Entry)>> {
    let mut sources = BTreeMap::<u64, VecDeque<_>>::new();
    entries.for_each(|entry| sources.entry(entry.source).or_default().push_back((entry.time_us, entry)));
    for entries in sources.values_mut() {
        let mut next_us = u64::MAX;
        for (time_us, _) in entries.iter_mut().rev() {
            next_us = next_us.min(*time_us);
            *time_us = next_us;
        }
    }
    sources
}

/// Merges `entries`, which are sorted by position for each source, with the messages of each room.
pub(super) fn merge<'a>(entries: impl Iterator<Item = &'a Entry>, rooms: &'a [Vec<Arc<Frame>>]) -> Vec<Step<'a>> {
    let id = |entry: &Entry| (entry.source, entry.position);
    let mut workers = by_source(entries);
    let journaled: HashSet<(u64, u64)> = workers.values().flatten().map(|(_, entry)| id(entry)).collect();
    let rooms = rooms.iter().filter(|frames| !frames.is_empty());
    let mut rooms: Vec<VecDeque<&Frame>> = rooms.map(|frames| frames.iter().map(Arc::as_ref).collect()).collect();
    let mut room_of = HashMap::new();
    for (room, frames) in rooms.iter().enumerate() {
        room_of.extend(frames.iter().filter_map(|frame| Some((publisher_of(frame)?, room))));
    }
    let mut steps = Vec::new();
    loop {
        let is_due = |entry: &Entry| {
            room_of
                .get(&id(entry))
                .is_none_or(|room| rooms[*room].front().and_then(|it| publisher_of(it)) == Some(id(entry)))
        };
        let entries = workers.values().filter_map(VecDeque::front);
        let entry = entries.map(|(time_us, entry)| (!is_due(entry), *time_us, entry.source)).min();
        let frames = rooms.iter().enumerate().filter_map(|(room, frames)| Some((*frames.front()?, room)));
        let frames = frames.filter(|(frame, _)| publisher_of(frame).is_none_or(|id| !journaled.contains(&id)));
        let frame = frames.map(|(frame, room)| (time_us(frame), room)).min();
        if let Some((time, room)) = frame
            && entry.is_none_or(|(waits, entry_time, _)| waits || time < entry_time)
        {
            steps.extend(rooms[room].pop_front().map(Step::Frame));
        } else if let Some((waits, _, source)) = entry
            && let Some((_, entry)) = workers.get_mut(&source).and_then(VecDeque::pop_front)
        {
            let frame = room_of.get(&id(entry)).and_then(|room| {
                let at = rooms[*room].iter().position(|frame| publisher_of(frame) == Some(id(entry)))?;
                rooms[*room].remove(at)
            });
            steps.push(Step::Entry(entry, frame.filter(|_| !waits)));
        } else {
            return steps;
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::worker::journal::Effect;

    #[test]
    fn an_entry_with_a_late_time_from_another_node_does_not_delay_the_entries_after_it() {
        let entry = |(source, position, time_us)| Entry {
            source,
            position,
            time_us,
            ..Entry::new(&[], &[], Effect::Disconnect)
        };
        let entries = [(1, 1, 50), (1, 2, 10), (2, 1, 20)].map(entry);
        let id = |step: &Step<'_>| {
            if let Step::Entry(entry, _) = step { Some((entry.source, entry.position)) } else { None }
        };
        let order: Vec<_> = merge(entries.iter(), &[]).iter().filter_map(id).collect();
        assert_eq!(order, [(1, 1), (1, 2), (2, 1)]);
    }
}
