//! The connections of a shard that are between two workers, and the phase of each.

use std::{
    collections::VecDeque,
    time::{Duration, Instant},
};

use bytestring::ByteString;

use crate::{
    formats::{conn_key::ConnKey, maps::OwnMap},
    shard::workers::clients::{claims::Candidate, key_role::Role},
    worker::link::LinkId,
};

/// A release that takes longer waits for a handler, not for the CPU.
const QUICK_RELEASE: Duration = Duration::from_millis(150);

/// The phases of a move, in order. It starts with `Held` if the old worker is gone.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Phase {
    /// The old worker finishes its handlers.
    Releasing,
    /// The connection has no worker.
    Held,
    /// The new worker gets the connection's keys, and decides about the handshake.
    Offered,
    /// The new worker runs the sockets' middleware and `connection` handlers.
    Restoring,
}

/// What a move remembers from one phase to the next.
#[derive(Default)]
pub(crate) struct Plan {
    /// For a move that is only for balance: the old worker, and the one that has accepted the trial.
    pub(crate) balance: Option<(LinkId, LinkId)>,
    pub(crate) refused_by: Vec<LinkId>,
    /// The worker that has replied that it keeps the connection's key.
    pub(crate) keeper: Option<Candidate>,
    /// How often a worker has replied so.
    pub(crate) diversions: u32,
    /// Set if the connection moves because of a key in one of its packets.
    pub(crate) for_key: Option<Role>,
    /// The texts of the keys, and the names of the rooms, that stay behind in such a move.
    pub(crate) left_behind: Vec<ByteString>,
}

struct Move {
    phase: Phase,
    since: Instant,
    /// The number of workers that the connection was offered to.
    offers: u32,
    plan: Plan,
    /// The new worker has admitted a socket.
    has_admitted: bool,
    /// The namespaces that the new worker has not resumed. Until its `ADMIT`, each has the rooms that were sent to it.
    pending: Vec<(ByteString, Option<Vec<ByteString>>)>,
}

/// The moves of one shard.
#[derive(Default)]
pub(crate) struct Moves {
    moves: OwnMap<ConnKey, Move>,
    /// The held connections, oldest first, and some that have ended since.
    held: VecDeque<ConnKey>,
    /// The number of moves in each phase.
    counts: [usize; 4],
}

impl Moves {
    pub(crate) fn len(&self) -> usize {
        self.moves.len()
    }

    pub(crate) fn count(&self, phase: Phase) -> usize {
        self.counts[phase as usize]
    }

    /// The number of connections that their new workers are busy with.
    pub(crate) fn arriving(&self) -> usize {
        self.count(Phase::Offered) + self.count(Phase::Restoring)
    }

    /// The number of connections that any worker, old or new, is busy with.
    pub(crate) fn busy(&self, now: Instant) -> usize {
        let is_recent = |it: &&Move| it.phase == Phase::Releasing && now < it.since + QUICK_RELEASE;
        self.arriving() + self.moves.values().filter(is_recent).count()
    }

    pub(crate) fn phase(&self, key: ConnKey) -> Option<Phase> {
        Some(self.moves.get(&key)?.phase)
    }

    /// The number of workers that the connection was offered to, without those at which it has only looked for its key.
    pub(crate) fn offers(&self, key: ConnKey) -> u32 {
        self.moves.get(&key).map_or(0, |it| it.offers.saturating_sub(it.plan.diversions))
    }

    pub(crate) fn plan(&self, key: ConnKey) -> Option<&Plan> {
        Some(&self.moves.get(&key)?.plan)
    }

    /// Whether the connection moves because of a key in one of its packets.
    pub(crate) fn is_for_key(&self, key: ConnKey) -> bool {
        self.plan(key).is_some_and(|plan| plan.for_key.is_some())
    }

    pub(crate) fn is_leaving_for_key(&self, key: ConnKey) -> bool {
        self.is_for_key(key) && self.phase(key) == Some(Phase::Releasing)
    }

