//! Tracks the bulk joins, leaves and disconnects of each worker and emitter feed. It reads no clock. All three are
//! called *removals*, because even a join takes a socket out of the broadcasts that except its room.
//!
//! Invariant: a removal is [reached](BulkProgress::reached) only when every shard has applied it, or it is *settled*: it
//! has timed out, and the node closes the connections that it would change.

use std::{
    collections::{BTreeMap, VecDeque},
    sync::{Arc, Weak},
    time::{Duration, Instant},
};

use bytestring::ByteString;
use parking_lot::Mutex;
use tokio::sync::Notify;

use super::{Cause, ChangedRooms, Stamp};
use crate::worker::command::Bulk;

/// How long a worker's or emitter's last bulk join, leave or disconnect is listed as a causal dependency of new
/// operations. This equals the time for which peers keep the operations of a worker that has ended.
const NAMED_FOR: Duration = Duration::from_secs(600);
const SENDERS_MAX: usize = 1_024;

/// For each worker and emitter feed, the position of its last bulk join, leave or disconnect, and when that arrived.
#[derive(Debug, Default)]
pub(super) struct Latest(BTreeMap<u64, (u64, Instant)>);

impl Latest {
    pub(super) fn insert(&mut self, (source, position): Cause, now: Instant) {
        let latest = self.0.entry(source).or_insert((position, now));
        *latest = (position.max(latest.0), now);
        if self.0.len() > SENDERS_MAX
            && let Some(oldest) = self.0.iter().min_by_key(|(_, (_, at))| *at).map(|(source, _)| *source)
        {
            self.0.remove(&oldest);
        }
    }

    /// The position of the last bulk operation of each worker and emitter feed except `own`. Omits operations older
    /// than `NAMED_FOR`.
    pub(super) fn stamp(&mut self, own: u64, now: Instant) -> Stamp {
        self.0.retain(|_, (_, at)| now < *at + NAMED_FOR);
        let others = self.0.iter().filter(|(source, _)| **source != own);
        others.map(|(source, (position, _))| (*source, *position)).collect()
    }
}

/// Coordinates the checks in which this node queries its peers for bulk joins, leaves and disconnects that it has
/// missed. A shard requests one before it delivers a stored message whose causal dependencies are unknown.
#[derive(Debug, Default)]
pub(crate) struct Check {
    wanted: Notify,
    /// For each outcome, the start time of the last check that ended with it.
    began: Mutex<BTreeMap<Outcome, Instant>>,
}

/// The result of checking with the peers for bulk operations that this node lacks. The better result sorts first.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Outcome {
    /// Every bulk operation that the peers listed has been applied on this node, or has timed out.
    Complete,
    /// No peer replied in time, so this node may lack bulk operations.
    Unknown,
}

impl Check {
    /// The best outcome of the finished checks that began at `time` or later. If there is none, requests a new check.
    pub(crate) fn since(&self, time: Instant) -> Option<Outcome> {
        let outcome = self.began.lock().iter().find(|(_, began)| **began >= time).map(|(outcome, _)| *outcome);
        if outcome.is_none() {
            self.wanted.notify_one();
        }
        outcome
    }

    pub(crate) async fn wanted(&self) {
        self.wanted.notified().await;
    }

    pub(crate) fn end(&self, began: Instant, outcome: Outcome) {
        self.began.lock().insert(outcome, began);
    }
}

/// Tracks which bulk joins, leaves and disconnects of one worker or emitter feed have taken effect on this node.
#[derive(Debug, Default)]
pub(super) struct BulkProgress {
    /// The position up to which links no longer wait for this worker's or emitter's bulk operations. If the wait has
    /// timed out, the node has closed the sockets that those operations would change.
    settled: u64,
    /// The bulk operations that some shard may not have applied yet, with their positions, oldest first. The list is
    /// bounded, because a link limits how many operations it has in progress.
    unapplied: VecDeque<(u64, Weak<Bulk>)>,
    /// The bulk operations that have timed out and that some shard has still not applied, oldest first.
    overtaken: Vec<Overtaken>,
}

