//! Causal order: delays an operation until this node has its *causes*, which are the operations that the sender's own
//! node had already delivered.
//!
//! A node puts a [`Stamp`] before the operations of its workers and emitters. A node that lacks one of the stamp's
//! positions pauses that link. The shards thus receive causes before their effects, and need not know about stamps.
//!
//! | Module | Job |
//! |---|---|
//! | `table` | The positions of all senders, and which of them a link must wait for |
//! | `allowance` | How long one instance's late operations may delay the others, before no link waits for them |
//! | `backlog` | Lets the other instances' operations go first after a stall |
//! | `removals` | Bulk joins, leaves and disconnects, which no timeout may skip. `links::removals` waits for those |
//!
//! Invariants:
//! - An operation is stamped before any node counts it as seen, so the stamps form no cycle.
//! - A wait for a stamp only delays, and for a bounded time. It never drops an operation or ends a link.

mod allowance;
mod backlog;
mod removals;
mod table;
#[cfg(test)]
mod tests;

use std::{pin::pin, sync::Arc, time::Duration};

use mesh::NodeId;
use parking_lot::Mutex;

pub(crate) use self::removals::{Check, Outcome};
use self::{backlog::QUIET, table::Table};
use super::command::Bulk;
use crate::{
    logging::log_limit::warn_limited,
    metrics::Metrics,
    runtime::{
        clock,
        time::{next_tick, sleep},
    },
};

/// How often a paused link adds its waiting time to the allowances of the late senders.
const TICK: Duration = Duration::from_millis(10);
/// The most waiting time that one tick counts, so that a stall of this node does not count against a sender.
const CHARGE_MAX: Duration = Duration::from_millis(30);
/// A link may wait this long before the time counts against a sender, because healthy senders delay some frames.
const FREE_LAG: Duration = Duration::from_millis(10);
/// The longest wait at one stamp. Only a sender whose link is busy reaches it, because its allowance is not charged.
const WAIT_MAX: Duration = Duration::from_secs(1);
/// A removal is overdue when the waiting link has fallen `REMOVAL_LAG_MAX` behind, and the link of the removal's sender
/// has had no input for `REMOVAL_QUIET`.
const REMOVAL_LAG_MAX: Duration = Duration::from_millis(250);
const REMOVAL_QUIET: Duration = Duration::from_millis(20);
/// The longest wait for a removal whose link is busy.
const REMOVAL_WAIT_MAX: Duration = Duration::from_secs(5);
/// How often a link checks whether the shards have applied a removal, because they send no notification.
const APPLIED_POLL: Duration = Duration::from_millis(1);

/// The `source` of a sender, and the position of one of its operations for all nodes.
pub(crate) type Cause = (u64, u64);
/// The causes that are new since the previous stamp on the same link.
pub(crate) type Stamp = Vec<Cause>;

/// A version of the table of senders. The next stamp lists only the positions that have changed since.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Version(u64);

/// How far this node is in the operations of one sender.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Standing {
    pub(crate) has_linked: bool,
    /// The position of the last operation that the shards have been sent.
    pub(crate) passed: u64,
    /// All removals up to this position have been applied, or the node has stopped waiting for them.
    pub(crate) reached: u64,
    /// For how long its link has had no input.
    quiet: Duration,
}

/// This node's positions in the operations of each sender. All threads share it.
#[derive(Debug, Default)]
pub(crate) struct Causes(Mutex<Table>);

impl Causes {
    /// Adds a link whose operations follow `position`. `is_stamped` means that a node has forwarded them, with stamps.
    pub(crate) fn link(&self, source: u64, position: u64, is_stamped: bool) -> Sender<'_> {
        self.0.lock().link(source, position, clock::now());
        let (collected, passed, lag) = (position, position, Duration::ZERO);
        Sender { causes: self, source, is_stamped, collected, passed, is_busy: false, lag }
    }

    /// Records that a client of this node may have received a sender's operations up to `position`.
    pub(crate) fn note_seen(&self, source: u64, position: u64) {
        self.0.lock().note_seen(source, position, clock::now());
    }

    /// The stamp for the next operations of the sender `own`, and the version that it covers.
    pub(crate) fn stamp(&self, own: u64, since: Version) -> (Stamp, Version) {
        self.0.lock().stamp(own, since, clock::now())
    }

    /// Records that this node has just been stalled.
    pub(crate) fn note_stall(&self) {
        self.0.lock().backlog_mut().note_stall(clock::now());
    }

    /// Completes when this node's own worker may continue. After a stall, it waits until the links of the other
    /// instances have processed their backlog.
    pub(crate) async fn backlog_passed(&self) {
        let Some(until) = self.0.lock().backlog_mut().precedes_until(clock::now()) else { return };
        while clock::now() < until && self.0.lock().backlog_mut().precedes_until(clock::now()).is_some() {
            sleep(QUIET).await;
        }
    }
}