    pub(crate) fn plan_mut(&mut self, key: ConnKey) -> Option<&mut Plan> {
        Some(&mut self.moves.get_mut(&key)?.plan)
    }

    pub(crate) fn has_admitted(&self, key: ConnKey) -> bool {
        self.moves.get(&key).is_some_and(|it| it.has_admitted)
    }

    /// Gives the present phase its whole time again.
    pub(crate) fn restart(&mut self, key: ConnKey, now: Instant) {
        self.moves.get_mut(&key).into_iter().for_each(|it| it.since = now);
    }

    /// Each move, with the time at which it entered its phase.
    pub(crate) fn iter(&self) -> impl Iterator<Item = (ConnKey, Phase, Instant)> {
        self.moves.iter().map(|(key, it)| (*key, it.phase, it.since))
    }

    pub(crate) fn set(&mut self, key: ConnKey, phase: Phase, now: Instant) {
        let offers = self.moves.get(&key).map_or(0, |it| it.offers) + u32::from(phase == Phase::Offered);
        let plan = self.plan_mut(key).map(std::mem::take).unwrap_or_default();
        self.end(key);
        self.moves.insert(key, Move { phase, since: now, offers, plan, has_admitted: false, pending: Vec::new() });
        self.counts[phase as usize] += 1;
        self.held.extend((phase == Phase::Held).then_some(key));
    }

    pub(crate) fn end(&mut self, key: ConnKey) {
        if let Some(ended) = self.moves.remove(&key) {
            self.counts[ended.phase as usize] -= 1;
            if self.moves.is_empty() {
                *self = Moves::default();
            }
        }
    }

    /// Takes the connection that has been held longest. The caller must change its phase, end its move or requeue it.
    pub(crate) fn next_held(&mut self) -> Option<ConnKey> {
        std::iter::from_fn(|| self.held.pop_front())
            .find(|key| self.moves.get(key).is_some_and(|it| it.phase == Phase::Held))
    }

    pub(crate) fn requeue(&mut self, keys: Vec<ConnKey>) {
        self.held.extend(keys);
    }

    /// Records that a socket was sent to the new worker with these rooms.
    pub(crate) fn offer(&mut self, key: ConnKey, namespace: ByteString, rooms: Vec<ByteString>) {
        if let Some(it) = self.moves.get_mut(&key) {
            it.pending.push((namespace, Some(rooms)));
        }
    }

    /// Whether a socket awaits the new worker's `ADMIT`.
    pub(crate) fn is_offered(&self, key: ConnKey, namespace: &str) -> bool {
        self.moves
            .get(&key)
            .is_some_and(|it| it.pending.iter().any(|(name, rooms)| *name == namespace && rooms.is_some()))
    }

    /// Takes the rooms with which a socket was offered, because the new worker has admitted it.
    pub(crate) fn take_offer(&mut self, key: ConnKey, namespace: &str) -> Option<Vec<ByteString>> {
        let Move { pending, has_admitted, .. } = self.moves.get_mut(&key)?;
        pending.iter_mut().find(|(name, _)| *name == namespace)?.1.take().inspect(|_| *has_admitted = true)
    }

    /// Records that the new worker has refused a socket. Returns whether it has then dealt with all.
    pub(crate) fn note_refused(&mut self, key: ConnKey, namespace: &str) -> bool {
        self.moves.get_mut(&key).is_some_and(|it| {
            it.pending.retain(|(name, _)| *name != namespace);
            it.pending.is_empty()
        })
    }

    /// Records that the new worker has resumed a socket. Returns whether that completes the move.
    pub(crate) fn note_resumed(&mut self, key: ConnKey, namespace: &str) -> bool {
        self.moves.get_mut(&key).is_some_and(|it| {
            it.pending.retain(|(name, rooms)| *name != namespace || rooms.is_some());
            it.phase == Phase::Restoring && it.pending.is_empty()
        })
    }
}
