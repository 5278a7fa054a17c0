//! The positions of all senders on this node, and which of them a link must wait for. It reads no clock.
//!
//! Invariant: a sender's entry stays for longer than stamps name it. So if a stamp names a sender without an entry,
//! that sender is about to link.

use std::{
    collections::BTreeMap,
    sync::Arc,
    time::{Duration, Instant},
};

use mesh::NodeId;
use tokio::sync::{Notify, futures::OwnedNotified};

use super::{
    Cause, Stamp, Standing, Version,
    allowance::Allowance,
    backlog::Backlog,
    removals::{Latest, Progress},
};
use crate::worker::command::Bulk;

/// Stamps omit operations that are older than this. By then each node has them, or has lost their sender's link.
const NAMED_FOR: Duration = Duration::from_secs(10);
const FORGET_AFTER: Duration = Duration::from_secs(60);
/// Beyond this many entries, no link waits for an unknown sender.
const SENDERS_MAX: usize = 4_096;

/// The last operation of a sender that a client of this node may have received.
#[derive(Clone, Copy, Debug)]
struct Seen {
    position: u64,
    version: u64,
    at: Instant,
}

#[derive(Debug, Default)]
struct Entry {
    /// The node of its instance. All senders without one share an allowance.
    node: Option<NodeId>,
    links: usize,
    has_linked: bool,
    is_busy: bool,
    seen: Option<Seen>,
    /// The position of the last operation that the shards have been sent.
    passed: u64,
    /// A cause that a link skipped while this sender was exempt. No link waits for the sender until it has arrived.
    owed: u64,
    /// When its link ended, or a stamp last named an operation that is missing.
    used_at: Option<Instant>,
    /// When its link last began or finished a read.
    active_at: Option<Instant>,
    removals: Progress,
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

/// Links and their positions.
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

/// Removals.
impl Table {
    pub(super) fn note_removal(&mut self, source: u64, bulk: &Arc<Bulk>, now: Instant) {
        self.removals.insert((source, bulk.position), now);
        self.senders.entry(source).and_modify(|sender| sender.removals.push(bulk));
    }

    pub(super) fn removals_mut(&mut self) -> &mut Latest {
        &mut self.removals
    }

    /// How far this node is in a sender's operations. `None` if the sender is unknown and the table is full.
    pub(super) fn standing(&mut self, source: u64, now: Instant) -> Option<Standing> {
        let Entry { has_linked, is_busy, passed, active_at, removals, .. } = self.named(source, now)?;
        let quiet = active_at.map_or(Duration::MAX, |at| now.saturating_duration_since(at));
        let quiet = if *is_busy { Duration::ZERO } else { quiet };
        Some(Standing { has_linked: *has_linked, passed: *passed, reached: removals.reached(*passed), quiet })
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

    pub(super) fn overtake(&mut self, source: u64, bulks: &[Arc<Bulk>]) -> bool {
        self.senders.get_mut(&source).is_none_or(|sender| sender.removals.overtake(bulks, sender.passed))
    }

    pub(super) fn affected_by(&mut self, own: u64, later: &Bulk) -> Vec<(u64, Vec<Arc<Bulk>>)> {
        let others = self.senders.iter_mut().filter(|(source, _)| **source != own);
        let affected = others.map(|(source, sender)| (*source, sender.removals.affected_by(later, sender.passed)));
        affected.filter(|(_, bulks)| !bulks.is_empty()).collect()
    }

    /// Finds or adds the entry of a sender that a stamp names. `None` if the table is full.
    fn named(&mut self, source: u64, now: Instant) -> Option<&mut Entry> {
        if self.senders.len() >= SENDERS_MAX && !self.senders.contains_key(&source) {
            return None;
        }
        let sender = self.senders.entry(source).or_default();
        sender.used_at = Some(now);
        Some(sender)
    }
}

/// Waits for missing causes.
impl Table {
    /// Keeps only the causes that a link must wait for. Returns how many missing causes it has skipped.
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
        let is_excused = self.allowances.get(&sender.node).is_some_and(|allowance| allowance.is_excused(now));
        if is_excused {
            sender.owed = position;
        }
        !is_excused
    }

    /// Completes when a sender has advanced, or its link has ended.
    pub(super) fn advanced(&self, source: u64) -> Option<OwnedNotified> {
        Some(self.senders.get(&source)?.advanced.clone().notified_owned())
    }

    /// The senders in a stamp whose links have no input. The delay is theirs, and not this node's.
    pub(super) fn late_senders(&self, stamp: &Stamp) -> Vec<u64> {
        let is_late = |source: &u64| self.senders.get(source).is_some_and(|sender| !sender.is_busy);
        stamp.iter().map(|(source, _)| *source).filter(is_late).collect()
    }

    /// Charges a wait to a sender's instance. Returns whether that has used up its allowance.
    pub(super) fn charge(&mut self, source: u64, since: Instant, now: Instant) -> bool {
        self.allowance_of(source).charge(since, now)
    }

    /// Exempts a sender's instance from causal order for a while. Returns false if it was exempt already.
    pub(super) fn excuse(&mut self, source: u64, now: Instant) -> bool {
        self.allowance_of(source).excuse(now)
    }

    fn allowance_of(&mut self, source: u64) -> &mut Allowance {
        self.allowances.entry(self.senders.get(&source).and_then(|sender| sender.node)).or_default()
    }
}