/// Removals.
impl Causes {
    /// The last removal that this node knows of each sender but `own`.
    pub(crate) fn removals(&self, own: u64) -> Stamp {
        self.0.lock().removals_mut().stamp(own, clock::now())
    }

    /// How far this node is in a sender's operations. `None` if the sender is unknown and the table is full.
    pub(crate) fn standing(&self, source: u64) -> Option<Standing> {
        self.0.lock().standing(source, clock::now())
    }

    /// The removals of a sender that its link has brought, and that a shard has not applied.
    pub(crate) fn unapplied(&self, source: u64) -> Vec<Arc<Bulk>> {
        self.0.lock().unapplied(source)
    }

    /// Ends the waits for a sender's removals up to a position.
    pub(crate) fn settle(&self, upto: Cause) {
        self.0.lock().settle(upto, clock::now());
    }

    /// Records late removals that later operations are about to overtake. Returns false if the sender has too many.
    pub(crate) fn overtake(&self, source: u64, bulks: &[Arc<Bulk>]) -> bool {
        self.0.lock().overtake(source, bulks)
    }

    /// For each sender but `own`, the overtaken removals that may have another effect after `later`.
    pub(crate) fn affected_by(&self, own: u64, later: &Bulk) -> Vec<(u64, Vec<Arc<Bulk>>)> {
        self.0.lock().affected_by(own, later)
    }

    /// Completes when a removal has taken effect, or [`Causes::settle`] has ended the wait for it.
    pub(crate) async fn reached(&self, (source, position): Cause) {
        loop {
            let (standing, advanced) = {
                let mut table = self.0.lock();
                (table.standing(source, clock::now()), table.advanced(source))
            };
            match standing.zip(advanced).filter(|(standing, _)| standing.reached < position) {
                Some((standing, advanced)) if standing.passed < position => advanced.await,
                Some(_) => sleep(APPLIED_POLL).await,
                None => return,
            }
        }
    }

    /// Completes when a link should no longer wait for a sender's removal. The wait adds to that link's `lag`.
    pub(crate) async fn overdue(&self, source: u64, lag: &mut Duration) {
        let mut length = Duration::ZERO;
        while let Some(Standing { passed, reached, quiet, .. }) = self.standing(source) {
            // `reached > passed`: an earlier removal has timed out and is still missing, so do not wait again.
            if length >= REMOVAL_WAIT_MAX || (quiet >= REMOVAL_QUIET && (*lag >= REMOVAL_LAG_MAX || reached > passed)) {
                return;
            }
            let since = clock::now();
            next_tick(TICK).await;
            let waited = CHARGE_MAX.min(clock::now() - since);
            length += waited;
            *lag += waited;
        }
    }
}

/// One link's entry in [`Causes`]. Nothing waits for its sender once this is dropped.
pub(crate) struct Sender<'a> {
    causes: &'a Causes,
    source: u64,
    /// Whether stamps may name its operations. Those on a direct TCP link can arrive before their node has seen them.
    is_stamped: bool,
    /// The position of the last operation for all nodes that the link has read, and of the last one sent to the shards.
    collected: u64,
    passed: u64,
    is_busy: bool,
    /// How long the link has waited for causes since it last had no unread input.
    lag: Duration,
}

