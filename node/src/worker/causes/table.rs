//! How far this node has got in the operations of each sender (a worker, or one node's emitters), and which senders a
//! link must wait for. It reads no clock.
//!
//! Invariant: a sender's entry outlives the period in which other operations list that sender as a causal dependency.
//! So a listed sender without an entry has not connected to this node yet, and is worth waiting for.

use std::{
    collections::BTreeMap,
    sync::Arc,
    time::{Duration, Instant},
};

use mesh::NodeId;
use tokio::sync::{Notify, futures::OwnedNotified};

use super::{
    Cause, ChangedRooms, SenderProgress, Stamp, Version,
    allowance::Allowance,
    backlog::Backlog,
    removals::{BulkProgress, Latest},
};
use crate::worker::command::Bulk;

/// An operation older than this is no longer listed as a causal dependency. By then each node has received it, or has
/// lost the link that would bring it.
const NAMED_FOR: Duration = Duration::from_secs(10);
const FORGET_AFTER: Duration = Duration::from_secs(60);
/// The most workers and emitter feeds that the table tracks for waits. When it is full, no link waits for the
/// operations of an unknown one.
const SENDERS_MAX: usize = 4_096;

/// The last operation of one worker or emitter feed that a client of this node may have received.
#[derive(Clone, Copy, Debug)]
struct Seen {
    position: u64,
    version: u64,
    at: Instant,
}

#[derive(Debug, Default)]
struct Entry {
    /// The node that this worker or emitter feed belongs to. Waits for its late operations count against that node's
    /// time budget. All entries with `None` share one budget.
    node: Option<NodeId>,
    links: usize,
    has_linked: bool,
    is_busy: bool,
    seen: Option<Seen>,
    /// The position (sequence number) of the last operation that this node has sent to its shards.
    passed: u64,
    /// The position of a missing operation that a link did not wait for, because its instance had been late for too
    /// long. No link waits for this worker or emitter feed again until that operation has arrived.
    owed: u64,
    /// When the link of this worker or emitter feed last ended, or another link last listed it as a causal dependency.
    /// An entry without a link is removed `FORGET_AFTER` later.
    used_at: Option<Instant>,
    /// When this entry's link last began or finished processing input.
    active_at: Option<Instant>,
    removals: BulkProgress,
    advanced: Arc<Notify>,
}

#[derive(Debug, Default)]
pub(super) struct Table {
    version: u64,
    senders: BTreeMap<u64, Entry>,
    allowances: BTreeMap<Option<NodeId>, Allowance>,
    backlog: Backlog,
    removals: Latest,
}

/// Registers links, and records how far their operations have been delivered.
impl Table {
    pub(super) fn link(&mut self, source: u64, position: u64, now: Instant) {
        self.senders.retain(|_, it| it.links > 0 || it.used_at.is_some_and(|at| now < at + FORGET_AFTER));
        self.allowances.retain(|node, _| self.senders.values().any(|sender| sender.node == *node));
        let sender = self.senders.entry(source).or_default();
        (sender.links, sender.has_linked) = (sender.links + 1, true);
        self.note_passed(source, position);
    }

    pub(super) fn unlink(&mut self, source: u64, now: Instant) {
        if let Some(sender) = self.senders.get_mut(&source) {
            (sender.links, sender.used_at) = (sender.links.saturating_sub(1), Some(now));
            sender.advanced.notify_waiters();
        }
    }

    pub(super) fn set_node(&mut self, source: u64, node: NodeId) {
        self.senders.entry(source).and_modify(|sender| sender.node = Some(node));
    }

    pub(super) fn set_busy(&mut self, source: u64, is_busy: bool, is_stamped: bool, now: Instant) {
        self.senders.entry(source).and_modify(|sender| (sender.is_busy, sender.active_at) = (is_busy, Some(now)));
        if is_stamped {
            self.backlog.note_link(is_busy, now);
        }
    }

    pub(super) fn note_seen(&mut self, source: u64, position: u64, now: Instant) {
        let is_new = |sender: &&mut Entry| sender.seen.is_none_or(|seen| seen.position < position);
        if let Some(sender) = self.senders.get_mut(&source).filter(is_new) {
            self.version += 1;
            sender.seen = Some(Seen { position, version: self.version, at: now });
        }
    }

    pub(super) fn note_passed(&mut self, source: u64, position: u64) {
        if let Some(sender) = self.senders.get_mut(&source).filter(|sender| sender.passed < position) {
            sender.passed = position;
            sender.advanced.notify_waiters();
        }
    }

    pub(super) fn stamp(&self, own: u64, since: Version, now: Instant) -> (Stamp, Version) {
        let is_new = |seen: &Seen| seen.version > since.0 && now < seen.at + NAMED_FOR;
        let others = self.senders.iter().filter(|(source, _)| **source != own);
        let stamp = others.filter_map(|(source, sender)| Some((*source, sender.seen.filter(is_new)?.position)));
        (stamp.collect(), Version(self.version))
    }

    pub(super) fn backlog_mut(&mut self) -> &mut Backlog {
        &mut self.backlog
    }
}

/// Tracks bulk joins, leaves and disconnects, which the names here call *removals*.
impl Table {
    pub(super) fn note_removal(&mut self, source: u64, bulk: &Arc<Bulk>, now: Instant) {
        self.removals.insert((source, bulk.position), now);
        self.senders.entry(source).and_modify(|sender| sender.removals.push(bulk));
    }

