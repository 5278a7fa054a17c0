//! Applies the operations that a session has missed to it, as if its socket had stayed connected.
//!
//! Invariant: the resulting trail also serves a client that loses its connection again during the replay.

use std::{collections::BTreeMap, sync::Arc};

use bytes::Bytes;
use mesh::{room::RoomKey, slot::Position, wire::message::Frame};

use super::{
    proof::{ClaimedSession, Entries},
    timeline::{self, Step, publisher_of},
};
use crate::{
    metrics::RecoveryResult,
    shard::{
        recovery::{
            Checkpoint, Departure, Fence, MISSED_BYTES_MAX, MISSED_MAX, Positions, RecordedRoom, Trail, room_hash,
            unordered_key,
        },
        room::{JoinOptions, overlap::Digests},
    },
    worker::{
        journal::{Effect, Entry, UNNUMBERED},
        room_types::{self, Member, Part},
    },
};

/// An event to send to the client.
#[derive(Debug)]
pub(crate) struct MissedEvent {
    pub(crate) frames: Bytes,
    /// Its place in a room's history.
    pub(crate) stored: Option<(RoomKey, Position)>,
    /// The key of its worker in the token, and its position there.
    pub(crate) source: Option<(u64, u64)>,
}

/// A session after the operations that it has missed.
#[derive(Debug)]
pub(crate) struct Replay {
    pub(crate) events: Vec<MissedEvent>,
    pub(crate) rooms: BTreeMap<String, RecordedRoom>,
    /// Every room that the socket was in since its record was written, with the time of its first join.
    pub(crate) visited: BTreeMap<String, u64>,
    pub(crate) trail: Trail,
    /// The client's positions before the events.
    pub(crate) token: Positions,
    /// The arrival time of the newest missed broadcast that should be in a room's history but was not found there, and
    /// so may not be committed yet. `None` if there is none.
    pub(crate) uncommitted_us: Option<u64>,
}

impl Replay {
    /// Applies `entries` and the stored messages of `rooms`. A worker's operations after its position in `limit` are
    /// left out, because the socket will receive them live. Without `rooms`, the result only shows which to read.
    pub(crate) fn of(
        claimed: &ClaimedSession,
        entries: &Entries,
        rooms: &[Vec<Arc<Frame>>],
        limit: &Positions,
    ) -> Result<Replay, RecoveryResult> {
        let recorded = claimed.record.rooms.iter();
        let visited = recorded.clone().map(|room| &room.name).chain(claimed.departures.keys());
        let replay = Replay {
            events: Vec::new(),
            rooms: recorded.map(|room| (room.name.clone(), room.clone())).collect(),
            visited: visited.map(|name| (name.clone(), claimed.joined_us(name))).collect(),
            trail: claimed.trail.clone(),
            token: claimed.token.clone(),
            uncommitted_us: None,
        };
        let edited = rooms.iter().flatten().filter(|frame| frame.revision() > 0);
        let edited = edited.filter_map(|frame| Some((publisher_of(frame)?, &frame.payload))).collect();
        let mut run =
            Run { claimed, limit, edited, replay, applied: claimed.last.applied.clone(), sent: claimed.token.clone() };
        // The journal may already have an `EMIT` of the session's new worker.
        let is_past = |entry: &&Entry| {
            if matches!(entry.effect, Effect::Emit { .. }) {
                return claimed.trail.has_emit(entry.source, entry.position);
            }
            limit.at(entry.source).is_none_or(|last| entry.position <= last)
        };
        for step in timeline::merge(entries.values().map(Arc::as_ref).filter(is_past), rooms) {
            match step {
                Step::Entry(entry, frame) => run.apply_entry(entry, frame)?,
                Step::Frame(frame) => run.apply_frame(frame)?,
            }
        }
        let Run { replay, sent, .. } = run;
        // A worker's position shows in every epoch whether the client has its message.
        let in_doubt = claimed.rooms_of_unknown_epoch(rooms);
        let mut of_api = replay.events.iter().filter(|it| it.source.is_none()).filter_map(|it| it.stored.as_ref());
        if of_api.any(|(room, _)| in_doubt.contains(room.room())) {
            return Err(RecoveryResult::Lineage);
        }
        let bytes: usize = replay.events.iter().map(|event| event.frames.len()).sum();
        if replay.events.len() > MISSED_MAX as usize || bytes > MISSED_BYTES_MAX {
            return Err(RecoveryResult::TooMuch);
        }
        let has_stored = rooms.is_empty() || claimed.departures.values().all(|it| sent.of(it.key) >= it.last);
        if has_stored && sent.covers(&claimed.last.sent) { Ok(replay) } else { Err(RecoveryResult::NotRetained) }
    }
}

