//! The sockets that have just received a room's history. They must get each later message, and no earlier one again.

use std::{collections::BTreeMap, time::Instant};

use mesh::{room::RoomKey, wire::message::Frame};

use super::{Marker, Publisher, Sequencer};
use crate::{formats::conn_key::ConnKey, shard::workers::clients::peers::LATE_MAX, worker::link::LinkId};

/// A socket that recently joined with history.
pub(super) struct Joiner {
    pub(super) key: ConnKey,
    /// For each worker's link, the lowest message number that could still be delivered from that link to this socket.
    /// The worker's earlier messages to the room were delivered before the join.
    pub(super) first_markers: Vec<(LinkId, u64)>,
    pub(super) expires: Instant,
}

impl Sequencer {
    /// Registers a member that has just received the room's history. Its client has all frames up to the offset `seen`.
    pub(crate) fn add_joiner(&mut self, room: &RoomKey, key: ConnKey, seen: u64, now: Instant) {
        let first_marker = |(link, publisher): (&LinkId, &Publisher)| {
            let open = publisher.open.iter().find(|(_, (of, _))| of == room);
            (*link, open.map_or(publisher.last + 1, |(number, _)| *number))
        };
        let first_markers = self.publishers.iter().map(first_marker).collect();
        let queue = self.rooms.entry(room.clone()).or_default();
        queue.frames.iter_mut().filter(|queued| queued.frame.n <= seen).for_each(|queued| queued.skip.push(key));
        queue.joiners.push_back(Joiner { key, first_markers, expires: now + LATE_MAX });
    }

    /// Records that a connection receives `frames` in a room's history, so that it does not get them again when their
    /// workers' own copies (markers) arrive. Those workers' earlier messages to the room skip the connection too.
    ///
    /// This covers undelivered messages that are older than all in the room's queue. They exist if a worker's link lags
    /// further behind than the shard's earlier read of the room reached back.
    pub(crate) fn note_shown<'f>(&mut self, room: &RoomKey, key: ConnKey, frames: impl Iterator<Item = &'f Frame>) {
        let undelivered =
            frames.take_while(|_| self.has_frames(room)).filter_map(|frame| match self.marker_of(frame) {
                Marker::Expected(link, number) | Marker::Open(link, number) => Some((link, number)),
                Marker::None | Marker::Delivered(..) => None,
            });
        for (link, newest) in BTreeMap::from_iter(undelivered) {
            self.publishers.entry(link).and_modify(|publisher| publisher.shown.push((key, room.clone(), newest)));
        }
    }

    /// The connections that must not get message `number` of the worker on `link`, because they have already received
    /// it, or a later one of that worker, in the history of `room`.
    pub(crate) fn shown(&self, link: LinkId, number: u64, room: &RoomKey) -> impl Iterator<Item = ConnKey> {
        let shown = self.publishers.get(&link).into_iter().flat_map(|publisher| &publisher.shown);
        shown.filter(move |(_, of, newest)| number <= *newest && of == room).map(|(key, ..)| *key)
    }

    /// Forgets that a connection joined a room with history.
    pub(crate) fn remove_joiner(&mut self, room: &RoomKey, key: ConnKey) {
        if let Some(queue) = self.rooms.get_mut(room) {
            queue.joiners.retain(|joiner| joiner.key != key);
        }
    }
}
