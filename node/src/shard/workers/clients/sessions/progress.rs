//! How far a shard is in each worker's operations.

use std::{
    collections::BTreeMap,
    sync::Arc,
    time::{Duration, Instant},
};

use crate::{
    formats::positions::Positions,
    worker::{command::Start, link::Link},
};

/// A worker that has ended stays known for this long beyond the journal's retention.
const KNOWN_FOR: Duration = Duration::from_secs(60);

/// What a shard lacks of the operations that a worker issued before its new link.
#[derive(Debug, PartialEq, Eq)]
pub(crate) enum Missing {
    Nothing,
    /// No connected client needs them. The sessions must be renewed, so that no later recovery depends on them.
    Harmless,
    /// Clients may have missed events, and must be closed.
    Events,
}

#[derive(Default)]
struct Worker {
    position: u64,
    /// Its newest link, until that ends, and the number of this shard.
    link: Option<(Arc<Link>, usize)>,
    unlinked_at: Option<Instant>,
}

impl Worker {
    fn refresh(&mut self) {
        if let Some((link, shard)) = &self.link {
            self.position = self.position.max(link.progress().lock().received_by(*shard));
        }
    }
}

/// For each recent worker, the position up to which this shard has received the operations that concern it.
#[derive(Default)]
pub(crate) struct Received {
    workers: BTreeMap<u64, Worker>,
}

impl Received {
    pub(crate) fn of(&self, source: u64) -> u64 {
        self.workers.get(&source).map_or(0, |worker| worker.position)
    }

    pub(crate) fn all(&self) -> Positions {
        self.workers.iter().map(|(source, worker)| (*source, worker.position)).collect()
    }

    /// The positions that this shard will reach once it has received the batches that are on their way.
    pub(crate) fn routed(&self) -> Positions {
        let routed = |worker: &Worker| worker.link.as_ref().map_or(0, |(link, _)| link.progress().lock().position());
        self.workers.iter().map(|(source, worker)| (*source, worker.position.max(routed(worker)))).collect()
    }

    pub(crate) fn linked(&self) -> Vec<u64> {
        self.workers.iter().filter(|(_, worker)| worker.unlinked_at.is_none()).map(|(source, _)| *source).collect()
    }

    /// Updates how far this shard is in each worker's stream of operations. Operations that were not sent to this
    /// shard, because they select none of its sockets, count as received.
    pub(crate) fn refresh(&mut self) {
        self.workers.values_mut().for_each(Worker::refresh);
    }

    /// Whether `applied` has reached `wanted`, as far as it ever will.
    pub(crate) fn has_reached(&self, applied: &Positions, wanted: &Positions) -> bool {
        let linked = self.linked();
        let is_final = |source, position| position == self.of(source) && !linked.contains(&source);
        applied.iter().all(|(source, position)| position >= wanted.of(source) || is_final(source, position))
    }

    /// Examines a new link. The shard acts on the result before [`Received::link`] advances past what is missing.
    pub(crate) fn missing_before(&mut self, link: &Link) -> Missing {
        self.refresh();
        match link.hello() {
            hello if hello.start == Start::Gap || hello.lost_rooms.is_some() => Missing::Events,
            hello if hello.position > self.of(hello.source()) => Missing::Harmless,
            _ => Missing::Nothing,
        }
    }

    pub(crate) fn link(&mut self, link: Arc<Link>, shard: u8) {
        let source = link.hello().source();
        self.advance(source, link.hello().position);
        self.workers.entry(source).or_default().link = Some((link, shard.into()));
    }

    /// Records a linked worker's position.
    pub(crate) fn advance(&mut self, source: u64, position: u64) {
        let worker = self.workers.entry(source).or_default();
        (worker.position, worker.unlinked_at) = (worker.position.max(position), None);
    }

    pub(crate) fn unlink(&mut self, source: u64, now: Instant) {
        if let Some(worker) = self.workers.get_mut(&source) {
            worker.refresh();
            (worker.link, worker.unlinked_at) = (None, Some(now));
        }
    }

    /// Forgets the workers of which no journal has anything.
    pub(crate) fn expire(&mut self, retention: Duration, now: Instant) {
        self.workers.retain(|_, worker| worker.unlinked_at.is_none_or(|at| now < at + retention + KNOWN_FOR));
    }
}