struct Run<'a> {
    claimed: &'a ClaimedSession,
    limit: &'a Positions,
    /// The payloads that replace those in the journal, by worker and position. That of a removed message is empty.
    edited: BTreeMap<(u64, u64), &'a Bytes>,
    replay: Replay,
    applied: Positions,
    /// The client's positions after the events so far.
    sent: Positions,
}

impl Run<'_> {
    fn apply_entry(&mut self, entry: &Entry, frame: Option<&Frame>) -> Result<(), RecoveryResult> {
        let source = Some((entry.source, entry.position));
        if entry.source != UNNUMBERED && !matches!(entry.effect, Effect::Emit { .. }) {
            self.applied.advance(entry.source, entry.position);
        }
        match &entry.effect {
            Effect::Emit { frames, .. } => self.send(frames, None, source),
            Effect::Park(_) => {}
            _ if !self.selects(entry) => {}
            // Nothing shows whether the client has it.
            Effect::Broadcast(_) if entry.source == UNNUMBERED => return Err(RecoveryResult::NotRetained),
            Effect::Broadcast(_) if frame.is_none_or(|it| self.has_passed(it)) && self.came_unordered(entry) => {}
            Effect::Broadcast(frames) => {
                // A broadcast that is missing from the room's history may not be committed yet. Record its time, so
                // that the recovery can wait for the commit. A broadcast to the socket's own id is never stored, so it
                // does not count.
                if entry.is_marker && frame.is_none() && !entry.rooms.contains(&self.claimed.query.socket) {
                    self.replay.uncommitted_us = self.replay.uncommitted_us.max(Some(entry.time_us));
                }
                let edited = self.edited.get(&(entry.source, entry.position)).copied();
                self.send(edited.unwrap_or(frames), frame, source);
            }
            Effect::Disconnect => return Err(RecoveryResult::Ended),
            Effect::Join(rooms) => return self.change(entry, rooms, true),
            Effect::Leave(rooms) => return self.change(entry, rooms, false),
        }
        Ok(())
    }

    /// Whether the client is past a stored message. A node that lags can receive it live during the recovery.
    fn has_passed(&self, frame: &Frame) -> bool {
        frame.n <= self.claimed.token.of(room_hash(&frame.room, frame.lineage))
    }

    fn came_unordered(&self, entry: &Entry) -> bool {
        let [room] = &entry.rooms[..] else { return false };
        self.claimed.token.of(unordered_key(&self.key(room), entry.source)) >= entry.position
    }

    fn apply_frame(&mut self, frame: &Frame) -> Result<(), RecoveryResult> {
        let (name, time_us) = (frame.room.room(), timeline::time_us(frame));
        let is_member = match self.replay.rooms.get(name) {
            Some(room) => room.fence.is_some() || self.replay.visited.get(name).is_none_or(|at| time_us >= *at),
            None => self.claimed.departures.get(name).is_some_and(|departure| frame.n <= departure.last),
        };
        if !is_member || self.has_passed(frame) {
            return Ok(());
        }
        if let Some((source, position)) = publisher_of(frame) {
            let after = self.claimed.query.broadcasts_after.at(source);
            // A worker that the session does not list had ended before its last checkpoint, or started later.
            if after.map_or(time_us < self.claimed.last.time_us, |after| position <= after) {
                return Ok(());
            }
            if self.limit.at(source).is_some_and(|last| position > last) {
                return Err(RecoveryResult::Unreachable);
            }
        }
        let (at, digests) = (self.checkpoint(|it| it.time_us <= time_us), Digests::among(&frame.except));
        let known = self.replay.rooms.keys().chain(&self.claimed.query.rooms).map(String::as_str);
        let hashed = known.take_while(|_| !digests.is_empty()).filter(|name| digests.contains(name));
        if !frame.except.iter().map(|name| &**name).chain(hashed).any(|name| self.was_in(name, at)) {
            let source = publisher_of(frame).map(|(source, position)| (unordered_key(&frame.room, source), position));
            self.send(&frame.payload, Some(frame), source);
        }
        Ok(())
    }

    fn send(&mut self, frames: &Bytes, frame: Option<&Frame>, source: Option<(u64, u64)>) {
        if let Some(frame) = frame {
            self.sent.advance(room_hash(&frame.room, frame.lineage), frame.n);
            if let Some(room) = self.replay.rooms.get_mut(frame.room.room()) {
                room.fence.get_or_insert(Fence { lineage: frame.lineage, n: frame.n - 1 });
            }
        }
        source.into_iter().for_each(|(key, position)| self.sent.advance(key, position));
        let stored = frame.map(|frame| (frame.room.clone(), Position { lineage: frame.lineage, n: frame.n }));
        if !frames.is_empty() {
            self.replay.events.push(MissedEvent { frames: frames.clone(), stored, source });
        }
    }

    fn change(&mut self, entry: &Entry, rooms: &[String], joins: bool) -> Result<(), RecoveryResult> {
        let is_in = |name: &str| self.replay.rooms.contains_key(name);
        let (join, leave) = &room_types::effects(entry.types.of(Part::Changed, rooms), joins, is_in);
        let (last, mut next) = (&self.claimed.last, Checkpoint::default());
        for name in join {
            if self.claimed.departures.contains_key(name) {
                return Err(RecoveryResult::NotRetained);
            }
            self.replay.visited.entry(name.clone()).or_insert(entry.time_us);
            self.replay.rooms.entry(name.clone()).or_insert_with(|| {
                next.joined.push(name.clone());
                RecordedRoom { name: name.clone(), fence: None, manner: JoinOptions::default() }
            });
        }
        for name in leave {
            let Some(room) = self.replay.rooms.remove(name) else { continue };
            next.departures.extend(room.fence.and_then(|fence| Departure::of(&self.key(name), fence, &self.sent)));
            next.left.push(room.name);
        }
        if next.joined.is_empty() && next.left.is_empty() {
            return Ok(());
        }
        // The socket either missed this command or has reverted it since.
        if entry.source == UNNUMBERED && entry.time_us < last.time_us {
            return Err(RecoveryResult::Unfenced);
        }
        let mut sent = last.sent.clone();
        self.applied.iter().for_each(|(source, _)| sent.advance(source, self.sent.of(source)));
        let (time_us, applied) = (entry.time_us.max(last.time_us), self.applied.clone());
        self.replay.trail.append(Checkpoint { time_us, owner: last.owner, applied, sent, ..next });
        Ok(())
    }

    fn selects(&self, entry: &Entry) -> bool {
        let at = match entry.source {
            UNNUMBERED => self.checkpoint(|it| it.time_us <= entry.time_us),
            source => self.checkpoint(|it| it.applied.of(source) < entry.position),
        };
        // Each worker delivers a broadcast of the application's adapter to its own sockets, without a position.
        (!entry.local || entry.source == UNNUMBERED || self.replay.trail.checkpoints()[at].owner == entry.source)
            && entry.types.selects(&entry.rooms, &entry.except, &self.claimed.query.socket, |room| {
                Member::of(room, |name| self.was_in(name, at))
            })
    }

    /// The index of the last checkpoint before an operation.
    fn checkpoint(&self, precedes: impl Fn(&Checkpoint) -> bool) -> usize {
        self.replay.trail.checkpoints().iter().rposition(precedes).unwrap_or(0)
    }

    /// Whether the socket was in a room from the checkpoint `at` to the next.
    fn was_in(&self, room: &str, at: usize) -> bool {
        let names = |rooms: &[String]| rooms.iter().any(|name| name == room);
        let next_change =
            self.replay.trail.checkpoints()[at + 1..].iter().find(|it| names(&it.joined) || names(&it.left));
        next_change.map_or_else(|| self.replay.rooms.contains_key(room), |change| names(&change.left))
    }

    fn key(&self, room: &str) -> RoomKey {
        RoomKey::new(&self.claimed.query.namespace, room)
    }
}