impl Sender<'_> {
    pub(crate) fn is_stamped(&self) -> bool {
        self.is_stamped
    }

    pub(crate) fn position(&self) -> u64 {
        self.collected
    }

    /// Names the sender's instance, whose senders share one allowance.
    pub(crate) fn set_node(&self, node: NodeId) {
        self.causes.0.lock().set_node(self.source, node);
    }

    /// Sets whether the link has input to work on. A delay is then not the fault of its sender.
    pub(crate) fn set_busy(&mut self, is_busy: bool) {
        if std::mem::replace(&mut self.is_busy, is_busy) != is_busy {
            self.causes.0.lock().set_busy(self.source, is_busy, self.is_stamped, clock::now());
        }
    }

    /// Resets `lag`, because the link has read all its input. Until then even short waits add up.
    pub(crate) fn note_drained(&mut self) {
        self.lag = Duration::ZERO;
    }

    pub(crate) fn lag_mut(&mut self) -> &mut Duration {
        &mut self.lag
    }

    /// Records a removal that the next flush includes.
    pub(crate) fn note_removal(&self, bulk: &Arc<Bulk>) {
        self.causes.0.lock().note_removal(self.source, bulk, clock::now());
    }

    /// Records that the next flush includes the operations up to `position`.
    pub(crate) fn collect(&mut self, position: u64) {
        self.collected = self.collected.max(position);
    }

    /// Lets stamps name the collected operations. Must precede a flush, because a client can react to them at once.
    pub(crate) fn begin_flush(&self) {
        if self.is_stamped && self.collected > self.passed {
            self.causes.note_seen(self.source, self.collected);
        }
    }

    /// Must follow a flush. It releases the links that wait for these operations.
    pub(crate) fn end_flush(&mut self) {
        if self.collected > self.passed {
            self.passed = self.collected;
            self.causes.0.lock().note_passed(self.source, self.passed);
        }
    }

    /// Removes the causes that the link need not wait for.
    pub(crate) fn retain_missing(&self, stamp: &mut Stamp, metrics: &Metrics) {
        if !stamp.is_empty() {
            let skipped = self.causes.0.lock().retain_missing(stamp, clock::now());
            metrics.worker_causes_skipped.inc_by(skipped);
        }
    }

    /// Completes when the shards have been sent these causes, or their senders are so late that they become exempt.
    pub(crate) async fn wait_for(&mut self, mut stamp: Stamp, metrics: &Metrics) {
        metrics.worker_cause_waits.inc();
        let (mut length, mut tick) = (Duration::ZERO, pin!(next_tick(TICK)));
        loop {
            let since = clock::now();
            let (advanced, late) = {
                let mut table = self.causes.0.lock();
                metrics.worker_causes_skipped.inc_by(table.retain_missing(&mut stamp, since));
                // Created under the lock, so that it misses no change.
                let Some(advanced) = stamp.first().and_then(|(source, _)| table.advanced(*source)) else { return };
                (advanced, table.late_senders(&stamp))
            };
            tokio::select! {
                biased;
                () = &mut tick => tick.set(next_tick(TICK)),
                () = advanced => {}
            }
            let waited = CHARGE_MAX.min(clock::now() - since);
            length += waited;
            let mut overdue = self.charge(late, waited);
            if length >= WAIT_MAX {
                overdue.extend(stamp.first().map(|(source, _)| *source));
            }
            overdue.into_iter().for_each(|source| self.excuse(source, metrics));
        }
    }

    /// Adds a wait that ends now to the allowances of the `late` senders. Returns those whose allowance is used up.
    fn charge(&mut self, mut late: Vec<u64>, waited: Duration) -> Vec<u64> {
        let free = FREE_LAG.checked_sub(self.lag);
        self.lag += waited;
        if self.lag <= FREE_LAG {
            return Vec::new();
        }
        let (mut table, now) = (self.causes.0.lock(), clock::now());
        if free.is_some() {
            table.backlog_mut().begin(now);
        }
        let since = now.checked_sub(waited.saturating_sub(free.unwrap_or_default())).unwrap_or(now);
        late.retain(|source| table.charge(*source, since, now));
        late
    }

    fn excuse(&self, source: u64, metrics: &Metrics) {
        if self.causes.0.lock().excuse(source, clock::now()) {
            metrics.worker_cause_timeouts.inc();
            warn_limited!(
                sender = %source.to_be_bytes().escape_ascii(),
                "an instance's broadcasts are late, so the events that they have caused can overtake them for a while"
            );
        }
    }
}

impl Drop for Sender<'_> {
    fn drop(&mut self) {
        self.set_busy(false);
        self.causes.0.lock().unlink(self.source, clock::now());
    }
}
