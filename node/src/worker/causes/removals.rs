//! The *removals* that this node has of each sender. Every bulk operation counts as one, because even a join takes a
//! socket out of the broadcasts that except its room. It reads no clock.
//!
//! Invariant: a removal is [reached](Progress::reached) only when every shard has applied it, or it is *settled*: it
//! has timed out, and the node closes the connections that it would change.

use std::{
    collections::{BTreeMap, VecDeque},
    sync::{Arc, Weak},
    time::{Duration, Instant},
};

use bytestring::ByteString;
use parking_lot::Mutex;
use tokio::sync::Notify;

use super::{Cause, Stamp};
use crate::worker::command::Bulk;

/// How long stamps name a sender's last removal. Peers keep the operations of a sender that has ended for as long.
const NAMED_FOR: Duration = Duration::from_secs(600);
const SENDERS_MAX: usize = 1_024;
/// The bound for the overtaken removals of one sender.
const OVERTAKEN_BYTES_MAX: usize = 1 << 20;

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

    /// The last removal of each sender except `own`, unless it is older than `NAMED_FOR`.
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
    /// When the last comparison with each outcome began.
    began: Mutex<BTreeMap<Outcome, Instant>>,
}

/// How a comparison has ended. The better outcome comes first.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Outcome {
    /// No removal that the peers had is outstanding.
    Complete,
    /// No peer has replied.
    Unknown,
}

impl Check {
    /// The best outcome of the comparisons that began at this time or later. If there is none, this requests one.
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

/// How far the removals of one sender have taken effect.
#[derive(Debug, Default)]
pub(super) struct Progress {
    /// No link waits for the removals up to this position, because the sockets that they change have been closed.
    settled: u64,
    /// The removals that a shard may not have applied, oldest first. The link's budgets bound their number.
    unapplied: VecDeque<(u64, Weak<Bulk>)>,
    /// The removals that have timed out and have still not arrived.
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

    /// Records the overtaken removals after the position `passed`. If too many, forgets all and returns false.
    pub(super) fn overtake(&mut self, bulks: &[Arc<Bulk>], passed: u64) -> bool {
        let known = self.overtaken.last().map_or(0, |bulk| bulk.position);
        self.overtaken.extend(bulks.iter().filter(|bulk| bulk.position > known && !bulk.is_notice()).cloned());
        self.overtaken.retain(|bulk| bulk.position > passed);
        let names = self.overtaken.iter().flat_map(|bulk| named_rooms(bulk).chain([&bulk.target.namespace]));
        let fits = names.map(|name| size_of::<Bulk>() + name.len()).sum::<usize>() <= OVERTAKEN_BYTES_MAX;
        if !fits {
            self.overtaken = Vec::new();
        }
        fits
    }

    /// The overtaken removals after the position `passed` whose effect depends on a room that `later` changes.
    pub(super) fn affected_by(&mut self, later: &Bulk, passed: u64) -> Vec<Arc<Bulk>> {
        self.overtaken.retain(|bulk| bulk.position > passed);
        let depends = |bulk: &&Arc<Bulk>| {
            bulk.target.namespace == later.target.namespace
                && named_rooms(bulk).any(|room| later.changed_rooms().contains(room))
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

fn named_rooms(bulk: &Bulk) -> impl Iterator<Item = &ByteString> {
    bulk.target.rooms.iter().chain(&bulk.target.except).chain(bulk.changed_rooms())
}
