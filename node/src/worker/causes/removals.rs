//! The *removals* that this node has of each sender. Every bulk operation counts as one, because even a join takes a
//! socket out of the broadcasts that except its room. It reads no clock.
//!
//! Invariant: a removal is [reached](Progress::reached) only when every shard has applied it, or it has been settled.

use std::{
    collections::{BTreeMap, VecDeque},
    sync::{Arc, Weak},
    time::{Duration, Instant},
};

use bytestring::ByteString;
use parking_lot::Mutex;
use tokio::sync::Notify;

use super::{Cause, Stamp};
use crate::worker::command::{Bulk, BulkAction};

/// As long as the peers keep the tail of a sender that has ended.
const NAMED_FOR: Duration = Duration::from_secs(600);
const SENDERS_MAX: usize = 1_024;

/// The position of each sender's last removal, and when it came.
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

    /// The recent ones of all senders but `own`.
    pub(super) fn stamp(&mut self, own: u64, now: Instant) -> Stamp {
        self.0.retain(|_, (_, at)| now < *at + NAMED_FOR);
        let others = self.0.iter().filter(|(source, _)| **source != own);
        others.map(|(source, (position, _))| (*source, *position)).collect()
    }
}

/// The comparison of this node's removals with those of its peers, for messages that no stamp precedes.
#[derive(Debug, Default)]
pub(crate) struct Check {
    wanted: Notify,
    /// When the last complete comparison began.
    began: Mutex<Option<Instant>>,
}

impl Check {
    /// Whether no removal that the peers had at this time is outstanding. If one may be, this requests a comparison.
    pub(crate) fn covers(&self, time: Instant) -> bool {
        let covers = self.began.lock().is_some_and(|began| began >= time);
        if !covers {
            self.wanted.notify_one();
        }
        covers
    }

    pub(crate) async fn wanted(&self) {
        self.wanted.notified().await;
    }

    pub(crate) fn complete(&self, began: Instant) {
        *self.began.lock() = Some(began);
    }
}

/// How far the removals of one sender have taken effect.
#[derive(Debug, Default)]
pub(super) struct Progress {
    /// No link waits for the removals up to this position, because the sockets that they change have been closed.
    settled: u64,
    /// Those that a shard may not have applied, oldest first. The budgets of the sender's link bound their number.
    unapplied: VecDeque<(u64, Weak<Bulk>)>,
    /// The settled ones that have not arrived.
    overtaken: Vec<Arc<Bulk>>,
}

impl Progress {
    pub(super) fn push(&mut self, bulk: &Arc<Bulk>) {
        self.forget_applied();
        self.unapplied.push_back((bulk.position, Arc::downgrade(bulk)));
    }

    pub(super) fn settle(&mut self, position: u64) {
        self.settled = self.settled.max(position);
    }

    pub(super) fn overtake(&mut self, bulks: &[Arc<Bulk>]) {
        let known = self.overtaken.last().map_or(0, |bulk| bulk.position);
        self.overtaken.extend(bulks.iter().filter(|bulk| bulk.position > known).cloned());
    }

    /// The overtaken removals after the position `passed` whose effect depends on a room that `later` changes.
    pub(super) fn affected_by(&mut self, later: &Bulk, passed: u64) -> Vec<Arc<Bulk>> {
        self.overtaken.retain(|bulk| bulk.position > passed);
        let depends = |bulk: &&Arc<Bulk>| {
            let mut rooms = bulk.target.rooms.iter().chain(&bulk.target.except).chain(changed_rooms(bulk));
            bulk.target.namespace == later.target.namespace && rooms.any(|room| changed_rooms(later).contains(room))
        };
        self.overtaken.iter().filter(depends).cloned().collect()
    }

    /// The position up to which no removal is outstanding, if the shards have been sent the operations up to `passed`.
    pub(super) fn reached(&mut self, passed: u64) -> u64 {
        self.forget_applied();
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

fn changed_rooms(bulk: &Bulk) -> &[ByteString] {
    if let BulkAction::Membership(change) = &bulk.action { change.rooms() } else { &[] }
}
