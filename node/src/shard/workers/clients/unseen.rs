//! The `JOINED` and `LEFT` frames that a connection's worker has not confirmed with `SEEN`.
//!
//! Such a frame, a *report*, notifies the worker of a join or leave that it did not request. Meanwhile the worker may
//! have sent its own joins and leaves, which it applies first although the node receives them later. The node adopts
//! the worker's order, as a stock server would have it, so that both end up with the same rooms. The exception is a
//! leave by a worker that had learned of the bulk join from another node: that leave follows the join.
//!
//! Invariant: each entry stands for a `JOINED`, `LEFT` or `SEEN` frame in transit, so the limits of the link's queues
//! also bound this table.

use std::collections::VecDeque;

use mesh::room::RoomKey;

use crate::{
    formats::{
        conn_key::ConnKey,
        maps::{HashMap, OwnMap},
    },
    worker::{
        causes::Cause,
        room_types::{Member, Step},
    },
};

/// A join or leave of one room, which the node reports to a socket's worker in a `JOINED` or `LEFT` frame.
pub(crate) struct Reported {
    pub(crate) room: RoomKey,
    pub(crate) step: Step,
    /// The socket's membership in `room` as the worker will have it just before it applies this change.
    pub(crate) before: Member,
    /// The bulk operation that has made this change, if one has.
    pub(crate) cause: Option<Cause>,
}

struct Room {
    at_worker: Member,
    steps: VecDeque<Step>,
    /// The bulk operation that has made the last step.
    cause: Option<Cause>,
}

#[derive(Default)]
struct Reports {
    /// The rooms of each unconfirmed `JOINED` or `LEFT` frame, oldest frame first.
    order: VecDeque<Vec<RoomKey>>,
    rooms: HashMap<RoomKey, Room>,
}

/// For each connection of a shard, the `JOINED` and `LEFT` frames that its worker has not confirmed with `SEEN`.
#[derive(Default)]
pub(crate) struct Unseen(OwnMap<ConnKey, Reports>);

impl Unseen {
    pub(super) fn insert(&mut self, key: ConnKey, report: Vec<Reported>) {
        let Reports { order, rooms } = self.0.entry(key).or_default();
        order.push_back(report.iter().map(|it| it.room.clone()).collect());
        for Reported { room, step, before, cause } in report {
            let room = rooms.entry(room).or_insert(Room { at_worker: before, steps: VecDeque::new(), cause });
            room.steps.push_back(step);
            room.cause = cause;
        }
    }

    /// Handles a worker's `SEEN`, which confirms the connection's oldest unconfirmed `JOINED` or `LEFT` frame.
    pub(crate) fn confirm(&mut self, key: ConnKey) {
        let Some(Reports { order, rooms }) = self.0.get_mut(&key) else { return };
        for name in order.pop_front().unwrap_or_default() {
            let Some(Room { at_worker, steps, .. }) = rooms.get_mut(&name) else { continue };
            *at_worker = steps.pop_front().into_iter().fold(*at_worker, Member::after);
            if steps.is_empty() {
                rooms.remove(&name);
            }
        }
        if order.is_empty() {
            self.remove(key);
        }
    }

    pub(super) fn remove(&mut self, key: ConnKey) {
        self.0.remove(&key);
    }

    pub(crate) fn keys(&self) -> impl Iterator<Item = ConnKey> {
        self.0.keys().copied()
    }

    /// The rooms of the connection's oldest unconfirmed `JOINED` or `LEFT` frame, which the next `SEEN` confirms.
    pub(crate) fn oldest(&self, key: ConnKey) -> &[RoomKey] {
        self.0.get(&key).and_then(|reports| reports.order.front()).map_or(&[], Vec::as_slice)
    }

    /// The connection's membership in `room` as its worker has it. `None` unless a `JOINED` or `LEFT` frame for that
    /// room is unconfirmed.
    pub(crate) fn at_worker(&self, key: ConnKey, room: &RoomKey) -> Option<Member> {
        Some(self.0.get(&key)?.rooms.get(room)?.at_worker)
    }

    /// Whether `known` covers the bulk operation that has made the last unconfirmed change of `room`.
    pub(crate) fn is_known(&self, key: ConnKey, room: &RoomKey, known: &[Cause]) -> bool {
        let cause = || self.0.get(&key)?.rooms.get(room)?.cause;
        known.iter().any(|known| cause().is_some_and(|(source, position)| source == known.0 && position <= known.1))
    }

    /// Records a worker's own join or leave that has crossed `JOINED` or `LEFT` frames for the same room in transit.
    /// The worker applied its own change first, so the node does too. Returns the membership after all the changes, or
    /// `None` if no such frame is unconfirmed.
    pub(crate) fn precede(&mut self, key: ConnKey, room: &RoomKey, step: Step) -> Option<Member> {
        let Room { at_worker, steps, .. } = self.0.get_mut(&key)?.rooms.get_mut(room)?;
        *at_worker = at_worker.after(step);
        Some(steps.iter().copied().fold(*at_worker, Member::after))
    }
}