/// A bulk join, leave or disconnect that has timed out, so that later operations no longer wait for it.
#[derive(Debug)]
struct Overtaken {
    copy: Arc<Bulk>,
    /// A weak reference to the operation, once it has arrived on its worker's or emitter's link. The reference dies
    /// when all shards have applied the operation.
    arrived: Weak<Bulk>,
}

impl Overtaken {
    fn bytes(bulk: &Bulk) -> usize {
        let names = named_rooms(bulk).map(|name| size_of::<ByteString>() + name.len());
        size_of::<Overtaken>() + size_of::<Bulk>() + bulk.target.namespace.len() + names.sum::<usize>()
    }
}

impl BulkProgress {
    pub(super) fn push(&mut self, bulk: &Arc<Bulk>) {
        self.forget_applied();
        self.unapplied.push_back((bulk.position, Arc::downgrade(bulk)));
        if let Some(index) = self.find_overtaken(bulk.position) {
            self.overtaken[index].arrived = Arc::downgrade(bulk);
        }
    }

    pub(super) fn find_overtaken(&self, position: u64) -> Option<usize> {
        self.overtaken.binary_search_by_key(&position, |it| it.copy.position).ok()
    }

    pub(super) fn settle(&mut self, position: u64) {
        self.settled = self.settled.max(position);
    }

    /// Remembers the timed-out `bulks`. If the new ones need more than `free` bytes, clears the list and returns false.
    pub(super) fn overtake(&mut self, bulks: &[Arc<Bulk>], mut free: usize) -> bool {
        for bulk in bulks.iter().filter(|bulk| !bulk.is_notice()) {
            if self.overtaken.last().is_none_or(|last| last.copy.position < bulk.position) {
                let Some(rest) = free.checked_sub(Overtaken::bytes(bulk)) else {
                    self.overtaken = Vec::new();
                    return false;
                };
                free = rest;
                self.overtaken.push(Overtaken { copy: Arc::new(Bulk::clone(bulk)), arrived: Arc::downgrade(bulk) });
            }
        }
        true
    }

    /// The size of the timed-out bulk operations that are still needed. `passed` is the last position sent to the shards.
    pub(super) fn overtaken_bytes(&mut self, passed: u64) -> usize {
        self.forget_overtaken(passed);
        self.overtaken.iter().map(|it| Overtaken::bytes(&it.copy)).sum()
    }

    /// The timed-out bulk operations that name one of the rooms in `later`, whose members a later operation has
    /// changed. `passed` is the position of the last operation that was sent to the shards.
    pub(super) fn affected_by(&mut self, later: ChangedRooms<'_>, passed: u64) -> Vec<Arc<Bulk>> {
        self.forget_overtaken(passed);
        let depends = |bulk: &&Arc<Bulk>| {
            *bulk.target.namespace == *later.namespace && named_rooms(bulk).any(|room| later.rooms.contains(room))
        };
        self.overtaken.iter().map(|it| &it.copy).filter(depends).cloned().collect()
    }

    fn forget_overtaken(&mut self, passed: u64) {
        self.overtaken.retain(|it| it.copy.position > passed || it.arrived.strong_count() > 0);
    }

    /// The position up to which every bulk operation has been applied or has timed out. `passed` is the position of the
    /// last operation that the shards have been sent.
    pub(super) fn reached(&mut self, passed: u64) -> u64 {
        self.forget_applied();
        if self.overtaken.last().is_some_and(|last| last.copy.position <= passed && last.arrived.strong_count() == 0) {
            self.forget_overtaken(passed);
            self.overtaken.shrink_to_fit();
        }
        let applied = self.unapplied.front().map_or(passed, |(position, _)| passed.min(position.saturating_sub(1)));
        applied.max(self.settled)
    }

    pub(super) fn unapplied(&self) -> Vec<Arc<Bulk>> {
        self.unapplied.iter().filter_map(|(_, bulk)| bulk.upgrade()).collect()
    }

    fn forget_applied(&mut self) {
        let settled = self.settled;
        while self.unapplied.pop_front_if(|(position, bulk)| *position <= settled || bulk.strong_count() == 0).is_some()
        {
        }
    }
}

fn named_rooms(bulk: &Bulk) -> impl Iterator<Item = &ByteString> {
    bulk.target.rooms.iter().chain(&bulk.target.except).chain(bulk.changed_rooms())
}
