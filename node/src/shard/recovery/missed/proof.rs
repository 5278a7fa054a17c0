//! What a session needs from the journals, and whether their excerpts hold all of it.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
};

use mesh::{room::RoomKey, wire::message::Frame};

use crate::{
    metrics::RecoveryResult,
    shard::recovery::{
        CHANGED, Checkpoint, Departure, Fence, Kind, Positions, Record, Trail, room_hash, shown, unordered_key,
    },
    worker::{
        journal::{Effect, Entry, Excerpt, Park, Query, Span, UNNUMBERED},
        reports::Evidence,
    },
};

/// An unnumbered operation from this long before a checkpoint may not be part of it. That covers a command's wait for
/// earlier messages, and a small difference between the nodes' clocks.
const UNNUMBERED_MARGIN_US: u64 = 2_000_000;

/// Operations by source and position.
pub(crate) type Entries = BTreeMap<(u64, u64), Arc<Entry>>;

/// A session that a reconnecting client has claimed.
#[derive(Clone, Debug)]
pub(crate) struct ClaimedSession {
    /// Without its trail.
    pub(super) record: Record,
    pub(super) trail: Trail,
    pub(super) last: Checkpoint,
    pub(super) token: Positions,
    pub(super) query: Query,
    /// The rooms that the socket has left, and of which its client lacks stored messages.
    pub(super) departures: BTreeMap<String, Departure>,
}

impl ClaimedSession {
    pub(crate) fn new(
        namespace: &str,
        mut record: Record,
        token: Option<&str>,
    ) -> Result<ClaimedSession, RecoveryResult> {
        // A client without a token has received no events.
        let token = token.map_or(Some(Positions::default()), Positions::from_token).ok_or(RecoveryResult::BadToken)?;
        let trail = *record.trail.take().ok_or(RecoveryResult::Unknown)?;
        let checkpoints = trail.checkpoints();
        let (first, last) = checkpoints.first().zip(checkpoints.last().cloned()).ok_or(RecoveryResult::Unknown)?;
        if trail.is_void() {
            return Err(RecoveryResult::Ended);
        }
        if trail.precedes_adoption(&token)
            || !token.covers(&first.sent)
            || !checkpoints.iter().all(|checkpoint| token.covers(&checkpoint.required))
        {
            return Err(RecoveryResult::NotRetained);
        }
        let mut departures = BTreeMap::new();
        for departure in checkpoints.iter().flat_map(|it| &it.departures).filter(|it| token.of(it.key) < it.last) {
            // Only one stay in a room can be replayed.
            let has_returned = record.rooms.iter().any(|room| room.name == departure.room);
            if has_returned || departures.insert(departure.room.clone(), departure.clone()).is_some() {
                return Err(RecoveryResult::NotRetained);
            }
        }
        // A client that has every event up to a checkpoint needs nothing from before it, however old its token is.
        let mut broadcasts_after = token.clone();
        for (source, _) in last.applied.iter() {
            let from = checkpoints.iter().rposition(|it| it.sent.of(source) <= token.of(source)).unwrap_or(0);
            broadcasts_after
                .advance(source, checkpoints[from..].iter().map(|it| it.applied.of(source)).min().unwrap_or(0));
        }
        broadcasts_after.forget(UNNUMBERED);
        broadcasts_after.advance(UNNUMBERED, first.time_us);
        let mut changes_after = last.applied.clone();
        changes_after.advance(UNNUMBERED, last.time_us.saturating_sub(UNNUMBERED_MARGIN_US).max(first.time_us));
        let left = checkpoints.iter().flat_map(|checkpoint| &checkpoint.left);
        let query = Query {
            namespace: namespace.to_owned(),
            socket: record.socket.clone(),
            rooms: record.rooms.iter().map(|room| &room.name).chain(left).cloned().collect(),
            broadcasts_after,
            changes_after,
            emits_after: token.clone(),
        };
        Ok(ClaimedSession { record, trail, last, token, query, departures })
    }

