//! Keeps one worker's operations in order for each client, while some of them wait.
//!
//! An operation that waits, such as a publish for its room's owner, must not hold up the whole link. So a later
//! operation runs at once unless its [`Footprint`] conflicts with that of an earlier one that has not run.
//!
//! Invariant: every client observes what it would if all operations had run in the order of [`Scheduler::push`].

#[cfg(test)]
mod tests;

use std::collections::VecDeque;

use mesh::room::RoomKey;

use crate::formats::{
    conn_key::ConnKey,
    maps::{HashSet, OwnSet},
};

/// What an operation touches.
#[derive(Debug, Default)]
pub(crate) struct Footprint {
    /// It affects this connection.
    pub(crate) connection: Option<ConnKey>,
    /// It affects the members of these rooms.
    pub(crate) audience: Vec<RoomKey>,
    /// It depends on which sockets are in these rooms.
    pub(crate) reads: Vec<RoomKey>,
    /// It adds sockets to these rooms or removes them. Such changes commute for different connections.
    pub(crate) changes: Vec<RoomKey>,
    /// It runs only after all earlier operations.
    pub(super) barrier: bool,
}

/// What the scheduler needs to know about operations of type `T`, and about the rooms.
pub(crate) trait World<T> {
    fn footprint(&self, operation: &T) -> Footprint;

    /// Whether the operation could run now if no earlier one were waiting.
    fn is_ready(&self, operation: &T) -> bool;

    /// Calls `test` for the members of a room until it returns true, and returns whether it did.
    fn any_member(&self, room: &RoomKey, test: &mut dyn FnMut(ConnKey) -> bool) -> bool;
}

/// The union of the footprints of the waiting operations.
#[derive(Default)]
struct Blocked {
    /// Includes the members of the rooms in `audience`.
    connections: OwnSet<ConnKey>,
    audience: HashSet<RoomKey>,
    reads: HashSet<RoomKey>,
    changes: HashSet<RoomKey>,
}

impl Blocked {
    fn conflicts<T>(&self, footprint: &Footprint, world: &impl World<T>) -> bool {
        let Footprint { connection, audience, reads, changes, barrier } = footprint;
        let has_blocked_member = |room| world.any_member(room, &mut |member| self.connections.contains(&member));
        *barrier
            || connection.is_some_and(|connection| self.connections.contains(&connection))
            || changes.iter().any(|room| self.audience.contains(room) || self.reads.contains(room))
            || reads.iter().any(|room| self.changes.contains(room))
            || audience.iter().any(|room| self.changes.contains(room) || self.audience.contains(room))
            || (!self.connections.is_empty() && audience.iter().any(has_blocked_member))
    }

    fn add<T>(&mut self, footprint: &Footprint, world: &impl World<T>) {
        self.connections.extend(footprint.connection);
        self.reads.extend(footprint.reads.iter().cloned());
        self.changes.extend(footprint.changes.iter().cloned());
        for room in &footprint.audience {
            if self.audience.insert(room.clone()) {
                world.any_member(room, &mut |member| {
                    self.connections.insert(member);
                    false
                });
            }
        }
    }
}

/// The operations of one worker that have not run on this shard.
pub(crate) struct Scheduler<T> {
    /// Operations that could not run when they were last examined.
    waiting: VecDeque<(T, Footprint)>,
    blocked: Blocked,
    /// Operations to examine, all later than those in `waiting`. A footprint is computed only if it is needed.
    unexamined: VecDeque<(T, Option<Footprint>)>,
}

impl<T> Default for Scheduler<T> {
    fn default() -> Scheduler<T> {
        Scheduler { waiting: VecDeque::new(), blocked: Blocked::default(), unexamined: VecDeque::new() }
    }
}

impl<T> Scheduler<T> {
    pub(crate) fn push(&mut self, operation: T) {
        self.unexamined.push_back((operation, None));
    }

    /// Takes the next unexamined operation that can run. The caller must run it before the next call.
    pub(crate) fn pop(&mut self, world: &impl World<T>) -> Option<T> {
        while let Some((operation, footprint)) = self.unexamined.pop_front() {
            let is_ready = world.is_ready(&operation);
            if is_ready && self.waiting.is_empty() {
                return Some(operation);
            }
            let footprint = footprint.unwrap_or_else(|| world.footprint(&operation));
            if is_ready && !self.blocked.conflicts(&footprint, world) {
                return Some(operation);
            }
            self.blocked.add(&footprint, world);
            self.waiting.push_back((operation, footprint));
        }
        None
    }

    /// Takes the oldest waiting operation if it is ready, in constant time. [`Scheduler::retry`] must follow before the
    /// next [`Scheduler::pop`].
    pub(super) fn pop_oldest(&mut self, world: &impl World<T>) -> Option<T> {
        self.waiting.pop_front_if(|(operation, _)| world.is_ready(operation)).map(|(operation, _)| operation)
    }

    /// Makes [`Scheduler::pop`] examine the waiting operations again.
    pub(crate) fn retry(&mut self) {
        self.blocked = Blocked::default();
        while let Some((operation, footprint)) = self.waiting.pop_back() {
            self.unexamined.push_front((operation, Some(footprint)));
        }
    }

    /// Registers a room's new member. A waiting operation on the room will affect it, so later ones on it must wait.
    pub(crate) fn note_member(&mut self, room: &RoomKey, member: ConnKey) {
        if self.blocked.audience.contains(room) {
            self.blocked.connections.insert(member);
        }
    }

    /// The operations that have not run, oldest first.
    pub(crate) fn iter(&self) -> impl Iterator<Item = &T> {
        self.waiting
            .iter()
            .map(|(operation, _)| operation)
            .chain(self.unexamined.iter().map(|(operation, _)| operation))
    }

    /// The waiting operations, for a caller that searches them for joins and leaves. As a shortcut, it is empty if none
    /// of them changes a room's members.
    pub(super) fn waiting_changes(&self) -> impl Iterator<Item = &(T, Footprint)> {
        self.waiting.iter().take_while(|_| !self.blocked.changes.is_empty())
    }

    /// The oldest waiting operation.
    pub(crate) fn oldest(&self) -> Option<&T> {
        self.waiting.front().map(|(operation, _)| operation)
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.waiting.is_empty() && self.unexamined.is_empty()
    }
}
