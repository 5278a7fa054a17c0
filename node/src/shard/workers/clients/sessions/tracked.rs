//! Decides which checkpoints the session of a connected socket needs, and what they require of its client.

use std::collections::HashSet;

use mesh::room::RoomKey;

use crate::shard::{
    recovery::{
        Checkpoint, Departure, Fence, JoinedRoom, Positions, RoomMark, Session, WORKER_ROOMS_MAX, room_hash, shown,
        unordered_key,
    },
    room::{JoinOptions, RoomId},
};

/// A room as the shard has it at this moment.
pub(crate) struct RoomState {
    pub(crate) id: RoomId,
    pub(crate) key: RoomKey,
    /// The position after which a new member receives its stored messages, once the shard is subscribed.
    pub(crate) fence: Option<Fence>,
}

impl RoomState {
    fn token_key(&self) -> Option<u64> {
        self.fence.map(|fence| room_hash(&self.key, fence.lineage))
    }
}

/// The session of a worker's socket. The caller completes each returned checkpoint, and passes it to [`Tracked::push`].
pub(crate) struct Tracked<'a>(&'a mut Session);

impl<'a> Tracked<'a> {
    /// Returns `None` for a session of the built-in rooms.
    pub(crate) fn of(session: &'a mut Session) -> Option<Tracked<'a>> {
        session.trail.is_some().then_some(Tracked(session))
    }

    pub(crate) fn join(&mut self, room: &RoomState) -> Option<Checkpoint> {
        if self.0.is_crowded() {
            return None;
        }
        // A recovered session lists its rooms before the socket joins them.
        if self.0.room_mut(room.id).is_some() {
            self.note_subscribed(room);
            return None;
        }
        let joined = JoinedRoom { room: room.id, fence: room.fence, options: JoinOptions::default() };
        if !self.0.add_room(joined, WORKER_ROOMS_MAX) {
            // No record lists them any more, and every later join would search them.
            self.0.rooms = Vec::new();
        }
        Some(Checkpoint { joined: vec![room.key.room().to_owned()], ..Checkpoint::default() })
    }

    /// Gives a position to a room that was joined without one.
    pub(crate) fn note_subscribed(&mut self, room: &RoomState) {
        if let Some(joined) = self.0.room_mut(room.id) {
            joined.fence = joined.fence.or(room.fence);
        }
    }

    pub(crate) fn leave(&mut self, room: &RoomState) -> Option<Checkpoint> {
        let (joined, sent) = (self.0.remove_room(room.id)?, self.sent_in(room));
        let mut next = Checkpoint { left: vec![room.key.room().to_owned()], ..Checkpoint::default() };
        match joined.fence {
            Some(fence) => next.departures.extend(Departure::of(&room.key, fence, &sent)),
            None => next.required = sent,
        }
        Some(next)
    }

    /// Records that the client was sent `count` of a room's old messages, which a recovery does not send again.
    pub(crate) fn note_history(&mut self, room: &RoomState, count: usize, positions: bool) -> Option<Checkpoint> {
        self.0.room_mut(room.id)?.options.positions |= positions;
        (count > 0).then(|| Checkpoint { required: self.sent_in(room), ..Checkpoint::default() })
    }

    /// Adds a checkpoint on a shard that has `received` the operations of the workers, of which some are `linked`.
    /// The client has what it was sent before `received_us`.
    pub(crate) fn push(&mut self, mut next: Checkpoint, received: &Positions, linked: Vec<u64>, received_us: u64) {
        let Session { trail: Some(trail), positions, .. } = self.0 else { return };
        next.owner = trail.owner();
        for (source, applied) in next.applied.iter() {
            // The socket has joined a room in which an earlier operation waits. The token will not show that event.
            if applied < positions.of(source) && applied < received.of(source) {
                next.required.advance(source, positions.of(source) + 1);
            }
        }
        trail.push(next, positions, linked, received_us);
    }

    pub(crate) fn mark_rooms(&mut self, rooms: &[RoomState]) {
        let mut mark = RoomMark::default();
        for room in rooms {
            if let Some((key, fence)) = room.token_key().zip(room.fence) {
                mark.heads.advance(key, fence.n);
                mark.sent.merge(&self.sent_in(room));
            }
        }
        if let Some(trail) = &mut self.0.trail {
            trail.mark_rooms(mark);
        }
    }

    /// Shrinks the session's recovery token once it has more than `tolerated` obsolete entries: those that belong to
    /// none of its `rooms`, `workers` or checkpoints. If the client has just reconnected (`is_returning`), the entries
    /// copied from its previous session stay.
    pub(crate) fn prune_token(
        &mut self,
        rooms: &[RoomState],
        workers: &Positions,
        tolerated: usize,
        is_returning: bool,
    ) {
        let Session { trail: Some(trail), positions, .. } = self.0 else { return };
        let mut keys: HashSet<u64> = workers.iter().map(|(source, _)| source).collect();
        for room in rooms {
            keys.extend(room.token_key());
            if room.token_key().is_none_or(|key| positions.at(key).is_none()) {
                keys.insert(shown::bookmark_key(&room.key));
            }
            keys.extend(workers.iter().map(|(source, _)| unordered_key(&room.key, source)));
        }
        let is_known = |key| keys.contains(&key) || trail.names(key) || (is_returning && shown::owns(key));
        if positions.iter().filter(|(key, _)| !is_known(*key)).count() > tolerated {
            positions.retain(is_known);
        }
    }

    /// The position of the last stored message of a room that the client was sent.
    fn sent_in(&self, room: &RoomState) -> Positions {
        room.token_key().and_then(|key| Some((key, self.0.positions.at(key)?))).into_iter().collect()
    }
}