    pub(crate) fn query(&self) -> &Query {
        &self.query
    }

    pub(crate) fn trail(&self) -> &Trail {
        &self.trail
    }

    /// The node at which the socket may still be connected.
    pub(crate) fn live_at(&self) -> Option<u16> {
        (self.record.kind == Kind::Live).then_some(self.record.node)
    }

    /// The last report of the socket's worker.
    pub(crate) fn park<'a>(&self, entries: impl IntoIterator<Item = &'a Arc<Entry>>) -> Option<(&'a Entry, &'a Park)> {
        entries.into_iter().find_map(|entry| {
            let Effect::Park(park) = &entry.effect else { return None };
            (park.claim == self.record.claim && self.trail.is_by_owner(entry.source, entry.position))
                .then_some((&**entry, park))
        })
    }

    /// Fails if a worker has parked the socket after a move that the record lacks. A node that is cut off from the
    /// record's slot can still resume its sockets at other workers.
    pub(crate) fn check_owner(&self, excerpt: &Excerpt) -> Result<(), RecoveryResult> {
        let own = self.park(&excerpt.entries).map(|(entry, _)| (entry.source, entry.position));
        let is_unrecorded = |entry: &Arc<Entry>| {
            matches!(&entry.effect, Effect::Park(park) if park.claim == self.record.claim)
                && entry.position > self.last.applied.of(entry.source)
                && own != Some((entry.source, entry.position))
        };
        if self.record.kind == Kind::Live && excerpt.entries.iter().any(is_unrecorded) {
            return Err(RecoveryResult::Unfenced);
        }
        Ok(())
    }

    /// Fails if a worker has parked an earlier socket of the session in another state than a recovery has assumed.
    /// The session's node has checked each `PARK` up to the last checkpoint.
    fn check_presumed_end(&self, excerpt: &Excerpt) -> Result<(), RecoveryResult> {
        let Some(end) = self.trail.presumed_end() else { return Ok(()) };
        let refutes = |entry: &Arc<Entry>| {
            matches!(&entry.effect, Effect::Park(park) if park.refutes(&end.to_park(), park.state.is_empty()))
                && entry.source == end.source
                && entry.position > self.last.applied.of(end.source)
        };
        if excerpt.entries.iter().any(refutes) { Err(RecoveryResult::Ended) } else { Ok(()) }
    }

    /// The worker's report on the connected socket, if neither the nodes nor the client have anything later.
    pub(crate) fn matching_report(&self, evidence: Evidence) -> Option<Park> {
        let recorded_us = self.trail.recorded_us();
        let park = evidence.into_park(recorded_us)?;
        let is_same = (park.claim, park.changes) == (self.record.claim, self.trail.changes());
        (is_same && self.token.of(CHANGED) <= recorded_us).then_some(park)
    }

    /// Treats the session as one that has disconnected with this report. `excerpts` are those of all nodes, and the
    /// worker must not have been lost before `expired_us`.
    pub(crate) fn end_with(&mut self, park: Park, excerpts: &[Excerpt], expired_us: u64) -> Result<(), RecoveryResult> {
        let owner = self.trail.owner();
        let spans = || excerpts.iter().flat_map(|excerpt| &excerpt.spans).filter(|span| span.source == owner);
        if spans().all(|span| span.ended_us.is_some_and(|ended_us| ended_us < expired_us)) {
            return Err(RecoveryResult::Expired);
        }
        // The worker went on after its last frame to another node, so a withdrawal may be missing.
        if self.token.of(owner) > spans().map(|span| span.upto).fold(park.last, u64::max) {
            return Err(RecoveryResult::Unreported);
        }
        self.trail.note_emit(owner, 0, park.last);
        self.trail.save(park.state);
        self.record.kind = Kind::Away;
        Ok(())
    }

    /// Whether other nodes may have more than an excerpt, because its node has lacked a link to a worker or to them.
    pub(crate) fn lacks_link(&self, excerpt: &Excerpt) -> bool {
        let is_linked = |source| excerpt.spans.iter().any(|span| span.source == source && span.ended_us.is_none());
        // A worker may have died before the excerpt's node started, and after it had last reached the session's node.
        let is_known = |(source, _): (u64, u64)| excerpt.spans.iter().any(|span| span.source == source);
        excerpt.peer_linked_us > self.last.time_us
            || !self.last.applied.iter().all(is_known)
            || !self.sources(&excerpt.spans).into_iter().all(is_linked)
    }

    /// The workers whose operations the session may have missed.
    fn sources(&self, spans: &[Span]) -> BTreeSet<u64> {
        let recent = spans.iter().filter(|span| {
            span.ended_us.is_none_or(|ended| ended >= self.last.time_us)
                || self.last.applied.at(span.source).is_some_and(|applied| applied < span.upto)
        });
        let unreceived = self.last.sent.iter().filter(|(source, sent)| self.token.of(*source) < *sent);
        let sources = recent.map(|span| span.source).chain(unreceived.map(|(source, _)| source));
        sources.chain(self.trail.linked().iter().copied()).collect()
    }

    /// Merges excerpts. Fails unless they hold every operation that the session may have missed.
    pub(crate) fn prove<'a>(
        &self,
        excerpts: impl Iterator<Item = &'a Excerpt> + Clone,
    ) -> Result<Entries, RecoveryResult> {
        let mut spans: Vec<Span> = excerpts.clone().flat_map(|excerpt| &excerpt.spans).copied().collect();
        spans.sort_unstable_by_key(|span| span.after);
        let sources = self.sources(&spans);
        let is_old_enough = excerpts.clone().any(|excerpt| excerpt.since_us <= self.last.time_us);
        if !is_old_enough || !sources.iter().all(|source| self.is_covered(*source, &spans)) {
            return Err(RecoveryResult::NotRetained);
        }
        excerpts.clone().try_for_each(|excerpt| self.check_owner(excerpt).and(self.check_presumed_end(excerpt)))?;
        let mut entries = Entries::new();
        for entry in excerpts.flat_map(|excerpt| &excerpt.entries) {
            if entry.source == UNNUMBERED || sources.contains(&entry.source) || self.park([entry]).is_some() {
                entries.entry((entry.source, entry.position)).or_insert_with(|| entry.clone());
            }
        }
        let parked = match self.park(entries.values()) {
            Some((_, park)) if park.state.is_empty() => return Err(RecoveryResult::Ended),
            Some((_, park)) if park.changes != self.trail.changes() => return Err(RecoveryResult::Unfenced),
            Some((entry, park)) => Some((entry.source, park.last)),
            // Neither the socket's node nor its worker has reported how it ended.
            None if self.record.kind == Kind::Live => return Err(RecoveryResult::Unreachable),
            None if self.trail.state().is_empty() => return Err(RecoveryResult::Unknown),
            None => None,
        };
        let mut chains = self.trail.emits().iter().copied().chain(parked);
        if chains.all(|(source, last)| self.has_emits(source, last, &entries)) {
            Ok(entries)
        } else {
            Err(RecoveryResult::NotRetained)
        }
    }

    /// Whether a worker's spans, sorted by their starts, leave no gap from the session's position to their end.
    fn is_covered(&self, source: u64, spans: &[Span]) -> bool {
        let start = self.query.broadcasts_after.of(source).min(self.query.changes_after.of(source));
        let mut own = spans.iter().filter(|span| span.source == source).peekable();
        own.peek().is_some()
            && own
                .try_fold(start, |reached, span| (span.after <= reached).then(|| reached.max(span.upto)))
                .is_some_and(|reached| reached >= self.last.applied.of(source))
    }

    /// Whether the chain of `EMIT`s that ends at `last` leads back to what the client has.
    fn has_emits(&self, source: u64, mut last: u64, entries: &Entries) -> bool {
        while last > self.token.of(source) {
            match entries.get(&(source, last)).map(|entry| &entry.effect) {
                Some(Effect::Emit { previous, .. }) if *previous < last => last = *previous,
                _ => return false,
            }
        }
        true
    }

    /// The positions that a shard must have applied before it takes the socket, or it would repeat operations.
    pub(crate) fn positions_to_apply(&self, entries: &Entries) -> Positions {
        // Only the socket's old node has received the position of an `EMIT`.
        let is_shared = |at: &(u64, u64)| at.0 != self.trail.owner() && !self.trail.has_emit(at.0, at.1);
        let parked = self.park(entries.values()).map(|(entry, _)| (entry.source, entry.position));
        self.token.iter().filter(is_shared).chain(self.last.applied.iter()).chain(parked).collect()
    }

    /// The position after which the client lacks a room's stored messages, or `None` if the record has none.
    pub(crate) fn position_in(&self, room: &RoomKey) -> Option<Fence> {
        let joined = self.record.rooms.iter().find(|it| it.name == room.room()).and_then(|it| it.fence);
        let Fence { lineage, n } = joined.or(self.departures.get(room.room()).map(|it| it.fence))?;
        let key = room_hash(room, lineage);
        Some(Fence { lineage, n: n.max(self.trail.complete_upto(key, self.token.of(key))) })
    }

    /// The rooms whose stored messages the client may have received in another epoch than that of the room's newest
    /// frame. The record has no epoch for these rooms, and the token has a position that nothing accounts for.
    pub(super) fn rooms_of_unknown_epoch(&self, frames: &[Vec<Arc<Frame>>]) -> BTreeSet<&str> {
        let rooms = &self.record.rooms;
        let unfenced: BTreeSet<&str> = rooms.iter().filter(|it| it.fence.is_none()).map(|it| &*it.name).collect();
        if unfenced.is_empty() {
            return unfenced;
        }
        let mut known: BTreeSet<u64> =
            frames.iter().filter_map(|room| room.last()).map(|it| room_hash(&it.room, it.lineage)).collect();
        for room in rooms {
            let key = RoomKey::new(&self.query.namespace, &room.name);
            known.extend(room.fence.map(|fence| room_hash(&key, fence.lineage)));
            known.extend(self.last.applied.iter().map(|(source, _)| unordered_key(&key, source)));
        }
        let has_unknown =
            self.token.iter().any(|(key, _)| !known.contains(&key) && !self.trail.names(key) && !shown::owns(key));
        if has_unknown { unfenced } else { BTreeSet::new() }
    }

    /// The earliest time at which the socket can have joined a room of its record.
    pub(super) fn joined_us(&self, room: &str) -> u64 {
        let checkpoints = self.trail.checkpoints();
        let joined = checkpoints.iter().rfind(|checkpoint| checkpoint.joined.iter().any(|name| name == room));
        joined.or(checkpoints.first()).map_or(0, |checkpoint| checkpoint.time_us)
    }

    /// Takes the worker's last report into the record, and gives the session to `node` and its worker `owner`.
    pub(crate) fn take_over(&mut self, entries: &Entries, claim: u64, node: u16, owner: (u64, u64)) {
        for entry in entries.values() {
            if let Effect::Emit { previous, .. } = entry.effect
                && !self.trail.has_emit(entry.source, entry.position)
            {
                self.trail.note_emit(entry.source, previous, entry.position);
            }
        }
        if let Some((entry, park)) = self.park(entries.values()) {
            self.trail.note_emit(entry.source, 0, park.last);
            self.trail.save(park.state.clone());
        } else {
            self.trail.presume_end(self.record.claim);
        }
        self.trail.set_owner(owner.0, owner.1);
        (self.record.kind, self.record.claim, self.record.node) = (Kind::Away, claim, node);
    }

    pub(crate) fn claim(&self) -> u64 {
        self.record.claim
    }

    pub(crate) fn to_record(&self, kind: Kind) -> Record {
        Record { kind, trail: Some(self.trail.for_record(kind == Kind::Away)), ..self.record.clone() }
    }
}