    pub(super) fn removals_mut(&mut self) -> &mut Latest {
        &mut self.removals
    }

    /// This node's progress through the operations of the worker or emitter feed `source`. `None` if `source` is
    /// unknown and the table has no room for it.
    pub(super) fn progress_of(&mut self, source: u64, now: Instant) -> Option<SenderProgress> {
        let Entry { has_linked, is_busy, passed, active_at, removals, .. } = self.named(source, now)?;
        let quiet = active_at.map_or(Duration::MAX, |at| now.saturating_duration_since(at));
        let quiet = if *is_busy { Duration::ZERO } else { quiet };
        Some(SenderProgress { has_linked: *has_linked, passed: *passed, reached: removals.reached(*passed), quiet })
    }

    pub(super) fn unapplied(&self, source: u64) -> Vec<Arc<Bulk>> {
        self.senders.get(&source).map(|sender| sender.removals.unapplied()).unwrap_or_default()
    }

    pub(super) fn settle(&mut self, (source, position): Cause, now: Instant) {
        if let Some(sender) = self.named(source, now) {
            sender.removals.settle(position);
            sender.advanced.notify_waiters();
        }
    }

    pub(super) fn overtake(&mut self, source: u64, bulks: &[Arc<Bulk>], bytes_max: usize) -> bool {
        let held: usize = self.senders.values_mut().map(|sender| sender.removals.overtaken_bytes(sender.passed)).sum();
        let free = bytes_max.saturating_sub(held);
        self.senders.get_mut(&source).is_none_or(|sender| sender.removals.overtake(bulks, free))
    }

    pub(super) fn is_overtaken(&self, (source, position): Cause) -> bool {
        self.senders.get(&source).is_some_and(|sender| sender.removals.find_overtaken(position).is_some())
    }

    pub(super) fn affected_by(&mut self, own: u64, later: ChangedRooms<'_>) -> Vec<(u64, Vec<Arc<Bulk>>)> {
        let others = self.senders.iter_mut().filter(|(source, _)| **source != own);
        let affected = others.map(|(source, sender)| (*source, sender.removals.affected_by(later, sender.passed)));
        affected.filter(|(_, bulks)| !bulks.is_empty()).collect()
    }

    /// Finds or adds the entry of the worker or emitter feed `source`, and marks it as used. `None` if the table is
    /// full.
    fn named(&mut self, source: u64, now: Instant) -> Option<&mut Entry> {
        if self.senders.len() >= SENDERS_MAX && !self.senders.contains_key(&source) {
            return None;
        }
        let sender = self.senders.entry(source).or_default();
        sender.used_at = Some(now);
        Some(sender)
    }
}

/// Decides which missing causal dependencies a link must wait for.
impl Table {
    /// Keeps in `stamp` only the causal dependencies that a link must wait for. Returns the number of dependencies that
    /// it has removed although their operations have not arrived.
    pub(super) fn retain_missing(&mut self, stamp: &mut Stamp, now: Instant) -> u64 {
        let mut skipped = 0;
        stamp.retain(|&(source, position)| {
            if self.senders.get(&source).is_some_and(|sender| sender.passed >= position) {
                return false;
            }
            let is_awaited = self.awaits((source, position), now);
            skipped += u64::from(!is_awaited);
            is_awaited
        });
        skipped
    }

    fn awaits(&mut self, (source, position): Cause, now: Instant) -> bool {
        if self.senders.len() >= SENDERS_MAX && !self.senders.contains_key(&source) {
            return false;
        }
        let sender = self.senders.entry(source).or_default();
        sender.used_at = Some(now);
        let has_ended = sender.has_linked && sender.links == 0;
        if has_ended || sender.passed < sender.owed {
            return false;
        }
        let is_exempt = self.allowances.get(&sender.node).is_some_and(|allowance| allowance.is_exempt(now));
        if is_exempt {
            sender.owed = position;
        }
        !is_exempt
    }

    /// A future that completes when `source` makes progress or its link ends. `None` if the table has no entry for it.
    pub(super) fn advanced(&self, source: u64) -> Option<OwnedNotified> {
        Some(self.senders.get(&source)?.advanced.clone().notified_owned())
    }

    /// The workers and emitter feeds in the dependency list `stamp` whose links have no input to process. Their
    /// operations have not reached this node, so the delay is not this node's fault.
    pub(super) fn late_senders(&self, stamp: &Stamp) -> Vec<u64> {
        let is_late = |source: &u64| self.senders.get(source).is_some_and(|sender| !sender.is_busy);
        stamp.iter().map(|(source, _)| *source).filter(is_late).collect()
    }

    /// Records that the instance of the worker or emitter feed `source` has delayed a link from `since` until `now`.
    /// Returns whether that instance has reached the limit for such delays.
    pub(super) fn charge(&mut self, source: u64, since: Instant, now: Instant) -> bool {
        self.allowance_of(source).charge(since, now)
    }

    /// Makes all links skip, for a while, their causal dependencies on the instance of the worker or emitter feed
    /// `source`. Returns false if they skip them already.
    pub(super) fn exempt(&mut self, source: u64, now: Instant) -> bool {
        self.allowance_of(source).exempt(now)
    }

    fn allowance_of(&mut self, source: u64) -> &mut Allowance {
        self.allowances.entry(self.senders.get(&source).and_then(|sender| sender.node)).or_default()
    }
}
